//! Decides whether a node that a recovery has declared lost stops.
//!
//! Survivors cannot tell a dead node from one that they cannot reach. So the node itself has the
//! last word: if it or another lost node has served since the plan was made, the plan was wrong.
//!
//! # Why no live majority is discarded
//!
//! Let the plan be made at time P, and take effect at F. Suppose that a group acknowledges a write
//! W after P, with the help of lost nodes.
//!
//! - If a survivor reaches a lost node at F, or has a report of one from between P and F, no fence
//!   is written. No log has changed, and Raft keeps W.
//! - Otherwise, W may be missing from the new history. But W is in the logs of a majority of the
//!   old group, with its leader's timestamp. Each of these nodes compares the last timestamp in its
//!   logs and rows with P before it stops. So none of them stops, even after a crash, and they
//!   remain a majority. The survivors cannot change these logs, because the fence drops the links
//!   in both directions.
//! - A leader also remembers when a majority last confirmed it, and nodes ask each other. While a
//!   peer is unreachable, they store this time every two seconds in `served.toml`. This protects a
//!   majority that was cut off before P and has been idle since, and members that have no replica
//!   of W.
//! - No step deletes a lost node's data, and `ranch debug export` reads it. So even if this
//!   argument fails, an operator can still retrieve W.
//!
//! Survivors and lost nodes exchange ages, so the offset between their clocks does not matter. The
//! argument assumes that the lost nodes' clocks agree with each other, and that no clock is set
//! back after P. A write within that error, or within one probe's delay after P, can be missed. So
//! can a first write in the milliseconds in which a node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_platform::host;
use ranch_proto::GroupId;
use ranch_proto::schema::{GroupStatus, ProbeReply, ProbeRequest};

use super::Recovery;
use super::survey::last_stamp_ms;
use super::witness::is_recent;
use crate::calls::now_ms;
use crate::membership::removed_node::send_probe;

/// Asks all peers whether a recovery has declared this node lost, and returns whether the node must
/// stop. A node that refuses to stop tells the survivors.
pub(crate) async fn must_stop(recovery: &Recovery, timeout: Duration) -> bool {
    let (links, witness) = (&recovery.cluster.links, &recovery.witness);
    let request = ProbeRequest { node: recovery.cluster.node.0, ..ProbeRequest::default() };
    let ours = &links.options().cluster_id.read().clone();
    let probes = links.peers().into_iter().map(|(node, _)| async move {
        let reply = send_probe(links, node, request, timeout).await?;
        let at_ms = |age_ms: u64| now_ms().saturating_sub(age_ms);
        let age_ms = if reply.lost { reply.planned_ms_ago } else { reply.served_ms_ago };
        (reply.cluster_id == ours).then(|| (node, reply.lost, age_ms.map(at_ms)))
    });
    let replies = join_all(probes).await.into_iter().flatten();
    let (survivors, others): (Vec<_>, Vec<_>) = replies.partition(|(_, lost, _)| *lost);
    // Survivors of version 0.3.0 do not know when their recovery was planned.
    let Some(planned_ms) = survivors.iter().filter_map(|(.., at_ms)| *at_ms).min() else {
        return !survivors.is_empty();
    };
    note_leaders(recovery);
    let reported_ms = others.iter().filter_map(|(.., served_ms)| *served_ms).max().unwrap_or(0);
    let served_ms = witness.served().served_ms.max(reported_ms);
    if served_ms <= planned_ms && witness.note_served(last_entry_ms(recovery).await) <= planned_ms {
        return true;
    }
    let takes_writes = is_recent(served_ms) && witness.served().wrote_ms > planned_ms;
    let refusal = ProbeRequest { refuses: true, takes_writes, ..request };
    for (node, ..) in &survivors {
        if witness.note_split(node.0) {
            tracing::error!(
                survivor = node.0,
                "the cluster is split: a recovery has declared this node lost, but it has served \
                 since then, and keeps running. Stop the nodes of one side; see \
                 docs/how-to/recovery.md"
            );
        }
    }
    join_all(survivors.iter().map(|(node, ..)| send_probe(links, *node, refusal, timeout))).await;
    false
}

/// Records when this node and the peers that replied to probes sent at `asked_ms` have served.
/// Stores that while a peer is out of reach, because only such a peer can declare this node lost.
pub(crate) async fn remember(recovery: &Recovery, asked_ms: u64, replies: &[&ProbeReply]) {
    note_leaders(recovery);
    for age_ms in replies.iter().filter_map(|reply| reply.served_ms_ago) {
        recovery.witness.note_served(asked_ms.saturating_sub(age_ms));
    }
    if recovery.cluster.links.peers().iter().all(|(node, _)| recovery.cluster.is_connected(*node)) {
        return;
    }
    let (witness, dir) = (Arc::clone(&recovery.witness), recovery.storage.dir.clone());
    let store = move || witness.store(&dir);
    if let Ok(Err(error)) = host::spawn_blocking(store).await {
        tracing::debug!(%error, "cannot store when this node has served");
    }
}

/// Records when a majority last confirmed this node as a leader. Returns the latest time at which
/// the node is known to have served, or 0.
pub(crate) fn note_leaders(recovery: &Recovery) -> u64 {
    let confirmed_ms = |status: GroupStatus| {
        let age_ms = if status.voters.len() == 1 { 0 } else { status.acked_ms_ago? };
        Some(now_ms().saturating_sub(age_ms))
    };
    let led = recovery.groups.led_cores();
    let latest = led.iter().map(GroupCore::status).filter_map(confirmed_ms).max();
    recovery.witness.note_served(latest.unwrap_or(0))
}

/// The time of the last command in any group. Each acknowledged write has left such a time on the
/// disks of a majority, so this evidence survives a restart.
async fn last_entry_ms(recovery: &Recovery) -> u64 {
    let mut latest = 0;
    for group in recovery.storage.log.groups_with_data() {
        let applied =
            (group != GroupId::META).then(|| recovery.storage.store.last_stamp_ms(group).ok());
        let logged = last_stamp_ms(&recovery.storage.log, group).await;
        latest = latest.max(applied.flatten().max(logged).unwrap_or(0));
    }
    latest
}
