//! Snapshots between two stores, which are installed completely or not at all.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{
    CallMethod, Membership, MethodCalls, OpStatus, ReplicaSet, SnapshotMeta, TenantCalls,
};
use ranch_proto::{Command, CommandKind};
use ranch_raft::Entry;
use ranch_raft::StateMachine as _;
use ranch_store::{SnapshotFault, StateMachine};

use crate::pull_support::{Link, pull};
use crate::support::*;

const A: &str = "1.1.1/1.1.1/1.1.1";
/// A scroll in parts, and the scroll of a command that is partly staged.
const PARTED: &str = "5.1.1/1.1.1/1.1.1";
const STAGED: &str = "6.1.1/1.1.1/1.1.1";

/// A replica with scrolls, some of them large, a membership and remembered commands.
fn source() -> Replica {
    let mut replica = Replica::new();
    let voters = Membership { voters: vec![ReplicaSet { replicas: vec![1, 2] }], learners: vec![] };
    let membership = Entry { log_id: log_id(0), payload: Payload::Membership(voters) };
    replica.machine().replay([membership]).unwrap();
    replica.next = 1;
    for n in 1..=300_u32 {
        let text = format!("scroll {n} ").repeat(if n % 50 == 0 { 3_000 } else { 3 });
        replica.op(write(&format!("1.1.{n}/1.1.1/1.1.1"), &text));
    }
    let calls = vec![MethodCalls { method: CallMethod::Write.into(), count: 300 }];
    let calls = vec![TenantCalls { tenant: TENANT.into(), calls, ..TenantCalls::default() }];
    replica.run(5_000, Command::upkeep("", CommandKind::Calls(calls)));
    replica.op(write(PARTED, &"ä".repeat(1_300_000)));
    for part in &in_parts(&staged())[..2] {
        replica.run(1_500, part.clone());
    }
    replica
}

/// A command whose parts have not all arrived when the snapshot is taken.
fn staged() -> Command {
    let request_id = vec![9; 16].into();
    Command { request_id, ..command(vec![write(STAGED, &"u".repeat(1_200_000))]) }
}

/// A replica that is behind, with scrolls that the source does not have.
fn target() -> Replica {
    let mut replica = Replica::new();
    for n in 1..=50_u32 {
        replica.op(write(&format!("9.9.{n}/1.1.1/1.1.1"), "old"));
    }
    replica
}

#[test]
fn an_installed_snapshot_replaces_all_rows_of_its_group() {
    let (mut source, mut target) = (source(), target());
    let other = GroupId(GROUP.0 + 1);
    let (mut neighbour, neighbour_reader) = StateMachine::shard(target.store(), other).unwrap();
    neighbour.replay([normal(0, &entry(1, vec![command(vec![write(A, "stays")])]))]).unwrap();
    let before = rows(target.store(), other);
    drop((neighbour, neighbour_reader));

    let retried = command(vec![append(A, "!")]);
    let answer = source.run(77, retried.clone());
    let meta = source.machine().applied().clone();
    pull(&source, &mut target);

    assert_eq!(rows(target.store(), other), before);
    assert_eq!(target.text("9.9.1/1.1.1/1.1.1"), None);
    assert_eq!(target.text("1.1.50/1.1.1/1.1.1"), source.text("1.1.50/1.1.1/1.1.1"));
    assert_eq!(target.text(PARTED).unwrap(), "ä".repeat(1_300_000));
    assert_eq!(target.reader().applied(), meta.last.unwrap().index);
    assert_eq!(target.reader().durable_applied(), target.reader().applied());
    assert_eq!(target.reader().scrolls(), source.reader().scrolls());
    assert_eq!(*target.machine().applied(), meta);
    let current = target.machine().current_snapshot().unwrap();
    assert_eq!(current.meta, meta);
    drop(current);

    // The staging can continue on both replicas.
    for replica in [&mut source, &mut target] {
        let rest = in_parts(&staged()).split_off(2);
        let answers: Vec<_> = rest.into_iter().map(|part| replica.run(77, part)).collect();
        assert_eq!(answers.last().unwrap().results[0].status(), OpStatus::OpOk, "{answers:?}");
        assert_eq!(replica.text(STAGED).unwrap().len(), 1_200_000);
    }
    // Both remember the earlier command, count usage alike, and survive a restart.
    let next = command(vec![append(A, "?")]);
    for replica in [&mut source, &mut target] {
        let again = replica.run(78, retried.clone());
        assert_eq!((again.repeated_request, &again.results), (true, &answer.results));
        replica.run(79, next.clone());
        replica.reopen();
    }
    assert_eq!(target.rows(), source.rows());
    assert_eq!(rows(target.store(), other), before);
}

#[test]
fn a_snapshot_shows_one_moment() {
    let (mut source, mut target) = (source(), target());
    let (before, store) = (source.rows(), Arc::clone(source.store()));
    let link = Link::to(&store);
    for n in 1..=300_u32 {
        source.op(write(&format!("1.1.{n}/1.1.1/1.1.1"), "changed"));
    }
    link.install(&mut target);
    assert_eq!(target.rows(), before);
    assert_eq!(link.server.meta().last, Some(log_id(304)));
}

#[test]
fn damaged_transfers_are_refused_and_change_nothing() {
    let (source, mut target) = (source(), target());
    let before = target.rows();
    let mut link = Link::to(source.store());
    link.filter = Box::new(|answer, left| {
        answer.checksum ^= u64::from(left.is_some_and(|left| left < 1_000_000));
        true
    });
    assert_eq!(link.receive(target.store()).unwrap_err(), SnapshotFault::Hash);
    assert_eq!(target.text("9.9.1/1.1.1/1.1.1").unwrap(), "old");
    target.reopen();
    assert_eq!(target.rows(), before);
}

#[test]
fn a_snapshot_is_installed_only_where_it_belongs() {
    let (source, mut target) = (source(), target());
    let (before, link) = (target.rows(), Link::to(source.store()));
    let handle = link.receive(target.store()).unwrap();
    let other = SnapshotMeta { last: Some(log_id(5)), ..link.server.meta().clone() };
    block_on(target.machine().install_snapshot(&other, handle)).unwrap_err();
    assert_eq!(target.rows(), before);
    let (mut wrong, _) = StateMachine::shard(target.store(), GroupId(8)).unwrap();
    let handle = link.receive(target.store()).unwrap();
    block_on(wrong.install_snapshot(link.server.meta(), handle)).unwrap_err();
    assert_eq!(rows(target.store(), GroupId(8)).pairs, 0);
}

#[test]
fn a_built_snapshot_reports_what_is_on_disk() {
    let mut replica = Replica::new();
    replica.op(write(A, "a"));
    let build = |replica: &mut Replica, flush| {
        block_on(replica.machine().build_snapshot(flush)).unwrap().meta
    };
    assert!(!replica.machine().can_build_snapshot(), "nothing is on disk yet");
    assert!(replica.machine().current_snapshot().is_none());
    replica.store().flush_and_publish().unwrap();
    replica.op(write(A, "b"));
    assert_eq!(build(&mut replica, false).last, Some(log_id(0)));
    assert_eq!(replica.reader().durable_applied(), 0);
    // A forced snapshot first makes everything durable.
    assert_eq!(build(&mut replica, true).last, Some(log_id(1)));
    assert_eq!(replica.crash(), 2);
}

#[test]
fn removing_a_group_deletes_its_rows_durably() {
    let mut replica = target();
    let other = GroupId(GROUP.0 + 1);
    let (mut neighbour, _) = StateMachine::shard(replica.store(), other).unwrap();
    neighbour.replay([normal(0, &entry(1, vec![command(vec![write(A, "stays")])]))]).unwrap();
    replica.store().remove_group(GROUP).unwrap();
    assert_eq!(replica.rows().pairs, 0);
    assert!(rows(replica.store(), other).pairs > 0);
    drop(neighbour);
    replica.next = replica.crash();
    assert_eq!((replica.next, replica.rows().pairs), (0, 0), "the removal is durable");
    assert_eq!(replica.op(write(A, "anew")).status(), OpStatus::OpOk);
}
