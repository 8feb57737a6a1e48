//! The hash of a replica's rows: it does not depend on how entries are batched, changes with every
//! row, and refers to exactly the requested index.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ranch_disk::DamageMarker;
use ranch_proto::schema::RowSlice;
use ranch_store::keys::Kind;
use ranch_store::{HashAt, KindHash, StateHash, StateMachine, StateStore, hash_at, hash_slice_at};

use crate::parts_support::{Leader, MIB, noise};
use crate::support::*;

const SOON: Duration = Duration::from_secs(20);

fn hash(replica: &Replica, index: u64) -> HashAt {
    hash_at(replica.store(), GROUP, index, Duration::ZERO, |_| true).unwrap()
}

fn current_hash(replica: &Replica) -> StateHash {
    match hash(replica, replica.next - 1) {
        HashAt::Hash(hash) => hash,
        other => panic!("expected a hash, got {other:?}"),
    }
}

fn writes(count: u64) -> Vec<ranch_proto::schema::ShardEntry> {
    let write = |number: u64| {
        let at = format!("1.1.1/1.1.{}/1.1.{}", number % 7 + 1, number % 5 + 1);
        entry(1_000 + number, vec![command(vec![append(&at, &format!("text {number}"))])])
    };
    (0..count).map(write).collect()
}

#[test]
fn the_hash_does_not_depend_on_batches_or_restarts() {
    let entries = writes(600);
    let (mut one, mut other) = (Replica::new(), Replica::new());
    one.apply(&entries);
    for (number, some) in entries.chunks(7).enumerate() {
        other.apply(some);
        if number % 20 == 3 {
            other.reopen();
        }
    }
    let (one, other) = (current_hash(&one), current_hash(&other));
    assert_eq!(one, other);
    assert_eq!(one.index, 599);
    assert!(one.kinds.iter().any(|kind| kind.kind == Kind::Body as u8 && kind.rows > 20));
    assert_eq!(KindHash::name(Kind::Body as u8), "Body");
}

#[test]
fn a_flipped_bit_changes_the_hash_of_its_kind_only() {
    let mut replica = Replica::new();
    replica.apply(&writes(20));
    let mut before = current_hash(&replica);
    for kind in [Kind::Usage, Kind::Header, Kind::Body, Kind::Dedup, Kind::Clock] {
        assert!(replica.store().corrupt_row(GROUP, kind).unwrap(), "{kind:?}");
        let now = current_hash(&replica);
        assert_ne!(now.hash, before.hash, "{kind:?}");
        let pairs = now.kinds.iter().zip(&before.kinds);
        let differ: Vec<_> = pairs.filter(|(now, before)| now != before).collect();
        assert!(matches!(differ[..], [(now, _)] if now.kind == kind as u8), "{kind:?}: {differ:?}");
        before = now;
    }
}

/// The number of rows in all slices of this size, and what their audits have found.
fn hash_in_slices(replica: &Replica, bytes: u64) -> (u64, Vec<String>) {
    let (mut rows, mut problems) = (0, Vec::new());
    let (index, mut slice) = (replica.next - 1, RowSlice { bytes, ..RowSlice::default() });
    loop {
        let hashed = hash_slice_at(replica.store(), GROUP, index, Some(&slice), SOON, |_| true);
        let HashAt::Hash(hash) = hashed.unwrap() else { panic!("no hash for {slice:?}") };
        rows += hash.kinds.iter().map(|kind| kind.rows).sum::<u64>();
        problems.extend(hash.miscounted);
        if hash.next.is_empty() {
            return (rows, problems);
        }
        slice.from = hash.next.into();
    }
}

#[test]
fn slices_cover_each_row_once_and_find_what_a_whole_audit_finds() {
    let mut leader = Leader::new();
    leader.put_file("photo", &noise(1, 3 * MIB));
    leader.change(append("log", &noise(2, 50_000)));
    let replica = &leader.replica;
    replica.store().flush().unwrap();
    let rows = current_hash(replica).kinds.iter().map(|kind| kind.rows).sum();
    for bytes in [1, 20_000, 1 << 20, 1 << 30] {
        assert_eq!(hash_in_slices(replica, bytes), (rows, Vec::new()), "slices of {bytes} bytes");
    }
    assert!(replica.store().corrupt_row(GROUP, Kind::PartCount).unwrap());
    let (mut whole, mut sliced) =
        (current_hash(replica).miscounted, hash_in_slices(replica, 20_000).1);
    whole.sort();
    sliced.sort();
    assert!(whole.iter().any(|it| it.contains("parts lack their bytes")), "{whole:?}");
    assert_eq!(sliced, whole);
}

#[test]
fn only_the_applied_index_is_hashed_and_the_rate_limiter_can_stop_it() {
    let mut replica = Replica::new();
    replica.apply(&writes(10));
    assert_eq!(hash(&replica, 4), HashAt::Past(9));
    assert_eq!(hash(&replica, 12), HashAt::Behind(9));
    let stopped = hash_at(replica.store(), GROUP, 9, Duration::ZERO, |_| false).unwrap();
    assert_eq!(stopped, HashAt::Stopped);
    let none = hash_at(replica.store(), ranch_proto::GroupId(9), 9, Duration::ZERO, |_| true);
    assert_eq!(none.unwrap(), HashAt::Stopped);
}

/// A state machine that opens reads rows, and may find a corrupt block. This ends the node, and
/// would end every later start as well if the damage were not recorded.
#[test]
fn damage_found_when_a_state_machine_opens_is_recorded() {
    let mut replica = Replica::new();
    replica.apply(&writes(50));
    replica.store().flush().unwrap();
    let image = replica.image();
    for table in database_files(image.path(), "sst") {
        let mut bytes = std::fs::read(&table).unwrap();
        // In the first block of rows.
        bytes[40] ^= 1;
        std::fs::write(&table, bytes).unwrap();
    }
    let note = DamageMarker::new(image.path().join("damaged.txt"));
    let store = StateStore::open(image.path(), options()).unwrap();
    store.set_damage_marker(note.clone());
    assert!(StateMachine::shard(&store, GROUP).is_err());
    assert_eq!(note.read().unwrap().as_deref(), Some("its state was damaged"));
}

/// A replica with flushed small and large rows, all of which it has just read.
fn flushed_replica() -> (Replica, DamageMarker) {
    let mut replica = Replica::new();
    let marker = DamageMarker::new(replica.path().join("damaged.txt"));
    replica.apply(&writes(50));
    replica.apply(&[large_write("1.1.1/1.1.1/9.9.9", 20_000)]);
    replica.store().flush().unwrap();
    // A state machine that opens fills the block cache.
    replica.reopen();
    replica.store().set_damage_marker(marker.clone());
    current_hash(&replica);
    (replica, marker)
}

fn large_write(at: &str, bytes: usize) -> ranch_proto::schema::ShardEntry {
    let text: String = (0..bytes).map(|_| fastrand::alphanumeric()).collect();
    entry(2_000, vec![command(vec![write(at, &text)])])
}

/// R9: the database has the blocks in its cache and the files open, so its own reads succeed.
#[test]
fn a_hash_finds_damage_that_caches_hide() {
    type Damage = fn(&Path);
    fn flip(path: &Path, offset: fn(usize) -> usize) {
        let (bytes, file) = (std::fs::read(path).unwrap(), File::options().write(true).open(path));
        let offset = offset(bytes.len());
        file.unwrap().write_all_at(&[!bytes[offset]], offset as u64).unwrap();
    }
    let damages: [(&str, &str, Damage); 6] = [
        ("rows", "sst", |path| flip(path, |_| 40)),
        ("footer", "sst", |path| flip(path, |length| length - 1)),
        ("missing table", "sst", |path| std::fs::remove_file(path).unwrap()),
        ("value", "blob", |path| flip(path, |length| length / 2)),
        ("header", "blob", |path| flip(path, |_| 0)),
        ("missing blob file", "blob", |path| std::fs::remove_file(path).unwrap()),
    ];
    for (name, extension, damage) in damages {
        let (replica, marker) = flushed_replica();
        for path in database_files(replica.path(), extension) {
            damage(&path);
        }
        let hashed = hash_at(replica.store(), GROUP, replica.next - 1, Duration::ZERO, |_| true);
        assert!(hashed.is_err(), "{name}: {hashed:?}");
        assert_eq!(marker.recorded(), Some("its state was damaged"), "{name}: {hashed:?}");
    }
}

/// R22, also for rows that were only in memory when the hash began.
#[test]
fn a_hash_reads_each_value_once() {
    let mut replica = Replica::new();
    for number in 1..=10 {
        replica.apply(&[large_write(&format!("1.1.1/1.1.1/9.9.{number}"), 250_000)]);
    }
    let context = count_work();
    current_hash(&replica);
    let report = context.report(false);
    let bytes = report.split_once("blob_read_byte = ").unwrap().1.split(',').next().unwrap();
    let bytes: u64 = bytes.parse().unwrap();
    assert!((2_400_000..2_700_000).contains(&bytes), "{bytes} bytes were read");
}

/// R9: a node whose files are wrongly taken for damaged would discard its data.
#[test]
fn files_that_are_deleted_during_a_hash_are_not_damage() {
    let (mut replica, marker) = flushed_replica();
    let write_all = |replica: &mut Replica| {
        for number in 1..=12 {
            replica.apply(&[large_write(&format!("1.1.1/1.1.1/9.9.{number}"), 300_000)]);
            replica.store().flush().unwrap();
        }
    };
    write_all(&mut replica);
    let (store, before) = (Arc::clone(replica.store()), current_hash(&replica));
    let mut calls = 0;
    let compact = |_| {
        calls += 1;
        // The check opens the files after the second call. The hash itself does not hold new ones.
        if calls == 2 {
            write_all(&mut replica);
        } else if calls == 3 {
            let blob_files = database_files(replica.path(), "blob").len();
            store.remove_group(GROUP).unwrap();
            store.compact_all();
            assert!(database_files(replica.path(), "blob").len() < blob_files);
        }
        true
    };
    let hashed = hash_at(&store, GROUP, before.index, Duration::ZERO, compact).unwrap();
    assert!(calls > 3 && matches!(hashed, HashAt::Hash(hashed) if hashed.hash == before.hash));
    assert_eq!(marker.recorded(), None);
}

/// Threads ask for indexes ahead of the applied one, also in the middle of batches. Each gets the
/// rows of its index, or learns that it is too late.
#[test]
fn rows_of_an_index_are_hashed_while_later_entries_arrive() {
    const ENTRIES: u64 = 2_000;
    let entries = writes(ENTRIES);
    let mut slow = Replica::new();
    let indexes = [500_u64, 777, 1_024, 1_025, 1_500, ENTRIES - 1];
    let mut expected = Vec::new();
    for index in indexes {
        let from = slow.next;
        slow.apply(&entries[from as usize..=index as usize]);
        expected.push(current_hash(&slow));
    }
    let mut replica = Replica::new();
    replica.apply(&entries[..10]);
    let listed = Arc::new(AtomicBool::new(false));
    let requested = indexes.map(|index| {
        let (store, listed) = (Arc::clone(replica.store()), Arc::clone(&listed));
        std::thread::spawn(move || {
            listed.store(true, Ordering::SeqCst);
            hash_at(&store, GROUP, index, SOON, |_| true).unwrap()
        })
    });
    while !listed.load(Ordering::SeqCst) {
        std::thread::yield_now();
    }
    // One call makes batches of up to 256 entries.
    replica.apply(&entries[10..]);
    let mut hashed = 0;
    for ((index, requested), expected) in indexes.into_iter().zip(requested).zip(expected) {
        match requested.join().unwrap() {
            HashAt::Hash(hash) => {
                assert_eq!(hash, expected, "{index}");
                hashed += 1;
            }
            HashAt::Past(past) => assert!(past > index),
            other => panic!("{index}: {other:?}"),
        }
    }
    assert!(hashed > 0, "at least the last index is reached while its thread waits");
}

/// R9: an emptied phext has no row, so the time of its last change must not stay in memory.
#[test]
fn hash_is_stable_after_restart_with_clock_rollback() {
    const AT: &str = "1.1.1/1.1.1/1.1.1";
    let [first, emptied, again] =
        [(9_000, write(AT, "hay")), (1_000, delete(AT)), (2_000, write(AT, "oats"))]
            .map(|(stamp_ms, op)| entry(stamp_ms, vec![command(vec![op])]));
    let (mut running, mut restarted) = (Replica::new(), Replica::new());
    running.apply(&[first.clone(), emptied.clone(), again.clone()]);
    restarted.apply(&[first, emptied]);
    restarted.reopen();
    restarted.apply(&[again]);
    assert_eq!(current_hash(&running), current_hash(&restarted));
}
