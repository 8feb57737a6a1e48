//! Applies a large command as a job: in short steps, between which other entries run.
//!
//! The first entry stores the command. The leader checks it by [reading](planner), and then
//! proposes its changes in steps. The first step [claims](claim) the job's spans: other commands
//! for these scrolls are postponed, and readers do not see them until the last step. So no later
//! step can fail. A job is never undone; any later leader finishes it. See docs/decisions/038.
//!
//! Each step ends its write batch, so the next one finds all rows of the spans in the database.
//!
//! The rows are consistent after each step, because background tasks read them during a job.

mod batch_planner;
mod batch_slices;
mod batch_steps;
mod claim;
pub(super) mod planner;
mod range_planner;
mod range_steps;
pub(super) mod rows;

use bytes::Bytes;
use claim::Verdict;
use prost::Message as _;
use ranch_platform::host;
use ranch_proto::command::OpList;
use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::step_plan::Action;
use ranch_proto::schema::{
    CommandResult, Job, JobCursor, JobState, JobStep, RangeProgress, StageCommit, StepPlan,
};
use ranch_proto::spans::Spans;
use ranch_proto::{Command, CommandKind};
use rows::{JobRows, Jobs};

use super::dedup::DedupWindow;
use super::fences::Fences;
use super::idempotency_keys::IdempotencyKeys;
use super::operations::ShardOperations;
use super::range::RangeHandler;
use super::scroll_executor::{ScrollExecutor, StepContext};
use super::staging::Staging;
use super::{EntryTime, answer_without_parts, dedup_id, first_answer, is_postponed, postponed};
use crate::db::apply::run_blocking::run_blocking;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::scrolls::open_jobs::OpenJob;

const MALFORMED: StateError = StateError::Row { what: "job" };

/// The state that jobs read and change.
pub(super) struct JobHandler<'a> {
    pub(super) store: &'a StateStore,
    pub(super) group: GroupId,
    pub(super) jobs: &'a mut Jobs,
    pub(super) executor: &'a mut ScrollExecutor,
    pub(super) dedup: &'a mut DedupWindow,
    pub(super) idempotency_keys: &'a mut IdempotencyKeys,
    pub(super) staging: &'a mut Staging,
    pub(super) fences: &'a Fences,
    pub(super) operations: &'a ShardOperations,
}

/// One step while it is applied.
struct Applying<'a> {
    job: &'a mut Job,
    /// The job's command, without its operations.
    command: &'a Command,
    rows: &'a JobRows,
    context: StepContext,
    time: EntryTime,
}

impl JobHandler<'_> {
    /// Begins the job of a command. `stored` is the progress of a range operation so far.
    pub(super) fn begin(
        &mut self,
        command: &Command,
        id: RequestId,
        stored: Option<RangeProgress>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let (tenant, phase) = (command.tenant.as_str(), self.first_phase(command));
        if phase == Phase::WholeTenant && !self.jobs.of(tenant).is_empty() {
            // The leader has not learnt the cluster version at which its predecessor began a job.
            return Ok(postponed());
        }
        let (staged_id, length, encoded) = match &command.kind {
            CommandKind::Commit(commit) if self.staging.hand_over(tenant, commit, batch) => {
                (commit.upload.clone(), commit.length, Vec::new())
            }
            CommandKind::Commit(_) => return answer_without_parts(self.dedup, command),
            _ => {
                let encoded = command.encode_to_vec();
                (Bytes::copy_from_slice(&id.0), encoded.len() as u64, encoded)
            }
        };

        let first = self.dedup.find(&id)?;
        let mut job = Job {
            id: time.index,
            command: Some(without_names(command)),
            upload: staged_id,
            length,
            age_ms: time.age_ms,
            is_repeated: first.is_some(),
            phase: phase.into(),
            ..Job::default()
        };
        self.observe(tenant, &mut job, time)?;
        let rows = JobRows::new(self.group, tenant, &job)?;
        // A replica that restarts has only the stored form.
        let spans = Spans::from_wire(&Spans::of_command(command).to_wire());
        if phase != Phase::WholeTenant {
            let usage = self.executor.tenants.usage(tenant)?;
            job.keeps_history =
                phase != Phase::DryRun && range_steps::reads_history(command, &usage);
            let has_changes = |it: &&RangeProgress| it.done.is_some_and(|done| done.scrolls() > 0);
            job.mark = stored.as_ref().filter(has_changes).map(|earlier| earlier.mark);
            rows.put_spans(&spans, batch);
            self.operations.begin(command, stored.as_ref(), time.stamp_ms, batch)?;
        }
        rows.put_command(&encoded, batch);
        rows.put_cursor(&JobCursor { stored, ..JobCursor::default() }.encode_to_vec(), batch);
        if let Some(first) = &first {
            rows.add_outcome(first, batch);
        }
        self.jobs.set(tenant, OpenJob::new(job, spans), batch);
        Ok(in_state(JobState::JobOpen))
    }

    fn first_phase(&self, command: &Command) -> Phase {
        match command.range_op() {
            _ if !self.executor.format().stores_operations() => Phase::WholeTenant,
            Some(op) if op.dry_run => Phase::DryRun,
            Some(_) => Phase::Checking,
            // The check of a batch reads the latest rows, which must not change meanwhile.
            None => Phase::Holding,
        }
    }

    /// Records the state of the tenant for which the leader checks a job.
    fn observe(&mut self, tenant: &str, job: &mut Job, time: EntryTime) -> Result<(), StateError> {
        job.stamp_ms = time.stamp_ms;
        job.expiry_ms = self.executor.clocks.time_ms(tenant)?;
        job.usage = self.executor.tenants.usage(tenant)?.encode().into();
        job.others_growth = self.jobs.growth(tenant);
        Ok(())
    }

    /// Applies the next step of a job. Any other step is a duplicate or comes from an earlier
    /// leader, and has no effect.
    pub(super) fn apply_step(
        &mut self,
        tenant: &str,
        step: &JobStep,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let Some(mut open) = self.jobs.expecting(tenant, step).cloned() else {
            return Ok(CommandResult::default());
        };
        if self.executor.is_entry_full() {
            return Ok(postponed());
        }
        let mut plan = StepPlan::decode(step.plan.clone()).map_err(|_| MALFORMED)?;
        let (mut job, before) = (open.row.clone(), self.executor.tenants.usage(tenant)?);
        match self.claim(tenant, &mut job, &plan, &before)? {
            Verdict::Apply => claim::adapt(&mut job, &mut plan, &before, time)?,
            Verdict::Wait => return Ok(postponed()),
            Verdict::CheckAgain => {
                host::reached("a job is checked again");
                self.observe(tenant, &mut open.row, time)?;
                open.row.set_phase(Phase::Holding);
                open.row.steps += 1;
                self.jobs.set(tenant, open, batch);
                return Ok(in_state(JobState::JobOutdated));
            }
        }
        let command = plan.command.as_ref().ok_or(MALFORMED)?;
        let rows = &JobRows::new(self.group, tenant, &job)?;
        let time = EntryTime { stamp_ms: job.stamp_ms, ..time };
        let usage = UsageRow::decode(&job.usage)?;
        let context = StepContext {
            used_before: usage.used_bytes(),
            used_after: plan.used_after,
            is_checked: !command.is_independent(),
            read_bytes: job.read_bytes,
            keeps_history: range_steps::reads_history(command, &usage) && plan.range_end.is_none(),
            needs_trim: job.deferred_trims > 0,
        };
        let mut applying = Applying { job: &mut job, command, rows, context, time };
        let result = run_blocking(|| self.run_step(&mut applying, &plan, batch))?;
        let has_ended = result.job() == JobState::JobEnded;
        if !is_postponed(&result) {
            open.row = job;
            self.count_step(tenant, &mut open, &before, has_ended, batch)?;
        }
        if has_ended {
            rows.delete(batch);
            self.jobs.remove(tenant, open.id(), batch);
        } else {
            host::reached("a job takes several steps");
            self.jobs.set(tenant, open, batch);
        }
        Ok(result)
    }

    fn run_step(
        &mut self,
        step: &mut Applying<'_>,
        plan: &StepPlan,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let results = match &plan.action {
            Some(Action::Changes(changes)) => {
                self.apply_changes(step, changes, batch)?.then(Vec::new)
            }
            Some(Action::Ops(span)) => self.apply_ops(step, *span, batch)?,
            Some(Action::LongOp(long)) => self.apply_long_op(step, long, batch)?,
            None => Some(Vec::new()),
        };
        let StepContext { needs_trim, keeps_history, .. } = step.context;
        let Some(results) = results else { return Ok(postponed()) };
        step.job.steps += 1;
        if !plan.cursor.is_empty() {
            step.rows.put_cursor(&plan.cursor, batch);
        }
        let id = dedup_id(step.command).ok_or(MALFORMED)?;
        let ended = |result| CommandResult { job: JobState::JobEnded.into(), ..result };
        if let Some(end) = &plan.batch_end {
            self.end_batch_job(step, id, end, &results, batch)?;
            return Ok(ended(first_answer(results)));
        }
        match &plan.range_end {
            // The leader repeats the last step, without changes, to drop further versions.
            Some(_) if needs_trim && step.job.deferred_trims > 0 => step.job.deferred_trims -= 1,
            Some(end) => {
                let Self { store, group, executor, dedup, idempotency_keys, operations, .. } = self;
                let (group, running) = (*group, operations.of_command(step.command)?);
                return RangeHandler {
                    store,
                    group,
                    executor,
                    dedup,
                    idempotency_keys,
                    operations,
                }
                .end(step.command, id, end.clone(), running, step.time, batch)
                .map(ended);
            }
            None => step.job.deferred_trims += u32::from(keeps_history && step.job.has_changed),
        }
        Ok(CommandResult { job: JobState::JobOpen.into(), ..first_answer(results) })
    }
}

/// The form of a command that its job's row stores: without the names of any scrolls.
fn without_names(command: &Command) -> Command {
    command.with_kind(match &command.kind {
        CommandKind::Ops(list) => {
            CommandKind::Ops(OpList { ops: Vec::new(), totals: list.totals.clone(), ..*list })
        }
        CommandKind::Commit(commit) => {
            CommandKind::Commit(Box::new(StageCommit { spans: None, ..(**commit).clone() }))
        }
        _ => CommandKind::default(),
    })
}

fn in_state(state: JobState) -> CommandResult {
    CommandResult { job: state.into(), ..CommandResult::default() }
}
