//! Finds out that the ranch continues without this node: it was removed while it was away, or the
//! machines at the addresses it knows belong to another ranch.
//!
//! No peer connects to a node that is not a member, so the node may keep believing in its last
//! leader. So the node probes the others in turn, and all of them while it knows no leader. It
//! always probes peers to which it has no link, because the survivors of a recovery refuse its
//! links. Each probe costs a TLS handshake, so a node without any reason for doubt sends none.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_net::link::Links;
use ranch_proto::NodeId;
use ranch_proto::schema::{ProbeReply, ProbeRequest};
use ranch_proto::versions::SupportedVersions;

use crate::calls::now_ms;
use crate::cluster::Cluster;
use crate::disaster_recovery::{Recovery, objection};
use crate::error::NodeError;
use crate::replicas::groups::Groups;
use crate::storage::identity::replace_file;
use crate::storage::replica_manifest::ReplicaManifest;

/// Time between two rounds of probes.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for which a removed node continues in order to delete its replicas and to leave
/// the meta group. No node needs the data that remains after that.
pub(crate) const CLEARING_MAX: Duration = Duration::from_secs(10);
/// Time between two checks whether a removed node may exit.
const CLEARING_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum wait for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// Marks the data of a node that a recovery has declared lost. The node then does not start, even
/// if it cannot reach any survivor.
const LOST_MARKER: &str = "lost.txt";

#[must_use]
pub fn is_marked_lost(data_dir: &Path) -> bool {
    data_dir.join(LOST_MARKER).exists()
}

/// Fails if the node with this data directory has learned that a recovery declared it lost.
pub(crate) fn check_marker(node: NodeId, dir: &Path) -> Result<(), NodeError> {
    if is_marked_lost(dir) { Err(lost_error(node, dir)) } else { Ok(()) }
}

pub(crate) fn lost_error(id: NodeId, dir: &Path) -> NodeError {
    NodeError::Lost { id, dir: dir.to_owned() }
}

/// The handle that decides when a removed or lost node stops.
pub(crate) struct RemovalWatch {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    manifest: Arc<ReplicaManifest>,
    recovery: Arc<Recovery>,
    data_dir: PathBuf,
}

impl RemovalWatch {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        manifest: Arc<ReplicaManifest>,
        recovery: Arc<Recovery>,
        data_dir: PathBuf,
    ) -> Self {
        Self { cluster, groups, manifest, recovery, data_dir }
    }

    /// Asks all peers whether a recovery has declared this node lost. Call this before the replicas
    /// start: together with other lost nodes, they could form a majority and serve old data.
    pub(crate) async fn check_not_lost(&self) -> Result<(), NodeError> {
        if objection::must_stop(&self.recovery, PROBE_TIMEOUT).await {
            return Err(self.mark_lost());
        }
        Ok(())
    }

    fn mark_lost(&self) -> NodeError {
        let dir = &self.data_dir;
        let lost = lost_error(self.cluster.node, dir);
        if let Err(error) = replace_file(&dir.join(LOST_MARKER), format!("{lost}\n").as_bytes()) {
            tracing::warn!("{error}");
        }
        lost
    }

    /// Returns when this node must stop, with the reason.
    pub(crate) async fn watch(&self) -> NodeError {
        let mut turn = fastrand::usize(..);
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(meta) = self.groups.meta() else { continue };
            let asked_ms = now_ms();
            let mut peers = self.cluster.links.peers();
            // Without a connection to any peer, the known leader may be outdated.
            let is_connected = peers.iter().any(|(node, _)| self.cluster.is_connected(*node));
            let has_leader = is_connected && meta.core().leader().1.is_some();
            if self.is_surely_member(meta.core()) {
                peers.clear();
            } else if has_leader && !peers.is_empty() {
                peers.sort();
                turn = turn.wrapping_add(1);
                let next = peers[turn % peers.len()].0;
                peers.retain(|(node, _)| *node == next || !self.cluster.is_connected(*node));
            }
            let probes = peers.into_iter().map(|(node, addr)| {
                let links = &self.cluster.links;
                async move { probe(links, node, PROBE_TIMEOUT).await.map(|reply| (addr, reply)) }
            });
            let replies: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
            let ours = self.cluster.links.options().cluster_id.read().clone();
            let own: Vec<_> =
                replies.iter().map(|(_, reply)| reply).filter(|it| it.cluster_id == ours).collect();
            objection::remember(&self.recovery, asked_ms, &own).await;
            if own.iter().any(|reply| reply.lost) {
                match self.check_not_lost().await {
                    Ok(()) => continue,
                    Err(lost) => return lost,
                }
            }
            if let Some(reason) = self.reason_to_stop(&replies, has_leader) {
                if matches!(reason, NodeError::Removed { .. }) {
                    self.wait_until_unneeded().await;
                }
                return reason;
            }
        }
    }

    /// Whether this node reaches all peers, and is listed in a directory that a leader keeps
    /// current.
    fn is_surely_member(&self, meta: &GroupCore) -> bool {
        let is_led = if meta.is_leader() {
            !meta.status().lost_majority
        } else {
            meta.last_append_age().is_some_and(|age| age < meta.stretched_lease())
        };
        is_led
            && self.cluster.links.peers().iter().all(|(node, _)| self.cluster.is_connected(*node))
            && self.cluster.directory().nodes.contains_key(&self.cluster.node)
    }

    /// Whether a removed node has deleted its replicas and is no voter of the meta group. A leader
    /// of version 0.2.0 removes a node that still votes, and may need its vote to change the
    /// voters.
    pub(crate) fn may_exit(&self) -> bool {
        let meta = self.groups.meta().map(|meta| meta.core().status());
        // Only the manifest shows all data, because a replica is closed before it is deleted.
        self.manifest.is_empty() && !meta.is_some_and(|meta| meta.voters.contains(&meta.replica))
    }

    async fn wait_until_unneeded(&self) {
        let give_up = Instant::now() + CLEARING_MAX;
        while !self.may_exit() && Instant::now() < give_up {
            tokio::time::sleep(CLEARING_INTERVAL).await;
        }
    }

    fn reason_to_stop(
        &self,
        replies: &[(String, ProbeReply)],
        has_leader: bool,
    ) -> Option<NodeError> {
        let ours = self.cluster.links.options().cluster_id.read().clone();
        let is_foreign = |reply: &ProbeReply| {
            !ours.is_empty() && !reply.cluster_id.is_empty() && reply.cluster_id != ours
        };
        let mut known = replies.iter().filter(|(_, reply)| !is_foreign(reply));
        if known.any(|(_, reply)| reply.removed) {
            return Some(NodeError::Removed { id: self.cluster.node });
        }
        // While the ranch has a leader, a foreign machine among the peers does not concern this
        // node.
        let (addr, _) = replies.first().filter(|_| !has_leader)?;
        // In an old cluster, this node waits until the others are upgraded, too.
        let waits = self.cluster.directory().awaits_upgrade();
        if let Some(reason) = incompatibility(replies).filter(|_| !waits) {
            return Some(NodeError::Refused { reason });
        }
        replies.iter().all(|(_, reply)| is_foreign(reply)).then(|| NodeError::Refused {
            reason: format!(
                "the data directory is of one ranch, and the machine at {addr} of another: correct \
             the addresses in ranch.toml, or move the data directory away to join as a new machine"
            ),
        })
    }
}

/// `None` if the node does not answer in time.
pub(crate) async fn probe(links: &Links, node: NodeId, timeout: Duration) -> Option<ProbeReply> {
    let request = ProbeRequest { node: links.options().node, ..ProbeRequest::default() };
    send_probe(links, node, request, timeout).await
}

pub(crate) async fn send_probe(
    links: &Links,
    node: NodeId,
    request: ProbeRequest,
    timeout: Duration,
) -> Option<ProbeReply> {
    let probe = async { links.client(node).await.ok()?.probe(request).await.ok() };
    let reply = tokio::time::timeout(links.timeout(node, timeout), probe).await.ok().flatten();
    reply.map(tonic::Response::into_inner)
}

/// Why this node can work with none of the machines that answer.
fn incompatibility(replies: &[(String, ProbeReply)]) -> Option<String> {
    let errors = replies.iter().map(|(addr, reply)| {
        let theirs = SupportedVersions::from_wire(reply.versions.as_ref());
        SupportedVersions::ours().check_peer(theirs, &format!("at {addr}")).err()
    });
    let errors: Option<Vec<_>> = errors.collect();
    errors?.first().map(ToString::to_string)
}
