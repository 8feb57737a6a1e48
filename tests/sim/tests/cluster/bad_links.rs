//! R6: links that carry heartbeats, but large messages slowly or never.

use std::time::Duration;

use futures_util::future::join_all;
use ranch_chaos::Client;
use ranch_proto::{GroupId, NodeId};
use ranch_sim::cluster::{ADMIN_KEY, Host};
use tokio::time::{sleep, timeout};

use crate::ranch::{BRIEFLY, NODES, ROUTERS, Ranch, others_than, simulate, wait_until};
use crate::sites::{client_at, simulate_sites};
use crate::transfers::dense_text;

const LAN: Duration = Duration::from_millis(2);
const NOTE_BYTES: usize = 14_000;
/// The promised maximum time without a successful write.
const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Very low, because a probe is small enough to skip the queue of a simulated uplink.
const THROTTLED_BYTES_PER_S: u64 = 5_000;

/// Retries until a note is stored.
async fn write_note(client: &mut Client) {
    loop {
        let written = client.write("barn", "1.1.1/1.1.1/1.1.1", dense_text(NOTE_BYTES)).await;
        if written.is_ok_and(|response| response.status < 300) {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Keeps several clients of a node's router writing.
async fn write_notes(node: NodeId, key: &str, time: Duration) {
    let clients = (0..4).map(|_| async {
        let mut client = client_at(node, key);
        loop {
            write_note(&mut client).await;
            sleep(Duration::from_millis(500)).await;
        }
    });
    let _: Result<Vec<()>, _> = timeout(time, join_all(clients)).await;
}

/// Any election or leadership transfer changes these.
async fn terms(ranch: &Ranch) -> Vec<u64> {
    let statuses = join_all(NODES.map(|node| ranch.node_status(node))).await;
    statuses.iter().flat_map(|status| &status.groups).map(|group| group.term).collect()
}

async fn status_says(node: NodeId, words: &str) -> bool {
    client_at(node, ADMIN_KEY).get("/api/v2/admin/cluster").await.unwrap().text().contains(words)
}

/// Drops large packets to or from the leader, and writes through another node. Returns the old
/// leader and its shard.
async fn survive_black_hole(ranch: &Ranch, is_inbound: bool) -> (NodeId, GroupId) {
    let (tenant, leader) = ranch.first_tenant().await;
    let (key, others) = (ranch.add_key(&tenant.id).await, others_than(leader));
    sleep(BRIEFLY).await;
    for &other in &others {
        let (from, to) = if is_inbound { (other, leader) } else { (leader, other) };
        ranch.cluster.drop_large_packets(from.into(), to.into());
    }
    let outage = timeout(OUTAGE_MAX, write_note(&mut client_at(others[0], &key))).await;
    outage.expect("the leader steps down");
    for group in (0..=3).map(GroupId) {
        ranch.wait_for_leader(&others, group).await;
    }
    let next = ranch.wait_for_leader(&others, tenant.group).await;
    assert_eq!(ranch.read_at(next, &tenant).await.unwrap(), "first;");
    (leader, tenant.group)
}

#[test]
fn a_leader_that_cannot_send_entries_steps_down_and_returns_later() {
    simulate_sites(LAN, async |ranch| {
        let (old, group) = survive_black_hole(ranch, false).await;
        let other = others_than(old)[0];
        let (low, high) = (old.min(other), old.max(other));
        let finding = format!(
            "node {low} (node{low}) and node {high} (node{high}) carries small messages, but large \
             ones do not arrive"
        );
        wait_until("the status names the link", async || status_says(other, &finding).await).await;
        let before = terms(ranch).await;
        ranch.cluster.heal();
        sleep(Duration::from_secs(25)).await;
        assert!(!status_says(other, "the link between").await);
        assert_eq!(terms(ranch).await, before, "the leadership went straight back");
        ranch.wait_for_leader(&[old], group).await;
    });
}

#[test]
fn a_leader_that_receives_no_large_requests_steps_down() {
    simulate_sites(LAN, async |ranch| _ = survive_black_hole(ranch, true).await);
}

#[test]
fn an_idle_cluster_finds_a_black_hole() {
    simulate_sites(LAN, async |ranch| {
        sleep(5 * BRIEFLY).await;
        ranch.cluster.drop_large_packets(Host::Node(2), Host::Node(3));
        sleep(Duration::from_secs(35)).await;
        assert!(status_says(NODES[0], "large ones do not arrive").await);
    });
}

#[test]
fn a_distant_leader_steps_down() {
    let round_trip = Duration::from_millis(150);
    simulate_sites(round_trip, async |ranch| _ = survive_black_hole(ranch, false).await);
}

#[test]
fn a_throttled_leader_steps_down() {
    simulate_sites(LAN, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (key, other) = (ranch.add_key(&tenant.id).await, others_than(leader)[0]);
        ranch.cluster.set_uplink(leader.into(), THROTTLED_BYTES_PER_S);
        write_notes(other, &key, OUTAGE_MAX).await;
        let after = ranch.status(other, tenant.group).await;
        assert_ne!(after.leader, leader.0);
        write_notes(other, &key, OUTAGE_MAX).await;
        assert_eq!(ranch.status(other, tenant.group).await.term, after.term);
    });
}

/// Writes through the leader's router after `slow_down`, which gets the leader.
fn assert_no_election(slow_down: fn(&Ranch, NodeId)) {
    simulate_sites(LAN, async move |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (key, before) = (ranch.add_key(&tenant.id).await, terms(ranch).await);
        slow_down(ranch, leader);
        write_notes(leader, &key, OUTAGE_MAX).await;
        assert_eq!(terms(ranch).await, before, "there was a needless election");
    });
}

#[test]
fn one_bad_link_causes_no_election() {
    assert_no_election(|ranch, leader| {
        ranch.cluster.drop_large_packets(leader.into(), others_than(leader)[0].into());
    });
}

#[test]
fn black_holes_on_all_links_cause_no_election() {
    assert_no_election(|ranch, _| {
        for (from, to) in [(1, 2), (2, 3), (3, 1)] {
            ranch.cluster.drop_large_packets(Host::Node(from), Host::Node(to));
        }
    });
}

#[test]
fn throttling_all_nodes_causes_no_election() {
    assert_no_election(|ranch, _| {
        for node in NODES {
            ranch.cluster.set_uplink(node.into(), THROTTLED_BYTES_PER_S);
        }
    });
}

#[test]
fn a_saturated_network_causes_no_election() {
    assert_no_election(|ranch, _| {
        for node in NODES {
            ranch.cluster.set_uplink(node.into(), 64_000);
        }
    });
}

#[test]
fn overloaded_nodes_cause_no_election() {
    assert_no_election(|ranch, _| {
        ranch.set_fsync_ms(250);
        for node in NODES {
            ranch.cluster.set_apply_delay(node.into(), BRIEFLY);
        }
    });
}

#[test]
fn a_cluster_is_healthy_while_only_new_connections_fail() {
    simulate(async |ranch| {
        let mut admin = ranch.start_router().await;
        sleep(BRIEFLY).await;
        for from in ROUTERS {
            for to in NODES {
                ranch.cluster.hold_new_connections(from, to.into(), Duration::from_hours(1));
            }
        }
        // Long enough for a routine check of the links.
        sleep(Duration::from_secs(35)).await;
        for path in ["/health/serving", "/health/ready?settled=true"] {
            assert_eq!(admin.get(path).await.unwrap().status, 200, "{path}");
        }
    });
}
