//! The collector on plain rows: ordering, restarts, and rounds that must come to an end.

use std::sync::Arc;
use std::time::Duration;

use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::keys;

fn open(dir: &TempDir) -> Arc<StateStore> {
    let options = StateOptions {
        blob_file_bytes: 1 << 20,
        write_buffer_bytes: 1 << 20,
        auto_compaction: false,
        ..StateOptions::default()
    };
    StateStore::open(dir.path(), options).unwrap()
}

fn key(row: u64) -> Vec<u8> {
    keys::journal(GroupId(1), "ann", row)
}

/// 16 KiB that do not compress.
fn noise(seed: u64) -> Vec<u8> {
    (0..2_048).flat_map(|word| xxh3_64_with_seed(&seed.to_be_bytes(), word).to_be_bytes()).collect()
}

fn flush_rows(store: &StateStore, rows: impl Iterator<Item = u64>, value: fn(u64) -> Vec<u8>) {
    let mut batch = WriteBatch::default();
    for row in rows {
        batch.put(key(row), value(row));
    }
    store.write(batch).unwrap();
    store.flush().unwrap();
}

fn files(store: &StateStore) -> Vec<BlobFile> {
    blob_files::list(store.db()).unwrap()
}

fn settle(store: &StateStore, is_full: bool) {
    let has_worked = (0..30).map(|_| store.reclaim(DiskSpace::default(), is_full).unwrap());
    assert!(has_worked.filter(|it| *it).count() < 10, "the collector does not come to rest");
}

#[test]
fn a_round_can_be_repeated_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    flush_rows(&store, 0..4, noise);
    let old = files(&store);
    assert!(store.collector.lock().rewrite(&store, &old, Vec::new()).unwrap());
    store.db().merge(key(2), "more").unwrap();
    drop(store);
    let store = open(&dir);
    assert!(store.collector.lock().free(&store, &old, DiskSpace::default()).unwrap());
    assert_eq!(store.db().get(key(2)).unwrap().unwrap(), [&noise(2)[..], b"more"].concat());
    assert_eq!(files(&store).len(), 1);
}

#[test]
fn a_write_waits_for_a_rewrite() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    let put = |value: &str| {
        let mut batch = WriteBatch::default();
        batch.put(key(0), value);
        batch
    };
    let exclusive = store.writer.exclusive();
    std::thread::scope(|scope| {
        scope.spawn(|| store.write(put("newer")).unwrap());
        // A write that waits cannot be observed.
        host::sleep(Duration::from_millis(50));
        exclusive.write(store.db(), put("older")).unwrap();
    });
    assert_eq!(store.db().get(key(0)).unwrap().unwrap(), b"newer");
}

#[test]
fn replaced_values_start_no_endless_chain_of_rewrites() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    flush_rows(&store, 0..30, noise);
    flush_rows(&store, 10..40, noise);
    store.compact_all();
    settle(&store, true);
    assert!(files(&store).iter().all(|file| file.garbage_bytes == 0));
}

#[test]
fn small_files_are_merged() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    for row in 0..20 {
        flush_rows(&store, row..=row, noise);
    }
    settle(&store, false);
    assert_eq!(files(&store).len(), 1);
    assert!((0..20).all(|row| store.db().get(key(row)).unwrap() == Some(noise(row))));
}

#[test]
fn a_small_file_is_not_rewritten_if_no_second_one_fits_on_the_disk() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    for row in 0..20 {
        flush_rows(&store, row..=row, noise);
    }
    assert!(!store.reclaim(DiskSpace { free_bytes: 80 << 10, scarce: true }, true).unwrap());
}

#[test]
fn files_that_are_small_through_compression_are_left_alone() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    for row in 0..20 {
        flush_rows(&store, row..=row, |_| vec![0; 800 << 10]);
    }
    let oldest = files(&store)[0].number;
    settle(&store, false);
    assert_eq!(files(&store)[0].number, oldest);
}

#[test]
fn an_open_snapshot_delays_a_round_without_repeating_its_writes() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    for row in 0..20 {
        flush_rows(&store, row..=row, noise);
    }
    let snapshot = store.db().snapshot();
    settle(&store, false);
    assert_eq!(files(&store).len(), 21);
    drop(snapshot);
    settle(&store, false);
    assert_eq!(files(&store).len(), 1);
}

#[test]
fn a_compaction_rewrites_a_last_level_table_only_if_it_may_hide_rows() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    flush_rows(&store, 0..1, noise);
    let snapshot = store.db().snapshot();
    flush_rows(&store, 0..1, |_| b"newer".to_vec());
    store.compact_all();
    drop(snapshot);
    let compact = || {
        assert!(store.compact_ranges(&[(key(0), key(1))], 0).unwrap());
        store.db().live_files().unwrap().remove(0).name
    };
    assert_eq!(files(&store).len(), 1);
    let table = compact();
    assert!(files(&store).is_empty());
    assert_eq!(compact(), table);
}
