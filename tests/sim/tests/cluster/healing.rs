//! R28: when a dead or sick node is replaced.

use std::time::Duration;

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Cluster as Status};
use ranch_config::Config;
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_sim::cluster::node_config;
use tokio::time::sleep;

use crate::ranch::{Ranch, SOON, findings, simulate_with};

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

fn heal_after_a_minute(config: &mut Config) {
    four_nodes(config);
    config.placement.replace_dead_after_s = 60;
}

/// Adds a tenant, which is a write to every node's log.
async fn write_everywhere(ranch: &Ranch, number: u32) {
    ranch.add_tenant(&format!("tenant-{number}"), GroupId(1), "text").await;
}

#[test]
fn a_node_whose_disk_hangs_is_replaced_and_later_taken_back() {
    simulate_with(heal_after_a_minute, async |ranch| {
        let mut admin = ranch.start_router().await;
        let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
        let hung = ranch.wait_for_leader(&ranch.nodes(), GroupId::META).await;
        let replicas = Status::ask(&mut admin).await.unwrap().replicas_on(hung.0);
        let mut others = ranch.nodes();
        others.retain(|node| *node != hung);
        ranch.cluster.stall_fsync(hung.into(), Duration::from_hours(1));
        write_everywhere(ranch, 0).await;
        sleep(Duration::from_secs(50)).await;
        assert_eq!(Status::ask(&mut admin).await.unwrap().replicas_on(hung.0), replicas);
        assert_eq!(findings(&mut admin, "disk_hung").await.len(), 1);

        let ids: Vec<_> = others.iter().map(|node| node.0).collect();
        let is_healed =
            async || Status::ask(&mut admin).await.ok().filter(|it| it.is_redundant_on(&ids, 3));
        until("full redundancy", Duration::from_secs(30) + SOON, is_healed).await.unwrap();
        let has_no_vote = async || {
            let voters = ranch.status(others[0], GroupId::META).await.voters;
            voters.iter().all(|it| ReplicaId(*it).node() != hung).then_some(())
        };
        until("the end of its vote", SOON, has_no_vote).await.unwrap();
        assert_eq!(ranch.read(&tenant).await, "first;");

        ranch.cluster.stall_fsync(hung.into(), Duration::ZERO);
        let is_back = async || (!ranch.directory(others[0]).nodes[&hung].lost).then_some(());
        until("its return", Duration::from_mins(1) + SOON, is_back).await.unwrap();
        assert_eq!(findings(&mut admin, "disk_hung").await, [""; 0]);
    });
}

#[test]
fn a_slow_or_full_disk_is_never_replaced() {
    simulate_with(heal_after_a_minute, async |ranch| {
        let (slow, full) = (NodeId(4), NodeId(3));
        let none_is_lost = || ranch.directory(NodeId(1)).nodes.values().all(|node| !node.lost);
        for round in 0..6 {
            ranch.cluster.stall_fsync(slow.into(), Duration::from_secs(40));
            let gap = sleep(Duration::from_millis(40_300));
            write_everywhere(ranch, round).await;
            gap.await;
            assert!(none_is_lost(), "after {round} slow writes");
        }
        ranch.cluster.set_free_bytes(full.into(), Some(0));
        write_everywhere(ranch, 6).await;
        sleep(Duration::from_mins(2)).await;
        assert!(none_is_lost());
    });
}
