//! Logs of format 1, and their conversion to segments.

use std::path::Path;
use std::process::Command;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use ranch_raft::log::{LogError, LogOptions, LogStore};

use super::support::*;

/// Number of entries of a log that is too large to be converted while it is in use.
const LARGE: u64 = 50_000;

fn is_converted(path: &Path) -> bool {
    assert_ne!(path.join("db").exists(), path.join("segments").exists());
    path.join("segments").exists()
}

/// Runs tests of this suite in another process.
fn assert_pass_with_format_1(arguments: &[&str]) {
    let mut tests = Command::new(std::env::current_exe().unwrap());
    tests.arg("--test-threads=1").args(arguments).env(FORMAT_1_VARIABLE, "1");
    let output = String::from_utf8(tests.output().unwrap().stdout).unwrap();
    assert!(output.contains("result: ok") && !output.contains(" 0 passed"), "{output}");
}

#[test]
fn format_1_passes_the_tests_of_both_formats() {
    assert_pass_with_format_1(&["behaviour::", "cache::", "crash::", "damage::"]);
}

#[tokio::test]
async fn a_small_log_is_converted_between_two_writes() {
    let dir = scratch();
    let store = open_unconverted(dir.path());
    let mut log = group(&store, 1);
    append(&mut log, 1, 0..100).await;
    log.save_vote(&vote(1)).await.unwrap();
    log.purge(log_id(1, 9)).await.unwrap();
    let queued = queue(&mut log, 1, 100..110).await;
    let before = store.durable_sequence();
    assert!(!is_converted(dir.path()));
    store.allow_segments().unwrap();
    assert!(is_converted(dir.path()));
    queued.await.unwrap().unwrap();
    append(&mut log, 1, 110..120).await;
    assert!(store.durable_sequence() > before, "other nodes would suspect a rollback");
    drop((log, store));
    let mut log = group(&open_unconverted(dir.path()), 1);
    assert_eq!(entries(&mut log).await, ids(1, 10..120));
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(vote(1)));
    let watermark = std::fs::read(dir.path().join("watermark")).unwrap();
    assert_eq!([watermark[0], watermark[4096]], [2, 2], "version 0.1.0 must refuse the log");
}

#[tokio::test]
async fn a_large_log_is_converted_at_the_first_start_after_it_is_allowed() {
    let dir = scratch();
    append(&mut group(&open_unconverted(dir.path()), 1), 1, 0..LARGE).await;
    open_unconverted(dir.path()).allow_segments().unwrap();
    assert!(!is_converted(dir.path()));
    let store = open_unconverted(dir.path());
    assert!(is_converted(dir.path()));
    assert_eq!(entries(&mut group(&store, 1)).await, ids(1, 0..LARGE));
}

#[test]
fn a_log_keeps_format_1_if_the_copy_fails() {
    assert_pass_with_format_1(&["conversion::failed_copy", "--ignored"]);
}

#[tokio::test]
#[ignore = "the child process of the previous test, whose failpoint would affect other tests"]
async fn failed_copy() {
    let dir = scratch();
    let store = open_unconverted(dir.path());
    // Let the commit that precedes the copy succeed, and fail the next fsync.
    fail::cfg("log_fsync_fails", "1*off->1*return").unwrap();
    assert!(store.allow_segments().unwrap_err().loss().is_none());
    append(&mut group(&store, 1), 1, 0..10).await;
    assert!(!is_converted(dir.path()));
    drop(store);
    assert_eq!(entries(&mut group(&open_unconverted(dir.path()), 1)).await, ids(1, 0..10));
    assert!(is_converted(dir.path()));
}

#[tokio::test]
async fn the_loss_of_all_segments_is_detected() {
    let dir = scratch();
    append(&mut group(&open(dir.path()), 1), 1, 0..10).await;
    std::fs::remove_dir_all(dir.path().join("segments")).unwrap();
    assert!(matches!(LogStore::open(dir.path(), options()), Err(LogError::RolledBack { .. })));
}

#[test]
fn a_log_is_not_copied_without_enough_space() {
    let dir = scratch();
    let store = LogStore::open(dir.path(), LogOptions { segment_bytes: 1 << 60, ..options() });
    let error = store.unwrap().allow_segments().unwrap_err();
    assert!(error.to_string().ends_with("MiB of free space"), "{error}");
    assert!(!is_converted(dir.path()));
}

#[test]
fn a_later_format_is_not_taken_for_damage() {
    let dir = scratch();
    std::fs::create_dir(dir.path().join("segments")).unwrap();
    let slot = [3, 0, 0, 0, 0, 0, 0, 0, 1];
    let watermark = [&slot[..], &crc32fast::hash(&slot).to_be_bytes()].concat();
    std::fs::write(dir.path().join("watermark"), watermark).unwrap();
    assert_eq!(LogStore::open(dir.path(), options()).err().unwrap().loss(), None);
}
