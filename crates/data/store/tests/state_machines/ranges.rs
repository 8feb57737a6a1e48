//! Operations on many scrolls, and reads of a tenant as it was.

use std::collections::BTreeMap;

use bytes::Bytes;
use ranch_proto::range::ATOMIC_SCROLLS_MAX;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    CommandResult, Idempotency, Op, RangeOp, RangeProgress, ResolveMoment, ScanScrolls, ShardEntry,
    read_reply, read_request,
};
use ranch_proto::{Command, Coordinate};
use ranch_store::is_postponed;
use ranch_store::keys::Kind as Row;

use crate::changes::{text_at, version};
use crate::journal::rows_of;
use crate::pull_support::copy_of;
use crate::support::*;

const HOUR: u64 = 3_600_000;
const MIB: usize = 1 << 20;
/// More scrolls than one step changes.
const MANY: u32 = ATOMIC_SCROLLS_MAX + 100;
const STEP: u32 = 4_000;

/// A leader and its log.
struct Shard {
    replica: Replica,
    log: Vec<ShardEntry>,
    now_ms: u64,
    /// The tenant's quota, which the leader adds to each command.
    quota_bytes: Option<u64>,
}

impl Shard {
    fn new() -> Self {
        Self { replica: Replica::new(), log: Vec::new(), now_ms: 1 << 40, quota_bytes: None }
    }

    fn with_many_notes() -> Self {
        let mut shard = Self::new();
        for half in [0..MANY / 2, MANY / 2..MANY] {
            shard.change(half.map(|n| write(&format!("a/n{n}"), &format!("{n:0100}"))).collect());
        }
        shard
    }

    fn propose(&mut self, commands: Vec<Command>) -> Vec<CommandResult> {
        let quota_bytes = self.quota_bytes;
        let complete = |command: Command| command.with_quota(quota_bytes).with_scroll_max(64 << 20);
        self.now_ms += 10;
        let entry = entry(self.now_ms, commands.into_iter().map(complete).collect());
        let results = self.replica.apply(std::slice::from_ref(&entry)).remove(0);
        self.log.push(entry);
        results
    }

    fn change(&mut self, ops: Vec<Op>) {
        self.propose(vec![command(ops)]);
    }

    /// Sends a command with a new request id.
    fn step(&mut self, command: &Command, limit: u32) -> RangeProgress {
        let mut command = with_new_id(command);
        command.range_op_mut().unwrap().limit = limit;
        *self.propose(vec![command]).remove(0).range.unwrap()
    }

    /// Takes steps as a router does, until the operation ends.
    fn finish(&mut self, command: &Command) -> RangeProgress {
        let mut limit = ATOMIC_SCROLLS_MAX;
        for _ in 0..100 {
            let progress = self.step(command, limit);
            if !progress.is_running() {
                return progress;
            }
            limit = STEP;
        }
        panic!("the operation does not end");
    }

    fn pass(&mut self, hours: u64) {
        for _ in 0..hours {
            self.now_ms += HOUR;
            let time = leader_at(self.now_ms);
            let commands = self.replica.reader().expiry_commands(time, |_| None);
            self.propose(commands.unwrap());
        }
    }

    fn revision(&self) -> u64 {
        self.replica.usage().revision
    }

    /// The texts of all scrolls, now or at a revision; `None` if the history lacks it.
    fn texts(&self, at: Option<u64>) -> Option<BTreeMap<String, String>> {
        let mut scan = ScanScrolls { phext: PHEXT.into(), texts: true, at, ..Default::default() };
        let mut texts = BTreeMap::new();
        loop {
            let reply = self.replica.answer(read_request::Kind::Scan(scan.clone()));
            let read_reply::Kind::Scan(page) = reply else { return None };
            for scroll in &page.scrolls {
                let text = String::from_utf8(scroll.text.as_ref().unwrap().to_vec()).unwrap();
                texts.insert(Coordinate::from_key(&scroll.coordinate).unwrap().to_string(), text);
            }
            if !page.more {
                return Some(texts);
            }
            scan.after = page.next_after;
        }
    }
}

pub fn range(kind: Kind, from: &str, edit: impl FnOnce(&mut RangeOp)) -> Command {
    let (phext, from, limit) = (PHEXT.to_owned(), from.to_owned(), ATOMIC_SCROLLS_MAX);
    let mut op = RangeOp { kind: kind.into(), phext, from, limit, ..RangeOp::default() };
    edit(&mut op);
    Command::range(TENANT, op, Idempotency { key: random_id(), content: random_id() })
}

pub fn transfer(kind: Kind, from: &str, to: &str) -> Command {
    range(kind, from, |op| (op.to_phext, op.to) = (PHEXT.into(), to.into()))
}

pub fn restore(pattern: &str, at: u64) -> Command {
    range(Kind::Restore, pattern, |op| op.at = at)
}

pub fn remove(pattern: &str) -> Command {
    range(Kind::Delete, pattern, |_| ())
}

#[test]
fn other_commands_of_the_tenant_in_the_entry_wait() {
    let mut shard = Shard::new();
    shard.change(vec![write("a/x", "hay")]);
    let other = Command::atomic("ann", vec![write("a/x", "oats")]);
    let own = command(vec![write("a/y", "straw")]);
    let results = shard.propose(vec![own, remove("a/"), other, remove("b/")]);
    assert_eq!(results.iter().map(is_postponed).collect::<Vec<_>>(), [true, false, false, true]);
    assert_eq!(shard.texts(None), Some(BTreeMap::new()));
    shard.replica.assert_follower_agrees(&shard.log);
}

#[test]
fn a_repeated_command_changes_nothing() {
    let mut shard = Shard::new();
    let (refused, deletion) = (transfer(Kind::Move, "a/", "b/"), remove("a/"));
    let results = [&refused, &deletion].map(|it| shard.propose(vec![it.clone()]).remove(0));
    assert_eq!(results.map(|it| it.range.unwrap().state()), [State::NoSource, State::Done]);
    shard.change(vec![write("a/x", "hay")]);
    shard.replica.reopen();
    shard.propose(vec![refused]);
    assert_eq!(shard.finish(&deletion).revision, 0);
    assert_eq!(shard.replica.text("a/x").as_deref(), Some("hay"));
}

#[test]
fn long_texts_move_at_once_with_little_memory() {
    let (mut shard, long) = (Shard::new(), "0123456789abcdef".repeat(3 * MIB / 16));
    for n in 0..8 {
        shard.change(vec![write(&format!("a/n{n}"), &long)]);
    }
    shard.replica.reopen();
    let (moving, mut grown) = (transfer(Kind::Move, "a/", "b/"), long.clone());
    let mut steps = 0;
    while shard.step(&moving, STEP).state() == State::Copying {
        assert_eq!(shard.replica.text("b/n0"), None);
        // All texts grow between the steps.
        shard.change((0..8).map(|n| append(&format!("a/n{n}"), "more\n")).collect());
        grown.push_str("more\n");
        steps += 1;
        assert!(steps < 12, "the copies do not catch up");
    }
    assert!(steps >= 5 && shard.replica.machine().batch_bytes_max() < 6 * MIB, "{steps} steps");
    shard.change(vec![append("b/n0", "end")]);
    assert!(shard.replica.text("b/n0") == Some(format!("{grown}end")));
    assert!(shard.replica.text("b/n7") == Some(grown) && shard.replica.text("a/n7").is_none());
    assert_eq!(rows_of(&shard.replica, Row::Copy), 0);
    shard.replica.assert_follower_agrees(&shard.log);
}

#[test]
fn a_large_move_is_checked_first_and_continues_on_another_replica() {
    let mut shard = Shard::with_many_notes();
    let (moving, before) = (transfer(Kind::Move, "a/", "b/"), shard.texts(None).unwrap());
    assert_eq!(shard.step(&moving, STEP).state(), State::TooMany);
    let last = format!("b/n{}", MANY - 1);
    shard.change(vec![write(&last, "in the way")]);
    assert_eq!(shard.finish(&transfer(Kind::Move, "a/", "b/")).state(), State::TargetExists);
    assert_eq!(shard.revision(), u64::from(MANY) + 1);
    shard.change(vec![delete(&last)]);

    while shard.step(&moving, ATOMIC_SCROLLS_MAX).state() == State::Checking {}
    assert_eq!(shard.step(&moving, STEP).done.unwrap().created, u64::from(STEP));
    assert_eq!(shard.texts(None).unwrap().len(), before.len());
    shard.replica = copy_of(&shard.replica);
    let done = shard.finish(&moving);
    assert_eq!((done.state(), done.done.unwrap().created), (State::Done, MANY.into()));
    assert_eq!(done.revision - done.undo_at, 2 * u64::from(MANY));
    assert_eq!(shard.finish(&restore("*", done.undo_at)).state(), State::Done);
    assert!(shard.texts(None) == Some(before));
    shard.replica.assert_follower_agrees(&shard.log);
}

#[test]
fn a_full_tenant_restores_what_it_has_deleted() {
    let mut shard = Shard::with_many_notes();
    let before = shard.texts(None);
    shard.quota_bytes = Some(shard.replica.usage().storage_bytes);
    let copying = transfer(Kind::Copy, "a/n7", "a/m7");
    assert_eq!(shard.finish(&copying).state(), State::QuotaExceeded);
    let undo_at = shard.finish(&remove("a/")).undo_at;
    // The restore must delete this before it can write all notes.
    shard.change(vec![write("a/z", "later")]);
    let done = shard.finish(&restore("a/", undo_at));
    let counts = done.done.unwrap();
    assert_eq!((done.state(), counts.created, counts.deleted), (State::Done, MANY.into(), 1));
    assert!(shard.texts(None) == before);
    assert_eq!(shard.finish(&transfer(Kind::Move, "a/n7", "a/m7")).state(), State::Done);
}

/// A tenant whose first notes were long at the returned revision, and are short now. Its last notes
/// have changed the other way.
fn shard_with_swapped_sizes() -> (Shard, u64) {
    let mut shard = Shard::with_many_notes();
    let texts = |folder: &str, length: usize| {
        (0..50).map(|n| write(&format!("{folder}/n{n}"), &"x".repeat(length))).collect()
    };
    shard.change(texts("a/early", 3_000));
    shard.change(texts("a/z", 1));
    let at = shard.revision();
    shard.change(texts("a/early", 1));
    shard.change(texts("a/z", 3_000));
    (shard, at)
}

#[test]
fn a_large_restore_shrinks_scrolls_before_others_grow() {
    let (mut shard, at) = shard_with_swapped_sizes();
    let earlier = shard.texts(Some(at));
    for half in [0..MANY / 2, MANY / 2..MANY] {
        shard.change(half.map(|n| write(&format!("a/n{n}"), &format!("{n:<100}"))).collect());
    }
    let used = shard.replica.usage().storage_bytes;
    shard.quota_bytes = Some(used - 1);
    let revision = shard.revision();
    assert_eq!(shard.finish(&restore("a/", at)).state(), State::QuotaExceeded);
    assert_eq!(shard.revision(), revision, "a result that does not fit changes nothing");

    shard.quota_bytes = Some(used);
    let done = shard.finish(&restore("a/", at));
    assert_eq!((done.state(), done.done.unwrap().replaced), (State::Done, u64::from(MANY) + 100));
    assert!(shard.texts(None) == earlier);
    shard.replica.assert_follower_agrees(&shard.log);
}

#[test]
fn a_large_copy_that_would_reach_the_quota_half_way_changes_nothing() {
    let (mut shard, _) = shard_with_swapped_sizes();
    assert_eq!(shard.finish(&transfer(Kind::Copy, "a/", "b/")).state(), State::Done);
    shard.change(vec![write("a/early/n0", &"x".repeat(3_000)), write("a/z/n0", "x")]);
    let mut copying = transfer(Kind::Copy, "a/", "b/");
    copying.range_op_mut().unwrap().overwrite = true;
    shard.quota_bytes = Some(shard.replica.usage().storage_bytes);
    let revision = shard.revision();
    assert_eq!(shard.finish(&copying).state(), State::QuotaExceeded);
    assert_eq!(shard.revision(), revision);
}

#[test]
fn a_time_stands_for_the_last_revision_before_it() {
    let mut shard = Shard::new();
    let mut times = vec![shard.now_ms];
    for n in 0..300 {
        shard.change(vec![write(&format!("n{}", n % 7), "hay"), write("last", &n.to_string())]);
        times.push(shard.now_ms);
    }
    for (time_ms, entries) in times.into_iter().zip(0..) {
        for time_ms in [time_ms, time_ms + 9] {
            let moment = ResolveMoment { revision: 0, time_ms: Some(time_ms) };
            let found = shard.replica.answer(read_request::Kind::Moment(moment));
            assert_eq!(found, read_reply::Kind::Revision(2 * entries));
        }
    }
}

#[test]
fn an_erasure_follows_many_moves_in_short_steps_and_leaves_no_text_in_any_row() {
    let mut shard = Shard::new();
    shard.change(vec![write("n0", &"secret".repeat(5_000)), write("other", "old")]);
    for n in 0..120 {
        let (from, to) = (format!("n{n}"), format!("n{}", n + 1));
        shard.finish(&transfer(Kind::Move, &from, &to));
        shard.change(vec![if n < 3 { append(&to, "secret") } else { write(&to, "secret") }]);
    }
    shard.change(vec![write("n120", "public"), write("other", "new")]);
    // The first client leaves, and another one names another address.
    let first = shard.step(&range(Kind::EraseHistory, "n60", |_| ()), ATOMIC_SCROLLS_MAX);
    let erased_first = first.done.unwrap().deleted;
    assert!(first.is_running() && (1..=32).contains(&erased_first), "{first:?}");
    let rest = shard.finish(&range(Kind::EraseHistory, "n7", |_| ()));
    assert_eq!(erased_first + rest.done.unwrap().deleted, 241);
    assert!(rest.erasure.unwrap().is_incomplete);
    assert_eq!(text_at(&shard.replica, &key("other").into(), At::Revision(2)).unwrap(), "old");
    assert_no_secret(&mut shard);
}

#[test]
fn a_new_erasure_of_a_folder_completes_an_interrupted_one() {
    let mut shard = Shard::new();
    let paths = || (0..40).map(|n| format!("u/{n}"));
    shard.change(paths().map(|path| write(&path, &"secret".repeat(1_000))).collect());
    shard.finish(&transfer(Kind::Move, "u/7", "moved"));
    shard.change(paths().chain(["moved".into()]).map(|path| write(&path, "public")).collect());
    let erasure = || range(Kind::EraseHistory, "*", |op| op.recursive = true);
    let first = shard.step(&erasure(), ATOMIC_SCROLLS_MAX);
    assert!(first.is_running());
    let rest = shard.finish(&erasure());
    assert_eq!(first.done.unwrap().deleted + rest.done.unwrap().deleted, 41);
    assert_no_secret(&mut shard);
}

fn assert_no_secret(shard: &mut Shard) {
    shard.replica.edit_database(|database| {
        for row in database.iterator(rocksdb::IteratorMode::Start) {
            assert!(!row.unwrap().1.windows(6).any(|bytes| bytes == b"secret"));
        }
    });
    shard.pass(8 * 24);
    assert_eq!(shard.replica.reader().history_bytes(), 0);
    shard.replica.assert_follower_agrees(&shard.log);
}

#[test]
fn an_erased_history_leaves_no_text_in_any_row() {
    let mut shard = Shard::new();
    shard.change(vec![write("a", &"secret".repeat(5_000)), write("b", "old")]);
    for n in 0..300 {
        shard.change(vec![write("a", &format!("secret {n}"))]);
    }
    shard.change(vec![write("a", "public"), write("b", "new")]);
    let erasure = range(Kind::EraseHistory, "a", |_| ());
    while shard.step(&erasure, 100).is_running() {}
    assert_eq!(shard.finish(&erasure).done.unwrap().deleted, 301);
    let [erased, other] = ["a", "b"].map(|path| Bytes::from(key(path)));
    assert!(version(&shard.replica, &erased, At::Revision(5), 0).dropped);
    assert_eq!(text_at(&shard.replica, &other, At::Revision(2)).as_deref(), Some("old"));
    assert_eq!(shard.finish(&restore("*", 5)).state(), State::HistoryDropped);
    let lenient = range(Kind::Restore, "*", |op| (op.at, op.skip_lost) = (5, true));
    let counts = shard.finish(&lenient).done.unwrap();
    assert_eq!((counts.replaced, counts.skipped), (1, 1));
    assert_eq!(shard.replica.text("a").as_deref(), Some("public"));
    assert_no_secret(&mut shard);
}
