//! Moves of shards while one of the involved nodes is killed: the planner, the sender or the
//! receiver of the replica, or the node that loses its replica.

use std::collections::BTreeSet;

use bytes::Bytes;
use ranch_chaos::Layout;
use serde_json::Value;

use crate::lifecycle::growing_ranch::{GrowingRanch, loads, shards};
use crate::lifecycle::{LIMIT, judge, load};

/// Size of each text, to make the replicas large.
const TEXT_BYTES: usize = 40 << 10;
/// Texts in each shard. Together they are too large to be sent as log entries. At 2 MiB/s, a
/// snapshot takes two seconds, or eight while it has low priority.
const TEXTS: u32 = 100;
const RATE_MB_S: u32 = 2;
const SHARDS: u32 = 8;

/// R1, R2, R3, R10: moves finish, whichever node is killed.
#[tokio::test]
async fn moves_finish_although_involved_nodes_are_killed() {
    let snapshot_rate_mb_s = Some(RATE_MB_S);
    let layout = Layout { nodes: 4, shards: SHARDS, snapshot_rate_mb_s, ..Layout::default() };
    let mut growing = GrowingRanch::prepare(&layout);
    // Followers purge their logs, too. As new leaders they would otherwise finish a move without a
    // snapshot, and leave too few moves for the next kills.
    for id in 1..=layout.nodes {
        growing.ranch.node(id).unwrap().set_env("RANCH_STORAGE_LOG_KEEP_MB", Some("1"));
    }
    let key = growing.start(3).await;
    fill(&growing).await;
    let running = load(&growing.ranch, &key, 33).await;

    // A node joins.
    growing.add(4);
    for role in [leader as fn(&Value, &Value) -> Option<u32>, planner, target] {
        kill_during_move(&mut growing, |shard| shard["moving"]["to"] == 4, role).await;
    }
    let status = growing.wait_until_settled(&[1, 2, 3, 4], 3).await;
    assert!(loads(&status).values().all(|load| *load == 6), "{status:#}");

    // A node leaves.
    assert_eq!(growing.post("nodes/node1/remove").await.status, 202);
    for role in [source as fn(&Value, &Value) -> Option<u32>, planner, target] {
        kill_during_move(&mut growing, |shard| shard["moving"]["from"] == 1, role).await;
    }
    growing.wait_until_settled(&[2, 3, 4], 3).await;
    let removed = growing.ranch.node(1).unwrap();
    removed.wait_exit(LIMIT).await.expect("a removed node exits");
    running.progress(50, LIMIT).await.expect("requests succeed");
    judge(&growing.ranch, running).await;
}

/// Writes texts into every shard, with a tenant for each.
async fn fill(growing: &GrowingRanch) {
    // Equal parts would be stored only once.
    let text = || (0..TEXT_BYTES / 16).map(|_| format!("{:016x}", fastrand::u64(..)));
    let mut filled = BTreeSet::new();
    for number in 1.. {
        if filled.len() == SHARDS as usize {
            break;
        }
        let id = format!("large-{number}");
        let key = growing.ranch.add_tenant(&id).await.unwrap();
        let status = growing.status().await.unwrap();
        let tenants = status["tenants"].as_array().unwrap();
        let tenant = tenants.iter().find(|tenant| tenant["id"] == id.as_str()).unwrap();
        if !filled.insert(tenant["shard"].as_u64().unwrap()) {
            continue;
        }
        let mut client = growing.ranch.client(Some(&key));
        for scroll in 1..=TEXTS {
            let at = format!("1.1.1/1.1.1/1.1.{scroll}");
            let answer =
                client.write("p", &at, Bytes::from(text().collect::<String>())).await.unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
    }
}

/// Kills the node with the given role in a move while the replica is sent, and restarts it.
async fn kill_during_move(
    growing: &mut GrowingRanch,
    is_selected: impl Fn(&Value) -> bool,
    role: fn(&Value, &Value) -> Option<u32>,
) {
    let node_with_role = |status: &Value| {
        let mut moving_shards = shards(status).iter().filter(|shard| {
            let moving = &shard["moving"];
            let (sent, total) = (moving["sent_bytes"].as_u64(), moving["total_bytes"].as_u64());
            is_selected(shard) && sent > Some(0) && sent < total
        });
        moving_shards.find_map(|shard| role(status, shard))
    };
    let status =
        growing.wait("a replica to be sent", |status| node_with_role(status).is_some()).await;
    let id = node_with_role(&status).unwrap();
    let node = growing.ranch.node(id).unwrap();
    node.kill().unwrap();
    node.start().unwrap();
}

fn planner(status: &Value, _: &Value) -> Option<u32> {
    number(&status["meta"]["leader"])
}

/// The node that sends the replica.
fn leader(_: &Value, shard: &Value) -> Option<u32> {
    number(&shard["leader"])
}

fn target(_: &Value, shard: &Value) -> Option<u32> {
    number(&shard["moving"]["to"])
}

fn source(_: &Value, shard: &Value) -> Option<u32> {
    number(&shard["moving"]["from"])
}

fn number(value: &Value) -> Option<u32> {
    value.as_u64().map(|number| number as u32)
}
