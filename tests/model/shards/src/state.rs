//! The scrolls of all tenants in one real state machine, to which each command is applied at once.
//! Time passes only when a test says so.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::boot_clock::BootClocks;
use ranch_platform::host::Cost;
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{
    CallMethod, CommandResult, LogId, MethodCalls, Op, PendingCalls, ReadReply, ReadRequest,
    ShardEntry, TenantCalls, Usage, VersionReply, op, read_reply, read_request,
};
use ranch_proto::sizes::SCROLL_MAX;
use ranch_proto::versions::{FORMATS, Feature};
use ranch_proto::{Command, CommandKind, Directory, GroupId, RequestId, ShardError};
use ranch_raft::Entry;
use ranch_store::{
    ApplyResult, JobAction, LeaderTime, ShardReader, StateMachine, StateOptions, StateStore, audit,
    is_postponed,
};
use tempfile::TempDir;

use crate::applied::note_applied;

/// The time of day when the clock shows 0.
pub const EPOCH_MS: u64 = 1_772_366_400_000;
/// A phext that was last changed by an earlier release, so that the time of the change is unknown.
pub const OLD_PHEXT: &str = "old";
const SHARD: GroupId = GroupId(1);
/// Scrolls or changes on a short page.
const PAGE: u32 = 3;
/// Tenants on a short page.
const TENANTS_PAGE: usize = 2;
/// Texts in a short reply about many scrolls.
const MANY_TEXTS: usize = 5;
/// Attempts after which a command that is still postponed, or an expiry, counts as endless.
const ATTEMPTS_MAX: usize = 100;

pub struct State {
    /// `None` after [`State::close`].
    replica: Option<Replica>,
    clock_ms: Arc<AtomicU64>,
    /// The cluster version of new entries.
    version: u32,
    /// Replaces the directory's version in new entries, which makes the rows of an older release.
    pub entry_version: Option<u32>,
    /// Whether the next command meets [`Fault::Restart`](crate::Fault::Restart).
    pub(crate) restarts: bool,
    /// Number of commands that the leader still proposes for running operations; `None` for all.
    pub commands_until_pause: Option<u32>,
    pub scroll_max_bytes: u64,
    /// Whether each revision of a tenant adds a millisecond to the time of its next entry.
    pub has_revision_times: bool,
    /// Whether replies are so short that every listing takes several.
    pub has_short_pages: bool,
    /// Number of commands that were executed, without repetitions, trials and parts of uploads.
    pub applied: u64,
    /// Number of texts that scans have returned.
    pub texts_read: usize,
    /// Reads answer as if changes and versions before this revision had been dropped.
    pub dropped_until: u64,
    /// A cost of an entry that has exceeded its limit, with its value.
    pub excess: Option<(Cost, u64)>,
    calls: BTreeMap<(String, i32), u64>,
}

struct Replica {
    machine: StateMachine,
    reader: ShardReader,
    store: Arc<StateStore>,
    /// Dropped after the database.
    _dir: TempDir,
}

impl State {
    /// An empty shard with its database in `dir`.
    pub fn new(dir: TempDir) -> Self {
        let clock_ms = Arc::<AtomicU64>::default();
        let clock = Arc::clone(&clock_ms);
        let clocks = BootClocks::new(1, move || EPOCH_MS + clock.load(Relaxed));
        let store =
            StateStore::open_with_clocks(dir.path(), StateOptions::default(), clocks).unwrap();
        let (machine, reader) = StateMachine::shard(&store, SHARD).unwrap();
        Self {
            replica: Some(Replica { machine, reader, store, _dir: dir }),
            clock_ms,
            version: FORMATS.max,
            entry_version: None,
            restarts: false,
            commands_until_pause: None,
            scroll_max_bytes: SCROLL_MAX,
            has_revision_times: false,
            has_short_pages: false,
            applied: 0,
            texts_read: 0,
            dropped_until: 0,
            excess: None,
            calls: BTreeMap::new(),
        }
    }

    /// Closes the database, although tasks of a router may still hold the shards.
    pub fn close(&mut self) {
        self.replica = None;
    }

    pub fn now_ms(&self) -> u64 {
        self.clock_ms.load(Relaxed)
    }

    pub fn advance_clock(&mut self, ms: u64) {
        self.clock_ms.fetch_add(ms, Relaxed);
    }

    /// The counts of parts and contents that differ from the rows.
    pub fn wrong_counts(&self) -> Vec<String> {
        audit(&self.replica.as_ref().unwrap().store, SHARD).unwrap().problems
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.reader().applied()
    }

    fn reader(&self) -> &ShardReader {
        &self.replica.as_ref().unwrap().reader
    }

    /// Executes a command with the settings of its tenant, as a leader does.
    pub(crate) fn admit(&mut self, mut command: Command, directory: &Directory) -> CommandResult {
        let tenant = &directory.tenants[&command.tenant];
        command.tenure.generation = Some(tenant.generation);
        (command.policy.history_ms, command.policy.quota_bytes) =
            (tenant.history_ms(), tenant.quota_bytes);
        self.version = self.entry_version.unwrap_or(directory.version());
        let is_from_client = command.range_op().is_some_and(|op| !op.continues);
        let repeated = self.reader().operations().repeated_by(&command).unwrap();
        let early = repeated.filter(|_| is_from_client).or_else(|| self.wait(&command, directory));
        let result = early.unwrap_or_else(|| self.execute(command));
        if std::mem::take(&mut self.restarts) {
            self.restart();
        }
        result
    }

    /// The result of a command that must wait for a conflicting operation, which takes a step.
    fn wait(&mut self, command: &Command, directory: &Directory) -> Option<CommandResult> {
        let operations = self.reader().operations();
        let id = operations.conflicting(command).unwrap()?;
        if operations.has_result(command).unwrap() {
            return None;
        }
        let waiting = operations.waiting(&command.tenant);
        self.continue_operation(&command.tenant, &id, directory);
        Some(waiting)
    }

    /// Proposes the next command of an operation, as a leader does by itself.
    pub(crate) fn continue_operation(&mut self, tenant: &str, id: &[u8], directory: &Directory) {
        let Ok(id) = id.try_into() else { return };
        let next =
            self.reader().operations().next_command(tenant, id, RequestId::random()).unwrap();
        if let Some(command) = next.filter(|_| self.commands_until_pause != Some(0)) {
            self.commands_until_pause = self.commands_until_pause.map(|left| left - 1);
            self.admit(command, directory);
        }
    }

    fn execute(&mut self, mut command: Command) -> CommandResult {
        let limit =
            if command.has_uploaded_file() { FILE_BYTES_MAX } else { self.scroll_max_bytes };
        command.policy.scroll_max_bytes = Some(limit);
        command.begins_job = command.needs_job() && self.version >= Feature::Jobs.since();
        let result = loop {
            let result = self.propose(&command);
            let Some(job) = self.reader().jobs().of(&command.tenant).pop() else { break result };
            if let Some(result) = self.finish_job(&command.tenant, job.id()) {
                break result;
            }
        };
        let is_part = matches!(
            command.kind,
            CommandKind::Stage(_) | CommandKind::AddParts(_) | CommandKind::Trial { .. }
        );
        let is_new = !is_part && !result.repeated_request;
        self.applied += u64::from(is_new);
        result
    }

    /// Takes the steps of a job. After a restart, the command may need a retry for its result.
    fn finish_job(&mut self, tenant: &str, id: u64) -> Option<CommandResult> {
        let (mut planner, mut action) = (self.reader().job_planner(tenant, id), JobAction::Plan);
        loop {
            action = match action {
                JobAction::Plan => planner.plan().unwrap(),
                JobAction::Propose(step) => match planner.applied(self.propose(&step)) {
                    JobAction::Plan | JobAction::Propose(_) if self.restarts => {
                        self.restart();
                        planner = self.reader().job_planner(tenant, id);
                        JobAction::Plan
                    }
                    next => next,
                },
                JobAction::End(result) => return result,
            };
        }
    }

    fn restart(&mut self) {
        let Replica { machine, reader, store, .. } = self.replica.as_mut().unwrap();
        (*machine, *reader) = StateMachine::shard(store, SHARD).unwrap();
    }

    /// Applies a command in entries of its own, until it is not postponed.
    fn propose(&mut self, command: &Command) -> CommandResult {
        if let CommandKind::Generated(generated) = &command.kind
            && let Some(kind) = &generated.kind
        {
            note_applied("shard", kind);
        } else {
            note_applied("shard", &command.kind);
        }
        for op in command.ops() {
            note_applied("op", &op.kind());
        }
        if let Some(range) = command.range_op() {
            note_applied("range", &range.kind());
        }
        let mut attempts = (0..ATTEMPTS_MAX).map(|_| self.apply_entry(command.clone()));
        let result = attempts.find(|result| !is_postponed(result));
        result.unwrap_or_else(|| panic!("a command is postponed again and again"))
    }

    fn apply_entry(&mut self, command: Command) -> CommandResult {
        let mut stamp_ms = EPOCH_MS + self.now_ms();
        let Replica { machine, reader, .. } = self.replica.as_mut().unwrap();
        if self.has_revision_times && !command.tenant.is_empty() {
            stamp_ms += reader.usage(&command.tenant).unwrap().revision + 1;
        }
        let (commands, clock) = (vec![command], Some(reader.expiry().entry_clock()));
        let entry = ShardEntry { version: self.version, stamp_ms, commands, clock };
        let log_id = LogId { term: 1, leader: 1, index: reader.applied() + 1 };
        let payload = Payload::Normal(entry.encode_to_vec().into());
        let applied = machine.replay([Entry { log_id, payload }]).unwrap().remove(0);
        let excess = machine.costs_max().into_iter().find(|(cost, count)| *count > cost.limit());
        self.excess = self.excess.or(excess);
        let ApplyResult::Commands(mut results) = applied else { panic!("{applied}") };
        results.remove(0)
    }

    pub(crate) fn expire(&mut self, directory: &Directory) {
        let (reader, now_ms) = (self.reader().clone(), EPOCH_MS + self.now_ms());
        let time = LeaderTime { now_ms, is_confirmed: true, cluster_version: self.version };
        let history_ms = |id: &str| directory.tenants.get(id)?.history_ms();
        for round in 0.. {
            let mut commands = reader.expiry_commands(time, history_ms).unwrap();
            if self.version >= Feature::Parts.since() {
                commands.extend(reader.cleanup_commands(now_ms).unwrap());
            }
            if commands.is_empty() {
                break;
            }
            assert!(round < ATTEMPTS_MAX, "the cleanup does not end: {commands:?}");
            for command in &commands {
                self.propose(command);
            }
        }
        // The reader would not survive a restart.
        self.restarts = false;
        while let Some(mut due) = reader.expiry().take_due() {
            let ops = due.operations().unwrap();
            if !ops.is_empty() {
                self.admit(Command::independent(due.id(), ops), directory);
                due.continue_at_once();
            }
        }
    }

    pub(crate) fn purge(&mut self, tenant: &str, number: u64) {
        self.execute(Command::purge(tenant, number));
    }

    /// Writes a text as another client. An empty text deletes the scroll.
    pub(crate) fn write(&mut self, tenant: &str, phext: &str, coordinate: Bytes, text: &str) {
        let op = Op {
            kind: op::Kind::Write.into(),
            phext: phext.to_owned(),
            coordinate,
            text: text.to_owned().into(),
            ..Op::default()
        };
        self.execute(Command::atomic(tenant, vec![op]));
    }

    pub(crate) fn read(&mut self, mut request: ReadRequest) -> Result<ReadReply, ShardError> {
        if self.has_short_pages {
            shorten_page(&mut request);
        }
        let reply = self.reader().read(&request);
        let mut reply = reply.map_err(|error| ShardError::invalid(error.to_string()))?;
        match (request.kind.as_ref().unwrap(), reply.kind.as_mut().unwrap()) {
            (read_request::Kind::Scan(scan), read_reply::Kind::Scan(page)) if scan.texts => {
                self.texts_read += page.scrolls.len();
            }
            (_, read_reply::Kind::Many(many)) if self.has_short_pages => {
                let later = many.scrolls.iter_mut().skip(MANY_TEXTS);
                for scroll in later.filter_map(|found| found.scroll.as_mut()) {
                    (scroll.text, scroll.parts) = (None, scroll.parts.max(1));
                }
            }
            (_, read_reply::Kind::Phexts(page)) => {
                for phext in page.phexts.iter_mut().filter(|phext| phext.name == OLD_PHEXT) {
                    (phext.revision, phext.modified_ms) = (0, 0);
                }
            }
            (_, read_reply::Kind::Usage(usage)) => self.add_calls(&request.tenant, usage),
            (_, read_reply::Kind::Usages(page)) => {
                if self.has_short_pages {
                    page.more |= page.tenants.len() > TENANTS_PAGE;
                    page.tenants.truncate(TENANTS_PAGE);
                }
                for row in &mut page.tenants {
                    self.add_calls(&row.tenant, row.usage.get_or_insert_default());
                }
            }
            (read_request::Kind::Changes(list), read_reply::Kind::Changes(page)) => {
                page.resumable_from = page.resumable_from.max(self.dropped_until);
                if (2..self.dropped_until).contains(&list.after.max(list.deletions_after)) {
                    (page.too_old, page.changes) = (true, Vec::new());
                }
            }
            (read_request::Kind::Version(get), read_reply::Kind::Version(version)) => {
                if matches!(get.at, Some(At::Revision(at)) if at < self.dropped_until) {
                    **version = VersionReply { dropped: true, ..VersionReply::default() };
                }
            }
            _ => {}
        }
        Ok(reply)
    }

    pub(crate) fn count(&mut self, tenant: &str, method: CallMethod, count: u64) {
        *self.calls.entry((tenant.to_owned(), method as i32)).or_default() += count;
    }

    pub(crate) fn record_calls(&mut self, pending_calls: &PendingCalls) {
        for TenantCalls { tenant, calls, .. } in &pending_calls.tenants {
            for calls in calls {
                self.count(tenant, calls.method(), calls.count);
            }
        }
    }

    /// Number of calls of a tenant.
    pub fn called(&self, tenant: &str) -> u64 {
        self.calls_of(tenant).iter().map(|calls| calls.count).sum()
    }

    pub fn calls_of(&self, tenant: &str) -> Vec<MethodCalls> {
        let own = self.calls.iter().filter(|((of, _), _)| of == tenant);
        own.map(|((_, method), count)| MethodCalls { method: *method, count: *count }).collect()
    }

    /// Adds the calls, which a leader counts in memory.
    fn add_calls(&self, tenant: &str, usage: &mut Usage) {
        (usage.calls_today, usage.calls) = (self.called(tenant), self.calls_of(tenant));
    }
}

fn shorten_page(request: &mut ReadRequest) {
    let limit = match &mut request.kind {
        Some(read_request::Kind::Scan(scan)) => &mut scan.limit,
        Some(read_request::Kind::Changes(list)) => &mut list.limit,
        _ => return,
    };
    *limit = if *limit == 0 { PAGE } else { PAGE.min(*limit) };
}
