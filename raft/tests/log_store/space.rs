//! Disk space of format 1: compactions do not rewrite entries, and purges free space.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use ranch_proto::GroupId;
use ranch_raft::log::{GroupLog, LogOptions, LogStore};
use ranch_raft::types::{Entry, Proposal};
use ranch_store::DiskSpace;

use super::support::*;

/// Size of an entry's payload.
const BYTES: usize = 4 << 10;
/// Maximum wait for compactions.
const LIMIT: Duration = Duration::from_mins(1);

/// Options with which every 64 entries fill a file.
fn small() -> LogOptions {
    LogOptions { write_buffer_bytes: 256 << 10, ..LogOptions::default() }
}

fn large_entry(index: u64) -> Entry {
    let payload = Bytes::from(vec![index as u8; BYTES]);
    Entry { log_id: log_id(1, index), payload: EntryPayload::Normal(Proposal(payload)) }
}

async fn append_large(log: &mut GroupLog, indexes: Range<u64>) {
    queue_all(log, indexes.map(large_entry).collect()).await.await.unwrap().unwrap();
}

async fn assert_holds(store: &LogStore, id: u32, indexes: Range<u64>) {
    let mut log = group(store, id);
    let found = log.get_log_reader().await.try_get_log_entries(0..).await.unwrap();
    assert!(found.iter().eq(indexes.map(large_entry).collect::<Vec<_>>().iter()), "group {id}");
}

/// Names and sizes of the database's files with an extension.
fn files(path: &Path, extension: &str) -> Vec<(String, u64)> {
    let files = std::fs::read_dir(path.join("db")).unwrap().map(|file| file.unwrap());
    let files = files.filter(|file| file.path().extension().is_some_and(|of| of == extension));
    // Skips files that were deleted in the meantime.
    let sizes = files.filter_map(|file| {
        Some((file.file_name().into_string().unwrap(), file.metadata().ok()?.len()))
    });
    sizes.collect()
}

/// Names of the database's files with an extension.
fn names(path: &Path, extension: &str) -> BTreeSet<String> {
    files(path, extension).into_iter().map(|(name, _)| name).collect()
}

/// Total size of the database's files with an extension.
fn bytes(path: &Path, extension: &str) -> u64 {
    files(path, extension).iter().map(|(_, bytes)| bytes).sum()
}

#[tokio::test]
async fn compactions_do_not_rewrite_entries() {
    const GROUPS: u32 = 4;
    const ROUNDS: u64 = 128;

    let dir = scratch();
    let store = LogStore::open(dir.path(), small()).unwrap();
    let mut early = BTreeSet::new();
    for round in 0..ROUNDS {
        for id in 1..=GROUPS {
            append_large(&mut group(&store, id), round * 8..(round + 1) * 8).await;
        }
        if round == ROUNDS / 4 {
            early = names(dir.path(), "blob");
            assert!(early.len() >= 8, "{early:?}");
        }
        store.collect_garbage(DiskSpace::default()).unwrap();
    }
    let late = names(dir.path(), "blob");
    assert!(late.is_superset(&early), "{early:?} became {late:?}");
    let appended = u64::from(GROUPS) * ROUNDS * 8 * BYTES as u64;
    let tables = bytes(dir.path(), "sst");
    assert!(tables < appended / 10, "{tables} bytes in tables, of {appended}");
    drop(store);
    let store = LogStore::open(dir.path(), small()).unwrap();
    for id in 1..=GROUPS {
        assert_holds(&store, id, 0..ROUNDS * 8).await;
    }
}

/// Every file contains an entry of a group with few writes, which purges nothing.
#[tokio::test]
async fn reclaims_purged_entries_from_files_shared_with_another_group() {
    const ROUNDS: u64 = 128;
    const KEPT: u64 = 16;

    let dir = scratch();
    let store = LogStore::open(dir.path(), small()).unwrap();
    let (mut quiet, mut busy) = (group(&store, 1), group(&store, 2));
    let mut round = 0;
    let mut write_a_file = async || {
        if round < ROUNDS {
            append_large(&mut quiet, round..round + 1).await;
        }
        append_large(&mut busy, round * 64..(round + 1) * 64).await;
        busy.purge(log_id(1, (round + 1) * 64 - KEPT - 1)).await.unwrap();
        store.collect_garbage(DiskSpace::default()).unwrap();
        round += 1;
        round
    };
    while write_a_file().await < ROUNDS {}
    let all = ROUNDS * 65 * BYTES as u64;
    let began = Instant::now();
    let rounds = loop {
        let rounds = write_a_file().await;
        let left = bytes(dir.path(), "blob");
        if left < all / 8 {
            break rounds;
        }
        assert!(began.elapsed() < LIMIT, "{left} bytes are left of {all}");
    };
    assert_holds(&store, 1, 0..ROUNDS).await;
    assert_holds(&store, 2, rounds * 64 - KEPT..rounds * 64).await;
}

#[tokio::test]
async fn finds_the_entries_to_purge_for_a_size() {
    const MIB: u64 = 1 << 20;
    /// Number of entries in about one MiB.
    const PER_MIB: u64 = MIB / BYTES as u64;

    let dir = scratch();
    let store = LogStore::open(dir.path(), small()).unwrap();
    let purge_index =
        |store: &LogStore, id, mib| store.purge_index_for_size(GroupId(id), mib * MIB);
    let (mut large, mut little) = (group(&store, 1), group(&store, 2));
    append_large(&mut large, 0..8 * PER_MIB).await;
    append_large(&mut little, 0..8).await;
    assert_eq!((purge_index(&store, 1, 9), purge_index(&store, 2, 1)), (None, None));
    let index = purge_index(&store, 1, 2).unwrap();
    assert!((5 * PER_MIB..7 * PER_MIB).contains(&index), "{index}");
    large.purge(log_id(1, index)).await.unwrap();
    assert_eq!(purge_index(&store, 1, 3), None);
    assert!(purge_index(&store, 1, 1).is_some());
    large.truncate_after(Some(log_id(1, index))).await.unwrap();
    assert_eq!(purge_index(&store, 1, 0), None);
    append_large(&mut large, index + 1..index + 1 + 4 * PER_MIB).await;
    let entries = purge_index(&store, 1, 2).unwrap() - index;
    assert!((PER_MIB..4 * PER_MIB).contains(&entries), "{entries}");
    drop((large, little));
    drop(store);
    let store = LogStore::open(dir.path(), small()).unwrap();
    assert_eq!(purge_index(&store, 1, 0), None, "entries from before a restart do not count");
}

/// R10: on a slow disk one fsync covers more writes, so that a slow follower can keep up.
#[tokio::test]
async fn a_slow_disk_gets_larger_batches() {
    let dir = scratch();
    let options = LogOptions { batch_bytes_max: 4 * BYTES, ..small() };
    let store = LogStore::open(dir.path(), options).unwrap();
    let mut log = group(&store, 1);
    fail::cfg("log_before_write", "sleep(250)").unwrap();
    append_large(&mut log, 0..1).await;
    let before = store.stats().fsyncs;
    let mut last = None;
    for index in 1..64 {
        last = Some(queue_all(&mut log, vec![large_entry(index)]).await);
    }
    last.unwrap().await.unwrap().unwrap();
    fail::remove("log_before_write");
    let fsyncs = store.stats().fsyncs - before;
    assert!(fsyncs <= 4, "{fsyncs} fsyncs for writes that fit into one batch");
    assert_holds(&store, 1, 0..64).await;
}

/// On a full disk there are no writes that would lead to compactions.
#[tokio::test]
async fn reclaims_purged_entries_without_further_writes() {
    const ENTRIES: u64 = 4_096;

    let dir = scratch();
    let store = LogStore::open(dir.path(), small()).unwrap();
    let mut log = group(&store, 1);
    for first in (0..ENTRIES).step_by(64) {
        append_large(&mut log, first..first + 64).await;
    }
    log.purge(log_id(1, ENTRIES - 9)).await.unwrap();
    store.collect_garbage(DiskSpace::default()).unwrap();
    let all = ENTRIES * BYTES as u64;
    assert!(bytes(dir.path(), "blob") > all / 2, "they are still there");
    let scarce = DiskSpace { free_bytes: all, scarce: true };
    let began = Instant::now();
    while bytes(dir.path(), "blob") > all / 16 {
        store.collect_garbage(scarce).unwrap();
        assert!(began.elapsed() < LIMIT, "{} bytes are left", bytes(dir.path(), "blob"));
        tokio::task::yield_now().await;
    }
    assert_holds(&store, 1, ENTRIES - 8..ENTRIES).await;
}

#[tokio::test]
async fn an_empty_log_occupies_little_space() {
    use std::os::unix::fs::MetadataExt as _;

    let dir = tempfile::tempdir().unwrap();
    let _store = LogStore::open(dir.path(), LogOptions::default()).unwrap();
    let files = std::fs::read_dir(dir.path().join("db")).unwrap();
    let occupied: u64 = files.map(|file| file.unwrap().metadata().unwrap().blocks() * 512).sum();
    assert!(occupied < 6 << 20, "{occupied} bytes");
}
