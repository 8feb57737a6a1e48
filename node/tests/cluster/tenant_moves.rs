//! Moves of tenants: to added shards, off overloaded ones, and of a tenant that writes fast.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_proto::placement::ShardRing;
use ranch_proto::schema::{ChangeCluster, MoveReason, NewShard, meta_command::Action};
use ranch_proto::{Directory, GroupId, NodeId, RequestId, ticker};

use crate::client::Tenant;
use crate::ranch::{NODES, Ranch, SOON};

/// Moves a tenant, and waits until the directory of the node `via` shows the end of the move.
pub async fn move_tenant(ranch: &Ranch, via: NodeId, tenant: &Tenant, to: GroupId) -> Tenant {
    let moved = ranch.client(via).begin_move(tenant, to).await;
    let has_ended = |directory: &Directory| {
        directory.tenants.get(&tenant.id).is_some_and(|known| known.shard == to.0)
            && !directory.tenant_moves.contains_key(&tenant.id)
    };
    ranch.wait_for_directory(via, "the move", has_ended).await;
    moved
}

#[tokio::test]
async fn many_small_tenants_move_to_added_shards_at_a_time() {
    let ranch = Ranch::start("add-shards", |_| {}).await;
    let client = ranch.client(NODES[0]);
    let ids: Vec<String> = (0..80).map(|number| format!("tenant-{number}")).collect();
    let add = async |id: &String| {
        let tenant = client.add_tenant(id, SOON).await;
        client.append(&tenant, RequestId::random(), id, SOON).await.unwrap();
    };
    join_all(ids.iter().map(add)).await;
    let new_shard = |id: u32| NewShard { id, nodes: (id..id + 3).map(|at| at % 3 + 1).collect() };
    let new_shards = (4..=6).map(new_shard).collect();
    let change = ChangeCluster { shards: Some(6), new_shards, ..ChangeCluster::default() };
    client.propose(Action::ChangeCluster(change), SOON).await;
    let concurrent = Cell::new(0);
    let has_grown = |directory: &Directory| {
        concurrent.set(directory.tenant_moves.len().max(concurrent.get()));
        directory.shards.len() == 6 && directory.cluster.as_ref().unwrap().growth.is_none()
    };
    ranch.wait_for_directory(NODES[0], "the growth", has_grown).await;
    assert!(concurrent.get() > 8, "only {} moves at a time", concurrent.get());
    let ring = ShardRing::new((1..=6).map(GroupId));
    for id in ids {
        let tenant = Tenant { group: ring.shard_for_new_tenant(&id), id };
        assert_eq!(client.read(&tenant, SOON).await.unwrap(), tenant.id);
    }
    ranch.stop().await;
}

/// The cluster moves a tenant only after two measurements, which take 30 s.
#[tokio::test]
async fn balancing_separates_two_large_tenants() {
    let ranch = Ranch::start("balance", |_| {}).await;
    let (client, part) = (ranch.client(NODES[0]), "x".repeat(400_000));
    let mut tenants = Vec::new();
    for (prefix, parts) in [("large", 4), ("larger", 5)] {
        let tenant = client.add_tenant_on(prefix, GroupId(1), &part).await;
        for _ in 1..parts {
            client.append(&tenant, RequestId::random(), &part, SOON).await.unwrap();
        }
        tenants.push(tenant);
    }
    let change = ChangeCluster { balance_tenants: Some(true), ..ChangeCluster::default() };
    client.propose(Action::ChangeCluster(change), SOON).await;
    let has_moved = |directory: &Directory| {
        directory.tenant_moves.is_empty() && directory.tenants.values().any(|it| it.shard != 1)
    };
    let directory = ranch.wait_for_directory(NODES[0], "a move", has_moved).await;
    let [moved, stayed] = [0, 1].map(|at| &directory.tenants[&tenants[at].id]);
    assert_eq!((moved.placed_by(), stayed.shard), (MoveReason::Balance, 1));
    ranch.wait_until_converged().await;
    for shard in [1, moved.shard] {
        assert_eq!(ranch.status(NODES[0], GroupId(shard)).await.unwrap().scrolls, 1);
    }
    ranch.stop().await;
}

/// The move sends one piece of 256 KiB in 300 ms, and the tenant writes twice as fast.
#[tokio::test]
async fn a_tenant_that_writes_faster_than_it_is_copied_moves() {
    let ranch = Ranch::start("fast-writer", |_| {}).await;
    let (client, from, to) = (ranch.client(NODES[0]), GroupId(1), GroupId(2));
    let source_leader = ranch.wait_for_leader(&NODES, from).await;
    assert_ne!(source_leader, ranch.wait_for_leader(&NODES, to).await);
    let tenant = client.add_tenant_on("fast", from, &"x".repeat(300_000)).await;
    ranch.network.delay_moves(Duration::from_millis(300));
    let text = "x".repeat(80_000);
    let write = async || {
        let mut tick = ticker(Duration::from_millis(100));
        // Fails after the switch, because the test's client stays with the old shard.
        while client.append(&tenant, RequestId::random(), &text, SOON).await.is_ok() {
            tick.tick().await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = move_tenant(&ranch, NODES[0], &tenant, to) => {}
        _ = join_all([write(), write()]) => {}
    }
    ranch.stop().await;
}
