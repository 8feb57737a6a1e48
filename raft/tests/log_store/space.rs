//! Sizes: of the entries to purge, of batches, and of an empty log.

use std::ops::Range;

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use ranch_proto::GroupId;
use ranch_raft::log::{GroupLog, LogOptions, LogStore};
use ranch_raft::types::{Entry, Proposal};

use super::support::*;

/// Size of an entry's payload.
const BYTES: usize = 4 << 10;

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

#[tokio::test]
async fn finds_the_entries_to_purge_for_a_size() {
    const MIB: u64 = 1 << 20;
    /// Number of entries in about one MiB.
    const PER_MIB: u64 = MIB / BYTES as u64;

    let dir = scratch();
    let store = LogStore::open(dir.path(), LogOptions::default()).unwrap();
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
    let store = LogStore::open(dir.path(), LogOptions::default()).unwrap();
    let entries = purge_index(&store, 1, 2).expect("sizes survive a restart") - index;
    assert!((PER_MIB..4 * PER_MIB).contains(&entries), "{entries}");
}

/// R10: on a slow disk one fsync covers more writes, so that a slow follower can keep up.
#[tokio::test]
async fn a_slow_disk_gets_larger_batches() {
    let dir = scratch();
    let options = LogOptions { batch_bytes_max: 4 * BYTES, ..LogOptions::default() };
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

#[tokio::test]
async fn an_empty_log_occupies_little_space() {
    use std::os::unix::fs::MetadataExt as _;

    let dir = tempfile::tempdir().unwrap();
    let _store = LogStore::open(dir.path(), LogOptions::default()).unwrap();
    let files = std::fs::read_dir(dir.path().join("segments")).unwrap();
    let occupied: u64 = files.map(|file| file.unwrap().metadata().unwrap().blocks() * 512).sum();
    assert!(occupied < 6 << 20, "{occupied} bytes");
}
