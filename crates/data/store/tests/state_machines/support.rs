//! A replica of one shard in a directory of its own, and short constructors for operations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use ranch_proto::Command;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{
    CommandResult, Op, OpResult, OpStatus, ReadRequest, ShardEntry, op::Kind, read_reply,
    read_request,
};
use ranch_proto::schema::{LogId, ScopeRule, Usage};

use ranch_proto::versions::{FORMATS, Feature};
use ranch_raft::Entry;
use ranch_store::{
    ApplyResult, LeaderTime, ShardReader, SnapshotServer, StateMachine, StateOptions, StateStore,
};
use rocksdb::perf::{PerfContext, PerfStatsLevel, set_perf_stats};

pub use crate::commands::*;

pub const GROUP: GroupId = GroupId(3);
pub const TENANT: &str = "will";
pub const PHEXT: &str = "index";

/// A directory for durability tests, which must not be on a file system in memory.
pub fn real_disk() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

pub fn options() -> StateOptions {
    StateOptions {
        block_cache_bytes: 1 << 20,
        write_buffer_bytes: 1 << 20,
        auto_compaction: false,
        ..StateOptions::default()
    }
}

pub fn log_id(index: u64) -> LogId {
    LogId { term: 1, leader: 1 << 32 | 1, index }
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// Begins to count this thread's work in `RocksDB`.
pub fn count_work() -> PerfContext {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    context
}

/// The files with this extension in the database of a store's directory.
pub fn database_files(dir: &Path, extension: &str) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(dir.join("db")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == extension)).collect()
}

/// The state machine of a shard with its store. Its first entry has the index 0.
pub struct Replica {
    // Dropped before its directory. Otherwise its last flush fails, and RocksDB waits a second.
    open: Option<OpenReplica>,
    dir: tempfile::TempDir,
    options: StateOptions,
    pub next: u64,
}

struct OpenReplica {
    store: Arc<StateStore>,
    machine: StateMachine,
    reader: ShardReader,
}

impl Drop for Replica {
    /// As a node does: a thread that still uses the database would abort the process at its exit.
    fn drop(&mut self) {
        if let Some(open) = &self.open {
            open.store.cancel_compactions();
        }
        ranch_store::background::wait_for_threads(std::time::Duration::from_secs(2));
    }
}

impl Replica {
    pub fn new() -> Self {
        Self::with(options())
    }

    pub fn with(options: StateOptions) -> Self {
        let dir = real_disk();
        let open = Some(open(dir.path(), options));
        Self { open, dir, options, next: 0 }
    }

    /// A replica that has applied these entries in batches of `size`.
    pub fn after(entries: &[ShardEntry], size: usize) -> Self {
        let mut replica = Self::new();
        for batch in entries.chunks(size) {
            replica.apply(batch);
        }
        replica
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn store(&self) -> &Arc<StateStore> {
        &self.open.as_ref().unwrap().store
    }

    pub fn machine(&mut self) -> &mut StateMachine {
        &mut self.open.as_mut().unwrap().machine
    }

    pub fn reader(&self) -> &ShardReader {
        &self.open.as_ref().unwrap().reader
    }

    /// Applies entries as one batch, and returns the answers of each.
    pub fn apply(&mut self, entries: &[ShardEntry]) -> Vec<Vec<CommandResult>> {
        let first = self.next;
        self.next += entries.len() as u64;
        let entries = entries.iter().zip(first..).map(|(entry, index)| normal(index, entry));
        let applied = self.machine().replay(entries.collect::<Vec<_>>()).unwrap();
        let answers = applied.into_iter().map(|applied| match applied {
            ApplyResult::Commands(results) => results,
            other => panic!("not answers of a shard: {other}"),
        });
        answers.collect()
    }

    /// Applies a command in an entry of its own.
    pub fn run(&mut self, stamp_ms: u64, command: Command) -> CommandResult {
        self.run_at(FORMATS.max, stamp_ms, command)
    }

    /// The same for a leader at this cluster version.
    pub fn run_at(&mut self, version: u32, stamp_ms: u64, command: Command) -> CommandResult {
        self.apply(&[ShardEntry { version, ..entry(stamp_ms, vec![command]) }]).remove(0).remove(0)
    }

    /// Applies an operation in a command of its own.
    pub fn op(&mut self, op: Op) -> OpResult {
        let stamp_ms = 1_000 + self.next;
        self.run(stamp_ms, command(vec![op])).results.remove(0)
    }

    /// The text at a coordinate of [`PHEXT`].
    pub fn text(&self, coordinate: &str) -> Option<String> {
        let found = self.reader().get(TENANT, PHEXT, &key(coordinate)).unwrap();
        found.map(|(_, text)| String::from_utf8(text.to_vec()).unwrap())
    }

    /// Answers a read of [`TENANT`].
    pub fn answer(&self, kind: read_request::Kind) -> read_reply::Kind {
        self.answer_within(&[], kind)
    }

    /// The same for a key whose scope has these patterns.
    pub fn answer_within(&self, scope: &[&str], kind: read_request::Kind) -> read_reply::Kind {
        let rule = |pattern: &&str| ScopeRule { pattern: (*pattern).into(), ..<_>::default() };
        let request = ReadRequest { scope: scope.iter().map(rule).collect(), ..request(kind) };
        self.reader().read(&request).unwrap().kind.unwrap()
    }

    pub fn usage(&self) -> Usage {
        self.reader().usage(TENANT).unwrap()
    }

    /// Closes the store regularly and opens it again. Nothing is lost.
    pub fn reopen(&mut self) {
        self.open = None;
        self.open = Some(open(self.dir.path(), self.options));
        assert_eq!(self.applied_next(), self.next);
    }

    /// Closes the store, changes its rows directly, and opens it again.
    pub fn edit_database(&mut self, edit: impl FnOnce(&rocksdb::DB)) {
        self.open = None;
        let mut options = rocksdb::Options::default();
        options.set_merge_operator_associative("append", |_, row, added| {
            Some(row.into_iter().chain(added).flatten().copied().collect())
        });
        edit(&rocksdb::DB::open(&options, self.path().join("db")).unwrap());
        self.reopen();
    }

    /// Continues from what is on disk, as after a crash. Returns the index of the next entry.
    pub fn crash(&mut self) -> u64 {
        let image = self.image();
        self.open = None;
        self.dir = image;
        self.open = Some(open(self.dir.path(), self.options));
        self.next = self.applied_next();
        self.next
    }

    /// A copy of the files as of one moment. The database compacts and removes files meanwhile, so
    /// the copy is repeated until nothing changes.
    pub fn image(&self) -> tempfile::TempDir {
        loop {
            let (image, before) = (real_disk(), listing(self.dir.path()));
            if copy_dir(self.dir.path(), image.path()).is_ok() && listing(self.dir.path()) == before
            {
                return image;
            }
        }
    }

    fn applied_next(&mut self) -> u64 {
        self.machine().applied().last.map_or(0, |id| id.index + 1)
    }

    pub fn rows(&self) -> RowSummary {
        rows(self.store(), GROUP)
    }

    /// Asserts that a follower gets the same rows, although it applies the log in one batch.
    #[track_caller]
    pub fn assert_follower_agrees(&self, log: &[ShardEntry]) {
        let mut follower = Self::new();
        follower.apply(log);
        assert_eq!(follower.rows(), self.rows());
    }
}

fn open(path: &Path, options: StateOptions) -> OpenReplica {
    let store = StateStore::open(path, options).unwrap();
    let (machine, reader) = StateMachine::shard(&store, GROUP).unwrap();
    OpenReplica { store, machine, reader }
}

/// Number and hash of a group's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSummary {
    pub pairs: u64,
    pub hash: Vec<u8>,
}

pub fn rows(store: &StateStore, group: GroupId) -> RowSummary {
    let (pairs, hash) = SnapshotServer::open(store, group).unwrap().count_and_hash().unwrap();
    RowSummary { pairs, hash: hash.to_vec() }
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target: PathBuf = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            std::fs::create_dir_all(&target)?;
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// All files below a directory with their lengths; `None` for those that are removed meanwhile.
fn listing(dir: &Path) -> BTreeMap<PathBuf, Option<u64>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        let about = entry.metadata().ok();
        if about.as_ref().is_some_and(std::fs::Metadata::is_dir) {
            found.extend(listing(&entry.path()));
        } else {
            found.insert(entry.path(), about.map(|about| about.len()));
        }
    }
    found
}

pub fn normal(index: u64, entry: &ShardEntry) -> Entry {
    let payload = Payload::Normal(entry.encode_to_vec().into());
    Entry { log_id: log_id(index), payload }
}

pub fn entry(stamp_ms: u64, commands: Vec<Command>) -> ShardEntry {
    ShardEntry { version: FORMATS.max, stamp_ms, commands, clock: None }
}

/// The time of a leader whose clock no majority confirms.
pub fn leader_at(now_ms: u64) -> LeaderTime {
    LeaderTime { now_ms, is_confirmed: false, cluster_version: FORMATS.max }
}

/// An entry of the last cluster version that kept texts of up to 1 MiB in body rows.
pub fn entry_without_text_rows(stamp_ms: u64, commands: Vec<Command>) -> ShardEntry {
    ShardEntry { version: Feature::TextRows.since() - 1, stamp_ms, commands, clock: None }
}

/// A read of [`TENANT`].
pub fn request(kind: read_request::Kind) -> ReadRequest {
    ReadRequest { tenant: TENANT.into(), kind: Some(kind), ..ReadRequest::default() }
}

pub fn key(coordinate: &str) -> Vec<u8> {
    Coordinate::parse(coordinate).unwrap().to_key()
}

fn op(kind: Kind, coordinate: &str, text: &str) -> Op {
    Op {
        kind: kind.into(),
        phext: PHEXT.into(),
        coordinate: key(coordinate).into(),
        text: text.to_owned().into(),
        ..Op::default()
    }
}

pub fn write(coordinate: &str, text: &str) -> Op {
    op(Kind::Write, coordinate, text)
}

pub fn append(coordinate: &str, text: &str) -> Op {
    op(Kind::Append, coordinate, text)
}

pub fn delete(coordinate: &str) -> Op {
    op(Kind::Delete, coordinate, "")
}

pub fn read(coordinate: &str) -> Op {
    op(Kind::Read, coordinate, "")
}

pub fn in_phext(phext: &str, op: Op) -> Op {
    Op { phext: phext.into(), ..op }
}

pub fn at_revision(revision: u64, op: Op) -> Op {
    Op { if_revision: Some(revision), ..op }
}

pub fn ok(revision: u64, bytes: u64) -> OpResult {
    OpResult { status: OpStatus::OpOk.into(), revision, bytes, ..OpResult::default() }
}

pub fn ok_text(revision: u64, text: &str) -> OpResult {
    OpResult { text: Some(text.to_owned().into()), ..ok(revision, text.len() as u64) }
}

pub fn refused(status: OpStatus, revision: u64) -> OpResult {
    OpResult { status: status.into(), revision, ..OpResult::default() }
}
