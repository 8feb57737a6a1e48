//! Machines that join, leave, or fail while shards move.

use std::fs;
use std::time::Duration;

use ranch_chaos::{Cluster, Layout, Ranch, Workload};
use ranch_proto::{NodeId, ReplicaId};
use tokio::time::sleep;

use crate::lifecycle::status::{leads, wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT, judge, load, load_of_a_hundred, one_node, post};
use crate::support::{cli, judge_without_failures, launch, start_workload, stdout};

/// After this time, applied state is on disk (`flush_interval_ms`).
const FLUSHED: Duration = Duration::from_secs(4);

/// R1, R2, R3, R7: a ranch of one machine gets two more, by snapshots rather than by log entries.
/// No request fails, and then the first machine can fail.
#[tokio::test]
async fn a_ranch_that_grew_to_three_machines_survives_the_loss_of_the_first() {
    let (mut ranch, key) = launch(&one_node(), TENANT).await;
    let workload = Workload::new(ranch.addr(), TENANT, &key);
    let workload = Workload { seed: 31, rate_per_s: Some(500.0), ..workload };
    let running = start_workload(workload).await;
    running.progress(2_000, LIMIT).await.expect("shards have a log");
    sleep(FLUSHED).await;
    ranch.join(2).unwrap();
    ranch.join(3).unwrap();
    let status = wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    for new in [2, 3] {
        let log = ranch.node(new).unwrap().log();
        assert!(log.contains("installing a snapshot"), "it was sent the whole log: {log}");
    }
    assert!((1..=3).all(|id| status.replicas_on(id) == 4), "{status:#?}");
    wait(&ranch, "leaders to be balanced", |status| leads(status).values().all(|led| *led <= 2))
        .await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed");
    ranch.node(1).unwrap().kill().unwrap();
    running.progress(100, LIMIT).await.expect("the other two are a majority");
    ranch.node(1).unwrap().start().unwrap();
    judge(&ranch, running).await;
}

/// R1, R2, R3, R7: three machines become five with equal shares, and three again, without a failed
/// request of a hundred tenants. Removed machines exit and have no replicas.
#[tokio::test]
async fn three_become_five_and_three_again_without_a_failed_request() {
    let layout = Layout { spare: 2, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let running = load_of_a_hundred(&ranch, 32).await;
    ranch.join(4).unwrap();
    ranch.join(5).unwrap();
    let status = wait_until_settled(&ranch, &[1, 2, 3, 4, 5], 3).await;
    // Four shards with three replicas each on five machines.
    assert!((1..=5).all(|id| (2..=3).contains(&status.replicas_on(id))), "{status:#?}");
    assert_moved_once(&ranch, &[4, 5], &status);
    for (leaving, stay) in [(2, &[1, 3, 4, 5][..]), (4, &[1, 3, 5])] {
        let name = format!("node{leaving}");
        let removed = cli(&ranch, &key, ["node", "remove", &name, "--wait"]).await;
        assert!(stdout(&removed).contains("has left the ranch"));
        wait_until_settled(&ranch, stay, 3).await;
        let node = ranch.node(leaving).unwrap();
        node.wait_exit(LIMIT).await.expect("a removed node exits");
        assert!(node.log().contains("has left this ranch"), "{}", node.log());
        let place = ranch.node_config(leaving).unwrap().data_dir.join("replicas.toml");
        let manifest = fs::read_to_string(place).unwrap();
        assert!(manifest.contains("gone = ") && !manifest.contains("replica = "), "{manifest}");
    }
    judge_without_failures(&ranch, running).await;
}

/// Asserts that replicas did not move unnecessarily: none returned to a node that it had left, and
/// replicas stayed on the `new` nodes, except for one on each that may have moved to a node that
/// joined a moment later.
fn assert_moved_once(ranch: &Ranch, new: &[u32], status: &Cluster) {
    for id in ranch.node_ids() {
        let place = ranch.node_config(id).unwrap();
        let manifest = fs::read_to_string(place.data_dir.join("replicas.toml")).unwrap();
        let manifest: toml::Table = manifest.parse().unwrap();
        let shards = manifest["shard"].as_array().unwrap();
        let number = |shard: &toml::Value, field| {
            shard.get(field).and_then(toml::Value::as_integer).unwrap_or_default()
        };
        for shard in shards {
            let (replica, tombstone) = (number(shard, "replica"), number(shard, "gone"));
            // Replicas that are being deleted are still listed.
            assert!(
                tombstone == 0 || replica == 0 || replica == tombstone,
                "node {id}: {manifest}"
            );
        }
        if new.contains(&id) {
            let share = status.replicas_on(id);
            assert!(shards.len() <= share + 1, "node {id} had more than its share: {manifest}");
        }
    }
}

/// R1, R6, R10: a machine that is down for long is replaced automatically, and gets its share again
/// when it is back.
#[tokio::test]
async fn a_dead_machine_is_replaced_until_it_returns() {
    let layout = Layout { nodes: 4, replace_dead_after_s: 10, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let running = load(&ranch, &key, 35).await;
    ranch.node(2).unwrap().kill().unwrap();
    let status = wait(&ranch, "its replicas to be on the other nodes", |status| {
        status.nodes[1].duty == "replaced"
            && status.replicas_on(2) == 0
            && [1, 3, 4].iter().all(|id| status.replicas_on(*id) == 4)
            && status.moves.is_none()
    })
    .await;
    assert_eq!(status.nodes[1].state, "down", "{status:#?}");
    let refused = post(&ranch, "nodes/node1/remove").await;
    let message = refused.text();
    assert!(refused.status == 409 && message.contains("node2, which is down"), "{message}");
    assert!(
        message.contains("2 nodes for 3 replicas") && message.contains("add a machine"),
        "{message}"
    );
    running.progress(50, LIMIT).await.expect("requests succeed");
    ranch.node(2).unwrap().start().unwrap();
    let status = wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    assert_eq!(status.nodes[1].duty, "serving", "{status:#?}");
    judge(&ranch, running).await;
}

/// R10: a machine stopped before a new replica had data, and the move was cancelled meanwhile. That
/// replica does not keep the shard from moving there later.
#[tokio::test]
async fn a_replica_that_never_got_data_does_not_block_a_later_move() {
    let layout = Layout { nodes: 4, ..Layout::default() };
    let (mut ranch, _) = launch(&layout, TENANT).await;
    let status = wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    let elsewhere = status.shards.iter().find(|shard| !shard.replicas.contains(&4));
    let shard = elsewhere.expect("a node has three of four").id;
    ranch.node(4).unwrap().kill().unwrap();
    let place = ranch.node_config(4).unwrap().data_dir.join("replicas.toml");
    let manifest = fs::read_to_string(&place).unwrap();
    let replica = ReplicaId::new(NodeId(4), 1).0;
    let listed = format!("{manifest}\n[[shard]]\nid = {shard}\nreplica = {replica}\nepoch = 1\n");
    fs::write(&place, listed).unwrap();
    ranch.node(4).unwrap().start().unwrap();
    wait(&ranch, "node 4 to be up", |status| status.nodes[3].state == "up").await;
    assert_eq!(post(&ranch, "nodes/node1/remove").await.status, 202);
    wait_until_settled(&ranch, &[2, 3, 4], 3).await;
}

/// R1, R6: a failed machine can be removed by command.
#[tokio::test]
async fn a_failed_machine_is_replaced_on_command() {
    let layout = Layout { nodes: 4, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let running = load(&ranch, &key, 34).await;
    ranch.node(3).unwrap().kill().unwrap();
    assert_eq!(post(&ranch, "nodes/node3/remove").await.status, 202);
    wait_until_settled(&ranch, &[1, 2, 4], 3).await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    // When it starts again, it learns that it was removed, and exits.
    ranch.node(3).unwrap().start().unwrap();
    let node = ranch.node(3).unwrap();
    node.wait_exit(LIMIT).await.expect("a removed node exits");
    assert!(node.log().contains("has left this ranch"), "{}", node.log());
    judge(&ranch, running).await;
}
