//! Nodes that die and restart: with their data, after the log was purged, or without their disk.

use std::time::Duration;

use ranch_proto::{NodeId, ReplicaId, RequestId};

use crate::history::{Writers, wait_until};
use crate::log_capture;
use crate::ranch::{CONVERGED, NODES, Ranch, SOON, others_than};

/// Maximum time to replace a leader. R6 allows less, but this is an unoptimized build.
const SUCCEEDED: Duration = Duration::from_secs(5);

/// R1, R3, R6: the leader dies during writes and restarts with its data. Nothing acknowledged is
/// lost or duplicated, and all replicas converge.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_restarts() {
    let mut ranch = Ranch::start("killed-leader", |_| ()).await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let others = others_than(leader);
    let clients = others.iter().chain(&others).map(|node| ranch.client(*node)).collect();
    let writers = Writers::start(clients, &tenant, SOON);
    wait_for_growth(&ranch, &tenant, others[0]).await;
    ranch.kill(leader).await;
    ranch.wait_for_leader(&others, tenant.group).await;
    wait_for_growth(&ranch, &tenant, others[0]).await;
    ranch.start_node(leader).await;
    let history = writers.stop().await;
    let text = ranch.read_identical_text(&tenant).await;
    history.check(&text);
    ranch.stop().await;
}

/// R6: when the process of a leader has ended, the others do not wait for its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_its_lease_expires() {
    const LEASE_MS: u64 = 12_000;

    let mut ranch = Ranch::start("killed-with-lease", |config| {
        config.cluster.election_min_ms = LEASE_MS / 2;
        config.cluster.election_max_ms = LEASE_MS;
    })
    .await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let others = others_than(leader);
    ranch.kill(leader).await;
    let succeeded = ranch.wait_for_leader(&others, tenant.group);
    tokio::time::timeout(SUCCEEDED, succeeded).await.expect("others take over at once");
    ranch.stop().await;
}

/// R6: after a fault, other nodes take over at once, while the process may still be closing its
/// databases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_fault_is_replaced_before_its_process_ends() {
    let mut ranch = Ranch::start("fault", |_| ()).await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let others = others_than(leader);
    let clients = others.iter().map(|node| ranch.client(*node)).collect();
    let writers = Writers::start(clients, &tenant, SOON);
    ranch.abandon(leader).await;
    let succeeded = async {
        ranch.wait_for_leader(&others, tenant.group).await;
        wait_for_growth(&ranch, &tenant, others[0]).await;
    };
    tokio::time::timeout(SUCCEEDED, succeeded).await.expect("others take over at once");
    ranch.kill(leader).await;
    ranch.start_node(leader).await;
    let history = writers.stop().await;
    history.check(&ranch.read_identical_text(&tenant).await);
    ranch.stop().await;
}

/// Waits until a tenant's scroll has become longer.
async fn wait_for_growth(ranch: &Ranch, tenant: &crate::client::Tenant, via: NodeId) {
    let client = ranch.client(via);
    let before = client.read(tenant, SOON).await.expect("it can be read").len();
    let grown = async || client.read(tenant, SOON).await.is_ok_and(|text| text.len() > before);
    wait_until(SOON, grown, || "nothing is written any more".into()).await;
}

/// R1, R10: a follower whose missing entries were purged from the log receives a snapshot, and then
/// has the same text as the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_missed_too_much_gets_a_snapshot() {
    let ranch = Ranch::start("missed-too-much", |config| {
        config.storage.log_keep_entries = 8;
        config.storage.flush_interval_ms = 250;
    })
    .await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let follower = others_than(leader)[0];
    ranch.network.isolate(follower, &others_than(follower));
    let missed_from = ranch.status(leader, tenant.group).await.expect("it leads").last_index;
    let clients = vec![ranch.client(leader); 4];
    let writers = Writers::start(clients, &tenant, SOON);
    let purged = async || {
        let status = ranch.status(leader, tenant.group).await;
        status.is_some_and(|status| status.purged > missed_from)
    };
    wait_until(CONVERGED * 2, purged, || "the log was never purged".into()).await;
    let history = writers.stop().await;
    let snapshots = log_capture::snapshots();
    ranch.network.heal();
    let text = ranch.read_identical_text(&tenant).await;
    history.check(&text);
    assert!(log_capture::snapshots() > snapshots, "no snapshot was installed");
    ranch.stop().await;
}

/// R1, R10: large entries that all replicas have are purged early. Entries that a disconnected
/// follower lacks are kept.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_large_entries_that_a_follower_lacks() {
    /// Maximum entries that are left. 1 MiB contains about 4 large entries, but the limit is
    /// approximate, and some entries are small.
    const KEPT: u64 = 16;

    let ranch = Ranch::start("large-entries", |config| {
        config.storage.log_keep_mb = 1;
        config.storage.flush_interval_ms = 250;
    })
    .await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let followers = others_than(leader);
    let write = async || {
        let hay = "hay ".repeat(64 << 10);
        for _ in 0..24 {
            let client = ranch.client(leader);
            client.append(&tenant, RequestId::random(), &hay, SOON).await.expect("it is written");
        }
    };
    let wait_until_short = async |node| {
        let is_short = async || {
            let status = ranch.status(node, tenant.group).await;
            status.is_some_and(|status| status.purged + KEPT >= status.last_index)
        };
        wait_until(CONVERGED, is_short, || format!("the log of node {node} stays long")).await;
    };
    write().await;
    for node in NODES {
        wait_until_short(node).await;
    }
    ranch.network.isolate(followers[0], &others_than(followers[0]));
    let missed_from = ranch.status(leader, tenant.group).await.expect("it leads").last_index;
    write().await;
    // A follower purges its log without regard to others.
    wait_until_short(followers[1]).await;
    let durable = async || {
        let status = ranch.status(leader, tenant.group).await.expect("it leads");
        assert!(
            status.purged <= missed_from,
            "the log is purged up to {}, but a follower lacks entries from {missed_from}",
            status.purged
        );
        status.durable_applied >= missed_from + 16
    };
    wait_until(CONVERGED, durable, || "nothing is flushed any more".into()).await;
    let snapshots = log_capture::snapshots();
    ranch.network.heal();
    ranch.wait_until_converged().await;
    assert_eq!(
        log_capture::snapshots(),
        snapshots,
        "a snapshot was installed, although the log had all entries"
    );
    wait_until_short(leader).await;
    ranch.stop().await;
}

/// R1, R10: the node that bootstrapped the ranch loses its disk and returns under incarnation 2.
/// Its new replicas are refilled and replace the old ones as voters. They are real voters: when
/// another node dies, everything acknowledged is still there, and the ranch still writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_disk_returns_under_a_new_incarnation() {
    let mut ranch = Ranch::start("lost-disk", |_| ()).await;
    let lost = NODES[0];
    let others = others_than(lost);
    let tenant = ranch.client(others[0]).add_tenant("will", SOON).await;
    let clients = others.iter().map(|node| ranch.client(*node)).collect();
    let writers = Writers::start(clients, &tenant, SOON);
    wait_for_growth(&ranch, &tenant, others[0]).await;
    ranch.kill(lost).await;
    ranch.lose_disk(lost);
    ranch.start_node(lost).await;
    let mut voters: Vec<u64> = others.iter().map(|node| ReplicaId::new(*node, 1).0).collect();
    voters.insert(0, ReplicaId::new(lost, 2).0);
    let replaced = async || {
        for group in Ranch::groups() {
            for status in ranch.statuses(group).await {
                let mut found = status.voters.clone();
                found.sort_unstable();
                if found != voters || !status.learners.is_empty() {
                    return false;
                }
            }
        }
        true
    };
    wait_until(CONVERGED * 2, replaced, || "the new replicas did not become voters".into()).await;
    let history = writers.stop().await;
    let text = ranch.read_identical_text(&tenant).await;
    history.check(&text);

    ranch.kill(others[0]).await;
    let client = ranch.client(lost);
    client.append(&tenant, RequestId::random(), "last;", SOON).await.expect("two are enough");
    let read = client.read(&tenant, SOON).await.expect("two are enough");
    assert_eq!(read, format!("{text}last;"));
    ranch.start_node(others[0]).await;
    assert_eq!(ranch.read_identical_text(&tenant).await, read);
    ranch.stop().await;
}
