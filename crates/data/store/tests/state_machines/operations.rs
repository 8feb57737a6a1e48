//! Operations that take several jobs, which a leader runs without their client.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::rename::Rename;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CancelOperation, ListOperations, RangeOp, RangeProgress};
use ranch_proto::versions::{FORMATS, Feature};
use ranch_proto::{Command, CommandKind, RequestId};
use ranch_store::is_postponed;

use crate::job_spans::{NOTES, a_to_b, paths, put, with_notes};
use crate::parts_support::Leader;
use crate::ranges::{range, transfer};
use crate::support::*;

/// A leader with notes, and a move that takes one job for each of them.
fn with_move(version: u32) -> (Leader, Command) {
    let leader = with_notes(version);
    lower_on_this_thread(&[(Limit::StepScrolls, 1)]);
    let mut moving = a_to_b(Kind::Move).by_key("k-anna");
    moving.range_op_mut().unwrap().limit = 1;
    (leader, moving)
}

/// Runs the next job of the only operation; `None` if there is none.
fn continue_operation(leader: &mut Leader) -> Option<RangeProgress> {
    let operations = leader.replica.reader().operations();
    let id = operations.ids(TENANT).pop()?;
    let next = operations.next_command(TENANT, &id, RequestId::random()).unwrap().unwrap();
    leader.run(&next).range.map(|progress| *progress)
}

fn continue_until(leader: &mut Leader, moved: u64) {
    while continue_operation(leader).unwrap().done.unwrap_or_default().scrolls() < moved {}
}

fn undo(leader: &mut Leader, at: u64) -> State {
    let undo = range(Kind::Restore, "*", |op| (op.at, op.only_operation) = (at, true));
    let mut progress = *leader.run(&undo).range.unwrap();
    while progress.is_running() {
        progress = continue_operation(leader).unwrap();
    }
    progress.state()
}

#[test]
fn any_leader_finishes_an_operation_and_its_undo_spares_other_writes() {
    let (mut leader, moving) = with_move(FORMATS.max);
    leader.run(&moving);
    continue_until(&mut leader, 1);
    put(&mut leader, "c");
    leader.fail_over();
    while continue_operation(&mut leader).is_some() {}
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3 c");
    put(&mut leader, "b/new");

    let done = leader.propose(&with_new_id(&moving)).range.unwrap();
    assert_eq!((done.state(), done.undo_at, done.undoable), (State::Done, 4, Some(true)));
    assert_eq!(undo(&mut leader, 4), State::Done);
    assert_eq!(paths(&leader, None), format!("{NOTES} b/new c"));
    leader.assert_clean_and_replicated();
}

#[test]
fn a_probe_finds_an_operation_that_has_begun_since_the_leader_admitted_it() {
    let (mut leader, moving) = with_move(FORMATS.max);
    let mut probe = with_new_id(&moving);
    let op = probe.range_op_mut().unwrap();
    (op.dry_run, op.limit) = (true, 0);
    assert_eq!(leader.propose(&probe).range, None);
    leader.run(&moving);
    assert!(leader.propose(&probe).range.unwrap().is_running());
}

/// A move or copy as a router sends it, with the lowered limit.
fn small_transfer(kind: Kind, from: &str, to: &str) -> Command {
    let (from, to) = Rename::parse(from, to).unwrap().to_wire();
    let mut command = transfer(kind, &from, &to);
    command.range_op_mut().unwrap().limit = 1;
    command
}

/// The jobs begin without the leader's own check, as after a failover.
#[test]
fn no_job_of_a_conflicting_operation_runs_between_those_of_another() {
    let (mut leader, moving) = with_move(FORMATS.max);
    leader.run(&moving);
    let second = small_transfer(Kind::Move, "a/", "c/");
    let others = [
        second.clone(),
        small_transfer(Kind::Copy, "b/", "d/"),
        small_transfer(Kind::Move, "a/n3", "e"),
        range(Kind::Delete, "a/n3", |_| ()),
        range(Kind::Restore, "*", |op| op.at = 2),
    ];
    for moved in [0, 2] {
        continue_until(&mut leader, moved);
        for other in &others {
            let id = leader.begin(other);
            leader.fail_over();
            assert!(is_postponed(&leader.finish_job(id).unwrap()), "{other:?} has run");
        }
    }
    let id = leader.begin(&second);
    put(&mut leader, "a/n3");
    assert!(is_postponed(&leader.finish_job(id).unwrap()), "a disturbed job has run");
    while continue_operation(&mut leader).is_some() {}
    assert_eq!(leader.run(&second).range.unwrap().state(), State::NoSource);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}

#[test]
fn an_operation_waits_only_for_those_that_conflict_with_it() {
    let (mut leader, _) = with_move(FORMATS.max);
    leader.run(&small_transfer(Kind::Copy, "a/", "b/"));
    leader.run(&range(Kind::Delete, "*", |op| (op.dry_run, op.limit) = (true, 1)));
    let operations = leader.replica.reader().operations();
    assert_eq!(operations.ids(TENANT).len(), 2);
    for (command, conflicts) in [
        (small_transfer(Kind::Copy, "a/", "c/"), false),
        (small_transfer(Kind::Move, "c/", "d/"), false),
        (range(Kind::Delete, "b/", |op| op.dry_run = true), false),
        (range(Kind::Delete, "b/", |op| op.phext = "other".into()), false),
        (range(Kind::EraseHistory, "a/n0", |_| ()), false),
        (small_transfer(Kind::Copy, "c/", "a/"), true),
        (small_transfer(Kind::Copy, "b/", "c/"), true),
        (range(Kind::Delete, "a/n1", |_| ()), true),
    ] {
        assert_eq!(operations.conflicting(&command).unwrap().is_some(), conflicts, "{command:?}");
    }
}

#[test]
fn an_undo_is_refused_if_it_would_overwrite_a_later_change() {
    let mut leader = with_notes(FORMATS.max);
    leader.run(&a_to_b(Kind::Move));
    leader.propose(&command(vec![append("b/n2", " and oats")]));
    assert_eq!(undo(&mut leader, 4), State::ChangedLater);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
}

#[test]
fn a_cancelled_operation_stays_cancelled() {
    let (mut leader, moving) = with_move(FORMATS.max);
    leader.run(&moving);
    continue_until(&mut leader, 2);
    let (operations, id) = (leader.replica.reader().operations(), moving.retry.idempotency.clone());
    let (id, late) = (id.unwrap().key, operations.ids(TENANT)[0]);
    let late = operations.next_command(TENANT, &late, RequestId::random()).unwrap().unwrap();
    for (key_id, expected) in [("k-bob", None), ("k-anna", Some(State::Cancelled))] {
        let cancel =
            Box::new(CancelOperation { id: id.clone(), only_own: true, lacks_space: false });
        let cancel = Command::request(TENANT, CommandKind::Cancel(cancel)).by_key(key_id);
        assert_eq!(leader.propose(&cancel).range.map(|it| it.state()), expected);
        let list = ListOperations { id: id.clone(), key_id: key_id.into() };
        let found = operations.list(TENANT, &list).unwrap().operations.pop();
        assert_eq!(found.map(|it| it.state()), expected);
    }
    assert_eq!(leader.propose(&late).range, None);
    assert_eq!(leader.propose(&with_new_id(&moving)).range.unwrap().state(), State::Cancelled);
    assert_eq!(paths(&leader, None), "a/n2 a/n3 b/n0 b/n1");
    assert_eq!(undo(&mut leader, 4), State::Done);
    assert_eq!(paths(&leader, None), NOTES);
    leader.assert_clean_and_replicated();
}

#[test]
fn the_leader_takes_over_an_operation_of_cluster_version_5() {
    let (mut leader, moving) = with_move(Feature::Jobs.since());
    while leader.run(&with_new_id(&moving)).range.unwrap().done.is_none() {}
    assert_eq!(leader.replica.reader().operations().all(), []);
    leader.version = FORMATS.max;
    leader.run(&with_new_id(&moving));
    let done = std::iter::from_fn(|| continue_operation(&mut leader)).last().unwrap();
    assert_eq!((done.done.unwrap().created, done.undo_at, done.undoable), (4, 4, None));
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}

#[test]
fn an_erasing_deletion_copies_nothing_and_leaves_its_erasure_to_the_leader() {
    let mut leader = Leader::new();
    let first = leader.change(write("a/note", &"1".repeat(3_000)));
    leader.change(write("a/note", &"2".repeat(3_000)));
    let before = leader.usage().history_bytes;
    let flags = |op: &mut RangeOp| (op.discards_texts, op.erases_afterwards) = (true, true);
    leader.run(&range(Kind::Delete, "a/", flags));
    assert!(leader.usage().history_bytes < before + 1_000 && !leader.is_dropped("a/note", first));

    leader.fail_over();
    let operations = leader.replica.reader().operations();
    let [id] = operations.ids(TENANT)[..] else { panic!("no erasure is running") };
    while let Some(next) = operations.next_command(TENANT, &id, RequestId::random()).unwrap() {
        leader.propose(&next);
    }
    assert!(leader.is_dropped("a/note", first));
    leader.assert_clean_and_replicated();
}
