//! Disk space: unchanged texts are not rewritten, and the space of garbage is reclaimed.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use ranch_disk::DiskSpace;
use ranch_proto::Command;
use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::{Op, OpStatus};
use ranch_proto::versions::Feature;
use ranch_store::{StateOptions, StateStore, keys};
use xxhash_rust::xxh3::xxh3_128;

use crate::journal::rows_of;
use crate::parts_support::{Leader, noise};
use crate::pull_support::{Link, copy_of, pull};
use crate::ranges::{range, restore, transfer};
use crate::support::*;

/// Size of a blob file, which holds 64 texts. They have 16 KiB, so they are stored in blob files.
const FILE_BYTES: u64 = 1 << 20;
const TEXTS: u64 = 512;
/// Maximum wait for compactions.
const LIMIT: Duration = Duration::from_mins(1);

fn replica() -> Replica {
    Replica::with(StateOptions { blob_file_bytes: FILE_BYTES, auto_compaction: true, ..options() })
}

/// A replica without automatic compactions.
fn quiet_replica() -> Replica {
    Replica::with(StateOptions { blob_file_bytes: FILE_BYTES, ..options() })
}

/// A text that does not compress to less than half.
fn text(seed: u64) -> String {
    let part =
        |n: u64| format!("{:032x}", xxh3_128(&[seed.to_be_bytes(), n.to_be_bytes()].concat()));
    (0..512).map(part).collect()
}

fn at(n: u64) -> String {
    format!("1.1.1/1.1.1/1.{}.{}", n / 64 + 1, n % 64 + 1)
}

/// Applies an operation that makes no scroll larger. With a quota of 0, the history keeps nothing.
fn replace(replica: &mut Replica, op: Op) {
    let stamp_ms = 1_000 + replica.next;
    let answer = replica.run(stamp_ms, command(vec![op]).with_quota(0));
    assert_eq!(answer.results[0].status(), OpStatus::OpOk);
}

fn write_all(replica: &mut Replica, places: impl Iterator<Item = u64>, seed: u64) {
    for n in places {
        let op = write(&at(n), &text(n ^ seed));
        if seed == 0 {
            replica.op(op);
        } else {
            replace(replica, op);
        }
    }
    replica.store().flush().unwrap();
}

/// What a node does every few seconds.
fn tick(replica: &mut Replica) {
    replica.op(write("2.1.1/1.1.1/1.1.1", "something small"));
    replica.store().flush_and_publish().unwrap();
    replica.store().reclaim(DiskSpace::default(), false).unwrap();
}

/// Runs the collector for as many ticks as it may wait.
fn reclaim(store: &StateStore, disk: DiskSpace, is_full: bool) {
    for _ in 0..20 {
        while store.reclaim(disk, is_full).unwrap() {}
    }
}

pub fn metric(store: &Arc<StateStore>, name: &str) -> f64 {
    let family = store.metrics().into_iter().find(|family| family.name == name).unwrap();
    family.metrics[0].value
}

fn blob_bytes(store: &Arc<StateStore>) -> f64 {
    metric(store, "ranch_rocksdb_blob_bytes")
}

pub fn stored_bytes(store: &Arc<StateStore>) -> f64 {
    blob_bytes(store) + metric(store, "ranch_rocksdb_sst_bytes")
}

/// Waits until no compaction runs. A flush may start one a moment later.
fn settle(store: &Arc<StateStore>) {
    let began = Instant::now();
    let mut quiet = 0;
    while quiet < 5 {
        assert!(began.elapsed() < LIMIT, "compactions do not end");
        let busy = metric(store, "ranch_rocksdb_running_compactions") > 0.0;
        quiet = if busy { 0 } else { quiet + 1 };
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

fn blob_files(replica: &Replica) -> BTreeSet<PathBuf> {
    database_files(replica.path(), "blob")
}

#[test]
fn unchanged_texts_are_not_rewritten() {
    let mut replica = replica();
    write_all(&mut replica, 0..TEXTS, 0);
    settle(replica.store());
    let written = blob_files(&replica);
    assert!(written.len() >= 4, "{written:?}");
    // Every fourth flush starts a compaction of all files.
    for _ in 0..24 {
        tick(&mut replica);
        settle(replica.store());
    }
    assert_eq!(blob_files(&replica), written);
}

#[test]
fn space_of_overwritten_texts_is_reclaimed() {
    let mut replica = replica();
    write_all(&mut replica, 0..TEXTS, 0);
    let once = blob_bytes(replica.store());
    for round in 1..4 {
        write_all(&mut replica, (0..TEXTS).filter(|n| n % 4 > 0), round << 32);
    }
    let began = Instant::now();
    loop {
        tick(&mut replica);
        settle(replica.store());
        let now = blob_bytes(replica.store());
        if now < once * 1.2 {
            break;
        }
        assert!(began.elapsed() < LIMIT, "{now} bytes for {once}");
    }
    for n in 0..TEXTS {
        let round = if n % 4 > 0 { 3 << 32 } else { 0 };
        assert_eq!(replica.text(&at(n)).unwrap(), text(n ^ round));
    }
}

#[test]
fn space_of_a_removed_group_is_reclaimed() {
    let mut replica = replica();
    write_all(&mut replica, 0..TEXTS, 0);
    let store = Arc::clone(replica.store());
    assert!(blob_bytes(&store) > 4.0 * FILE_BYTES as f64);
    store.remove_group(GROUP).unwrap();
    reclaim(&store, DiskSpace::default(), false);
    assert!(stored_bytes(&store) < FILE_BYTES as f64 / 16.0);
}

/// On a full disk there are no writes, so no ordinary compaction runs.
#[test]
fn space_of_a_purged_tenant_is_reclaimed_without_further_writes() {
    let mut replica = Replica::with(StateOptions { blob_file_bytes: 64 * FILE_BYTES, ..options() });
    write_all(&mut replica, 0..TEXTS, 0);
    replica.run(1, purge(0));
    let store = replica.store();
    reclaim(store, DiskSpace::default(), false);
    assert!(stored_bytes(store) > 4.0 * FILE_BYTES as f64, "too little to be worth a compaction");
    reclaim(store, DiskSpace { scarce: true, ..DiskSpace::default() }, false);
    assert!(stored_bytes(store) < FILE_BYTES as f64 / 16.0);
}

#[test]
fn space_of_deleted_scrolls_is_reclaimed_without_further_writes_even_after_a_restart() {
    for restarts in [false, true] {
        let mut replica = quiet_replica();
        write_all(&mut replica, 0..TEXTS, 0);
        for n in 0..TEXTS {
            replace(&mut replica, delete(&at(n)));
        }
        assert!(deleted_bytes(&replica) > 4.0 * FILE_BYTES as f64);
        if restarts {
            replica.store().flush().unwrap();
            replica.crash();
        }
        reclaim(replica.store(), DiskSpace::default(), false);
        assert!(stored_bytes(replica.store()) < FILE_BYTES as f64);
        assert!(deleted_bytes(&replica) < FILE_BYTES as f64);
    }
}

fn deleted_bytes(replica: &Replica) -> f64 {
    metric(replica.store(), "ranch_state_deleted_bytes")
}

#[test]
fn a_busy_database_compacts_deleted_scrolls_only_when_the_writes_pause() {
    let mut replica = quiet_replica();
    write_all(&mut replica, 0..TEXTS, 0);
    for n in 0..TEXTS {
        replace(&mut replica, delete(&at(n)));
    }
    let before = deleted_bytes(&replica);
    for n in 0..8 {
        replica.op(write(&at(TEXTS + n), &noise(n, 2 << 20)));
        replica.store().reclaim(DiskSpace::default(), false).unwrap();
        assert!(deleted_bytes(&replica) >= before, "tick {n}");
    }
    reclaim(replica.store(), DiskSpace::default(), false);
    assert!(deleted_bytes(&replica) < FILE_BYTES as f64);
}

#[test]
fn an_old_deletion_starts_no_compaction_amid_new_ones_and_these_cannot_postpone_it_forever() {
    let mut replica = quiet_replica();
    for n in 0..TEXTS {
        replica.op(write(&at(n), &noise(n, 4_000)));
    }
    replace(&mut replica, delete(&at(0)));
    for _ in 0..5 {
        reclaim(replica.store(), DiskSpace::default(), false);
    }
    for n in 1..100 {
        replace(&mut replica, delete(&at(n)));
    }
    // One further deletion in each tick, until the compaction.
    let ticks = (100..TEXTS).position(|n| {
        replace(&mut replica, delete(&at(n)));
        let before = deleted_bytes(&replica);
        replica.store().reclaim(DiskSpace::default(), false).unwrap();
        deleted_bytes(&replica) < before
    });
    assert_eq!(ticks, Some(59));
}

#[test]
fn space_of_shortened_notes_is_reclaimed_from_the_tables() {
    let mut replica = quiet_replica();
    for n in 0..TEXTS {
        replica.op(write(&at(n), &noise(n, 4_000)));
    }
    replica.store().compact_all();
    reclaim(replica.store(), DiskSpace::default(), false);
    let once = stored_bytes(replica.store());
    for n in (0..TEXTS).step_by(4) {
        replace(&mut replica, write(&at(n), "short"));
    }
    reclaim(replica.store(), DiskSpace::default(), false);
    assert!(stored_bytes(replica.store()) < once * 0.8);
}

/// Whether a file of the database has the beginning of a text.
pub(crate) fn is_on_disk(replica: &Replica, text: &str) -> bool {
    let files = std::fs::read_dir(replica.path().join("db")).unwrap();
    // Compactions remove files meanwhile.
    let mut files = files.filter_map(|file| std::fs::read(file.unwrap().path()).ok());
    files.any(|bytes| String::from_utf8_lossy(&bytes).contains(&text[..24]))
}

pub(crate) fn erase(replica: &Replica, free_bytes: u64, texts: &[String]) {
    let (store, disk) = (replica.store(), DiskSpace { free_bytes, scarce: false });
    let erasure = store.pending_erasure().unwrap().unwrap();
    assert!(store.erase_from_tables(&erasure).unwrap());
    assert!(store.erase_from_blob_files(&erasure, || disk).unwrap());
    store.finish_erasure(&erasure).unwrap();
    assert!(store.pending_erasure().unwrap().is_none());
    let began = Instant::now();
    while texts.iter().any(|text| is_on_disk(replica, text)) {
        assert!(began.elapsed() < LIMIT, "a text is left");
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// Writes texts of another tenant, and purges that tenant after each text has shared a file with
/// one of [`TENANT`].
fn write_and_purge(replica: &mut Replica, texts: &[String]) {
    let other = |ops| Command::atomic("ann", ops);
    for (n, secret) in (TEXTS..).zip(texts) {
        replica.run(1, other(vec![write(&at(n % 2), secret)]));
        write_all(replica, n..=n, 0);
    }
    replica.run(2, Command::purge("ann", 0));
    replica.store().flush().unwrap();
    assert!(texts.iter().all(|text| is_on_disk(replica, text)));
}

#[test]
fn purged_texts_are_erased_also_after_a_restart_and_with_little_space() {
    for free_bytes in [u64::MAX, 3 * FILE_BYTES] {
        let mut replica = quiet_replica();
        write_all(&mut replica, 0..200, 0);
        let texts = [text(1 << 40), text(2 << 40), text(3 << 40), text(4 << 40)[..200].to_owned()];
        write_and_purge(&mut replica, &texts);
        replica.crash();
        erase(&replica, free_bytes, &texts);
        for n in (0..200).chain(TEXTS..TEXTS + 4) {
            assert_eq!(replica.text(&at(n)).unwrap(), text(n));
        }
    }
}

#[test]
fn a_deletion_that_has_outlived_the_journal_is_erased_from_the_files() {
    let mut leader = Leader::with_quota(1 << 20);
    let secrets = [text(2)[..100].to_owned(), text(1)];
    let paths = ["short", "long"];
    for (path, secret) in paths.into_iter().zip(&secrets) {
        leader.change(write(path, secret));
        leader.change(delete(path));
    }
    crate::eviction::flood(&mut leader, 3_000);
    leader.replica.store().flush().unwrap();
    assert_eq!(leader.text_at("short", 1).as_ref(), Some(&secrets[0]));
    assert!(secrets.iter().all(|secret| is_on_disk(&leader.replica, secret)));
    for path in paths {
        leader.finish(&range(Kind::EraseHistory, path, |_| ()));
    }
    erase(&leader.replica, u64::MAX, &secrets);
    leader.assert_counts();
    leader.finish(&crate::ranges::remove("*"));
    leader.assert_all_is_freed();
}

#[test]
fn the_texts_of_a_moved_scroll_are_erased_from_the_files_under_all_names() {
    let mut replica = Replica::new();
    let secrets = [text(2)[..100].to_owned(), text(1)];
    replica.run(1, command(vec![write("a/short", &secrets[0]), write("a/long", &secrets[1])]));
    replica.store().flush().unwrap();
    replica.run(2, transfer(Kind::Move, "a/", "b/"));
    replica.run(3, command(vec![write("b/short", "public"), delete("b/long")]));
    assert!(secrets.iter().all(|secret| is_on_disk(&replica, secret)));
    for path in ["b/short", "b/long"] {
        replica.run(4, range(Kind::EraseHistory, path, |_| ()));
    }
    erase(&replica, u64::MAX, &secrets);
}

/// Moves the folder `a/` to `z/`, as a leader does at cluster version 7 or 8.
fn move_folder(replica: &mut Replica, stamp_ms: u64, is_old: bool) {
    let version = Feature::MoveSources.since() - u32::from(is_old);
    replica.run_at(version, stamp_ms, transfer(Kind::Move, "a/", "z/"));
}

#[test]
fn a_text_leaves_the_source_of_a_move_that_the_history_has_forgotten() {
    erase_after_a_forgotten_move(false);
}

#[test]
fn a_text_leaves_the_source_of_a_forgotten_move_of_cluster_version_7() {
    erase_after_a_forgotten_move(true);
}

fn erase_after_a_forgotten_move(is_old: bool) {
    let (mut replica, secret) = (Replica::new(), text(2)[..100].to_owned());
    replica.op(write("a/setup", &secret));
    // More than fits into the base level, which each compaction of a flush rewrites.
    for first in (0..14_000).step_by(100) {
        // The source's body must share no table with the headers or with the target's body.
        let folder = if first < 7_000 { "A" } else { "m" };
        let notes = (first..first + 100).map(|n| write(&format!("{folder}/{n}"), &noise(n, 4_000)));
        replica.run(2_000, command(notes.collect()));
    }
    replica.store().compact_all();
    move_folder(&mut replica, 10_000, is_old);
    for _ in 0..9 {
        replace(&mut replica, write("z/setup", "public"));
    }
    let files = |replica: &Replica| database_files(replica.path(), "sst");
    let before = files(&replica);
    replica.run(11_000, range(Kind::EraseHistory, "z/setup", |_| ()));
    if is_old {
        let Some(moves) = replica.store().pending_moves().unwrap() else {
            panic!("the move has left no mark")
        };
        assert!(replica.store().erase_from_tables(&moves).unwrap());
        replica.store().finish_erasure(&moves).unwrap();
    }
    assert!(replica.store().pending_moves().unwrap().is_none());
    erase(&replica, u64::MAX, &[secret]);
    assert!(!files(&replica).is_disjoint(&before), "all of the tenant's tables were rewritten");
}

/// R14, R22.
#[test]
fn moves_leave_no_work_and_a_single_row_until_an_erasure() {
    let (mut leader, path) =
        (Leader::new(), |n: usize| format!("{}/{n}", "folder".repeat(n % 40 + 1)));
    leader.change(write(&path(0), "job"));
    for n in 0..100 {
        leader.finish(&transfer(Kind::Move, &path(n), &path(n + 1)));
    }
    let store = leader.replica.store();
    let marks = [store.pending_moves().unwrap(), store.pending_erasure().unwrap()];
    assert!(marks.iter().all(Option::is_none), "a move has left a mark");
    let waiting = metric(store, "ranch_state_deleted_bytes");
    assert!(waiting < 1e6, "the moves ask for the compaction of {waiting} bytes");
    assert_eq!(rows_of(&leader.replica, keys::Kind::MoveSources), 1);
    leader.assert_sound();
    leader.finish(&range(Kind::EraseHistory, &path(100), |_| ()));
    assert_eq!(rows_of(&leader.replica, keys::Kind::MoveSources), 0);
}

/// Stores 24 files of 900 kB.
pub(crate) fn store_photos(mut run: impl FnMut(Op)) {
    (0..24).for_each(|n| run(write(&format!("photos/{n}"), &noise(n, 900_000))));
}

/// Erases one of these files with commands that `complete` completes. Asserts that this replaces
/// less than a third of the blob files' bytes.
pub(crate) fn assert_cheap_erasure(replica: &mut Replica, complete: fn(Command) -> Command) {
    replica.store().flush().unwrap();
    let with_size = |path: PathBuf| (path.metadata().unwrap().len(), path);
    let before: Vec<_> = blob_files(replica).into_iter().map(with_size).collect();
    replica.run(9_000, complete(command(vec![delete("photos/12")])));
    replica.run(9_001, complete(range(Kind::EraseHistory, "photos/12", |_| ())));
    erase(replica, u64::MAX, &[noise(12, 900_000)]);
    let after = blob_files(replica);
    let replaced: u64 = before.iter().filter(|it| !after.contains(&it.1)).map(|it| it.0).sum();
    assert!((900_000..7_200_000).contains(&replaced), "an erasure has rewritten {replaced} bytes");
}

/// R22.
#[test]
fn an_interrupted_snapshot_keeps_the_parts_of_a_file_together() {
    let (mut source, mut target) = (Replica::new(), Replica::new());
    store_photos(|op| drop(source.op(op)));
    source.op(write("same", &noise(20, 900_000)));
    let link = Link::to(source.store()).breaking_after(8_000_000);
    link.receive(target.store()).unwrap_err();
    let sent = link.sent.get() + pull(&source, &mut target);
    assert!(sent < pull(&source, &mut Replica::new()) + 500_000, "{sent} bytes were sent");
    assert_cheap_erasure(&mut target, |command| command);
}

#[test]
fn an_erasure_frees_parts_in_steps_and_spares_those_of_other_scrolls() {
    lower_on_this_thread(&[(Limit::PartBytes, 4_096), (Limit::StepWork, 6 << 10)]);
    let (mut leader, public) = (Leader::new(), noise(1, 100_000));
    let secrets = [noise(2, 60_000), noise(3, 100)];
    leader.change(write("public", &public));
    let harmless = leader.change(write("a/setup", &public));
    leader.change(append("a/setup", &secrets[1]));
    leader.finish(&transfer(Kind::Move, "a/", "b/"));
    leader.change(write("b/setup", &[&public[..], &secrets[0]].concat()));
    leader.finish(&restore("a/setup", harmless));
    leader.change(delete("b/setup"));
    leader.replica.store().flush().unwrap();
    let secrets = [secrets[0][50_000..].to_owned(), secrets[1].clone()];
    assert!(secrets.iter().all(|secret| is_on_disk(&leader.replica, secret)));
    leader.finish(&range(Kind::EraseHistory, "b/setup", |_| ()));
    assert!(leader.replica.reader().unfreed_parts() > 0);
    erase(&leader.replica, u64::MAX, &[]);
    leader.clean_up(0);
    erase(&leader.replica, u64::MAX, &secrets);
    assert!(
        ["public", "a/setup"].iter().all(|at| leader.replica.text(at).as_ref() == Some(&public))
    );
    leader.assert_sound();
}

/// An attempt of a write that failed leaves such an upload behind.
#[test]
fn an_erased_text_leaves_the_files_when_an_upload_of_it_expires() {
    let (mut leader, secrets) = (Leader::new(), [noise(1, 60_000)]);
    leader.upload(1, write("setup", &secrets[0]));
    leader.put_file("setup", &secrets[0]);
    leader.change(delete("setup"));
    leader.replica.store().flush().unwrap();
    leader.finish(&range(Kind::EraseHistory, "setup", |_| ()));
    erase(&leader.replica, u64::MAX, &[]);
    assert!(is_on_disk(&leader.replica, &secrets[0]));
    leader.clean_up(60_000);
    erase(&leader.replica, u64::MAX, &secrets);

    leader.upload(2, write("later", &noise(2, 60_000)));
    leader.clean_up(60_000);
    assert!(leader.replica.store().pending_erasure().unwrap().is_none());
    leader.assert_sound();
}

#[test]
fn the_erasure_of_small_texts_rewrites_no_blob_file() {
    let mut replica = quiet_replica();
    write_all(&mut replica, 0..200, 0);
    let texts = [text(1 << 40)[..200].to_owned()];
    write_and_purge(&mut replica, &texts);
    let before = blob_files(&replica);
    erase(&replica, u64::MAX, &texts);
    assert!(blob_files(&replica).is_superset(&before));
}

#[test]
fn a_snapshot_erases_all_replaced_rows_if_their_marks_are_unknown() {
    let (mut replica, mut leader) = (replica(), replica());
    write_all(&mut replica, 0..1, 0);
    // As before cluster version 7.
    replica
        .edit_database(|db| db.delete(keys::kind_bounds(GROUP, keys::Kind::LastMark).0).unwrap());
    write_all(&mut leader, 1..3, 0);
    crate::pull_support::pull(&leader, &mut replica);
    erase(&replica, u64::MAX, &[text(0)]);
    assert_eq!(replica.text(&at(1)).unwrap(), text(1));
}

#[test]
fn an_erasure_spares_blob_files_with_only_live_texts_of_its_tenant() {
    let mut replica = quiet_replica();
    let other = |op| Command::atomic("ann", vec![op]).with_quota(0);
    replica.run(1, other(write("a", &text(1 << 40))).with_quota(None));
    write_all(&mut replica, 0..20, 0);
    replica.run(2, other(delete("a")));
    replica.store().compact_all();
    assert!(metric(replica.store(), "ranch_rocksdb_blob_garbage_bytes") > 0.0);
    let before = blob_files(&replica);
    write_all(&mut replica, 20..30, 0);
    replica.op(write(&at(25), "public"));
    replica.run(3, range(Kind::EraseHistory, &at(25), |_| ()));
    erase(&replica, u64::MAX, &[text(25)]);
    assert!(blob_files(&replica).is_superset(&before));
}

/// The deleted texts are between others, so no blob file is garbage as a whole.
#[test]
fn scattered_garbage_behind_old_files_is_reclaimed_on_a_full_disk() {
    let mut replica = quiet_replica();
    write_all(&mut replica, 0..TEXTS / 2, 0);
    reclaim(replica.store(), DiskSpace::default(), false);
    let oldest = blob_files(&replica).pop_first().unwrap();
    write_all(&mut replica, TEXTS / 2..TEXTS, 0);
    let once = blob_bytes(replica.store());
    for n in (TEXTS / 2..TEXTS).step_by(4) {
        replace(&mut replica, delete(&at(n)));
    }
    let rows = replica.rows();
    reclaim(replica.store(), DiskSpace { free_bytes: 2 * FILE_BYTES, scarce: true }, true);
    assert!(blob_bytes(replica.store()) < once * 0.89);
    assert!(blob_files(&replica).contains(&oldest));
    replica.crash();
    assert_eq!(replica.rows(), rows);
}

#[test]
fn a_rewrite_undoes_no_concurrent_change_even_after_a_crash() {
    let (mut replica, tail) = (quiet_replica(), noise(1, 10_000));
    replica.run(1, command(vec![write(&at(0), &text(0)), write(&at(1), &text(1))]));
    replica.op(append(&at(1), &tail));
    write_all(&mut replica, 2..12, 0);
    for n in 2..12 {
        replace(&mut replica, delete(&at(n)));
    }
    let store = Arc::clone(replica.store());
    let shared = Arc::new(Mutex::new((replica, None)));
    let (racing, test, once) = (Arc::downgrade(&shared), std::thread::current().id(), Once::new());
    let change = move || {
        let shared = racing.upgrade().unwrap();
        let (replica, rows) = &mut *shared.lock().unwrap();
        replace(replica, delete(&at(0)));
        replica.op(append(&at(1), "more"));
        *rows = Some(replica.rows());
    };
    let in_this_test = move || {
        if std::thread::current().id() == test {
            once.call_once(&change);
        }
    };
    fail::cfg_callback("state-before-rewrite", in_this_test).unwrap();
    reclaim(&store, DiskSpace::default(), true);
    drop(store);
    let (replica, rows) = &mut *shared.lock().unwrap();
    assert_eq!(Some(replica.rows()), *rows, "a rewrite has changed rows");
    replica.crash();
    assert_eq!(Some(replica.rows()), *rows);
    assert_eq!(replica.text(&at(1)).unwrap(), text(1) + &tail + "more");
}

/// The page keeps its key, and its blob file has no other garbage.
#[test]
fn a_text_is_erased_from_a_journal_page_in_a_blob_file() {
    let mut replica = quiet_replica();
    let secret = noise(0, 3_000);
    for n in 0..40 {
        replica.op(write("other", &noise(n + 1, 3_000)));
        if n == 20 {
            replica.op(write("setup", &secret));
            replica.op(write("setup", "public"));
        }
    }
    replica.store().flush().unwrap();
    assert!(is_on_disk(&replica, &secret));
    replica.run(2_000, range(Kind::EraseHistory, "setup", |_| ()));
    erase(&replica, u64::MAX, &[]);
    assert!(!is_on_disk(&replica, &secret), "a text is left");
}

/// R22: on an aged replica, every blob file has a little garbage.
#[test]
fn a_snapshot_erases_only_for_the_tenants_whose_erasures_it_skips() {
    let (mut source, secret) = (Replica::new(), text(TEXTS));
    crate::pull::fill(&mut source, 0..6, 200_000);
    source.run(2_000, range(Kind::EraseHistory, "n/0000000.md", |_| ()));
    let mut target = copy_of(&source);
    replace(&mut source, delete("n/0000001.md"));
    pull(&source, &mut target);
    target.store().compact_all();
    let archive = blob_files(&target);
    assert!(metric(target.store(), "ranch_rocksdb_blob_garbage_bytes") > 0.0);
    let of_ann = |command: Command| command.for_tenant("ann");
    source.run(3_000, of_ann(command(vec![write("setup", &secret)])));
    pull(&source, &mut target);
    assert!(target.store().pending_erasure().unwrap().is_none(), "nothing was erased");

    source.run(4_000, of_ann(purge(0)));
    pull(&source, &mut target);
    assert!(is_on_disk(&target, &secret));
    erase(&target, u64::MAX, &[secret]);
    assert!(blob_files(&target).is_superset(&archive), "another tenant's files were rewritten");
}

#[test]
fn a_snapshot_passes_on_moves_and_erasures_that_change_no_scroll() {
    for is_old in [true, false] {
        let (mut source, secret) = (Replica::new(), text(1));
        source.op(write("a/setup", &secret));
        let mut target = copy_of(&source);
        move_folder(&mut source, 2_000, is_old);
        replace(&mut source, write("z/setup", "public"));
        pull(&source, &mut target);
        assert_eq!(target.store().pending_moves().unwrap().is_some(), is_old);
        assert!(is_on_disk(&target, &secret));
        for _ in 0..2 {
            source.run(3_000, range(Kind::EraseHistory, "z/setup", |_| ()));
            pull(&source, &mut target);
            target.crash();
            erase(&target, u64::MAX, std::slice::from_ref(&secret));
        }
    }
}

/// R8: a slow transfer must not keep its sender's disk full.
#[test]
fn a_transfer_learns_that_it_keeps_a_full_disk_from_being_freed() {
    let mut replica = quiet_replica();
    write_all(&mut replica, 0..64, 0);
    let store = Arc::clone(replica.store());
    let (blocks, transfer) = (store.blocks_reclaim(), Link::to(&store));
    (0..64).for_each(|n| replace(&mut replica, delete(&at(n))));
    for is_full in [false, true] {
        reclaim(&store, DiskSpace::default(), is_full);
        assert_eq!(blocks(), is_full);
    }
    drop(transfer);
    let (blocks, _renewed) = (store.blocks_reclaim(), Link::to(&store));
    assert!(!blocks());
    reclaim(&store, DiskSpace::default(), true);
    assert!(blob_bytes(&store) < 1.0);
}
