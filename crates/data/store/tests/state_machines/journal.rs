//! The journal: changes leave it without affecting the feed, and leave no rows behind.

use bytes::Bytes;
use proptest::prelude::*;
use ranch_proto::Command;
use ranch_proto::schema::{ListChanges, Op, RestoredTotals, ShardEntry, get_version::At};
use ranch_proto::sizes::INLINE_MAX;
use ranch_store::keys::{self, Kind};
use ranch_store::{StateOptions, VERSION_COST};
use rocksdb::DB;
use rocksdb::perf::PerfMetric;
use xxhash_rust::xxh3::xxh3_128;

use crate::changes::{
    Log, PLACES, all_changes, assert_changes, check, text_at, version, versions, within,
};
use crate::garbage::metric;
use crate::pull_support::pull;
use crate::support::*;

pub fn rows_of(replica: &Replica, kind: Kind) -> u64 {
    let mut rows = 0;
    let count = |_: &[u8], _: &[u8]| {
        rows += 1;
        true
    };
    replica.store().visit_rows(keys::kind_bounds(GROUP, kind), count).unwrap();
    rows
}

/// Numbers of change rows, pages of the journal, and earlier versions.
fn history_rows(replica: &Replica) -> [u64; 3] {
    [Kind::Change, Kind::Journal, Kind::Version].map(|kind| rows_of(replica, kind))
}

/// Runs a command, and records its changes.
fn run(replica: &mut Replica, log: &mut Log, command: Command) {
    let entry = entry(1_000 + 10 * replica.next, vec![command]);
    let answers = replica.apply(std::slice::from_ref(&entry));
    log.record(entry.stamp_ms, &entry.commands[0], &answers[0][0]);
}

/// Compares a replica that has dropped old versions with the log.
fn check_trimmed(replica: &Replica, log: &Log) {
    for after in 0..=log.last() {
        let list = ListChanges { after, limit: 3, ..ListChanges::default() };
        assert_changes(&all_changes(replica, list), &log.latest(after), true);
    }
    for place in PLACES.map(|place| Bytes::from(key(place))) {
        let kept = versions(replica, &place, 0);
        let own = log.events.iter().rev().filter(|event| event.place == place);
        let (newest, older): (Vec<_>, Vec<_>) =
            own.cloned().partition(|event| kept.iter().any(|it| it.revision == event.revision));
        assert_changes(&kept, &newest, false);
        // Only protected deletions outlive later versions.
        let gap = older.first().map_or(0, |event| event.revision);
        let beyond = &newest[newest.partition_point(|event| event.revision > gap)..];
        for pair in beyond.chunks(2) {
            assert!(matches!(pair, [deletion, _] if deletion.text.is_none()));
        }
        for (at, event) in newest.iter().enumerate() {
            // A text over the budget is dropped at once, together with the versions that are
            // prefixes of it.
            let grown = newest[..=at].iter().rev().map_while(|later| {
                later
                    .text
                    .as_ref()
                    .filter(|text| text.starts_with(event.text.as_deref().unwrap_or_default()))
            });
            let is_large = grown.map(String::len).any(|bytes| bytes > INLINE_MAX as usize);
            if is_large && version(replica, &place, At::Revision(event.revision), 0).dropped {
                continue;
            }
            assert!(text_at(replica, &place, At::Revision(event.revision)) == event.text);
        }
        for event in older.iter().filter(|event| event.text.is_some()) {
            assert!(version(replica, &place, At::Revision(event.revision), 0).dropped);
        }
    }
}

/// Deletes all scrolls and the history. No row of a change or version may remain.
fn check_nothing_remains(replica: &mut Replica) {
    replica.op(write(PLACES[0], "last"));
    let ops = PLACES.map(delete).to_vec();
    replica.run(99_000, command(ops).dropping_history());
    assert_eq!(history_rows(replica), [0, 0, 0]);
    assert_eq!([Kind::BodyPart, Kind::AppendedChunk].map(|kind| rows_of(replica, kind)), [0, 0]);
}

fn any_op() -> impl Strategy<Value = Op> {
    let text = prop_oneof![
        6 => "[a-c]{0,6}",
        3 => "[a-c]{700}",
        // Around the size up to which a text is in the journal.
        1 => (4_095..4_098_usize).prop_map(|length| "x".repeat(length)),
    ];
    (0..8, 0..PLACES.len(), text).prop_map(|(kind, place, text)| match kind {
        0 => delete(PLACES[place]),
        1 | 2 => append(PLACES[place], &text),
        _ => write(PLACES[place], &text),
    })
}

/// Entries whose quotas leave room for a few versions, or for several pages of them.
fn any_entries() -> impl Strategy<Value = Vec<ShardEntry>> {
    let quota = prop_oneof![1 => Just(10_000), 20 => Just(50_000)];
    let commands = prop::collection::vec((quota, prop::collection::vec(any_op(), 1..4)), 20..90);
    commands.prop_map(|commands| {
        let entries = (1_000..).step_by(10).zip(commands);
        entries.map(|(stamp_ms, (quota, ops))| entry(stamp_ms, vec![within(quota, ops)])).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 200, ..Default::default() })]

    #[test]
    fn a_full_history_equals_the_end_of_a_replay(entries in any_entries(), size in 2..40_usize) {
        let mut one_by_one = Replica::new();
        let mut log = Log::default();
        for entry in &entries {
            let answer = one_by_one.run(entry.stamp_ms, entry.commands[0].clone());
            log.record(entry.stamp_ms, &entry.commands[0], &answer);
        }
        // Pages are continued after flushes, compactions and snapshots.
        let options = StateOptions { auto_compaction: true, ..options() };
        let mut together = Replica::with(options);
        for (number, some) in entries.chunks(size).enumerate() {
            together.apply(some);
            if number % 7 == 1 {
                let source = std::mem::replace(&mut together, Replica::with(options));
                pull(&source, &mut together);
            } else {
                together.store().flush().unwrap();
            }
        }
        prop_assert_eq!(one_by_one.rows(), together.rows());
        check_trimmed(&together, &log);
        check_nothing_remains(&mut together);
    }
}

#[test]
fn small_versions_are_in_blob_files_which_compactions_do_not_rewrite() {
    const WRITES: u64 = 640;
    let mut replica = Replica::with(StateOptions { write_buffer_bytes: 16 << 20, ..options() });
    for n in 0..WRITES {
        let random = |part: u64| format!("{:032x}", xxh3_128(&(n << 8 | part).to_be_bytes()));
        replica.op(write(PLACES[0], &(0..32).map(random).collect::<String>()));
    }
    replica.store().flush().unwrap();
    let [changes, pages, versions] = history_rows(&replica);
    assert_eq!([changes, pages], [0, WRITES / 16 + 1]);
    assert!((WRITES / 16..WRITES / 4).contains(&versions), "{versions}");
    let bytes = (WRITES << 10) as f64;
    assert!(metric(replica.store(), "ranch_rocksdb_blob_bytes") > 0.8 * bytes);
    assert!(metric(replica.store(), "ranch_rocksdb_sst_bytes") < 0.2 * bytes);
}

/// After the budget has shrunk, one write of cluster version 4 drops 4 MiB, but from 1,026 to 4,096
/// changes. [`crate::cleanups`] tests the limits of later versions.
#[test]
fn a_write_drops_a_limited_number_of_versions() {
    for (bytes, writes, dropped) in
        [(10, 5_000, 4_096), (2_000, 2_500, 1_973), (8_000, 1_500, 1_026)]
    {
        let mut replica = Replica::new();
        let op = |n: usize| write(PLACES[0], &format!("{n:0bytes$}"));
        for first in (0..writes).step_by(100) {
            replica.run(1_000, command((first..first + 100).map(op).collect()));
        }
        let before = replica.reader().history_bytes();
        let shrinking = entry(2_000, vec![within(10_000, vec![op(writes)])]);
        replica.apply(&[ShardEntry { version: 4, ..shrinking }]);
        let each = VERSION_COST + bytes as u64;
        let freed = before + each - replica.reader().history_bytes();
        // The first change replaced nothing.
        assert_eq!(freed / each + 1, dropped, "versions of {bytes} bytes");
    }
}

/// Chains of versions without rows end at deletions, appends, large texts and sampled versions.
#[test]
fn versions_without_rows_are_found_from_every_revision() {
    let (mut replica, mut log) = (Replica::new(), Log::default());
    for n in 0..120_usize {
        let place = PLACES[n % 2];
        let op = match n % 41 {
            17 => delete(place),
            26 | 28 => append(place, "more"),
            35 => write(place, &"x".repeat(9_000)),
            _ => write(place, &format!("{n} text")),
        };
        run(&mut replica, &mut log, command(vec![op]));
    }
    assert!(history_rows(&replica)[2] < 40);
    check(&replica, &log);
}

#[test]
fn a_read_of_an_old_version_loads_little_of_the_journal() {
    const WRITES: u64 = 2_000;
    let mut replica = Replica::new();
    let text = |n: u64| format!("{n:<1000}");
    for n in 1..=WRITES {
        replica.run(1_000 + n, command(vec![write(PLACES[0], &text(n))]));
    }
    let place = Bytes::from(key(PLACES[0]));
    for at in [At::Revision(5), At::TimeMs(1_005)] {
        let context = count_work();
        assert_eq!(text_at(&replica, &place, at), Some(text(5)));
        let bytes = context.metric(PerfMetric::GetReadBytes);
        assert!((1_000..WRITES * 100).contains(&bytes), "{at:?}: {bytes} bytes");
    }
}

/// Each change of the feed needs lookups in the journal, which count towards the limit of a page.
#[test]
fn a_page_of_the_feed_loads_a_limited_part_of_the_journal() {
    let mut replica = Replica::new();
    for round in 0..12 {
        // Texts of the other scrolls fill the pages between the versions of the small ones.
        for scroll in 0..100 {
            let small = write(&format!("small/{scroll}"), &format!("{round} text"));
            let large = (0..3).map(|n| Op {
                phext: "other".to_owned(),
                ..write(PLACES[n], &format!("{round} {scroll} {}", "x".repeat(2_000)))
            });
            replica.run(1_000 + round, command(large.chain([small]).collect()));
        }
    }
    let phext = PHEXT.to_owned();
    let list = ListChanges { phext, every: true, texts: true, ..ListChanges::default() };
    let first = replica.reader().changes(TENANT, &list, false).unwrap();
    assert!((1..600).contains(&first.changes.len()), "{}", first.changes.len());
    let changes = all_changes(&replica, list);
    let texts = changes.iter().map(|change| change.text.clone().unwrap());
    assert!(texts.eq((0..1_200).map(|n| format!("{} text", n / 100))));
}

/// Sets the revision of a tenant, as the last command of a restore does.
fn restored_at(revision: u64) -> Command {
    setting_totals(RestoredTotals { revision, last_write_ms: 1 }).restoring()
}

#[test]
fn a_restore_that_arrives_after_writes_leaves_them_in_the_feed() {
    let (mut replica, mut log) = (Replica::new(), Log::default());
    for n in 0..40 {
        run(&mut replica, &mut log, command(vec![write(PLACES[n % 3], &n.to_string())]));
    }
    replica.run(9_000, restored_at(5));
    assert_eq!(history_rows(&replica), [3, 0, 0]);
    run(&mut replica, &mut log, command(vec![write(PLACES[0], "later")]));
    assert_changes(&all_changes(&replica, ListChanges::default()), &log.latest(0), true);
    check_nothing_remains(&mut replica);
}

/// The successor's history starts at revision 0. Visiting the pages from there on would not end.
#[test]
fn the_journal_of_a_successor_begins_after_the_revisions_of_the_purged_tenant() {
    let (mut replica, mut log) = (Replica::new(), Log::default());
    replica.run(1, restored_at(1 << 50));
    let late = command(vec![write(PLACES[1], "late")]);
    replica.apply(&[entry(2, vec![late, purge(0)])]);
    assert_eq!(history_rows(&replica), [0, 0, 0]);
    for n in 0..20 {
        let command = within(1_000, vec![write(PLACES[0], &n.to_string())]);
        run(&mut replica, &mut log, of(1, command));
        assert_changes(&all_changes(&replica, ListChanges::default()), &log.latest(0), true);
    }
    assert!(versions(&replica, &Bytes::from(key(PLACES[0])), 0).len() < 10);
}

/// Converts the journal to what the first builds with cluster version 3 wrote: a row for each
/// version, and either records without optional fields, or no journal but a row for each change.
fn to_earlier_form(db: &DB, keeps_journal: bool) {
    let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte));
    for page in 0.. {
        let page_key = keys::journal(GROUP, TENANT, page);
        let Some(page) = db.get(&page_key).unwrap() else { break };
        let (mut records, mut converted) = (page.as_slice(), Vec::new());
        while let Some((head, rest)) = records.split_at_checked(21) {
            let (replaced_ms, rest) = rest.split_at(if head[0] == 7 { 8 } else { 0 });
            let (change, rest) = rest.split_at(number(&head[9..13]) as usize);
            let (text, rest) = rest.split_at(number(&head[13..17]) as usize);
            records = rest;
            let mut scroll = Vec::new();
            keys::header_of_part_into(&mut scroll, GROUP, TENANT, &change[22..]);
            let version = keys::version(&scroll, number(&change[10..18]));
            if !replaced_ms.is_empty() {
                db.put(&version, [&[4], replaced_ms, &head[13..17], &head[1..9]].concat()).unwrap();
            }
            if keeps_journal {
                converted.extend([&[1], &head[1..17], change, text].concat());
                continue;
            }
            db.put(keys::change(GROUP, TENANT, number(&head[1..9])), change).unwrap();
            if !text.is_empty() {
                let row = db.get(&version).unwrap().unwrap();
                db.put(version, [&[1], &row[1..], text].concat()).unwrap();
            }
        }
        if keeps_journal { db.put(page_key, converted) } else { db.delete(page_key) }.unwrap();
    }
}

#[test]
fn a_history_without_a_journal_is_continued() {
    check_earlier_form_is_continued(false);
}

#[test]
fn a_history_with_a_row_for_each_version_is_continued() {
    check_earlier_form_is_continued(true);
}

fn check_earlier_form_is_continued(keeps_journal: bool) {
    let (mut replica, mut log) = (Replica::new(), Log::default());
    let op = |n: usize| match n % 7 {
        3 => delete(PLACES[n % 4]),
        5 => append(PLACES[n % 4], "more"),
        _ => write(PLACES[n % 4], &format!("text {n}")),
    };
    for n in 0..40 {
        let old = entry_without_text_rows(1_000 + 10 * replica.next, vec![command(vec![op(n)])]);
        let answers = replica.apply(std::slice::from_ref(&old));
        log.record(old.stamp_ms, &old.commands[0], &answers[0][0]);
    }
    replica.edit_database(|db| to_earlier_form(db, keeps_journal));
    assert_eq!(history_rows(&replica)[..2], if keeps_journal { [0, 3] } else { [log.last(), 0] });
    for n in 40..60 {
        run(&mut replica, &mut log, command(vec![op(n)]));
    }
    check(&replica, &log);
    for (n, quota) in (60..).zip([5_000, 3_000, 1_000]) {
        run(&mut replica, &mut log, within(quota, vec![op(n)]));
        assert!(replica.reader().history_bytes() <= quota + quota / 10);
        check_trimmed(&replica, &log);
    }
    check_nothing_remains(&mut replica);
}
