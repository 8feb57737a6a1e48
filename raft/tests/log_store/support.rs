//! Helpers for the tests of the log store.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftLogReader};
use ranch_proto::GroupId;
use ranch_raft::TypeConfig;
use ranch_raft::log::{GroupLog, LogError, LogOptions, LogStore, edit_rows};
use ranch_raft::types::{Entry, LeaderId, LogId, Proposal, Vote};
use tempfile::TempDir;
use tokio::sync::oneshot;

/// Completes when an append is durable.
pub type FlushReceiver = oneshot::Receiver<std::io::Result<()>>;

/// A temporary directory on the disk of the build. A file system in memory would hide lost writes.
pub fn scratch() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Options with small files.
pub fn options() -> LogOptions {
    LogOptions { segment_bytes: 64 << 10, ..LogOptions::default() }
}

pub fn open(path: &Path) -> LogStore {
    open_with(path, options())
}

pub fn open_with(path: &Path, options: LogOptions) -> LogStore {
    LogStore::open(path, options).unwrap()
}

/// Creates a log of format 1 with these entries and a vote in group 0. Its watermark acknowledges
/// `lost` more changes than the log has. Returns the sequence number of the log.
pub async fn create_old_log(path: &Path, indexes: Range<u64>, lost: u64) -> u64 {
    let new = scratch();
    let mut log = group(&open(new.path()), 0);
    append(&mut log, 1, indexes).await;
    log.save_vote(&vote(1)).await.unwrap();
    drop(log);
    let database = rocksdb::DB::open_default(path.join("db")).unwrap();
    edit_rows(new.path(), |rows| {
        for (key, value) in rows {
            database.put(key, value).unwrap();
        }
    })
    .unwrap();
    write_watermark(path, 1, database.latest_sequence_number() + lost);
    database.latest_sequence_number()
}

pub fn write_watermark(path: &Path, format: u8, sequence: u64) {
    let slot = [&[format][..], &sequence.to_be_bytes()].concat();
    let watermark = [&slot[..], &crc32fast::hash(&slot).to_be_bytes()].concat();
    std::fs::write(path.join("watermark"), watermark).unwrap();
}

/// Tries to open a store, and returns the error.
pub fn refused(path: &Path) -> LogError {
    match LogStore::open(path, options()) {
        Ok(_) => panic!("the store in {} should have been refused", path.display()),
        Err(error) => error,
    }
}

pub fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(term, 1), index }
}

pub fn vote(term: u64) -> Vote {
    Vote::new(term, 1)
}

/// The payload of the entry with this term and index.
pub fn payload(term: u64, index: u64) -> Bytes {
    let size = 10 + (index % 90) as usize;
    format!("{term}/{index}/{}", "x".repeat(size)).into()
}

pub fn entry(term: u64, index: u64) -> Entry {
    let payload = EntryPayload::Normal(Proposal(payload(term, index)));
    Entry { log_id: log_id(term, index), payload }
}

/// Appends entries without waiting until they are durable.
pub async fn queue(log: &mut GroupLog, term: u64, indexes: Range<u64>) -> FlushReceiver {
    queue_all(log, indexes.map(|index| entry(term, index)).collect()).await
}

/// Appends the given entries without waiting until they are durable.
pub async fn queue_all(log: &mut GroupLog, entries: Vec<Entry>) -> FlushReceiver {
    let (done, flushed) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    flushed
}

/// Appends entries and waits until they are durable.
pub async fn append(log: &mut GroupLog, term: u64, indexes: Range<u64>) {
    queue(log, term, indexes).await.await.unwrap().unwrap();
}

/// Reads and checks all entries of a log.
pub async fn entries(log: &mut GroupLog) -> Vec<LogId> {
    let entries = log.get_log_reader().await.try_get_log_entries(0..).await.unwrap();
    check(&entries)
}

/// Returns the log ids of entries, after checking their payloads and that they are contiguous.
pub fn check(entries: &[Entry]) -> Vec<LogId> {
    for pair in entries.windows(2) {
        assert_eq!(pair[0].log_id.index + 1, pair[1].log_id.index, "a hole");
        assert!(pair[0].log_id.leader_id <= pair[1].log_id.leader_id, "the term decreases");
    }
    for found in entries {
        assert_eq!(*found, entry(found.log_id.leader_id.term, found.log_id.index));
    }
    entries.iter().map(|entry| entry.log_id).collect()
}

/// The log ids with this term and these indexes.
pub fn ids(term: u64, indexes: Range<u64>) -> Vec<LogId> {
    indexes.map(|index| log_id(term, index)).collect()
}

pub fn group(store: &LogStore, id: u32) -> GroupLog {
    store.group(GroupId(id)).unwrap()
}

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for item in std::fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            std::fs::copy(item.path(), target).unwrap();
        }
    }
}
