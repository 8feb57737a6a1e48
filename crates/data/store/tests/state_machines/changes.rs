//! The change feed and the history of scrolls: both are compared with a replay of all operations,
//! from every revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use ranch_proto::schema::{
    Change, ChangeKind, ChangesReply, CommandResult, GetVersion, ListChanges, ListVersions, Op,
    OpStatus, ShardEntry, VersionReply, get_version::At, op::Kind,
};
use ranch_proto::sizes::PIECE_BYTES;
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind};
use ranch_store::{PREPARED_SCROLLS_MAX, ReadError, VERSION_COST};

use crate::support::*;

pub const PLACES: [&str; 4] = ["1.1.1/1.1.1/1.1.1", "2.1.1/1.1.1/1.1.1", "notes/todo", "README.md"];

/// A change as the model knows it.
#[derive(Clone, Debug)]
pub struct Event {
    pub revision: u64,
    kind: ChangeKind,
    stamp_ms: u64,
    pub place: Bytes,
    /// The text after the change; `None` if the scroll was deleted.
    pub text: Option<String>,
}

/// All changes of one tenant and phext.
#[derive(Default)]
pub struct Log {
    pub events: Vec<Event>,
}

impl Log {
    pub fn last(&self) -> u64 {
        self.events.last().map_or(0, |event| event.revision)
    }

    fn text(&self, place: &Bytes) -> Option<&str> {
        let event = self.events.iter().rev().find(|event| event.place == place)?;
        event.text.as_deref()
    }

    /// Records what a command has changed, according to its answers.
    pub fn record(&mut self, stamp_ms: u64, command: &Command, answer: &CommandResult) {
        for (op, result) in command.ops().iter().zip(&answer.results) {
            if result.status() != OpStatus::OpOk || result.revision <= self.last() {
                continue;
            }
            let before = self.text(&op.coordinate);
            let given = str::from_utf8(&op.text).unwrap();
            let text = match op.kind() {
                Kind::Write => given.to_owned(),
                Kind::Append => format!("{}{given}", before.unwrap_or_default()),
                _ => String::new(),
            };
            let kind = match op.kind() {
                _ if text.is_empty() => ChangeKind::ChangeDelete,
                Kind::Append if before.is_some() => ChangeKind::ChangeAppend,
                _ => ChangeKind::ChangeWrite,
            };
            self.events.push(Event {
                revision: result.revision,
                kind,
                stamp_ms,
                place: op.coordinate.clone(),
                text: (!text.is_empty()).then_some(text),
            });
        }
    }

    /// The state after the last event that fulfils a condition.
    fn state(&self, until: impl Fn(&Event) -> bool) -> BTreeMap<Bytes, Event> {
        let mut state = BTreeMap::new();
        for event in self.events.iter().take_while(|event| until(event)) {
            state.insert(event.place.clone(), event.clone());
        }
        state
    }

    /// The latest change of each scroll after a revision.
    pub fn latest(&self, after: u64) -> Vec<Event> {
        let state = self.state(|_| true).into_values();
        let mut latest: Vec<_> = state
            .filter(|event| event.revision > after && (after > 0 || event.text.is_some()))
            .collect();
        latest.sort_by_key(|event| event.revision);
        latest
    }
}

fn page(replica: &Replica, list: &ListChanges) -> ChangesReply {
    replica.reader().changes(TENANT, list, false).unwrap()
}

/// All pages of a list, with `limit` changes each.
pub fn all_changes(replica: &Replica, list: ListChanges) -> Vec<Change> {
    let mut list = list;
    let mut changes = Vec::new();
    let first = page(replica, &list);
    if list.after == 0 {
        list.deletions_after = first.revision;
    }
    let mut reply = first;
    loop {
        assert!(!reply.too_old, "{list:?}");
        changes.append(&mut reply.changes);
        if reply.complete_to == reply.revision {
            return changes;
        }
        assert!(reply.complete_to > list.after);
        list.after = reply.complete_to;
        reply = page(replica, &list);
    }
}

pub fn assert_changes(found: &[Change], expected: &[Event], with_phext: bool) {
    let found: Vec<_> = found
        .iter()
        .map(|change| {
            assert_eq!(change.phext, if with_phext { PHEXT } else { "" });
            (change.revision, change.kind(), change.modified_ms, change.length)
        })
        .collect();
    let expected: Vec<_> = expected
        .iter()
        .map(|event| {
            let length = event.text.as_ref().map_or(0, String::len) as u64;
            (event.revision, event.kind, event.stamp_ms, length)
        })
        .collect();
    assert_eq!(found, expected);
}

pub fn version(replica: &Replica, place: &Bytes, at: At, part: u32) -> VersionReply {
    let (phext, coordinate) = (PHEXT.to_owned(), place.clone());
    let get = GetVersion { phext, coordinate, at: Some(at), part };
    replica.reader().version(TENANT, &get).unwrap()
}

/// The whole text at a revision or time.
pub fn text_at(replica: &Replica, place: &Bytes, at: At) -> Option<String> {
    let first = version(replica, place, at, 0);
    assert!(!first.dropped);
    let found = first.version?;
    let mut text = first.text.to_vec();
    for part in 1..first.parts {
        text.extend_from_slice(&version(replica, place, At::Revision(found.revision), part).text);
    }
    assert_eq!(text.len() as u64, found.length);
    Some(String::from_utf8(text).unwrap())
}

pub fn versions(replica: &Replica, place: &Bytes, limit: u32) -> Vec<Change> {
    let (phext, coordinate) = (PHEXT.to_owned(), place.clone());
    let mut list = ListVersions { phext, coordinate, before: 0, limit, moves_until: None };
    let mut versions = Vec::new();
    loop {
        let reply = replica.reader().versions(TENANT, &list).unwrap();
        versions.extend(reply.versions);
        if !reply.more {
            return versions;
        }
        list.before = versions.last().unwrap().revision;
    }
}

/// Compares everything that a replica says about changes with the log.
pub fn check(replica: &Replica, log: &Log) {
    let newest = log.last();
    for after in 0..=newest {
        let list = ListChanges { after, limit: 3, ..ListChanges::default() };
        assert_changes(&all_changes(replica, list.clone()), &log.latest(after), true);
        let every = ListChanges { every: true, texts: true, ..list };
        let changes = all_changes(replica, every);
        let expected: Vec<_> =
            log.events.iter().filter(|event| event.revision > after).cloned().collect();
        assert_changes(&changes, &expected, true);
        for (change, event) in changes.iter().zip(&expected) {
            let text = event.text.as_ref().filter(|text| text.len() <= PIECE_BYTES);
            assert!(change.text.as_deref() == text.map(String::as_bytes));
        }
    }
    for place in PLACES.map(|place| Bytes::from(key(place))) {
        for revision in 0..=newest {
            let state = log.state(|event| event.revision <= revision);
            let expected = state.get(&place).and_then(|event| event.text.clone());
            assert!(text_at(replica, &place, At::Revision(revision)) == expected, "{revision}");
        }
        for time_ms in log.events.iter().map(|event| event.stamp_ms) {
            let state = log.state(|event| event.stamp_ms <= time_ms);
            let expected = state.get(&place).and_then(|event| event.text.clone());
            assert!(text_at(replica, &place, At::TimeMs(time_ms)) == expected, "{time_ms}");
        }
        let own: Vec<_> =
            log.events.iter().rev().filter(|event| event.place == place).cloned().collect();
        for limit in [0, 1, 2] {
            assert_changes(&versions(replica, &place, limit), &own, false);
        }
    }
}

fn any_op() -> impl Strategy<Value = Op> {
    let text = prop_oneof![
        20 => "[a-c]{0,6}",
        1 => (4_090..4_100_usize).prop_map(|length| "w".repeat(length)),
        1 => (9_000..10_000_usize).prop_map(|length| "x".repeat(length)),
        1 => (PIECE_BYTES - 1..PIECE_BYTES + 2).prop_map(|length| "y".repeat(length)),
        1 => (400_000..2_200_000_usize).prop_map(|length| "z".repeat(length)),
    ];
    let kind = prop_oneof![3 => Just(0), 3 => Just(1), 1 => Just(2)];
    let absent = prop::bool::weighted(0.1);
    (kind, 0..PLACES.len(), text, absent).prop_map(|(kind, place, text, absent)| {
        let op = match kind {
            0 => write(PLACES[place], &text),
            1 => append(PLACES[place], &text),
            _ => delete(PLACES[place]),
        };
        // An atomic command is refused if the scroll exists.
        Op { if_revision: absent.then_some(0), ..op }
    })
}

/// Entries of a shard that is upgraded to cluster version 4 at some point.
fn any_entries() -> impl Strategy<Value = Vec<ShardEntry>> {
    let ops = prop_oneof![
        3 => prop::collection::vec(any_op(), 1),
        1 => prop::collection::vec(any_op(), 2..5),
    ];
    let commands = prop::collection::vec((ops, prop::bool::weighted(0.2)), 1..4);
    prop::collection::vec((commands, prop::bool::weighted(0.4)), 1..12).prop_map(|entries| {
        let stamps = (1_000..).step_by(10);
        let entries = stamps.zip(entries).map(|(stamp_ms, (commands, is_upgraded))| {
            let commands = commands.into_iter().map(|(ops, independent)| {
                Command::request(TENANT, CommandKind::ops(ops, independent))
                    .with_scroll_max(64 << 20)
            });
            let entry = if is_upgraded { entry } else { entry_without_text_rows };
            entry(stamp_ms, commands.collect())
        });
        entries.collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..Default::default() })]

    #[test]
    fn changes_and_versions_equal_a_replay(entries in any_entries(), size in 2..6_usize) {
        let (mut one_by_one, together) = (Replica::new(), Replica::after(&entries, size));
        let mut log = Log::default();
        for entry in &entries {
            let answers = one_by_one.apply(std::slice::from_ref(entry)).remove(0);
            for (command, answer) in entry.commands.iter().zip(&answers) {
                log.record(entry.stamp_ms, command, answer);
            }
        }
        prop_assert_eq!(one_by_one.rows(), together.rows());
        check(&together, &log);
    }
}

/// Writes with a quota, which also limits the history.
pub fn within(quota_bytes: u64, ops: Vec<Op>) -> Command {
    command(ops).with_quota(quota_bytes).with_scroll_max(64 << 20)
}

#[test]
fn the_history_drops_the_oldest_versions_beyond_its_budget() {
    const QUOTA: u64 = 20_000;
    const BUDGET: u64 = QUOTA / 10 + QUOTA - 3 * (500 + 64);
    const EACH: u64 = VERSION_COST + 500;
    let text = |n: u64| format!("{n:0500}");
    let entries: Vec<_> = (1..=300)
        .map(|n| entry(n, vec![within(QUOTA, vec![write(PLACES[n as usize % 3], &text(n))])]))
        .collect();
    let mut rows = Vec::new();
    for size in [1, 7, 300] {
        let replica = Replica::after(&entries, size);
        rows.push(replica.rows());
        let kept = replica.usage().history_bytes;
        assert!((BUDGET - 3 * EACH..=BUDGET).contains(&kept), "{kept}");
        assert_eq!(replica.reader().history_bytes(), kept);
        let place = Bytes::from(key(PLACES[0]));
        assert_eq!(text_at(&replica, &place, At::Revision(299)), Some(text(297)));
        assert!(version(&replica, &place, At::Revision(150), 0).dropped);
        assert!(version(&replica, &place, At::TimeMs(150), 0).dropped);
        let listed = versions(&replica, &place, 0).len() as u64;
        assert!((kept / EACH / 3..=kept / EACH / 3 + 2).contains(&listed), "{listed}");
        // The feed does not depend on the history.
        let latest = all_changes(&replica, ListChanges { after: 10, ..ListChanges::default() });
        assert_eq!(latest.iter().map(|c| c.revision).collect::<Vec<_>>(), [298, 299, 300]);
    }
    assert!(rows.iter().all(|other| *other == rows[0]));
}

#[test]
fn missed_deletions_are_noticed() {
    let mut replica = Replica::new();
    let places: Vec<_> = (1..=4_100).map(|n| format!("1.1.1/1.1.1/1.1.{n}")).collect();
    replica.run(1, command(places.iter().map(|place| write(place, "x")).collect()));
    let old = ListChanges { after: 4_100, limit: 9, ..ListChanges::default() };
    for some in places[..4_096].chunks(1_000) {
        replica.run(2, command(some.iter().map(|place| delete(place)).collect()));
    }
    let reply = page(&replica, &old);
    assert_eq!((reply.too_old, reply.changes.len(), reply.complete_to), (false, 9, 4_109));
    replica.run(3, command(vec![delete(&places[4_096])]));
    let all = all_changes(&replica, ListChanges { limit: 0, ..old.clone() });
    assert_eq!(all.len(), 4_097, "the history has more deletions than their rows");
    replica.run(4, command(vec![delete(&places[4_097])]).dropping_history());
    let reply = page(&replica, &ListChanges { after: 4_101, ..old.clone() });
    assert_eq!((reply.too_old, reply.revision), (true, 8_198));
    assert!(!page(&replica, &ListChanges { after: 4_102, ..old.clone() }).too_old);
    // A list of all scrolls needs no deletions from before it began.
    let all = all_changes(&replica, ListChanges { limit: 2, ..ListChanges::default() });
    assert_eq!(all.len(), 2);
    assert!(page(&replica, &ListChanges { after: 9_000, ..old }).too_old);
}

#[test]
fn a_page_moves_on_to_the_last_revision_if_the_history_lacks_a_text() {
    let mut replica = Replica::new();
    let large = |seed| write(PLACES[1], &crate::parts_support::noise(seed, 600_000));
    for op in [write(PLACES[0], "small"), large(1), large(2)] {
        replica.run(1, within(700_000, vec![op]));
    }
    let list = ListChanges { after: 1, as_of: 2, ..ListChanges::default() };
    let reply = page(&replica, &list);
    assert_eq!((reply.changes.len(), reply.complete_to, reply.as_of), (1, 2, 2));
    let reply = page(&replica, &ListChanges { texts: true, ..list });
    assert_eq!((reply.changes.len(), reply.complete_to, reply.as_of), (0, 2, 3));
}

#[test]
fn no_change_is_lost_between_pages_that_are_full_of_texts() {
    let mut replica = Replica::new();
    for place in PLACES {
        replica.op(write(place, &"x".repeat(400_000)));
    }
    let changes = all_changes(&replica, ListChanges { texts: true, ..ListChanges::default() });
    let revisions: Vec<_> = changes.iter().map(|change| change.revision).collect();
    assert_eq!(revisions, [1, 2, 3, 4], "the feed has every change");
}

#[test]
fn a_successor_of_a_purged_tenant_has_no_history() {
    let mut replica = Replica::new();
    let large = "x".repeat(2 * PIECE_BYTES);
    let large = of(3, command(vec![write(PLACES[0], &large)])).with_scroll_max(None);
    replica.run(1, large);
    replica.run(2, of(3, command(vec![write(PLACES[0], "old"), delete(PLACES[0])])));
    let reply = page(&replica, &ListChanges::default());
    assert_eq!((reply.revision, reply.generation), (3, 3));
    let purge_and_more = vec![of(3, command(vec![write(PLACES[1], "late")])), purge(3)];
    replica.apply(&[entry(3, purge_and_more)]);
    assert_eq!(replica.reader().history_bytes(), 0);
    assert!(!page(&replica, &ListChanges { deletions_after: 1, ..ListChanges::default() }).too_old);
    for text in ["a", "b", "c", "d", "e"] {
        replica.run(4, of(8, command(vec![write(PLACES[1], text)])));
    }
    let place = Bytes::from(key(PLACES[0]));
    assert!(versions(&replica, &place, 0).is_empty());
    assert_eq!(text_at(&replica, &place, At::Revision(2)), None);
    let after = |generation| ListChanges { after: 6, generation, ..ListChanges::default() };
    assert!(page(&replica, &after(3)).too_old, "the revision is of an earlier generation");
    assert_eq!(page(&replica, &after(8)).changes.len(), 1);
    // Clients do not know the generation.
    for after in 1..=4 {
        assert!(page(&replica, &ListChanges { after, ..ListChanges::default() }).too_old);
    }
}

/// An entry of the last cluster version that recorded no changes.
fn old_entry(stamp_ms: u64, ops: Vec<Op>) -> ShardEntry {
    let version = Feature::Changes.since() - 1;
    ShardEntry { version, ..entry(stamp_ms, vec![command(ops)]) }
}

fn prepare(stamp_ms: u64) -> ShardEntry {
    entry(stamp_ms, vec![Command::upkeep("", CommandKind::PrepareChanges)])
}

/// Scrolls from before changes were recorded get their change rows step by step, whatever happens
/// between the steps.
#[test]
fn earlier_scrolls_are_prepared_step_by_step() {
    let place = |n: usize| format!("1.1.1/1.1.1/1.1.{n}");
    let scrolls = 2 * PREPARED_SCROLLS_MAX + 100;
    let mut history = Vec::new();
    let places: Vec<_> = (1..=scrolls).map(place).collect();
    for some in places.chunks(700) {
        history.push(old_entry(1, some.iter().map(|place| write(place, "old")).collect()));
    }
    let large = Op { text: "y".repeat(PIECE_BYTES + 9).into(), ..write(PLACES[2], "") };
    history.push(old_entry(2, vec![large, delete(&places[0])]));
    let start = history.len();
    for step in 1..=5 {
        history.push(prepare(10 * step));
        // Changes one scroll that has its change row, and one that does not have it yet.
        let ops = vec![write(&place(1 + step as usize), "new"), append(&place(scrolls), "er")];
        history.push(entry(10 * step + 1, vec![command(ops)]));
        // A leader that has not learnt the version.
        history.push(old_entry(10 * step + 2, vec![write(&place(900), &step.to_string())]));
    }
    history.push(entry(90, vec![command(vec![write(PLACES[2], "small")])]));
    let mut calm = Replica::new();
    for size in [1, 2, 3, 5, history.len()] {
        let mut replica = Replica::new();
        for (number, some) in history.chunks(size).enumerate() {
            replica.apply(some);
            if number % 2 == 1 {
                replica.reopen();
            }
        }
        if size == 1 {
            calm = replica;
        } else {
            assert_eq!(replica.rows(), calm.rows(), "in batches of {size}");
        }
    }
    assert!(calm.reader().is_prepared().unwrap());
    let all = all_changes(&calm, ListChanges::default());
    assert_eq!(all.len(), scrolls);
    assert!(all.is_sorted_by_key(|change| change.revision));
    let oldest = page(&calm, &ListChanges { after: 5, ..ListChanges::default() });
    assert!(oldest.too_old, "earlier deletions are not known");
    let large = Bytes::from(key(PLACES[2]));
    let revision = scrolls as u64 + 1;
    let text = text_at(&calm, &large, At::Revision(revision)).unwrap();
    assert_eq!(text.len(), PIECE_BYTES + 9);

    // While the backfill is running, only changes from now on are known.
    let mut replica = Replica::new();
    replica.apply(&history[..=start + 1]);
    assert!(!replica.reader().is_prepared().unwrap());
    let list = |after| ListChanges { after, ..ListChanges::default() };
    let early = replica.reader().changes(TENANT, &list(0), false);
    assert!(matches!(early, Err(ReadError::NotPrepared)));
    assert_eq!(page(&replica, &list(revision + 1)).changes.len(), 2);
    for interrupted in start + 2..history.len() {
        replica.crash();
        let from = replica.next as usize;
        replica.apply(&history[from..=interrupted]);
        replica.store().flush().unwrap();
    }
    assert_eq!(replica.rows(), calm.rows());
}

#[test]
fn a_new_shard_needs_no_preparation() {
    let mut replica = Replica::new();
    assert!(replica.reader().is_prepared().unwrap());
    assert_eq!(page(&replica, &ListChanges::default()), ChangesReply::default());
    replica.op(write(PLACES[0], "first"));
    assert!(replica.reader().is_prepared().unwrap());
}
