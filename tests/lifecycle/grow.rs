//! Machines that join, leave, or fail while shards move.

use std::fs;
use std::time::Duration;

use ranch_chaos::{Layout, Workload};
use ranch_proto::{NodeId, ReplicaId};
use serde_json::Value;
use tokio::time::sleep;

use crate::lifecycle::growing_ranch::{GrowingRanch, leads, loads, shards};
use crate::lifecycle::{LIMIT, TENANT, judge, load, load_of_a_hundred};
use crate::support::{cli, judge_without_failures, start_workload, stdout};

/// After this time, applied state is on disk (`flush_interval_ms`).
const FLUSHED: Duration = Duration::from_secs(4);

/// R1, R2, R3, R7: a ranch of one machine gets two more, by snapshots rather than by log entries.
/// No request fails, and then the first machine can fail.
#[tokio::test]
async fn a_ranch_that_grew_to_three_machines_survives_the_loss_of_the_first() {
    let (mut growing, key) = GrowingRanch::launch(&Layout::default(), 1).await;
    let workload = Workload::new(growing.ranch.addr(), TENANT, &key);
    let workload = Workload { seed: 31, rate_per_s: Some(500.0), ..workload };
    let running = start_workload(workload).await;
    running.progress(2_000, LIMIT).await.expect("shards have a log");
    sleep(FLUSHED).await;
    growing.add(2);
    growing.add(3);
    let status = growing.wait_until_settled(&[1, 2, 3], 3).await;
    for new in [2, 3] {
        let log = growing.ranch.node(new).unwrap().log();
        assert!(log.contains("installing a snapshot"), "it was sent the whole log: {log}");
    }
    assert!(loads(&status).values().all(|load| *load == 4), "{status:#}");
    growing
        .wait("leaders to be balanced", |status| leads(status).values().all(|led| *led <= 2))
        .await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed");
    growing.ranch.node(1).unwrap().kill().unwrap();
    running.progress(100, LIMIT).await.expect("the other two are a majority");
    growing.ranch.node(1).unwrap().start().unwrap();
    judge(&growing.ranch, running).await;
}

/// R1, R2, R3, R7: three machines become five with equal shares, and three again, without a failed
/// request of a hundred tenants. Removed machines exit and have no replicas.
#[tokio::test]
async fn three_become_five_and_three_again_without_a_failed_request() {
    let layout = Layout { nodes: 5, ..Layout::default() };
    let (mut growing, key) = GrowingRanch::launch(&layout, 3).await;
    let running = load_of_a_hundred(&growing.ranch, 32).await;
    growing.add(4);
    growing.add(5);
    let status = growing.wait_until_settled(&[1, 2, 3, 4, 5], 3).await;
    let loads = loads(&status);
    // Four shards with three replicas each on five machines.
    assert!(loads.values().all(|load| (2..=3).contains(load)), "{loads:?}");
    growing.assert_moved_once(&[4, 5], &status);
    for (leaving, stay) in [(2, &[1, 3, 4, 5][..]), (4, &[1, 3, 5])] {
        let name = format!("node{leaving}");
        let removed = cli(&growing.ranch, &key, ["node", "remove", &name, "--wait"]).await;
        assert!(stdout(&removed).contains("has left the ranch"));
        growing.wait_until_settled(stay, 3).await;
        let node = growing.ranch.node(leaving).unwrap();
        node.wait_exit(LIMIT).await.expect("a removed node exits");
        assert!(node.log().contains("has left this ranch"), "{}", node.log());
        let place = growing.ranch.node_config(leaving).unwrap().data_dir.join("replicas.toml");
        let manifest = fs::read_to_string(place).unwrap();
        assert!(manifest.contains("gone = ") && !manifest.contains("replica = "), "{manifest}");
    }
    judge_without_failures(&growing.ranch, running).await;
}

/// R1, R6, R10: a machine that is down for long is replaced automatically, and gets its share again
/// when it is back.
#[tokio::test]
async fn a_dead_machine_is_replaced_until_it_returns() {
    let layout = Layout { nodes: 4, replace_dead_after_s: 10, ..Layout::default() };
    let (mut growing, key) = GrowingRanch::launch(&layout, 4).await;
    let running = load(&growing.ranch, &key, 35).await;
    growing.ranch.node(2).unwrap().kill().unwrap();
    let status = growing
        .wait("its replicas to be on the other nodes", |status| {
            let replicas = loads(status);
            status["nodes"][1]["duty"] == "replaced"
                && replicas.get(&2) == Some(&0)
                && [1, 3, 4].iter().all(|id| replicas.get(id) == Some(&4))
                && status["moves"].is_null()
        })
        .await;
    assert_eq!(status["nodes"][1]["state"], "down", "{status:#}");
    let refused = growing.post("nodes/node1/remove").await;
    let message = refused.text();
    assert!(refused.status == 409 && message.contains("node2, which is down"), "{message}");
    assert!(
        message.contains("2 nodes for 3 replicas") && message.contains("add a machine"),
        "{message}"
    );
    running.progress(50, LIMIT).await.expect("requests succeed");
    growing.ranch.node(2).unwrap().start().unwrap();
    let status = growing.wait_until_settled(&[1, 2, 3, 4], 3).await;
    assert_eq!(status["nodes"][1]["duty"], "serving", "{status:#}");
    judge(&growing.ranch, running).await;
}

/// R10: a machine stopped before a new replica had data, and the move was cancelled meanwhile. That
/// replica does not keep the shard from moving there later.
#[tokio::test]
async fn a_replica_that_never_got_data_does_not_block_a_later_move() {
    let layout = Layout { nodes: 4, ..Layout::default() };
    let (mut growing, _) = GrowingRanch::launch(&layout, 4).await;
    let status = growing.wait_until_settled(&[1, 2, 3, 4], 3).await;
    let is_elsewhere = |shard: &&Value| !shard["replicas"].as_array().unwrap().contains(&4.into());
    let shard = &shards(&status).iter().find(is_elsewhere).expect("a node has three of four")["id"];
    growing.ranch.node(4).unwrap().kill().unwrap();
    let place = growing.ranch.node_config(4).unwrap().data_dir.join("replicas.toml");
    let manifest = fs::read_to_string(&place).unwrap();
    let replica = ReplicaId::new(NodeId(4), 1).0;
    let listed = format!("{manifest}\n[[shard]]\nid = {shard}\nreplica = {replica}\nepoch = 1\n");
    fs::write(&place, listed).unwrap();
    growing.ranch.node(4).unwrap().start().unwrap();
    growing.wait("node 4 to be up", |status| status["nodes"][3]["state"] == "up").await;
    assert_eq!(growing.post("nodes/node1/remove").await.status, 202);
    growing.wait_until_settled(&[2, 3, 4], 3).await;
}

/// R1, R6: a failed machine can be removed by command.
#[tokio::test]
async fn a_failed_machine_is_replaced_on_command() {
    let layout = Layout { nodes: 4, ..Layout::default() };
    let (mut growing, key) = GrowingRanch::launch(&layout, 4).await;
    let running = load(&growing.ranch, &key, 34).await;
    growing.ranch.node(3).unwrap().kill().unwrap();
    assert_eq!(growing.post("nodes/node3/remove").await.status, 202);
    growing.wait_until_settled(&[1, 2, 4], 3).await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    // When it starts again, it learns that it was removed, and exits.
    growing.ranch.node(3).unwrap().start().unwrap();
    let node = growing.ranch.node(3).unwrap();
    node.wait_exit(LIMIT).await.expect("a removed node exits");
    assert!(node.log().contains("has left this ranch"), "{}", node.log());
    judge(&growing.ranch, running).await;
}
