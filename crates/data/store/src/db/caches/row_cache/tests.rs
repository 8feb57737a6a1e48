//! Compares the cache with a database under every interleaving that a seed chooses.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;

use super::*;
use crate::db::options::StateOptions;
use crate::db::store::StateStore;
use crate::db::write::row_changes::row_changes;

fn key(number: u16) -> Vec<u8> {
    keys::body(GroupId(1), "will", "notes", &number.to_be_bytes())
}

fn cached(cache: &RowCache, key: &[u8]) -> Option<Vec<u8>> {
    let Lookup::Hit(row) = cache.get(key) else { panic!("the row is not cached") };
    row.map(|row| row.to_vec())
}

fn random_batch(random: &mut fastrand::Rng) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for _ in 0..random.usize(1..4) {
        let (key, value) = (key(random.u16(..3)), random.u64(..).to_be_bytes());
        match random.u8(..16) {
            0 => batch.delete_range(key, keys::shard_bounds(GroupId(1)).1),
            1 => batch.put(key, value.repeat(ROW_BYTES_MAX / 8)),
            2 => batch.merge(key, b""),
            3..6 => batch.delete(key),
            _ => batch.put(key, value),
        }
    }
    batch
}

fn apply(database: &mut BTreeMap<Vec<u8>, Vec<u8>>, batch: &WriteBatch) {
    for change in row_changes(batch) {
        match change {
            RowChange::Put { key, value } => _ = database.insert(key.to_vec(), value.to_vec()),
            RowChange::Delete { key } => _ = database.remove(key),
            RowChange::Merge { key } => database.entry(key.to_vec()).or_default().push(0),
            RowChange::DeleteRange { low, .. } => database.retain(|key, _| key[..] < *low),
            RowChange::Unknown => unreachable!(),
        }
    }
}

/// What a thread does next.
enum Step<'a> {
    Begin,
    Ask(Ticket, Vec<u8>),
    Fill(Ticket, Vec<u8>, Option<Vec<u8>>),
    Write(RunningChange<'a>, WriteBatch),
    End(RunningChange<'a>, bool),
}

/// R2.
#[test]
fn a_hit_is_what_the_database_has_at_that_moment() {
    let (mut random, mut hits) = (fastrand::Rng::with_seed(1), 0);
    let (cache, mut database) = (RowCache::new(1 << 20), BTreeMap::new());
    let mut threads = [const { Step::Begin }; 3];
    for _ in 0..100_000 {
        let thread = &mut threads[random.usize(..3)];
        *thread = match std::mem::replace(thread, Step::Begin) {
            Step::Begin if random.u8(..4) == 0 => {
                let batch = random_batch(&mut random);
                Step::Write(cache.begin_change(row_changes(&batch)), batch)
            }
            Step::Begin => match (key(random.u16(..3)), &cache) {
                (key, cache) if let Lookup::Miss(Some(it)) = cache.get(&key) => Step::Ask(it, key),
                _ => Step::Begin,
            },
            Step::Ask(ticket, key) => Step::Fill(ticket, key.clone(), database.get(&key).cloned()),
            Step::Fill(ticket, key, value) => {
                cache.fill(ticket, &key, value.as_deref());
                Step::Begin
            }
            Step::Write(running, _) if random.u8(..10) == 0 => Step::End(running, false),
            Step::Write(running, batch) => {
                apply(&mut database, &batch);
                Step::End(running, true)
            }
            Step::End(running, is_written) => {
                running.end(is_written);
                Step::Begin
            }
        };
        for key in (0..3).map(key) {
            if let Lookup::Hit(row) = cache.get(&key) {
                let stored = database.get(&key).map(Vec::as_slice);
                assert!(row.as_deref() == stored, "the cache differs from the database");
                hits += 1;
            }
        }
    }
    assert!(hits > 30_000, "only {hits} hits");
}

/// R2.
#[test]
fn a_lookup_is_never_older_than_an_earlier_scan() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
    let (key, is_done) = (key(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0..5_000_u32 {
                let mut batch = WriteBatch::default();
                batch.put(&key, number.to_be_bytes());
                store.write(batch).unwrap();
            }
            is_done.store(true, Relaxed);
        });
        while !is_done.load(Relaxed) {
            let mut scanned = Vec::new();
            let visit = |_: &[u8], row: &[u8]| {
                scanned = row.to_vec();
                Ok(false)
            };
            store.for_each(keys::shard_bounds(GroupId(1)), visit).unwrap();
            let row = store.get(&key).unwrap();
            assert!(row.as_deref().unwrap_or_default() >= &scanned[..], "a lookup went back");
        }
    });
}

#[test]
fn writes_replace_cached_rows_and_only_ranges_of_bodies_clear_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
    let cache = &store.writer.rows;
    assert!(store.get(&key(0)).unwrap().is_none() && cached(cache, &key(0)).is_none());
    let mut batch = WriteBatch::default();
    let (low, high) = keys::tenant_bounds(Kind::Journal, GroupId(1), "will");
    batch.delete_range(low, high);
    batch.put(key(0), "new");
    batch.put(key(1), "not looked up");
    store.write(batch).unwrap();
    assert_eq!(cached(cache, &key(0)).unwrap(), b"new");
    assert!(matches!(cache.get(&key(1)), Lookup::Miss(Some(_))));
    store.remove_group(GroupId(1)).unwrap();
    assert_eq!(cache.bytes(), 0);
}

#[test]
fn the_cache_stays_within_its_size() {
    let cache = RowCache::new(1 << 20);
    for key in (0..5_000).map(key) {
        let Lookup::Miss(Some(ticket)) = cache.get(&key) else { panic!("the key is new") };
        cache.fill(ticket, &key, Some(&[0; 1_000]));
    }
    assert!((900 << 10..=1 << 20).contains(&cache.bytes()), "{}", cache.bytes());
}
