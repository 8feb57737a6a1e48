//! A leader that uploads contents and runs jobs.

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    AddParts, CommandResult, JobState, Op, OpResult, OpStatus, Part, ReadRequest, ShardEntry,
    UploadedContents, Usage, read_reply, read_request,
};
use ranch_proto::versions::FORMATS;
use ranch_store::keys::Kind as Row;
use ranch_store::{JobAction, audit, is_postponed};
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::version;
use crate::journal::rows_of;
use crate::pull_support::copy_of;
use crate::support::*;

pub const MIB: usize = 1 << 20;

/// Letters that do not repeat, so that no two parts are equal.
pub fn noise(seed: u64, length: usize) -> String {
    let mut random = fastrand::Rng::with_seed(seed);
    std::iter::repeat_with(|| random.alphanumeric()).take(length).collect()
}

pub fn cut(bytes: &str) -> Vec<Part> {
    ranch_proto::parts::cut(Bytes::copy_from_slice(bytes.as_bytes())).collect()
}

/// The command that adds parts to the resumable upload with this id.
pub fn adding(id: u8, length: usize, offset: u64, parts: &[Part]) -> AddParts {
    AddParts {
        upload: vec![id; 16].into(),
        length: length as u64,
        offset,
        parts: parts.to_vec(),
        is_resumable: true,
        ..AddParts::default()
    }
}

pub fn file(path: &str, bytes: &str) -> Op {
    Op { media_type: "video/mp4".into(), ..write(path, bytes) }
}

/// A replica that plans its jobs, and its log.
pub struct Leader {
    pub replica: Replica,
    pub log: Vec<ShardEntry>,
    pub now_ms: u64,
    /// What the leader puts into its entries and commands.
    pub version: u32,
    pub quota_bytes: Option<u64>,
}

impl Leader {
    pub fn new() -> Self {
        let (replica, log) = (Replica::new(), Vec::new());
        Self { replica, log, now_ms: 1 << 40, version: FORMATS.max, quota_bytes: None }
    }

    pub fn with_quota(bytes: usize) -> Self {
        Self { quota_bytes: Some(bytes as u64), ..Self::new() }
    }

    pub fn propose(&mut self, command: &Command) -> CommandResult {
        let begins_job = command.needs_job();
        let quota_bytes = self.quota_bytes.or(command.policy.quota_bytes);
        let command = Command { begins_job, ..command.clone() };
        let command = command.with_quota(quota_bytes).with_scroll_max(1 << 30);
        self.now_ms += 1;
        // Without a clock, a command with a TTL is postponed.
        let has_ttl = command.ops().iter().any(|op| op.ttl_ms.is_some());
        let clock = has_ttl.then(|| self.replica.reader().expiry().entry_clock());
        let entry =
            ShardEntry { version: self.version, clock, ..entry(self.now_ms, vec![command]) };
        let result = self.replica.apply(std::slice::from_ref(&entry)).remove(0).remove(0);
        self.log.push(entry);
        result
    }

    pub fn op(&mut self, op: Op) -> OpResult {
        self.propose(&command(vec![op])).results.remove(0)
    }

    /// Runs an operation that must succeed, and returns its revision.
    #[track_caller]
    pub fn change(&mut self, op: Op) -> u64 {
        let result = self.op(op);
        assert_eq!(result.status(), OpStatus::OpOk);
        result.revision
    }

    /// Continues with another replica, which has received a snapshot.
    pub fn fail_over(&mut self) {
        self.replica = copy_of(&self.replica);
    }

    /// Stages a batch and begins its job, or begins the job of a range.
    pub fn begin(&mut self, command: &Command) -> u64 {
        let commands =
            if command.ops().is_empty() { vec![command.clone()] } else { in_parts(command) };
        let results: Vec<_> = commands.iter().map(|command| self.propose(command)).collect();
        let begun = results.last().unwrap();
        assert_eq!(begun.job(), JobState::JobOpen);
        begun.index
    }

    pub fn finish_job(&mut self, id: u64) -> Option<CommandResult> {
        self.replica.reader().job_planner(TENANT, id).finish(|it| Ok(self.propose(it))).unwrap()
    }

    pub fn run(&mut self, command: &Command) -> CommandResult {
        let id = self.begin(command);
        self.finish_job(id).unwrap()
    }

    /// Takes one step as a new leader does, and returns it; `None` if the job has ended.
    pub fn take_step(&mut self, id: u64) -> Option<Command> {
        let mut planner = self.replica.reader().job_planner(TENANT, id);
        loop {
            match planner.plan().unwrap() {
                JobAction::Plan => {}
                JobAction::Propose(step) if is_postponed(&self.propose(&step)) => {
                    return self.take_step(id);
                }
                JobAction::Propose(step) => return Some(*step),
                JobAction::End(_) => return None,
            }
        }
    }

    /// Runs an operation on many scrolls to its end.
    pub fn finish(&mut self, range: &Command) -> State {
        loop {
            let mut result = self.propose(&with_new_id(range));
            if result.job() == JobState::JobOpen {
                result = self.finish_job(result.index).unwrap();
            }
            let progress = result.range.unwrap();
            if !progress.is_running() {
                return progress.state();
            }
        }
    }

    pub fn add(&mut self, add: AddParts) -> CommandResult {
        self.propose(&add_parts(add))
    }

    /// Uploads the text of a write under this id, from its last parts to its first. Returns the
    /// write that adopts it.
    pub fn upload(&mut self, id: u8, op: Op) -> Op {
        let text = str::from_utf8(&op.text).unwrap();
        let short_lived = |add| AddParts { is_resumable: false, ..add };
        let begun = self.add(short_lived(adding(id, text.len(), 0, &[]))).upload.unwrap();
        let mut offset = begun.length;
        for parts in cut(text).rchunks(3) {
            offset -= parts.iter().map(|part| u64::from(part.length)).sum::<u64>();
            let added = self.add(short_lived(adding(id, text.len(), offset, parts)));
            assert_eq!(added.results[0].status(), OpStatus::OpOk);
        }
        let uploaded = UploadedContents {
            upload: vec![id; 16].into(),
            number: begun.number,
            length: begun.length,
            hash: xxh3_128(&op.text).to_be_bytes().to_vec().into(),
        };
        let start = if text.len() > 4_096 { op.text.slice(..512) } else { op.text.clone() };
        Op { uploaded: Some(Box::new(uploaded)), text: start, ..op }
    }

    /// Writes a file through an upload, and returns its revision.
    pub fn put_file(&mut self, path: &str, bytes: &str) -> u64 {
        let op = self.upload(0, file(path, bytes));
        self.change(op)
    }

    /// Does what the leader of an idle shard does after this time.
    pub fn clean_up(&mut self, after_ms: u64) {
        self.now_ms += after_ms;
        for _ in 0..2 {
            for cleanup in self.replica.reader().cleanup_commands(self.now_ms).unwrap() {
                self.propose(&cleanup);
            }
        }
    }

    pub fn read(&self, kind: read_request::Kind) -> read_reply::Kind {
        let request = ReadRequest { files: true, ..request(kind) };
        self.replica.reader().read(&request).unwrap().kind.unwrap()
    }

    pub fn usage(&self) -> Usage {
        self.replica.usage()
    }

    pub fn is_dropped(&self, path: &str, revision: u64) -> bool {
        version(&self.replica, &key(path).into(), At::Revision(revision), 0).dropped
    }

    pub fn text_at(&self, path: &str, revision: u64) -> Option<String> {
        crate::changes::text_at(&self.replica, &key(path).into(), At::Revision(revision))
    }

    /// The most bytes that a write batch of `work` has held.
    pub fn batch_bytes(&mut self, work: impl FnOnce(&mut Self)) -> usize {
        self.replica.reopen();
        work(self);
        self.replica.machine().batch_bytes_max()
    }

    #[track_caller]
    pub fn assert_counts(&self) {
        assert_eq!(audit(self.replica.store(), GROUP).unwrap().problems, [""; 0]);
    }

    /// Asserts that the counts are right, and that a follower with long batches has the same rows.
    #[track_caller]
    pub fn assert_sound(&self) {
        self.assert_counts();
        self.replica.assert_follower_agrees(&self.log);
    }

    pub fn assert_clean_and_replicated(&self) {
        for kind in [Row::Job, Row::Operation, Row::Staged, Row::Upload, Row::Copy] {
            assert_eq!(rows_of(&self.replica, kind), 0, "{kind:?}");
        }
        self.replica.assert_follower_agrees(&self.log);
    }

    /// Drops the history and all uploads of a tenant without scrolls. No bytes may remain.
    #[track_caller]
    pub fn assert_all_is_freed(&mut self) {
        self.quota_bytes = None;
        while self.usage().history_bytes > 0 {
            self.change(write("last", "x"));
            self.propose(&command(vec![delete("last")]).dropping_history());
            self.clean_up(0);
        }
        self.clean_up(2 * 24 * 3_600_000);
        let of_parts = [Row::Part, Row::PartCount, Row::Contents, Row::ListedPart, Row::PartUpload];
        for kind in
            [&of_parts[..], &[Row::LargeVersion, Row::BodyPart, Row::AppendedChunk]].concat()
        {
            assert_eq!(rows_of(&self.replica, kind), 0, "{kind:?}");
        }
        assert_eq!(self.replica.reader().unfreed_parts(), 0);
        self.assert_sound();
    }
}
