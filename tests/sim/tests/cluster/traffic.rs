//! What nodes send each other: compressed data where that pays, and little while they are idle.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use ranch_config::Config;
use ranch_proto::NodeId;
use ranch_sim::counters::Counter;
use tokio::time::sleep;

use crate::ranch::{BRIEFLY, NODES, Ranch, others_than, wait_until};
use crate::sites::{client_at, simulate_sites, simulate_sites_with};

const LAN: Duration = Duration::from_millis(2);
const DISTANT: Duration = Duration::from_millis(40);
/// 10 Mbit/s.
const UPLINK_BYTES_PER_S: u64 = 1_250_000;
const NOTE_BYTES: usize = 4_096;
const NOTES: usize = 900;

/// Compresses a little better than 2:1, like prose.
fn text(bytes: usize) -> String {
    (0..bytes).map(|_| fastrand::char('a'..='h')).collect()
}

fn sent_bytes(ranch: &Ranch, node: NodeId) -> f64 {
    ranch.cluster.count(node.into(), Counter::SentBytes) as f64
}

/// Writes notes with several clients. Every request must succeed.
async fn write_notes(node: NodeId, key: &str, clients: usize) {
    let writes = stream::iter(0..NOTES).for_each_concurrent(clients, |number| async move {
        let (mut client, path) = (client_at(node, key), format!("n{number}.md"));
        assert_eq!(client.write("notes", &path, text(NOTE_BYTES)).await.unwrap().status, 200);
    });
    writes.await;
}

/// R6.
fn assert_full_of_compressed_notes(round_trip: Duration, clients: usize) {
    simulate_sites(round_trip, async move |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (key, elections) = (ranch.add_key(&tenant.id).await, ranch.cluster.elections());
        let follower = others_than(leader)[0];
        ranch.set_fsync_ms(1);
        ranch.cluster.set_uplink(leader.into(), UPLINK_BYTES_PER_S);
        write_notes(follower, &key, 64).await;
        let (before, began) = (sent_bytes(ranch, leader), Instant::now());
        write_notes(follower, &key, clients).await;
        let sent = sent_bytes(ranch, leader) - before;
        let ratio = sent / (2 * NOTES * NOTE_BYTES) as f64;
        assert!(ratio < 0.55, "entries were uncompressed or sent again: {ratio}");
        let usage = sent / began.elapsed().as_secs_f64() / UPLINK_BYTES_PER_S as f64;
        assert!(usage > 0.9, "the uplink was not full: {usage}");
        assert_eq!(ranch.cluster.elections(), elections);
    });
}

#[test]
fn compressed_entries_fill_a_distant_uplink() {
    assert_full_of_compressed_notes(DISTANT, 64);
}

#[test]
fn compressed_entries_fill_a_slow_link_nearby() {
    assert_full_of_compressed_notes(LAN, 64);
}

#[test]
fn writes_that_queue_for_an_uplink_are_not_sent_again() {
    assert_full_of_compressed_notes(DISTANT, 480);
}

#[test]
fn a_busy_lan_compresses_nothing() {
    simulate_sites(LAN, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let key = ranch.add_key(&tenant.id).await;
        ranch.set_fsync_ms(200);
        write_notes(others_than(leader)[0], &key, 64).await;
        assert_eq!(ranch.logged("a message is compressed"), 0);
    });
}

#[test]
fn a_fast_distant_link_compresses_only_the_start_of_a_burst() {
    simulate_sites(DISTANT, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let key = ranch.add_key(&tenant.id).await;
        let compresses = async || {
            let before = ranch.logged("a message is compressed");
            write_notes(leader, &key, 32).await;
            ranch.logged("a message is compressed") > before
        };
        assert_eq!([compresses().await, compresses().await], [true, false]);
        ranch.cluster.set_uplink(leader.into(), UPLINK_BYTES_PER_S);
        assert!(compresses().await, "the link has become slow");
    });
}

#[test]
fn forwarded_writes_and_relayed_reads_are_compressed() {
    simulate_sites(DISTANT, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (follower, note) = (others_than(leader)[0], text(200_000));
        let mut client = client_at(follower, &ranch.add_key(&tenant.id).await);
        let before = sent_bytes(ranch, follower);
        client.write("notes", "long.md", note.clone()).await.unwrap();
        assert!(sent_bytes(ranch, follower) - before < 110_000.0);
        let before = sent_bytes(ranch, leader);
        assert_eq!(client.read("notes", "long.md").await.unwrap().text(), note);
        assert!(sent_bytes(ranch, leader) - before < 110_000.0);
    });
}

#[test]
fn a_snapshot_is_compressed_once_its_link_proves_slow() {
    let short_log = |config: &mut Config| config.storage.log_keep_entries = Some(8);
    simulate_sites_with(LAN, short_log, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let mut client = client_at(leader, &ranch.add_key(&tenant.id).await);
        let follower = others_than(leader)[0];
        ranch.kill(follower);
        for number in 0..300 {
            client.write("notes", &format!("n{number}.md"), text(30_000)).await.unwrap();
        }
        let is_purged = async || ranch.status(leader, tenant.group).await.purged > 30;
        wait_until("the log is purged", is_purged).await;
        ranch.cluster.set_uplink(leader.into(), UPLINK_BYTES_PER_S);
        ranch.start(follower).await;
        ranch.wait_until_converged().await;
        assert!(ranch.logged("a snapshot page is compressed") > 10);
    });
}

#[test]
fn an_idle_node_sends_little() {
    /// The IP, TCP and TLS headers of a message, and an acknowledgement for every second one.
    const OVERHEAD_BYTES: u64 = 74 + 52 / 2;

    simulate_sites(LAN, async |ranch| {
        ranch.first_tenant().await;
        sleep(5 * BRIEFLY).await;
        let bytes = |node: NodeId| {
            let count = |counter| ranch.cluster.count(node.into(), counter);
            count(Counter::SentBytes) + count(Counter::Messages) * OVERHEAD_BYTES
        };
        let before = NODES.map(bytes);
        sleep(Duration::from_mins(1)).await;
        for (node, before) in NODES.into_iter().zip(before) {
            let mb_per_day = (bytes(node) - before) * 24 * 60 / 1_000_000;
            assert!(mb_per_day < 340, "node {node} sends {mb_per_day} MB a day");
        }
    });
}

/// R6: an idle data link closes with the control link, so no write is sent into the void.
#[test]
fn an_idle_router_knows_that_the_leader_is_gone() {
    simulate_sites(LAN, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (key, follower) = (ranch.add_key(&tenant.id).await, others_than(leader)[0]);
        sleep(5 * BRIEFLY).await;
        ranch.isolate(leader);
        sleep(Duration::from_millis(400)).await;
        let began = Instant::now();
        assert_eq!(client_at(follower, &key).write("notes", "a", "hay").await.unwrap().status, 200);
        assert!(began.elapsed() < Duration::from_millis(450), "{:?}", began.elapsed());
    });
}
