//! A replicated counter, as the smallest example of a state machine. Read `counter.rs` first, and
//! then `replica.rs`.

// Clippy allows `unwrap` only in test functions, but their helpers may panic, too.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod counter;
mod network;
mod replica;

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ranch_proto::{NodeId, ReplicaId, ShardError};

use self::network::Reachable;
use self::replica::{Replica, Storage, TIMEOUT};

fn id(node: u32) -> ReplicaId {
    ReplicaId::new(NodeId(node), 1)
}

async fn start_all(storages: &[Storage], reachable: &Reachable) -> Vec<Replica> {
    join_all(storages.iter().map(|storage| Replica::start(storage, reachable))).await
}

/// Starts a new group on three nodes.
async fn create_group(reachable: &Reachable) -> ([Storage; 3], Vec<Replica>) {
    let members = [1, 2, 3].map(id);
    let storages = members.map(Storage::new);
    let replicas = start_all(&storages, reachable).await;
    replicas[0].core.initialize(&members).await.unwrap();
    (storages, replicas)
}

async fn wait_for<T>(what: &str, find: impl AsyncFn() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(found) = find().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect(what)
}

/// Waits until a majority confirms one of these replicas as its leader, and removes that one.
async fn take_leader(replicas: &mut Vec<Replica>) -> Replica {
    let find = async || join_all(replicas.iter().map(Replica::read)).await;
    let position = wait_for("a leader", async || find().await.iter().position(Result::is_ok)).await;
    replicas.remove(position)
}

#[tokio::test]
async fn each_command_gets_its_own_result_and_reaches_all_replicas() {
    let (_storages, mut replicas) = create_group(&Reachable::default()).await;
    let leader = take_leader(&mut replicas).await;
    let values = try_join_all([1, 2, 3].map(|amount| leader.add(amount))).await;
    assert_eq!(values.unwrap(), [1, 3, 6]);
    assert_eq!(leader.read().await.unwrap(), 6);
    for follower in &replicas {
        assert!(matches!(follower.add(1).await, Err(ShardError::NotLeader { .. })));
        assert!(matches!(follower.read().await, Err(ShardError::NotLeader { .. })));
        wait_for("the additions", async || (follower.read_stale() == 6).then_some(())).await;
    }
}

#[tokio::test]
async fn a_leader_without_a_majority_answers_no_read() {
    let reachable = Reachable::default();
    let (_storages, mut replicas) = create_group(&reachable).await;
    let leader = take_leader(&mut replicas).await;
    leader.add(5).await.unwrap();
    reachable.lock().clear();
    assert!(leader.read().await.is_err());
    assert_eq!(leader.read_stale(), 5);
}

#[tokio::test]
async fn the_value_survives_a_restart_of_all_replicas() {
    let reachable = Reachable::default();
    let (storages, mut replicas) = create_group(&reachable).await;
    let leader = take_leader(&mut replicas).await;
    leader.add(5).await.unwrap();
    join_all(replicas.into_iter().chain([leader]).map(|it| it.stop(&reachable))).await;

    let mut replicas = start_all(&storages, &reachable).await;
    let leader = take_leader(&mut replicas).await;
    assert_eq!(leader.read().await.unwrap(), 5);
    assert_eq!(leader.add(2).await.unwrap(), 7);
}

#[tokio::test]
async fn a_new_replica_catches_up_from_a_snapshot() {
    let reachable = Reachable::default();
    let (_storages, mut replicas) = create_group(&reachable).await;
    let leader = take_leader(&mut replicas).await;
    leader.add(5).await.unwrap();
    let (raft, last) = (leader.core.raft(), leader.core.apply_progress().applied);
    raft.trigger().snapshot().await.unwrap();
    wait_for("a snapshot", async || leader.core.metrics().snapshot).await;
    raft.trigger().purge_log(last).await.unwrap();
    wait_for("a purge", async || leader.core.metrics().purged).await;
    leader.add(2).await.unwrap();

    let storage = Storage::new(id(4));
    let learner = Replica::start(&storage, &reachable).await;
    leader.core.add_learner(id(4)).await.unwrap();
    wait_for("the later entries", async || (learner.read_stale() == 7).then_some(())).await;
    assert_eq!(storage.disk.lock().as_ref().map(|snapshot| snapshot.data), Some(5));
}
