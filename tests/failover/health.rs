//! Health checks depend on whether a majority follows the leader, not on the leader's own state.

use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Ranch};

use crate::failover::{LIMIT, TENANT, wait_until_healthy};
use crate::support::{cli, kill, metric_values, ranch_with, text};

/// Time for which an idle ranch is observed: longer than a leader may be without an
/// acknowledgement.
const IDLE_FOR: Duration = Duration::from_secs(5);

async fn ready(ranch: &Ranch) -> u16 {
    ranch.client(None).get("/health/ready").await.expect("the router answers").status
}

/// One node leads all groups and the two others are killed. openraft's leader remains in its state.
#[tokio::test]
async fn a_leader_without_a_majority_is_not_ready() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let json = [("content-type", "application/json")];
    let mut admin = ranch.client(Some(ADMIN_KEY));
    for id in [2, 3] {
        let target = format!("/api/v2/admin/cluster/nodes/node{id}/drain?force=true");
        let drained = async || {
            let answer = admin.send(Method::POST, &target, &json, "{}").await.ok()?;
            (answer.status == 200).then_some(())
        };
        until("a node to be drained", LIMIT, drained).await.unwrap();
    }
    let all_led = |cluster: &Cluster| {
        cluster.shards.iter().chain(&cluster.meta).all(|group| group.leader == Some(1))
    };
    ranch.wait_cluster("node 1 to lead all groups", LIMIT, all_led).await.unwrap();

    // Heartbeats are sufficient; there are no writes.
    let begin = Instant::now();
    let stays_ready = async || {
        assert_eq!(ready(&ranch).await, 200);
        (begin.elapsed() > IDLE_FOR).then_some(())
    };
    until("a while to pass", LIMIT, stays_ready).await.unwrap();

    kill(&mut ranch, &[2, 3]);
    let not_ready = async || (ready(&ranch).await == 503).then_some(());
    until("the router to report that it is not ready", Duration::from_secs(10), not_ready)
        .await
        .expect("within seconds");
    let none_led = |it: &Cluster| it.shards.iter().chain(&it.meta).all(|it| it.leader.is_none());
    let cluster = ranch.wait_cluster("no group to have a leader", LIMIT, none_led).await.unwrap();
    let reports = |problem: &String| problem.contains("cannot reach a majority of its replicas");
    assert!(cluster.problems.iter().any(reports), "{:?}", cluster.problems);
    assert_eq!(metric_values(&ranch, "ranch_ready ").await, [0.0]);
    assert!(!metric_values(&ranch, "ranch_raft_is_leader").await.contains(&1.0));
    let names_recover = async || {
        let status = cli(&ranch, &key, ["status"]).await;
        assert_eq!(status.status.code(), Some(1));
        text(&status.stdout).contains("`ranch recover --name NAME`").then_some(())
    };
    assert!(!cluster.fails("majority_lost"), "the nodes may only be restarting");
    until("the status to name the recovery", LIMIT, names_recover).await.unwrap();

    ranch.start_all().unwrap();
    ranch.wait_ready().await.expect("it is ready again by itself");
    wait_until_healthy(&ranch).await;
    // The drained nodes transfer any leadership that they win.
    let is_ready =
        async || metric_values(&ranch, "ranch_ready ").await.contains(&1.0).then_some(());
    until("the metric to show readiness", Duration::from_secs(10), is_ready).await.unwrap();
}
