//! Replicas that catch up from a snapshot or from the log, and one whose log is behind its state.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::{EntryPayload, RaftLogReader as _};
use ranch_config::Config;
use ranch_proto::schema::{Request, request::Body};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_raft::TypeConfig;
use ranch_raft::log::{LogOptions, LogStore};
use ranch_raft::types::Entry;

use crate::ranch::{
    BRIEFLY, NODES, Ranch, others_than, request, simulate, simulate_with, wait_until,
};
use crate::tenant::Tenant;
use crate::transfers::dense_text;

pub const SNAPSHOT: &str = "installing a snapshot";

/// Appends entries of 256 KiB.
pub async fn write_large(ranch: &Ranch, tenant: &Tenant, entries: u32) {
    for _ in 0..entries {
        ranch.call(tenant.append(&"hay ".repeat(64 << 10))).await;
    }
}

fn short_log_and_slow_snapshots(config: &mut Config) {
    config.storage.log_keep_entries = Some(8);
    config.storage.log_keep_mb = 1;
    config.storage.snapshot_rate_mb_s = 1;
}

/// R1, R10: the leader keeps its log while a replica receives a snapshot. So one snapshot is
/// enough, even if more is written meanwhile than the log usually keeps.
#[test]
fn one_snapshot_is_enough_during_writes() {
    /// Entries after which the log would have been purged past the snapshot.
    const PURGED_AFTER: u64 = 8 + 256;

    simulate_with(short_log_and_slow_snapshots, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let heavy = ranch.add_tenant("heavy", tenant.group, "hay").await;
        let (follower, status) = (others_than(leader)[1], |node| ranch.status(node, tenant.group));
        ranch.isolate(follower);
        write_large(ranch, &heavy, 40).await;
        let steps = async {
            let missed = status(leader).await.last_index;
            wait_until("the log is purged", async || status(leader).await.purged > missed).await;
            let (snapshots, begun) = (ranch.logged(SNAPSHOT), status(leader).await.last_index);
            ranch.cluster.heal();
            let holds = async || {
                let metrics = ranch.node_status(leader).await.metrics;
                let held = metrics.iter().find(|it| it.name == "ranch_raft_log_held_entries");
                held.unwrap().metrics.iter().any(|metric| metric.value > 0.0)
            };
            wait_until("a metric shows the entries that are kept", holds).await;
            let has_caught_up = async || {
                assert!(ranch.logged(SNAPSHOT) <= snapshots + 1, "it needed another snapshot");
                status(follower).await.applied + PURGED_AFTER / 2 > status(leader).await.last_index
            };
            wait_until("the follower catches up", has_caught_up).await;
            let written = status(leader).await.last_index - begun;
            assert!(written > PURGED_AFTER, "only {written} entries were written meanwhile");
            assert_eq!(ranch.logged(SNAPSHOT), snapshots + 1);
        };
        let written = ranch.write_during(&tenant, Box::pin(steps)).await;
        assert_eq!(ranch.converged_text(&tenant).await, format!("first;{written}"));
    });
}

/// R10, R14: a flood is twice as fast as a returning replica's link. Only the flood slows down.
#[test]
fn a_replica_catches_up_during_a_flood() {
    simulate(async |ranch| {
        let (loud, leader) = ranch.first_tenant().await;
        let quiet = ranch.add_tenant("quiet", loud.group, "").await;
        let (follower, status) = (others_than(leader)[1], |node| ranch.status(node, loud.group));
        ranch.kill(follower);
        ranch.set_fsync_ms(40);
        let flood = async {
            loop {
                ranch.call(loud.append(&dense_text(64 << 10))).await;
            }
        };
        let steps = async {
            tokio::time::sleep(BRIEFLY).await;
            ranch.cluster.throttle(follower.into(), 750_000, Duration::from_millis(50));
            ranch.start(follower).await;
            let has_caught_up = async || {
                for (tenant, bytes) in [(&quiet, 20 << 10), (&loud, 1)] {
                    let began = Instant::now();
                    ranch.call(tenant.append(&"x".repeat(bytes))).await;
                    assert!(began.elapsed() < BRIEFLY / 8, "{} has waited", tenant.id);
                }
                tokio::time::sleep(BRIEFLY / 4).await;
                status(follower).await.applied + 16 > status(leader).await.applied
            };
            wait_until("the follower catches up", has_caught_up).await;
        };
        tokio::select! { biased; () = Box::pin(steps) => {}, () = Box::pin(flood) => {} }
    });
}

/// R21, R22: the receiver first lacks disk space. Then it loses its link, restarts, and gets a new
/// leader.
#[test]
fn a_snapshot_waits_for_space_and_survives_interruptions() {
    const MIB: u64 = 1 << 20;

    simulate_with(short_log_and_slow_snapshots, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let heavy = ranch.add_tenant("heavy", tenant.group, "hay").await;
        ranch.wait_until_converged().await;
        let (follower, group) = (others_than(leader)[1], tenant.group);
        ranch.kill(follower);
        for _ in 0..300 {
            let text: String = (0..40 << 10).map(|_| fastrand::alphanumeric()).collect();
            ranch.call(heavy.append(&text)).await;
        }
        for node in others_than(follower) {
            wait_until("the log is purged", async || ranch.status(node, group).await.purged > 30)
                .await;
        }
        let transfer = async || {
            let statuses = ranch.statuses(&ranch.running(), group).await;
            statuses.into_iter().flat_map(|status| status.sending).next().unwrap_or_default()
        };
        ranch.cluster.set_free_bytes(follower.into(), Some(10 * MIB));
        ranch.start(follower).await;
        wait_until("space is missing", async || transfer().await.missing_bytes > 5 * MIB).await;
        ranch.cluster.set_free_bytes(follower.into(), None);
        for left_mib in [10, 7, 4] {
            let has_advanced =
                async || transfer().await.left_bytes.is_some_and(|it| it < left_mib * MIB);
            wait_until("the transfer advances", has_advanced).await;
            let attempts = ranch.logged("sending a snapshot");
            match left_mib {
                10 => ranch.cluster.reset_connections(leader.into(), follower.into()),
                7 => {
                    ranch.restart(follower).await;
                }
                _ => ranch.kill(leader),
            }
            wait_until("another attempt", async || ranch.logged("sending a snapshot") > attempts)
                .await;
            wait_until("it has compared", async || transfer().await.left_bytes.is_some()).await;
            // A process that ends may lose the rows of one table.
            let lost_mib = if left_mib == 7 { 4 } else { 0 };
            let left = transfer().await.left_bytes.unwrap();
            assert!(
                left <= (left_mib + lost_mib) * MIB,
                "{left} bytes are left, not {left_mib} MiB"
            );
        }
        assert_eq!(ranch.converged_text(&tenant).await, "first;");
    });
}

/// Delayed entries reach a follower just before a snapshot that ends earlier than they do.
#[test]
fn a_follower_applies_its_entries_after_a_snapshot_that_ends_before_them() {
    simulate_with(short_log_and_slow_snapshots, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (group, follower) = (tenant.group, others_than(leader)[0]);
        let status = |node| ranch.status(node, group);
        let (sender, appends) = mpsc::sync_channel(10_000);
        let record_appends = |are_lost: bool| {
            let sender = sender.clone();
            ranch.cluster.lose_requests(move |_, _, request| {
                let Some(Body::Append(append)) = &request.body else { return false };
                let has_entries = request.group == group.0 && !append.entries.is_empty();
                let after = append.prev.map(|id| id.index);
                has_entries && sender.try_send((after, request.clone())).is_ok() && are_lost
            });
        };
        ranch.isolate(follower);
        record_appends(false);
        let missed = status(leader).await.last_index;
        let purge = wait_until("the log is purged", async || status(leader).await.purged > missed);
        let written = ranch.write_during(&tenant, Box::pin(purge)).await;
        record_appends(true);
        let last = tenant.append("last;");
        ranch.ask_within(leader, last.clone(), BRIEFLY / 10).await.unwrap_err();
        for mut request in appends.try_iter().collect::<BTreeMap<_, _>>().into_values() {
            if let Some(Body::Append(append)) = &mut request.body {
                append.commit = None;
            }
            let target = ReplicaId::new(follower, 1).0;
            ranch.ask(follower, Request { target, ..request }).await.unwrap();
        }
        assert!(status(follower).await.last_index > status(leader).await.applied);
        let installed = ranch.logged(SNAPSHOT);
        ranch.cluster.heal();
        // A heartbeat would let the follower apply its entries, and the snapshot would be obsolete.
        ranch.cluster.lose_requests(move |_, to, request| {
            let Some(Body::Append(append)) = &request.body else { return false };
            to == follower.into() || !append.entries.is_empty()
        });
        wait_until("a snapshot is installed", async || ranch.logged(SNAPSHOT) > installed).await;
        ranch.cluster.heal();
        ranch.call(last).await;
        assert_eq!(ranch.converged_text(&tenant).await, format!("first;{written}last;"));
    });
}

/// R1, R10: large entries that all replicas have are purged early. Entries that a disconnected
/// follower lacks are kept.
#[test]
fn large_entries_that_a_follower_lacks_are_kept() {
    /// Maximum entries that are left. 1 MiB contains about 4 large entries, but the limit is
    /// approximate, and some entries are small.
    const KEPT: u64 = 16;

    let small_log = |config: &mut Config| config.storage.log_keep_mb = 1;
    simulate_with(small_log, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (followers, status) = (others_than(leader), |node| ranch.status(node, tenant.group));
        let is_short = async |node| {
            let status = status(node).await;
            status.purged + KEPT >= status.last_index
        };
        write_large(ranch, &tenant, 24).await;
        for node in NODES {
            wait_until("each log is short", async || is_short(node).await).await;
        }
        ranch.isolate(followers[0]);
        let (missed, snapshots) = (status(leader).await.last_index, ranch.logged(SNAPSHOT));
        write_large(ranch, &tenant, 24).await;
        let is_flushed = async || status(leader).await.durable_applied >= missed + KEPT;
        wait_until("the state is flushed", is_flushed).await;
        assert!(status(leader).await.purged <= missed, "a follower lacks purged entries");
        ranch.cluster.heal();
        ranch.wait_until_converged().await;
        assert_eq!(ranch.logged(SNAPSHOT), snapshots, "the log had all entries");
        wait_until("the leader's log is short", async || is_short(leader).await).await;
    });
}

/// Changes the log of a stopped node as a stalled disk would leave it: it ends with entries of an
/// earlier leader instead of the last applied entry.
async fn undo_last_writes(ranch: &Ranch, node: NodeId, group: GroupId) {
    let dir = ranch.cluster.node_options(node, &ranch.config).unwrap().node.data_dir;
    let store = LogStore::open(&dir.join("log"), LogOptions::default()).unwrap();
    let mut log = store.group(group).unwrap();
    let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
    let before = log.get_log_reader().await.try_get_log_entries(last.index - 1..last.index).await;
    log.truncate_after(Some(before.unwrap()[0].log_id)).await.unwrap();
    let stale = (last.index..last.index + 4).map(|index| Entry {
        log_id: openraft::testing::log_id::<TypeConfig>(0, u64::from(node.0), index),
        payload: EntryPayload::Blank,
    });
    log.append(stale.collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
    drop(log);
    store.close().await;
}

/// R1, R10: entries are applied as soon as they are queued for the log. So after a crash the state
/// can be newer than the log, and the node continues from the state.
#[test]
fn a_node_restarts_when_its_state_is_newer_than_its_log() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let follower = others_than(leader)[0];
        let is_flushed = async || {
            let status = ranch.status(follower, tenant.group).await;
            status.durable_applied == status.last_index
        };
        wait_until("the state is flushed", is_flushed).await;
        ranch.kill(follower);
        undo_last_writes(ranch, follower, tenant.group).await;
        ranch.start(follower).await;
        ranch.call(tenant.append("last;")).await;
        assert_eq!(ranch.converged_text(&tenant).await, "first;last;");
    });
}

/// R1: a node with damaged data discards it once the leader confirms. The leader must not confirm
/// while the remaining follower answers heartbeats but lacks an acknowledged write.
#[test]
fn a_leader_confirms_only_when_the_remaining_majority_has_every_write() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (lagging, damaged) = (others_than(leader)[0], others_than(leader)[1]);
        let confirm = async || ranch.ask(leader, request(tenant.group, Body::Confirm(true))).await;
        ranch.cluster.lose_requests(move |_, to, request| {
            to == lagging.into()
                && matches!(&request.body, Some(Body::Append(it)) if !it.entries.is_empty())
        });
        ranch.call(tenant.append("second;")).await;
        confirm().await.expect("a live majority has the write");
        ranch.kill(damaged);
        confirm().await.expect_err("only the leader has the write");
        ranch.cluster.heal();
        wait_until("the leader confirms", async || confirm().await.is_ok()).await;
    });
}
