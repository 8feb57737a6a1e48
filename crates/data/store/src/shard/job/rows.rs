//! The rows of jobs.
//!
//! ```text
//! job = 0x01, then the message Job            a job that holds its whole tenant
//!     | 0x02, then the message TenantJobs     from cluster version 6 on
//! ```
//!
//! The row `job` belongs to the shard, so the target of a tenant's move never receives it. Whatever
//! has names or texts is in staged rows, which are erased with the tenant's data: the parts of the
//! encoded command, the spans, the leader's cursor, and the outcomes of the steps so far.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::command::Waits;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::{HeldSpans, Job, JobCursor, JobStep, OpResult, Span, TenantJobs, op};
use ranch_proto::spans::Spans;
use ranch_proto::stage::STAGE_PIECE_BYTES;
use ranch_proto::{Command, CommandKind};

use super::MALFORMED;
use crate::db::apply::request_ids::Answer as _;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind};
use crate::scrolls::open_jobs::OpenJob;
use crate::scrolls::shard_totals::ShardTotals;
use crate::shard::outcome::Outcome;
use crate::shard::quota::without_growth;
use crate::shard::scroll_executor::generation_of;

const WHOLE_TENANT: u8 = 1;
const WITH_SPANS: u8 = 2;
const CURSOR_PART: u32 = u32::MAX;
const OUTCOMES_PART: u32 = u32::MAX - 1;
const SPANS_PART: u32 = u32::MAX - 2;
/// Estimated size of each of these three rows, in bytes.
const SMALL_PART_BYTES: u64 = 256;

/// The open jobs of a shard. They always match the rows.
pub(crate) struct Jobs {
    group: GroupId,
    totals: Arc<ShardTotals>,
    by_tenant: BTreeMap<String, Vec<OpenJob>>,
    /// Tenants whose jobs have run in the current entry. That entry ends its batch.
    have_run: Vec<String>,
}

impl Jobs {
    pub(in crate::shard) fn load(
        store: &StateStore,
        group: GroupId,
        totals: &Arc<ShardTotals>,
    ) -> Result<Self, StateError> {
        let (mut by_tenant, prefix) = (BTreeMap::new(), keys::job(group, "").len());
        store.for_each(keys::kind_bounds(group, Kind::Job), |key, row| {
            let tenant = String::from_utf8_lossy(&key[prefix..]).into_owned();
            let mut jobs = Vec::new();
            for job in decode(row)? {
                let spans = JobRows::new(group, &tenant, &job)?.spans(&View::latest(store))?;
                jobs.push(OpenJob::new(job, spans));
            }
            totals.jobs.set(&tenant, &jobs);
            if let Some(job) = jobs.iter().find(|job| job.row.has_changed) {
                totals.jobs.hide(&tenant, job);
            }
            by_tenant.insert(tenant, jobs);
            Ok(true)
        })?;
        totals.jobs.reveal_all();
        Ok(Self { group, totals: Arc::clone(totals), by_tenant, have_run: Vec::new() })
    }

    pub(super) fn of(&self, tenant: &str) -> &[OpenJob] {
        self.by_tenant.get(tenant).map_or(&[], Vec::as_slice)
    }

    /// The job whose next step this is.
    pub(crate) fn expecting(&self, tenant: &str, step: &JobStep) -> Option<&OpenJob> {
        self.of(tenant).iter().find(|job| (job.id(), job.row.steps) == (step.job, step.number))
    }

    /// Whether a command must wait for a job of its tenant.
    pub(in crate::shard) fn holds(&self, command: &Command) -> bool {
        let jobs = self.of(&command.tenant);
        let reads_no_rows =
            matches!(command.kind, CommandKind::SkipRevisions | CommandKind::Stage(_));
        let blocks = |spans: Spans| OpenJob::any_blocks(jobs, command, &spans, command.may_disturb);
        (!reads_no_rows && self.have_run.contains(&command.tenant))
            || (!jobs.is_empty() && blocks(Spans::of_command(command)))
    }

    /// Marks the jobs as disturbed that are being checked, and in whose spans a command may write.
    pub(in crate::shard) fn note_write(&mut self, command: &Command, batch: &mut ApplyBatch) {
        let Some(jobs) = self.by_tenant.get_mut(&command.tenant) else { return };
        let writes = match &command.kind {
            CommandKind::Ops(list) => list.ops.iter().any(|op| op.kind() != op::Kind::Read),
            CommandKind::Trial { .. } => false,
            kind => kind.rules().waits == Waits::OrDisturbs,
        };
        let mut is_changed = false;
        for job in jobs.iter_mut().filter(|job| writes && job.row.phase() == Phase::Checking) {
            if job.spans.overlaps(&Spans::of_command(command)) {
                job.row.set_phase(Phase::Disturbed);
                is_changed = true;
            }
        }
        if is_changed {
            batch.put(keys::job(self.group, &command.tenant), encode(jobs));
        }
    }

    /// Bytes by which the usage of a tenant will still change through a job that counts as applied.
    pub(super) fn growth(&self, tenant: &str) -> i64 {
        self.of(tenant).iter().map(|job| job.row.growth).sum()
    }

    /// A command with the quota that the jobs of its tenant leave.
    pub(in crate::shard) fn within_quota<'a>(&self, command: &'a Command) -> Cow<'a, Command> {
        match self.growth(&command.tenant) {
            growth if growth == 0 || command.begins_job => Cow::Borrowed(command),
            growth => Cow::Owned(without_growth(command.clone(), growth)),
        }
    }

    /// Whether another job than the command's own reads earlier versions of its tenant.
    pub(in crate::shard) fn need_history(&self, command: &Command) -> bool {
        let own =
            if let CommandKind::JobStep(step) = &command.kind { Some(step.job) } else { None };
        self.of(&command.tenant).iter().any(|job| job.row.keeps_history && Some(job.id()) != own)
    }

    /// The generation of the tenant whose jobs are open.
    pub(in crate::shard) fn generation(&self, tenant: &str) -> Option<u64> {
        self.of(tenant).first()?.row.command.as_ref().map(generation_of)
    }

    /// Adds a job, or replaces it.
    pub(super) fn set(&mut self, tenant: &str, job: OpenJob, batch: &mut ApplyBatch) {
        if job.row.has_changed {
            self.totals.jobs.hide(tenant, &job);
        }
        let jobs = self.by_tenant.entry(tenant.to_owned()).or_default();
        match jobs.iter_mut().find(|known| known.id() == job.id()) {
            Some(known) => *known = job,
            None => jobs.push(job),
        }
        self.write(tenant, batch);
    }

    pub(super) fn remove(&mut self, tenant: &str, id: u64, batch: &mut ApplyBatch) {
        if let Some(jobs) = self.by_tenant.get_mut(tenant) {
            jobs.retain(|job| job.id() != id);
            self.write(tenant, batch);
        }
    }

    pub(in crate::shard) fn remove_all(&mut self, tenant: &str, batch: &mut ApplyBatch) {
        if self.by_tenant.remove(tenant).is_some() {
            self.write(tenant, batch);
        }
    }

    fn write(&mut self, tenant: &str, batch: &mut ApplyBatch) {
        let key = keys::job(self.group, tenant);
        if self.of(tenant).is_empty() {
            self.by_tenant.remove(tenant);
            batch.delete(key);
        } else {
            batch.put(key, encode(self.of(tenant)));
        }
        batch.close();
        self.have_run.push(tenant.to_owned());
    }

    /// Announces the jobs that the written batch has changed.
    pub(in crate::shard) fn publish(&mut self) {
        for tenant in std::mem::take(&mut self.have_run) {
            self.totals.jobs.set(&tenant, self.of(&tenant));
        }
    }

    /// Hides all tenants until the jobs are loaded again.
    pub(in crate::shard) fn hide_all(&self) {
        self.totals.jobs.hide_all();
    }
}

/// The open jobs of a tenant.
pub(crate) fn read_jobs(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
) -> Result<Vec<Job>, StateError> {
    view.get(&keys::job(group, tenant))?.map_or(Ok(Vec::new()), |row| decode(&row))
}

fn encode(jobs: &[OpenJob]) -> Vec<u8> {
    match jobs {
        [only] if only.row.phase() == Phase::WholeTenant => {
            [vec![WHOLE_TENANT], only.row.encode_to_vec()].concat()
        }
        _ => {
            let jobs = jobs.iter().map(|job| job.row.clone()).collect();
            [vec![WITH_SPANS], TenantJobs { jobs }.encode_to_vec()].concat()
        }
    }
}

fn decode(row: &[u8]) -> Result<Vec<Job>, StateError> {
    let jobs = match row {
        [WHOLE_TENANT, message @ ..] => Job::decode(message).ok().map(|job| vec![job]),
        [WITH_SPANS, message @ ..] => TenantJobs::decode(message).ok().map(|row| row.jobs),
        _ => None,
    };
    jobs.ok_or(MALFORMED)
}

/// The staged rows of one job.
pub(super) struct JobRows {
    pub(super) group: GroupId,
    pub(super) tenant: String,
    staged_id: [u8; 16],
    /// Bytes of the encoded command.
    length: u64,
}

impl JobRows {
    pub(super) fn new(group: GroupId, tenant: &str, job: &Job) -> Result<Self, StateError> {
        let staged_id = job.upload[..].try_into().map_err(|_| MALFORMED)?;
        Ok(Self { group, tenant: tenant.to_owned(), staged_id, length: job.length })
    }

    fn key(&self, part: u32) -> Vec<u8> {
        keys::staged(self.group, &self.tenant, &self.staged_id, part)
    }

    pub(super) fn put_command(&self, encoded: &[u8], batch: &mut ApplyBatch) {
        for (part, bytes) in (0..).zip(encoded.chunks(STAGE_PIECE_BYTES)) {
            batch.put(self.key(part), bytes);
        }
    }

    /// Bytes of the encoded command; `None` if a part is too short.
    pub(super) fn command(&self, view: &View<'_>, span: Span) -> Result<Option<Bytes>, StateError> {
        let (mut at, end) = (span.start as usize, span.end as usize);
        let mut bytes = Vec::with_capacity(end.saturating_sub(at));
        while at < end {
            let row = view.get(&self.key((at / STAGE_PIECE_BYTES) as u32))?.ok_or(MALFORMED)?;
            let start = at % STAGE_PIECE_BYTES;
            let Some(piece) = row.get(start..STAGE_PIECE_BYTES.min(start + end - at)) else {
                return Ok(None);
            };
            bytes.extend_from_slice(piece);
            at += piece.len();
        }
        Ok(Some(bytes.into()))
    }

    pub(super) fn put_spans(&self, spans: &Spans, batch: &mut ApplyBatch) {
        batch.put(self.key(SPANS_PART), spans.to_wire().encode_to_vec());
    }

    fn spans(&self, view: &View<'_>) -> Result<Spans, StateError> {
        let Some(row) = view.get(&self.key(SPANS_PART))? else { return Ok(Spans::all()) };
        Ok(Spans::from_wire(&HeldSpans::decode(&row[..]).map_err(|_| MALFORMED)?))
    }

    pub(super) fn put_cursor(&self, cursor: &[u8], batch: &mut ApplyBatch) {
        batch.put(self.key(CURSOR_PART), cursor);
    }

    pub(super) fn cursor(&self, view: &View<'_>) -> Result<JobCursor, StateError> {
        let row = view.get(&self.key(CURSOR_PART))?.ok_or(MALFORMED)?;
        JobCursor::decode(&row[..]).map_err(|_| MALFORMED)
    }

    pub(super) fn add_outcome(&self, outcome: &Outcome, batch: &mut ApplyBatch) {
        let mut row = Vec::new();
        outcome.encode(&mut row);
        batch.append(self.key(OUTCOMES_PART), row);
    }

    /// The results of all stored outcomes, without their texts.
    pub(super) fn results(&self, view: &View<'_>) -> Result<Vec<OpResult>, StateError> {
        let row = view.get(&self.key(OUTCOMES_PART))?;
        let (mut rest, mut results) = (row.as_deref().unwrap_or_default(), Vec::new());
        while !rest.is_empty() {
            let outcome = Outcome::decode(&mut rest).ok_or(MALFORMED)?;
            results.extend(outcome.ops().iter().map(|op| op.result()));
        }
        Ok(results)
    }

    /// Deletes the rows with their real sizes. An overestimate would start a needless compaction.
    pub(super) fn delete(&self, batch: &mut ApplyBatch) {
        let parts = self.length.div_ceil(STAGE_PIECE_BYTES as u64);
        for part in 0..parts {
            batch.delete_sized(&self.key(part as u32), self.length / parts);
        }
        for part in [SPANS_PART, OUTCOMES_PART, CURSOR_PART] {
            batch.delete_sized(&self.key(part), SMALL_PART_BYTES);
        }
    }
}
