//! Moves of shards while one of the involved nodes is killed: the planner, the sender or the
//! receiver of the replica, or the node that loses its replica.

use std::collections::BTreeSet;

use bytes::Bytes;
use ranch_api::admin::{Moving, Shard};
use ranch_chaos::{Cluster, Layout, Ranch};

use crate::lifecycle::status::{wait, wait_until_settled};
use crate::lifecycle::{LIMIT, judge, load, post, start};
use crate::support::BINARY;

/// Size of each text, to make the replicas large.
const TEXT_BYTES: usize = 40 << 10;
/// Texts in each shard. Together they are too large to be sent as log entries. At 2 MiB/s, a
/// snapshot takes two seconds, or eight while it has low priority.
const TEXTS: u32 = 100;
const RATE_MB_S: u32 = 2;
const SHARDS: u32 = 8;

/// Finds the node with a role in the move of a shard.
type Role = fn(&Cluster, &Shard) -> Option<u32>;

/// R1, R2, R3, R10: moves finish, whichever node is killed.
#[tokio::test]
async fn moves_finish_although_involved_nodes_are_killed() {
    let snapshot_rate_mb_s = Some(RATE_MB_S);
    let layout = Layout { spare: 1, shards: SHARDS, snapshot_rate_mb_s, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    // Followers purge their logs, too. As new leaders they would otherwise finish a move without a
    // snapshot, and leave too few moves for the next kills.
    for id in 1..=layout.machines() {
        ranch.node(id).unwrap().set_env("RANCH_STORAGE_LOG_KEEP_MB", Some("1"));
    }
    let key = start(&mut ranch).await;
    fill(&ranch).await;
    let running = load(&ranch, &key, 33).await;

    // A node joins.
    ranch.join(4).unwrap();
    for role in [leader as Role, planner, target] {
        kill_during_move(&mut ranch, |moving| moving.to == Some(4), role).await;
    }
    let status = wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    assert!((1..=4).all(|id| status.replicas_on(id) == 6), "{status:#?}");

    // A node leaves.
    assert_eq!(post(&ranch, "nodes/node1/remove").await.status, 202);
    for role in [source as Role, planner, target] {
        kill_during_move(&mut ranch, |moving| moving.from == Some(1), role).await;
    }
    wait_until_settled(&ranch, &[2, 3, 4], 3).await;
    let removed = ranch.node(1).unwrap();
    removed.wait_exit(LIMIT).await.expect("a removed node exits");
    running.progress(50, LIMIT).await.expect("requests succeed");
    judge(&ranch, running).await;
}

/// Writes texts into every shard, with a tenant for each.
async fn fill(ranch: &Ranch) {
    // Equal parts would be stored only once.
    let text = || (0..TEXT_BYTES / 16).map(|_| format!("{:016x}", fastrand::u64(..)));
    let mut filled = BTreeSet::new();
    for number in 1.. {
        if filled.len() == SHARDS as usize {
            break;
        }
        let id = format!("large-{number}");
        let key = ranch.add_tenant(&id).await.unwrap();
        let status = ranch.cluster().await.unwrap();
        if !filled.insert(status.shard_of(&id).unwrap().id) {
            continue;
        }
        let mut client = ranch.client(Some(&key));
        for scroll in 1..=TEXTS {
            let at = format!("1.1.1/1.1.1/1.1.{scroll}");
            let answer =
                client.write("p", &at, Bytes::from(text().collect::<String>())).await.unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
    }
}

/// Kills the node with the given role in a move while the replica is sent, and restarts it.
async fn kill_during_move(ranch: &mut Ranch, is_selected: impl Fn(&Moving) -> bool, role: Role) {
    let is_being_sent = |moving: &Moving| {
        is_selected(moving) && (1..moving.total_bytes).contains(&moving.sent_bytes)
    };
    let node_with_role = |status: &Cluster| {
        let mut sent =
            status.shards.iter().filter(|it| it.moving.as_ref().is_some_and(is_being_sent));
        sent.find_map(|shard| role(status, shard))
    };
    let status =
        wait(ranch, "a replica to be sent", |status| node_with_role(status).is_some()).await;
    let id = node_with_role(&status).unwrap();
    let node = ranch.node(id).unwrap();
    node.kill().unwrap();
    node.start().unwrap();
}

fn planner(status: &Cluster, _: &Shard) -> Option<u32> {
    status.meta.as_ref()?.leader
}

/// The node that sends the replica.
fn leader(_: &Cluster, shard: &Shard) -> Option<u32> {
    shard.leader
}

fn target(_: &Cluster, shard: &Shard) -> Option<u32> {
    shard.moving.as_ref()?.to
}

fn source(_: &Cluster, shard: &Shard) -> Option<u32> {
    shard.moving.as_ref()?.from
}
