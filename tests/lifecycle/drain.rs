//! Draining of nodes and transfers of leadership.

use std::time::Duration;

use ranch_chaos::Layout;

use crate::lifecycle::growing_ranch::{GrowingRanch, has_caught_up, leads};
use crate::lifecycle::{LIMIT, TENANT};
use crate::support::{assert_refused, cli, full_load, judge_without_failures, refusal, stdout};

/// R7: nodes are drained, restarted and undrained one after another, and no request fails.
#[tokio::test]
async fn no_request_fails_during_a_rolling_restart_with_drains() {
    let (mut growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    let running = full_load(&growing.ranch, TENANT, &key, 41).await;
    for id in 1..=3_u32 {
        let name = format!("node{id}");
        let drained = cli(&growing.ranch, &key, ["node", "drain", &name]).await;
        assert_eq!(stdout(&drained), format!("{name} leads nothing\n"));
        let status = growing.status().await.unwrap();
        assert!(!leads(&status).contains_key(&id.into()), "{status:#}");
        assert_eq!(status["nodes"][id as usize - 1]["duty"], "draining");
        let stopped = growing.ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        assert!(stopped.success(), "{stopped}");
        running.progress(30, LIMIT).await.expect("requests succeed");
        growing.ranch.node(id).unwrap().start().unwrap();
        growing.wait("no replica to be behind", has_caught_up).await;
        let undrained = cli(&growing.ranch, &key, ["node", "undrain", &name]).await;
        assert_eq!(stdout(&undrained), format!("{name} may lead again\n"));
    }
    growing.wait("all to lead again", |status| leads(status).len() == 3).await;
    judge_without_failures(&growing.ranch, running).await;
}

/// R1, R2, R3, R7: the leadership of a shard is transferred repeatedly under load, and no request
/// fails.
#[tokio::test]
async fn no_request_fails_because_of_many_transfers() {
    let (growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    let running = full_load(&growing.ranch, TENANT, &key, 42).await;
    let mut refused = 0;
    for attempt in 0..30_u32 {
        let (shard, to) = (1 + attempt % 4, 1 + attempt % 3);
        let answer = growing.post(&format!("shards/{shard}/transfer?to={to}")).await;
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
    judge_without_failures(&growing.ranch, running).await;
}

/// R26: of two concurrent drains, one is refused. So is a drain just after another node has died.
#[tokio::test]
async fn no_drain_approves_stopping_the_majority() {
    let (mut growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    let both = tokio::join!(growing.post("nodes/1/drain"), growing.post("nodes/2/drain"));
    assert_eq!(both.0.status + both.1.status, 200 + 409, "both drains got the same answer");
    for id in [1, 2] {
        assert_eq!(growing.post(&format!("nodes/{id}/undrain")).await.status, 200);
    }
    growing.ranch.node(3).unwrap().kill().unwrap();
    let message = refusal(&cli(&growing.ranch, &key, ["node", "drain", "node1"]).await);
    assert!(message.contains("node3 is down") && message.contains("--force"), "{message}");
    stdout(&cli(&growing.ranch, &key, ["node", "drain", "node1", "--force"]).await);
}

/// A refusal that lasts only a moment does not end a rolling restart or an upgrade.
#[tokio::test]
async fn a_restart_outlasts_a_brief_refusal() {
    let (growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    assert_eq!(growing.post("nodes/1/drain").await.status, 200);
    let restart = cli(&growing.ranch, &key, ["node", "restart", "node2", "--command", "false"]);
    let undrain = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(growing.post("nodes/1/undrain").await.status, 200);
    };
    let (output, ()) = tokio::join!(restart, undrain);
    assert_refused(&output, &["`false` ended"]);
}

/// A drain reports if no other node can lead.
#[tokio::test]
async fn a_drain_reports_shards_that_it_cannot_transfer() {
    let (growing, key) = GrowingRanch::launch(&Layout::default(), 1).await;
    let refused = growing.post("shards/1/transfer").await;
    assert_eq!(refused.status, 409, "{}", refused.text());
    assert!(refused.text().contains("no other node"), "{}", refused.text());
    let refused = growing.post("shards/1/transfer?to=node2").await;
    assert_eq!(refused.status, 404, "{}", refused.text());
    let drained = cli(&growing.ranch, &key, ["node", "drain", "node1"]).await;
    assert_refused(&drained, &["still leads 5 groups", "ranch status"]);
}
