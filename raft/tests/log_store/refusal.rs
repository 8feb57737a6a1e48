//! Logs that a store refuses to open or read, and the error messages.

use std::collections::BTreeMap;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use ranch_proto::GroupId;
use ranch_raft::log::{LogError, edit_rows, keys};

use super::support::*;

/// Changes the rows of a closed store.
fn tamper(path: &std::path::Path, change: impl FnOnce(&mut BTreeMap<Vec<u8>, Vec<u8>>)) {
    edit_rows(path, change).unwrap();
}

/// The key of an entry of group 1.
fn entry_key(index: u64) -> Vec<u8> {
    keys::entry(GroupId(1), index).to_vec()
}

/// Creates a store with entries 0 to 99 and a vote in group 1, of which 0 to 50 are committed.
async fn create_log() -> tempfile::TempDir {
    let dir = scratch();
    let store = open(dir.path());
    let mut log = group(&store, 1);
    append(&mut log, 1, 0..100).await;
    log.save_vote(&vote(1)).await.unwrap();
    log.save_committed(Some(log_id(1, 50))).await.unwrap();
    store.close().await;
    dir
}

#[tokio::test]
async fn refuses_a_directory_in_use() {
    let dir = scratch();
    let store = open(dir.path());
    let error = refused(dir.path());
    assert!(matches!(&error, LogError::InUse { path } if path == dir.path()), "{error}");
    assert!(error.to_string().contains("in use by another process"));
    drop(store);
    open(dir.path());
}

#[tokio::test]
async fn refuses_an_unknown_format() {
    let dir = create_log().await;
    tamper(dir.path(), |rows| drop(rows.insert(b"format".into(), 7_u32.to_be_bytes().into())));
    let error = refused(dir.path());
    assert!(matches!(error, LogError::UnknownFormat { found: 7, known: 1, .. }), "{error}");
    tamper(dir.path(), |rows| drop(rows.remove(&b"format"[..])));
    let error = refused(dir.path());
    assert!(matches!(error, LogError::UnknownFormat { found: 0, .. }), "{error}");
}

#[tokio::test]
async fn a_log_behind_its_watermark_is_refused() {
    let (dir, backup) = (create_log().await, scratch());
    let (path, older) = (dir.path().to_owned(), backup.path().join("older"));
    copy(&path.join("segments"), &older);
    append(&mut group(&open(&path), 1), 1, 100..110).await;
    std::fs::remove_dir_all(path.join("segments")).unwrap();
    copy(&older, &path.join("segments"));
    let error = refused(&path);
    let LogError::RolledBack { found, expected, .. } = &error else { panic!("{error}") };
    assert!(found < expected);
    let message = error.to_string();
    assert!(message.contains("acknowledged entries are missing"), "{message}");
    assert!(message.contains("the others refill it"), "{message}");
    refused(&path);
    std::fs::remove_dir_all(path.join("segments")).unwrap();
    assert!(matches!(refused(&path), LogError::RolledBack { found: 0, .. }));
}

#[tokio::test]
async fn refuses_a_log_without_a_valid_watermark() {
    let dir = create_log().await;
    std::fs::remove_file(dir.path().join("watermark")).unwrap();
    let error = refused(dir.path());
    assert!(matches!(error, LogError::Watermark { .. }), "{error}");
    std::fs::write(dir.path().join("watermark"), b"no watermark").unwrap();
    assert!(matches!(refused(dir.path()), LogError::Watermark { .. }));
}

#[tokio::test]
async fn detects_a_hole_at_startup() {
    let dir = create_log().await;
    tamper(dir.path(), |rows| drop(rows.remove(&entry_key(70))));
    let error = refused(dir.path());
    let hole = matches!(error, LogError::Hole { expected: 70, found: Some(71), .. });
    assert!(hole, "{error}");
}

#[tokio::test]
async fn detects_missing_committed_entries_at_startup() {
    let dir = create_log().await;
    tamper(dir.path(), |rows| (40..100).for_each(|index| drop(rows.remove(&entry_key(index)))));
    let error = refused(dir.path());
    assert!(matches!(error, LogError::CommittedMissing { .. }), "{error}");
}

#[tokio::test]
async fn detects_damaged_rows_at_startup() {
    let group = GroupId(1);
    for (key, name) in [
        (keys::vote(group), "the vote of group 1"),
        (keys::committed(group), "the committed log id of group 1"),
        (keys::entry(group, 99), "entry 99 of group 1"),
        (keys::entry(group, 60), "entry 60 of group 1"),
    ] {
        let dir = create_log().await;
        tamper(dir.path(), |rows| *rows.get_mut(&key[..]).unwrap().last_mut().unwrap() ^= 1);
        let error = refused(dir.path());
        assert!(matches!(error, LogError::Damaged { .. }), "{error}");
        assert!(error.to_string().starts_with(name), "{error}");
    }
}

#[tokio::test]
async fn detects_damage_of_old_entries_when_they_are_read() {
    let dir = scratch();
    {
        let store = open(dir.path());
        let mut log = group(&store, 1);
        append(&mut log, 1, 0..6000).await;
        log.save_committed(Some(log_id(1, 5999))).await.unwrap();
        store.close().await;
    }
    tamper(dir.path(), |rows| {
        let other = rows[&entry_key(11)].clone();
        rows.insert(entry_key(10), other);
        rows.remove(&entry_key(20));
    });
    let store = open(dir.path());
    let mut reader = group(&store, 1).get_log_reader().await;
    let error = reader.try_get_log_entries(5..15).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    let message = error.to_string();
    assert!(message.starts_with("entry 10 of group 1"), "{message}");
    assert!(message.contains("it contains entry 11"), "{message}");
    let error = reader.try_get_log_entries(15..25).await.unwrap_err();
    assert!(error.to_string().contains("entry 20 is missing"), "{error}");
    assert_eq!(reader.try_get_log_entries(0..10).await.unwrap().len(), 10);
}

/// Reads the record of an entry of group 1.
fn record(path: &std::path::Path, index: u64) -> Vec<u8> {
    let mut found = None;
    tamper(path, |rows| found = rows.get(&entry_key(index)).cloned());
    found.unwrap()
}

/// Replaces the record of an entry of group 1.
fn put(path: &std::path::Path, index: u64, record: &[u8]) {
    tamper(path, |rows| drop(rows.insert(entry_key(index), record.to_vec())));
}

/// Checks that a store is refused because entry `index` does not continue the one before it.
fn assert_broken_chain(path: &std::path::Path, index: u64) {
    let error = refused(path);
    assert!(error.loss().is_some(), "{error}");
    let message = error.to_string();
    assert!(message.starts_with(&format!("entry {index} of group 1")), "{message}");
    assert!(message.contains("does not continue the entry before it"), "{message}");
}

#[tokio::test]
async fn detects_a_truncated_entry_that_reappears() {
    let dir = create_log().await;
    let (truncated, before) = (record(dir.path(), 70), record(dir.path(), 69));
    {
        let store = open(dir.path());
        let mut log = group(&store, 1);
        log.truncate_after(Some(log_id(1, 69))).await.unwrap();
        append(&mut log, 2, 70..90).await;
        store.close().await;
    }
    let good = record(dir.path(), 70);
    assert_eq!(record(dir.path(), 69), before);
    put(dir.path(), 70, &truncated);
    // The old entry 70 continues entry 69, but entry 71 does not continue the old entry 70.
    assert_broken_chain(dir.path(), 71);
    put(dir.path(), 70, &good);
    assert_eq!(entries(&mut group(&open(dir.path()), 1)).await.len(), 90);
}

#[tokio::test]
async fn the_chain_continues_after_a_restart_and_a_truncation() {
    let (dir, other) = (scratch(), scratch());
    append(&mut group(&open(other.path()), 1), 7, 0..60).await;
    for from in [0, 20, 40] {
        // After a restart nothing is cached, so the hash of the last entry must be read from disk.
        let store = open(dir.path());
        let mut log = group(&store, 1);
        if from > 0 {
            log.truncate_after(Some(log_id(from, from - 1))).await.unwrap();
        }
        append(&mut log, from + 20, from..from + 30).await;
        store.close().await;
    }
    for index in [19, 39] {
        let good = record(dir.path(), index);
        put(dir.path(), index, &record(other.path(), index));
        assert_broken_chain(dir.path(), index);
        put(dir.path(), index, &good);
    }
    // Entry 0 continues no other entry, but entry 1 continues entry 0.
    put(dir.path(), 0, &record(other.path(), 0));
    assert_broken_chain(dir.path(), 1);
}

#[tokio::test]
async fn a_new_chain_begins_after_a_snapshot() {
    let dir = create_log().await;
    let store = open(dir.path());
    let mut log = group(&store, 1);
    log.purge(log_id(3, 500)).await.unwrap();
    append(&mut log, 3, 501..520).await;
    store.close().await;
    drop((log, store));
    assert_eq!(entries(&mut group(&open(dir.path()), 1)).await, ids(3, 501..520));
}
