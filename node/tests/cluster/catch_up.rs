//! Replicas that catch up while clients write, and a replica whose log is behind its own state.

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::testing::log_id;
use openraft::{EntryPayload, RaftLogReader as _};
use ranch_proto::{GroupId, NodeId, RequestId};
use ranch_raft::TypeConfig;
use ranch_raft::log::{LogOptions, LogStore};
use ranch_raft::types::Entry;

use crate::client::Tenant;
use crate::history::{Writers, wait_until};
use crate::log_capture;
use crate::ranch::{CONVERGED, NODES, Ranch, SOON, others_than};

/// Appends 8 MiB to another tenant's scroll in the same shard.
async fn fill_shard(ranch: &Ranch, tenant: &Tenant) {
    let client = ranch.client(NODES[0]);
    for number in 0.. {
        let heavy = client.add_tenant(&format!("heavy-{number}"), SOON).await;
        if heavy.group != tenant.group {
            continue;
        }
        let hay = "hay ".repeat(64 << 10);
        for _ in 0..32 {
            client.append(&heavy, RequestId::random(), &hay, SOON).await.expect("it is written");
        }
        return;
    }
}

/// R10: the leader keeps its log while a replica receives a snapshot. So one snapshot is enough,
/// even if more is written meanwhile than the log usually keeps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_snapshot_is_enough_during_writes() {
    /// Entries after which the log would have been purged past the snapshot.
    const PURGED_AFTER: u64 = 8 + 256;

    let ranch = Ranch::start("slow-snapshot", |config| {
        config.storage.log_keep_entries = 8;
        config.storage.log_keep_mb = 1;
        config.storage.flush_interval_ms = 250;
        config.storage.snapshot_rate_mb_s = 1;
    })
    .await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    fill_shard(&ranch, &tenant).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let follower = others_than(leader)[0];
    let status = async |node| ranch.status(node, tenant.group).await.expect("it has a replica");
    ranch.network.isolate(follower, &others_than(follower));
    let missed_from = status(leader).await.last_index;
    let writers = Writers::start(vec![ranch.client(leader); 4], &tenant, SOON);
    let purged = async || status(leader).await.purged > missed_from;
    wait_until(CONVERGED * 2, purged, || "the log was never purged".into()).await;
    let (snapshots, begun) = (log_capture::snapshots(), status(leader).await.last_index);
    ranch.network.heal();
    let holds = async || ranch.metric(leader, "ranch_raft_log_held_entries").await > 0.0;
    wait_until(CONVERGED, holds, || "no metric shows the entries that are kept".into()).await;
    let caught_up = async || {
        let written = status(leader).await.last_index;
        status(follower).await.applied + PURGED_AFTER / 2 > written
    };
    wait_until(CONVERGED * 2, caught_up, || "the follower never catches up".into()).await;
    let written = status(leader).await.last_index - begun;
    assert!(written > PURGED_AFTER, "only {written} entries were written meanwhile");
    assert_eq!(log_capture::snapshots() - snapshots, 1, "it needed another snapshot");
    let history = writers.stop().await;
    history.check(&ranch.read_identical_text(&tenant).await);
    ranch.stop().await;
}

/// Changes the log of a stopped node as a stalled disk would leave it: it ends with entries of an
/// earlier leader instead of the last applied entry.
async fn undo_last_writes(ranch: &Ranch, node: NodeId, group: GroupId) {
    let store = LogStore::open(&ranch.data_dir(node).join("log"), LogOptions::default());
    let store = store.expect("the log can be opened");
    let mut log = store.group(group).expect("it is open");
    let last = log.get_log_state().await.expect("it can be read").last_log_id.expect("a log");
    let before = log.get_log_reader().await.try_get_log_entries(last.index - 1..last.index).await;
    let before = before.expect("it can be read")[0].log_id;
    log.truncate_after(Some(before)).await.expect("it is written");
    let stale = (last.index..last.index + 4).map(|index| Entry {
        log_id: log_id::<TypeConfig>(0, u64::from(node.0), index),
        payload: EntryPayload::Blank,
    });
    log.append(stale.collect::<Vec<_>>(), IOFlushed::noop()).await.expect("it is written");
    drop(log);
    store.close().await;
}

/// R1, R10: entries are applied as soon as they are queued for the log. So after a crash the state
/// can be newer than the log, and the node continues from the state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_restarts_when_its_state_is_newer_than_its_log() {
    let mut ranch = Ranch::start("newer-state", |config| {
        config.storage.flush_interval_ms = 250;
    })
    .await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    let follower = others_than(leader)[0];
    let client = ranch.client(leader);
    for _ in 0..8 {
        client.append(&tenant, RequestId::random(), "word;", SOON).await.expect("it is written");
    }
    ranch.wait_until_converged().await;
    let on_disk = async || {
        let status = ranch.status(follower, tenant.group).await.expect("it has a replica");
        status.durable_applied == status.last_index
    };
    wait_until(CONVERGED, on_disk, || "the state is not flushed".into()).await;
    ranch.kill(follower).await;
    undo_last_writes(&ranch, follower, tenant.group).await;
    ranch.start_node(follower).await;
    client.append(&tenant, RequestId::random(), "last;", SOON).await.expect("it is written");
    assert_eq!(ranch.read_identical_text(&tenant).await, format!("{}last;", "word;".repeat(8)));
    ranch.stop().await;
}
