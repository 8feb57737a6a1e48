//! Draining of nodes and transfers of leadership.

use std::time::Duration;

use crate::lifecycle::status::{has_caught_up, leads, wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT, one_node, post};
use crate::support::{
    assert_refused, cli, full_load, judge_without_failures, launch, ranch_with, refusal, stdout,
};

/// R7: nodes are drained, restarted and undrained one after another, and no request fails.
#[tokio::test]
async fn no_request_fails_during_a_rolling_restart_with_drains() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = full_load(&ranch, TENANT, &key, 41).await;
    for id in 1..=3_u32 {
        let name = format!("node{id}");
        let drained = cli(&ranch, &key, ["node", "drain", &name]).await;
        assert_eq!(stdout(&drained), format!("{name} leads nothing\n"));
        let status = ranch.cluster().await.unwrap();
        assert!(!leads(&status).contains_key(&id), "{status:#?}");
        assert_eq!(status.nodes[id as usize - 1].duty, "draining");
        let stopped = ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        assert!(stopped.success(), "{stopped}");
        running.progress(30, LIMIT).await.expect("requests succeed");
        ranch.node(id).unwrap().start().unwrap();
        wait(&ranch, "no replica to be behind", has_caught_up).await;
        let undrained = cli(&ranch, &key, ["node", "undrain", &name]).await;
        assert_eq!(stdout(&undrained), format!("{name} may lead again\n"));
    }
    wait(&ranch, "all to lead again", |status| leads(status).len() == 3).await;
    judge_without_failures(&ranch, running).await;
}

/// R1, R2, R3, R7: the leadership of a shard is transferred repeatedly under load, and no request
/// fails.
#[tokio::test]
async fn no_request_fails_because_of_many_transfers() {
    let (ranch, key) = ranch_with(TENANT).await;
    let running = full_load(&ranch, TENANT, &key, 42).await;
    let mut refused = 0;
    for attempt in 0..30_u32 {
        let (shard, to) = (1 + attempt % 4, 1 + attempt % 3);
        let answer = post(&ranch, &format!("shards/{shard}/transfer?to={to}")).await;
        match answer.status {
            200 => {
                let leader = format!("\"leader\":{to}");
                assert!(answer.text().contains(&leader), "{}", answer.text());
            }
            // The transfer may fail at the moment because the group is changing or a replica lacks
            // entries; the response has the reason.
            409 => refused += 1,
            status => panic!("{status}: {}", answer.text()),
        }
    }
    assert!(refused < 15, "{refused} of 30 were refused");
    judge_without_failures(&ranch, running).await;
}

/// R26: of two concurrent drains, one is refused. So is a drain just after another node has died.
#[tokio::test]
async fn no_drain_approves_stopping_the_majority() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let both = tokio::join!(post(&ranch, "nodes/1/drain"), post(&ranch, "nodes/2/drain"));
    assert_eq!(both.0.status + both.1.status, 200 + 409, "both drains got the same answer");
    for id in [1, 2] {
        assert_eq!(post(&ranch, &format!("nodes/{id}/undrain")).await.status, 200);
    }
    ranch.node(3).unwrap().kill().unwrap();
    let message = refusal(&cli(&ranch, &key, ["node", "drain", "node1"]).await);
    assert!(message.contains("node3 is down") && message.contains("--force"), "{message}");
    stdout(&cli(&ranch, &key, ["node", "drain", "node1", "--force"]).await);
}

/// A refusal that lasts only a moment does not end a rolling restart or an upgrade.
#[tokio::test]
async fn a_restart_outlasts_a_brief_refusal() {
    let (ranch, key) = ranch_with(TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    assert_eq!(post(&ranch, "nodes/1/drain").await.status, 200);
    let restart = cli(&ranch, &key, ["node", "restart", "node2", "--command", "false"]);
    let undrain = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(post(&ranch, "nodes/1/undrain").await.status, 200);
    };
    let (output, ()) = tokio::join!(restart, undrain);
    assert_refused(&output, &["`false` ended"]);
}

/// A drain reports if no other node can lead.
#[tokio::test]
async fn a_drain_reports_shards_that_it_cannot_transfer() {
    let (ranch, key) = launch(&one_node(), TENANT).await;
    let refused = post(&ranch, "shards/1/transfer").await;
    assert_eq!(refused.status, 409, "{}", refused.text());
    assert!(refused.text().contains("no other node"), "{}", refused.text());
    let refused = post(&ranch, "shards/1/transfer?to=node2").await;
    assert_eq!(refused.status, 404, "{}", refused.text());
    let drained = cli(&ranch, &key, ["node", "drain", "node1"]).await;
    assert_refused(&drained, &["still leads 5 groups", "ranch status"]);
}
