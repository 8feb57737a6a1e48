//! R28: when a dead node is replaced.

use std::time::Duration;

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Cluster as Status};
use ranch_config::Config;
use ranch_proto::GroupId;
use ranch_sim::cluster::node_config;
use tokio::time::sleep;

use crate::ranch::{Ranch, SOON, simulate_with};

/// Time before the expected replacement at which nothing may have moved yet.
const MARGIN: Duration = Duration::from_secs(5);

fn four_nodes(config: &mut Config) {
    config.nodes.push(node_config(4, false));
}

/// Ends the meta leader, so that its successor must know the delay and the pause.
async fn expect_replacement_after(ranch: &Ranch, admin: &mut Client, time: Duration) {
    let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
    let dead = ranch.wait_for_leader(&ranch.nodes(), GroupId::META).await;
    let replicas = Status::ask(admin).await.unwrap().replicas_on(dead.0);
    ranch.cluster.power_off(dead.into());
    sleep(time.saturating_sub(MARGIN)).await;
    assert_eq!(Status::ask(admin).await.unwrap().replicas_on(dead.0), replicas);
    let living: Vec<_> = ranch.running().iter().map(|node| node.0).collect();
    let is_healed =
        async || Status::ask(admin).await.ok().filter(|it| it.is_redundant_on(&living, 3));
    until("full redundancy", MARGIN + SOON, is_healed).await.unwrap();
    assert_eq!(ranch.read(&tenant).await, "first;");
}

#[test]
fn a_dead_node_is_replaced_after_ten_minutes_by_default() {
    simulate_with(four_nodes, async |ranch| {
        let mut admin = ranch.start_router().await;
        expect_replacement_after(ranch, &mut admin, Duration::from_mins(10)).await;
    });
}

#[test]
fn a_pause_ends_by_itself() {
    simulate_with(four_nodes, async |ranch| {
        let mut admin = ranch.start_router().await;
        let change = r#"{"replace_dead_after_s": 10, "pause_healing_s": 60}"#;
        let changed =
            admin.send(Method::PATCH, "/api/v2/admin/cluster", &[], change).await.unwrap();
        assert!((200..300).contains(&changed.status), "{}", changed.text());
        expect_replacement_after(ranch, &mut admin, Duration::from_mins(1)).await;
    });
}
