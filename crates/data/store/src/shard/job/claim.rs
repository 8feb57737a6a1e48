//! What a job with spans must do because its tenant's other commands run between its steps.
//!
//! The job counts as applied from its first step on. That step checks that the plan still holds,
//! and reserves the job's growth in the quota. Each step then records its revisions.

use ranch_proto::schema::job::Phase;
use ranch_proto::schema::{Job, Span, StepPlan};

use super::{JobHandler, MALFORMED};
use crate::db::read::view::View;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::job_revisions::JobRevisionRows;
use crate::scrolls::open_jobs::OpenJob;
use crate::shard::EntryTime;
use crate::shard::quota::{is_over_quota, without_growth};

/// What happens to a step.
pub(super) enum Verdict {
    Apply,
    /// Another job of the tenant must end first.
    Wait,
    /// The job holds its spans from now on, and the leader must check it again.
    CheckAgain,
}

impl JobHandler<'_> {
    /// Decides about a step, and lets the job hold its spans if this is its first change. `usage`
    /// has the tenant's current totals.
    pub(super) fn claim(
        &self,
        tenant: &str,
        job: &mut Job,
        plan: &StepPlan,
        usage: &UsageRow,
    ) -> Result<Verdict, StateError> {
        if matches!(job.phase(), Phase::WholeTenant | Phase::Changing) {
            return Ok(Verdict::Apply);
        }
        // The first check of a large operation may be outdated: each of its jobs is checked again.
        let is_final = plan.range_end.as_ref().is_some_and(|end| !end.is_running());
        if job.phase() == Phase::Disturbed && (plan.action.is_some() || is_final) {
            return Ok(Verdict::CheckAgain);
        }
        if plan.action.is_none() {
            return Ok(Verdict::Apply);
        }
        let is_last = plan.range_end.is_some() || plan.batch_end.is_some();
        if !is_last && self.jobs.of(tenant).iter().any(OpenJob::is_changing) {
            return Ok(Verdict::Wait);
        }
        let checked = UsageRow::decode(&job.usage)?.used_bytes();
        let growth = plan.used_after.cast_signed() - checked.cast_signed();
        let used = usage.used_bytes().saturating_add_signed(self.jobs.growth(tenant));
        let command = job.command.as_ref().ok_or(MALFORMED)?;
        if growth > 0
            && used > checked.saturating_add_signed(job.others_growth)
            && is_over_quota(command, used.saturating_add_signed(growth))
        {
            return Ok(Verdict::CheckAgain);
        }
        job.set_phase(Phase::Changing);
        job.growth = growth;
        job.mark.get_or_insert(usage.revision + 1);
        Ok(Verdict::Apply)
    }

    /// Records the revisions and the growth of an applied step, which began with the totals
    /// `before`.
    pub(super) fn count_step(
        &mut self,
        tenant: &str,
        open: &mut OpenJob,
        before: &UsageRow,
        has_ended: bool,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if !open.is_changing() {
            return Ok(());
        }
        let (job, after) = (&mut open.row, self.executor.tenants.usage(tenant)?);
        job.growth -= after.used_bytes().cast_signed() - before.used_bytes().cast_signed();
        let has_row = !job.runs.is_empty();
        match job.runs.last_mut() {
            _ if after.revision == before.revision => {}
            Some(run) if run.end == before.revision => run.end = after.revision,
            _ => job.runs.push(Span { start: before.revision, end: after.revision }),
        }
        let rows = JobRevisionRows { view: &View::latest(self.store), group: self.group, tenant };
        if has_ended && has_row {
            rows.end(&job.runs, &open.spans, after.change_totals().history_start, batch)?;
        } else if !has_ended && !job.runs.is_empty() {
            rows.put_open(&job.runs, batch);
        }
        Ok(())
    }
}

/// Adapts a step to what other commands have done since the check. `usage` has the tenant's current
/// totals.
pub(super) fn adapt(
    job: &mut Job,
    plan: &mut StepPlan,
    usage: &UsageRow,
    time: EntryTime,
) -> Result<(), StateError> {
    if job.phase() != Phase::Changing {
        return Ok(());
    }
    // Times grow with revisions, because reads search the journal by time.
    let checked = UsageRow::decode(&job.usage)?.revision;
    if usage.revision != job.runs.last().map_or(checked, |run| run.end) {
        job.stamp_ms = time.stamp_ms;
    }
    let mut command = plan.command.take().ok_or(MALFORMED)?;
    if let Some(op) = command.range_op_mut() {
        op.mark = job.mark();
    }
    if let Some(end) = plan.range_end.as_mut().filter(|_| job.mark() > 0) {
        (end.mark, end.undo_at) = (job.mark(), job.mark() - 1);
    }
    if command.is_independent() {
        // Each operation meets the quota as it did in the check, for which the room is reserved.
        let planned = plan.used_after.cast_signed() - job.growth;
        command = without_growth(command, planned - usage.used_bytes().cast_signed());
    }
    plan.command = Some(command);
    Ok(())
}
