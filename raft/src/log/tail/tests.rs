//! Tests of the cached entries and the index range of a log.

use std::ops::Range;

use super::*;
use crate::log::test_support::{entry, log_id};

fn cached(term: u64, index: u64) -> CachedEntry {
    let hash = RecordHash::of(&[term as u8, index as u8]);
    CachedEntry { entry: entry(term, index, b"0123456789"), bytes: 100, hash, append: 0 }
}

fn append(tail: &mut Tail, term: u64, indexes: Range<u64>) -> usize {
    tail.append(&mut indexes.map(|index| cached(term, index)).collect())
}

fn read(tail: &Tail, range: Range<u64>, bytes_max: Option<usize>) -> (Range<u64>, Vec<u64>) {
    let plan = tail.plan_read(range, bytes_max);
    (plan.disk, plan.cached.iter().map(|entry| entry.log_id.index).collect())
}

#[test]
fn a_new_log_may_begin_at_any_index() {
    let mut tail = Tail::default();
    assert_eq!((tail.next_index(), tail.last_log_id(), tail.has_data()), (None, None, false));
    append(&mut tail, 1, 5..8);
    assert_eq!((tail.end(), tail.next_index()), (8, Some(8)));
    assert_eq!(read(&tail, 0..100, None), (5..5, vec![5, 6, 7]));
    assert_eq!(read(&tail, 6..7, None).1, vec![6]);
    let reversed = Range { start: 7, end: 6 };
    assert!(read(&tail, reversed, None).1.is_empty());
    assert!(read(&tail, 8..9, None).1.is_empty());
}

#[test]
fn limited_reads_return_at_least_one_entry() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..10);
    for (bytes, count) in [(0, 1), (99, 1), (100, 1), (199, 1), (200, 2), (5000, 10)] {
        assert_eq!(read(&tail, 0..10, Some(bytes)).1.len(), count, "{bytes} bytes");
    }
}

#[test]
fn the_size_of_cached_entries_is_exact() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..3);
    append(&mut tail, 1, 3..6);
    tail.evict(usize::MAX, 1);
    assert_eq!([5, 4, 2].map(|index| tail.bytes_after(index)), [0, 100, 300]);
    assert_eq!(tail.bytes_after(1), 600, "an estimate includes earlier entries");
}

#[test]
fn evicts_only_durable_entries() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..3);
    append(&mut tail, 1, 3..6);
    assert_eq!(tail.evict(usize::MAX, 0), 0);
    let before = tail.cached_bytes();
    let freed = tail.evict(usize::MAX, 1);
    assert_eq!(before - freed, tail.cached_bytes());
    assert_eq!(read(&tail, 1..5, None), (1..3, vec![3, 4]));
    assert_eq!(
        read(&tail, 1..5, Some(1000)),
        (1..3, vec![]),
        "a limited read that begins on disk ends there"
    );
    assert!(tail.evict(1, 2) > 0, "one entry is enough");
    assert_eq!(read(&tail, 0..9, None), (0..4, vec![4, 5]));
}

#[test]
fn an_entry_that_replaces_a_durable_one_is_not_evicted_before_it_is_durable() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..3);
    assert_eq!(tail.truncate(Some(log_id(1, 0))).0, 1..3);
    append(&mut tail, 2, 1..3);
    tail.evict(usize::MAX, 1);
    assert_eq!(read(&tail, 0..3, None), (0..1, vec![1, 2]), "append 2 is not durable yet");
}

#[test]
fn truncated_entries_are_invisible_at_once() {
    let mut tail = Tail::default();
    let added = append(&mut tail, 1, 0..10);
    let plan = tail.plan_read(0..10, None);
    let (removed, freed) = tail.truncate(Some(log_id(1, 5)));
    assert_eq!((removed, freed), (6..10, added / 10 * 4));
    assert!(!tail.is_current(&plan));
    assert_eq!((tail.last_log_id(), tail.next_index()), (Some(log_id(1, 5)), Some(6)));
    assert_eq!(read(&tail, 0..100, None).1, (0..6).collect::<Vec<_>>());
    assert!(tail.truncate(Some(log_id(1, 11))).0.is_empty(), "nothing to truncate after the end");
    assert_eq!(tail.truncate(None).0, 0..6);
    assert_eq!((tail.last_log_id(), tail.next_index(), tail.cached_bytes()), (None, None, 0));
}

#[test]
fn truncation_keeps_the_purged_log_id() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..10);
    tail.purge(log_id(1, 4));
    assert_eq!(tail.truncate(None).0, 5..10);
    assert_eq!((tail.last_log_id(), tail.next_index()), (Some(log_id(1, 4)), Some(5)));
}

#[test]
fn purged_entries_are_invisible_at_once() {
    let mut tail = Tail::default();
    let added = append(&mut tail, 1, 0..10);
    assert_eq!(tail.purge(log_id(1, 3)), Some((0..4, added / 10 * 4)));
    assert_eq!(tail.purge(log_id(1, 3)), None);
    assert_eq!(tail.purge(log_id(1, 2)), None);
    assert_eq!(read(&tail, 0..6, None), (4..4, vec![4, 5]));
    tail.evict(200, 1);
    assert_eq!(tail.purge(log_id(1, 8)).map(|(removed, _)| removed), Some(4..9));
    assert_eq!(read(&tail, 0..20, None), (9..9, vec![9]));
}

#[test]
fn purges_beyond_the_end_of_the_log() {
    let mut tail = Tail::default();
    append(&mut tail, 1, 0..3);
    assert_eq!(tail.purge(log_id(2, 20)).map(|(removed, _)| removed), Some(0..3));
    let purged = Some(log_id(2, 20));
    assert_eq!(
        (tail.last_purged(), tail.last_log_id(), tail.next_index()),
        (purged, purged, Some(21))
    );
    assert_eq!(tail.cached_bytes(), 0);
    append(&mut tail, 2, 21..22);
    assert_eq!(read(&tail, 0..50, None), (21..21, vec![21]));
}

#[test]
fn a_removed_group_has_no_data() {
    let mut tail = Tail::default();
    let added = append(&mut tail, 1, 0..3);
    assert!(tail.has_data());
    assert_eq!(tail.remove(), added);
    assert!(tail.is_removed && !tail.has_data());
    assert!(read(&tail, 0..3, None).1.is_empty());
}
