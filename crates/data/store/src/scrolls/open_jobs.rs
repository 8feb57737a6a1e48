//! The open jobs of a shard: which requests must wait for them, and whether a read may have seen
//! half of one.
//!
//! For reads, this works like a sequence lock. The state machine hides the spans of a job before it
//! writes the first changes, and reveals them after it has written the last ones. A reader notes
//! the epoch, reads, and discards its result if its scrolls were hidden at any time since.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::command::Waits;
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::{Job, ReadRequest, range_op};
use ranch_proto::spans::Spans;
use ranch_proto::{Command, CommandKind};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The epoch at which a shard is revealed, while that is still to come.
const NOT_YET: u64 = u64::MAX;
/// Maximum open jobs of a tenant.
const JOBS_MAX: usize = 8;
/// Number of ended jobs whose spans are kept. A read that is older than these is repeated.
const ENDED_MAX: usize = 32;

/// A job that has begun and not ended.
#[derive(Clone, Debug)]
pub struct OpenJob {
    /// Outside of the state machine, the row is as of the last change of its phase.
    pub(crate) row: Job,
    pub(crate) spans: Arc<Spans>,
    changed: Changed,
}

/// The scrolls that a job changes; `None` if it holds its whole tenant, against every read.
#[derive(Clone, Debug)]
struct Changed(Option<Arc<Spans>>);

impl Changed {
    fn overlaps(&self, spans: &Spans) -> bool {
        self.0.as_ref().is_none_or(|changed| changed.overlaps(spans))
    }
}

impl OpenJob {
    pub(crate) fn new(row: Job, spans: Spans) -> Self {
        let has_spans = row.phase() != Phase::WholeTenant;
        let changed = Changed(has_spans.then(|| Arc::new(spans.changed())));
        Self { row, spans: Arc::new(spans), changed }
    }

    /// The index of the entry that began the job.
    pub fn id(&self) -> u64 {
        self.row.id
    }

    pub fn has_request_id(&self, request_id: &Bytes) -> bool {
        self.row.command.as_ref().is_some_and(|first| first.request_id == request_id)
    }

    /// Whether the job belongs to the operation or request with this idempotency key.
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        let idempotency =
            self.row.command.as_ref().and_then(|first| first.retry.idempotency.as_ref());
        idempotency.is_some_and(|it| it.key == key)
    }

    /// Whether writes in the spans wait.
    pub fn is_holding(&self) -> bool {
        matches!(self.row.phase(), Phase::WholeTenant | Phase::Holding | Phase::Changing)
    }

    /// Whether the job counts as applied, so that reads of its changes wait.
    pub fn has_taken_effect(&self) -> bool {
        matches!(self.row.phase(), Phase::WholeTenant | Phase::Changing)
    }

    /// Whether the job has changed nothing yet, and may still change scrolls.
    pub fn is_pending(&self) -> bool {
        self.is_checking() || self.row.phase() == Phase::Holding
    }

    /// Whether the job holds nothing yet, and may still change scrolls.
    pub fn is_checking(&self) -> bool {
        matches!(self.row.phase(), Phase::Checking | Phase::Disturbed)
    }

    pub fn is_changing(&self) -> bool {
        self.row.phase() == Phase::Changing
    }

    /// Whether the job may read or change a scroll of these spans.
    pub fn overlaps(&self, spans: &Spans) -> bool {
        self.spans.overlaps(spans)
    }

    /// Whether the job may change a scroll of these spans.
    pub fn changes(&self, spans: &Spans) -> bool {
        self.changed.overlaps(spans)
    }

    /// Whether a command with these spans must wait for the jobs of its tenant. `may_disturb` is as
    /// in [`Command`].
    pub fn any_blocks(jobs: &[Self], command: &Command, spans: &Spans, may_disturb: bool) -> bool {
        (command.begins_job && jobs.len() >= JOBS_MAX)
            || jobs.iter().any(|job| job.blocks(command, spans, may_disturb))
    }

    fn blocks(&self, command: &Command, spans: &Spans, may_disturb: bool) -> bool {
        match (self.row.phase(), command.kind.rules().waits) {
            (_, Waits::Never) => false,
            (_, Waits::ForStaged) => {
                matches!(&command.kind, CommandKind::Stage(part) if part.upload == self.row.upload)
            }
            (Phase::WholeTenant, _) | (_, Waits::Always) => true,
            _ if command.begins_job && self.excludes(command) => true,
            (Phase::DryRun, _) => false,
            (Phase::Checking | Phase::Disturbed, Waits::OrDisturbs)
                if may_disturb && !command.begins_job =>
            {
                false
            }
            _ => self.spans.overlaps(spans),
        }
    }

    /// Whether the job of a command must not begin, whatever its spans are.
    fn excludes(&self, command: &Command) -> bool {
        // Between two restores, the history gets back within its budget.
        let is_restore = command.range_op().is_some_and(|op| op.kind() == range_op::Kind::Restore);
        self.has_request_id(&command.request_id)
            || command.retry.idempotency.as_ref().is_some_and(|it| self.has_key(&it.key))
            || (is_restore && self.row.keeps_history)
    }
}

/// The jobs of one shard. Without a job, no method takes a lock.
#[derive(Debug, Default)]
pub struct OpenJobs {
    /// Counts the changes of `state`.
    epoch: AtomicU64,
    /// Whether any tenant has a job or is hidden.
    is_busy: AtomicBool,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    open: BTreeMap<String, Vec<OpenJob>>,
    /// By tenant: what the job hides that has written some of its changes.
    hidden: BTreeMap<String, Changed>,
    /// What the latest jobs have hidden, with their tenants and the epochs of their ends.
    ended: VecDeque<(String, Changed, u64)>,
    /// The epoch at which the last job of each tenant ended that `ended` has dropped.
    revealed: BTreeMap<String, u64>,
    /// The epoch at which all tenants were revealed, after a snapshot.
    all_revealed: u64,
}

impl OpenJobs {
    pub fn epoch(&self) -> u64 {
        self.epoch.load(SeqCst)
    }

    /// Whether a read that began at `epoch` has seen all changes of each job, or none.
    pub fn was_visible(&self, request: &ReadRequest, epoch: u64) -> bool {
        if !self.is_busy.load(SeqCst) && self.epoch() == epoch {
            return true;
        }
        let (state, tenant) = (self.state.lock(), &request.tenant);
        if state.all_revealed > epoch || state.revealed.get(tenant).is_some_and(|at| *at > epoch) {
            return false;
        }
        let ended = state.ended.iter().filter(|(of, _, at)| *at > epoch && of == tenant);
        let ended = ended.map(|(_, changed, _)| changed);
        let hidden: Vec<_> = ended.chain(state.hidden.get(tenant)).cloned().collect();
        drop(state);
        hidden.is_empty() || {
            let spans = Spans::of_read(request);
            !hidden.iter().any(|changed| changed.overlaps(&spans))
        }
    }

    pub fn has_any(&self, tenant: &str) -> bool {
        self.is_busy.load(SeqCst) && self.state.lock().open.contains_key(tenant)
    }

    /// The jobs of a tenant, in the order of their beginning.
    pub fn of(&self, tenant: &str) -> Vec<OpenJob> {
        let jobs = self.is_busy.load(SeqCst).then(|| self.state.lock().open.get(tenant).cloned());
        jobs.flatten().unwrap_or_default()
    }

    /// The tenants that have a job.
    pub fn tenants(&self) -> Vec<String> {
        if !self.is_busy.load(SeqCst) {
            return Vec::new();
        }
        self.state.lock().open.keys().cloned().collect()
    }

    /// Completes when a job begins, ends or changes its phase after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Announces the jobs of a tenant, after their rows have been written.
    pub(crate) fn set(&self, tenant: &str, jobs: &[OpenJob]) {
        let outline = |job: &OpenJob| (job.id(), job.row.phase);
        let is_same = |known: &Vec<OpenJob>| known.iter().map(outline).eq(jobs.iter().map(outline));
        if self.state.lock().open.get(tenant).is_some_and(is_same) {
            return;
        }
        self.change(|state, epoch| {
            if jobs.is_empty() {
                state.open.remove(tenant);
            } else {
                state.open.insert(tenant.to_owned(), jobs.to_vec());
            }
            if !jobs.iter().any(|job| job.row.has_changed) {
                state.reveal(tenant, epoch);
            }
        });
    }

    /// Hides what an announced job changes, until it ends.
    pub(crate) fn hide(&self, tenant: &str, job: &OpenJob) {
        if !self.state.lock().hidden.contains_key(tenant) {
            self.change(|state, _| drop(state.hidden.insert(tenant.into(), job.changed.clone())));
        }
    }

    /// Forgets all jobs, and hides all tenants until [`OpenJobs::reveal_all`].
    pub(crate) fn hide_all(&self) {
        self.change(|state, _| *state = State { all_revealed: NOT_YET, ..State::default() });
    }

    /// Reveals all scrolls that no job hides.
    pub(crate) fn reveal_all(&self) {
        self.change(|state, epoch| state.all_revealed = epoch);
    }

    fn change(&self, change: impl FnOnce(&mut State, u64)) {
        let mut state = self.state.lock();
        change(&mut state, self.epoch.fetch_add(1, SeqCst) + 1);
        self.is_busy.store(!state.open.is_empty() || state.all_revealed == NOT_YET, SeqCst);
        drop(state);
        self.changed.notify_waiters();
    }
}

impl State {
    fn reveal(&mut self, tenant: &str, epoch: u64) {
        let Some((tenant, changed)) = self.hidden.remove_entry(tenant) else { return };
        self.ended.push_back((tenant, changed, epoch));
        if self.ended.len() > ENDED_MAX
            && let Some((tenant, _, epoch)) = self.ended.pop_front()
        {
            self.revealed.insert(tenant, epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::Coordinate;
    use ranch_proto::schema::{GetScroll, read_request};

    use super::*;

    fn read(tenant: &str, path: &str) -> ReadRequest {
        let coordinate = Coordinate::parse(path).unwrap().to_key().into();
        let kind = read_request::Kind::Get(GetScroll { phext: "index".into(), coordinate });
        ReadRequest { tenant: tenant.into(), kind: Some(kind), ..ReadRequest::default() }
    }

    fn job(phase: Phase, path: &str) -> [OpenJob; 1] {
        let row = Job { phase: phase.into(), ..Job::default() };
        [OpenJob::new(row, Spans::of_read(&read("", path)))]
    }

    #[test]
    fn a_read_is_discarded_only_if_its_own_scrolls_were_hidden() {
        let (jobs, job) = (OpenJobs::default(), job(Phase::Holding, "held"));
        let (held, free, other) = (read("a", "held"), read("a", "free"), read("b", "held"));
        let before = jobs.epoch();
        jobs.set("a", &job);
        assert!(jobs.was_visible(&held, before));
        jobs.hide("a", &job[0]);
        let during = jobs.epoch();
        assert!(!jobs.was_visible(&held, during));
        jobs.set("a", &[]);
        assert!(!jobs.was_visible(&held, before) && !jobs.was_visible(&held, during));
        assert!(jobs.was_visible(&free, before) && jobs.was_visible(&other, before));
        assert!(jobs.was_visible(&held, jobs.epoch()));

        jobs.hide_all();
        let during = jobs.epoch();
        assert!(!jobs.was_visible(&other, during));
        jobs.reveal_all();
        assert!(!jobs.was_visible(&other, during) && jobs.was_visible(&other, jobs.epoch()));
    }

    #[test]
    fn a_read_is_discarded_if_the_spans_of_a_job_are_unknown() {
        for (phase, count) in [(Phase::WholeTenant, 1), (Phase::Holding, ENDED_MAX + 1)] {
            let (jobs, job) = (OpenJobs::default(), job(phase, "held"));
            for _ in 0..count {
                jobs.set("a", &job);
                jobs.hide("a", &job[0]);
                jobs.set("a", &[]);
            }
            assert!(!jobs.was_visible(&read("a", "free"), 0), "{phase:?}");
            assert!(jobs.was_visible(&read("b", "free"), 0));
        }
    }
}
