//! When a cluster adds shards by itself, and when it does not; changes of the number of replicas.

use std::sync::Arc;
use std::time::Duration;

use ranch_config::Config;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::{ChangeCluster, Sizing};
use ranch_proto::{Directory, GroupId, NodeId};
use ranch_sim::cluster::node_config;
use tokio::time::sleep;

use crate::ranch::{NODES, Ranch, simulate, simulate_with, wait_until};
use crate::tenant::Tenant;

/// Longer than a healthy cluster takes to add shards.
const A_WHILE: Duration = Duration::from_secs(50);

fn four_nodes(config: &mut Config) {
    config.nodes = (1..=4).map(|id| node_config(id, false)).collect();
}

async fn shards_after_a_while(ranch: &Ranch) -> usize {
    sleep(A_WHILE).await;
    ranch.directory(NODES[0]).shards.len()
}

/// Starts nodes from a file that lists four nodes and no number of shards.
async fn start_unfixed(ranch: &Ranch, nodes: &[NodeId]) {
    let mut config = Config::clone(&ranch.config);
    config.cluster.shards = None;
    four_nodes(&mut config);
    for &node in nodes {
        if ranch.cluster.is_running(node.into()) {
            ranch.kill(node);
        }
        ranch.cluster.start(node.into(), Arc::new(config.clone()));
        wait_until("the node listens", async || ranch.cluster.shards(node).is_some()).await;
    }
}

#[test]
fn a_fourth_node_adds_shards_if_their_number_is_open_and_all_nodes_are_up() {
    simulate(async |ranch| {
        let mut tenants = Vec::new();
        for number in 0..12 {
            tenants.push(
                ranch.add_tenant(&format!("t{number}"), GroupId(number % 3 + 1), "hay").await,
            );
        }
        start_unfixed(ranch, &[NodeId(4)]).await;
        assert_eq!(shards_after_a_while(ranch).await, 3, "the number is fixed");
        ranch.kill(NodeId(4));
        start_unfixed(ranch, &NODES).await;
        assert_eq!(shards_after_a_while(ranch).await, 3, "a node is down");
        start_unfixed(ranch, &[NodeId(4)]).await;
        let has_grown = |it: &Directory| it.shards.len() > 3 && !it.is_adding_shards();
        let grown = ranch.wait_for_directory(NODES[0], "more shards", has_grown).await;
        assert!(grown.tenants.values().any(|tenant| tenant.shard > 3));
        assert_eq!(shards_after_a_while(ranch).await, grown.shards.len(), "once is enough");
        for Tenant { id, .. } in tenants {
            let group = GroupId(grown.tenants[&id].shard);
            let leader =
                ranch.wait_for_leader(&ranch.directory(NODES[0]).nodes_of(group), group).await;
            assert_eq!(ranch.read_at(leader, &Tenant { id, group }).await.unwrap(), "hay");
        }
        let status = ranch.start_router().await.get("/api/v2/admin/cluster").await.unwrap();
        assert!(status.text().contains("because it had more nodes than shards"));
    });
}

#[test]
fn a_cluster_that_has_not_grown_adds_no_shards() {
    simulate_with(four_nodes, async |ranch| {
        // Pretends that the cluster has shrunk from five nodes, so that it records its size again.
        let sizing = Some(Sizing { nodes: 5, ..Sizing::default() });
        let change = ChangeCluster { sizing, ..ChangeCluster::default() };
        ranch.propose(Action::ChangeCluster(change)).await;
        start_unfixed(ranch, &ranch.nodes()).await;
        assert_eq!(shards_after_a_while(ranch).await, 3, "shards were added without growth");
        let sizing = ranch.directory(NODES[0]).cluster.unwrap().sizing;
        assert_eq!(sizing.unwrap().nodes, 4);
    });
}

#[test]
fn a_lower_number_of_replicas_can_be_undone_while_a_node_is_down() {
    let impatient = |config: &mut Config| config.placement.replace_dead_after_s = 30;
    simulate_with(impatient, async |ranch| {
        let mut admin = ranch.start_router().await;
        let mut set = async |count: u32| {
            let (target, body) = ("/api/v2/admin/cluster", format!(r#"{{"replicas":{count}}}"#));
            let response = admin.send(http::Method::PATCH, target, &[], body).await.unwrap();
            assert_eq!(response.status, 200, "{}", response.text());
        };
        ranch.kill(NODES[2]);
        for is_lost in [false, true] {
            set(1).await;
            let is_reached = |it: &Directory| it.nodes[&NODES[2]].lost == is_lost;
            ranch.wait_for_directory(NODES[0], "the node's mark", is_reached).await;
            set(3).await;
        }
        ranch.start(NODES[2]).await;
        let has_all = |it: &Directory| it.shards.values().all(|shard| shard.replicas.len() == 3);
        ranch.wait_for_directory(NODES[0], "all replicas", has_all).await;
    });
}

#[test]
fn a_change_that_would_fill_disks_needs_force() {
    let five_nodes =
        |config: &mut Config| config.nodes = (1..=5).map(|id| node_config(id, false)).collect();
    simulate_with(five_nodes, async |ranch| {
        let cases = [
            (http::Method::POST, "/api/v2/admin/cluster/nodes/4/remove", "", 202),
            (http::Method::PATCH, "/api/v2/admin/cluster", r#"{"replicas":5}"#, 200),
        ];
        for shard in 1..=3 {
            ranch.add_tenant(&format!("t{shard}"), GroupId(shard), &"hay ".repeat(50_000)).await;
        }
        let mut admin = ranch.start_router().await;
        for node in ranch.nodes() {
            ranch.cluster.set_free_bytes(node.into(), Some(1 << 20));
        }
        sleep(Duration::from_secs(5)).await;
        for (method, target, body, _) in &cases {
            let refused = admin.send(method.clone(), target, &[], *body).await.unwrap();
            assert_eq!(refused.status, 409, "{target} has filled the disks");
            assert!(refused.text().contains("too little disk space"), "{}", refused.text());
        }
        for (method, target, body, status) in &cases {
            let target = format!("{target}?force=true");
            let forced = admin.send(method.clone(), &target, &[], *body).await.unwrap();
            assert_eq!(forced.status, *status, "{}", forced.text());
            let undrain = "/api/v2/admin/cluster/nodes/4/undrain";
            admin.send(http::Method::POST, undrain, &[], "").await.unwrap();
        }
    });
}
