//! Transfers leaderships to other nodes: on request, while this node is drained, and before it
//! stops.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use ranch_groups::GroupCore;
use ranch_proto::schema::{TransferLeadership, TransferLeadershipReply};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use ranch_raft::group::{TransferError, Urgency};

use crate::cluster::Cluster;
use crate::gossip::link_health::LinkHealth;
use crate::membership::upgrade::connected_peer;
use crate::replicas::groups::Groups;

/// Maximum concurrent transfers. More would only wait for the same disks.
const CONCURRENT_MAX: usize = 4;

/// The nodes that may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Successors {
    /// Nodes that are not being drained.
    NotDraining,
    /// Any node, but nodes that are being drained last.
    Any,
    /// Nodes that are not being drained, and serve clients at this cluster version.
    Serving(u32),
}

/// The handle for giving this node's leaderships away.
pub(crate) struct Leaderships {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    link_health: Arc<LinkHealth>,
}

impl Leaderships {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        link_health: Arc<LinkHealth>,
    ) -> Self {
        Self { cluster, groups, link_health }
    }

    /// Handles a request to transfer the leadership of a group, to a given node or to any.
    pub(crate) async fn handle(
        &self,
        group: GroupId,
        request: TransferLeadership,
    ) -> Result<TransferLeadershipReply, ShardError> {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        let not_leader = || {
            let (term, leader) = core.leader();
            ShardError::NotLeader { leader, term }
        };
        if !core.is_leader() {
            return Err(not_leader());
        }
        let transferred = |leader: NodeId| TransferLeadershipReply {
            leader: leader.0,
            ..TransferLeadershipReply::default()
        };
        let refused =
            |refused| TransferLeadershipReply { refused, ..TransferLeadershipReply::default() };
        let to = (request.to != 0).then_some(NodeId(request.to));
        if to == Some(self.cluster.node) {
            return Ok(transferred(self.cluster.node));
        }
        let candidates = match to {
            None => self.successors(group, Successors::NotDraining),
            Some(to) => {
                let voters = core.status().voters.into_iter().map(ReplicaId);
                voters.filter(|voter| voter.node() == to).collect()
            }
        };
        match self.transfer_to_first(group, candidates, Urgency::Planned).await {
            Ok(to) => Ok(transferred(to.node())),
            Err(None) => Ok(refused(match to {
                Some(to) => format!("node {to} does not vote in group {group}"),
                None => format!("no other node that can be reached may lead group {group}"),
            })),
            Err(Some(TransferError::NotLeader { .. })) => Err(not_leader()),
            Err(Some(error)) => Ok(refused(error.to_string())),
        }
    }

    /// Transfers every leadership of this node that another node can take over.
    pub(crate) async fn transfer_all(&self, to: Successors, urgency: Urgency) {
        let led = self.groups.cores().into_iter().filter(GroupCore::is_leader);
        let transfers = led.map(|core| async move {
            let group = core.group();
            let candidates = self.successors(group, to);
            match self.transfer_to_first(group, candidates, urgency).await {
                Ok(to) => tracing::info!(%group, %to, "transferred leadership"),
                Err(None) => tracing::debug!(%group, "no other node can take over leadership"),
                Err(Some(error)) => tracing::info!("{error}"),
            }
        });
        stream::iter(transfers).buffer_unordered(CONCURRENT_MAX).collect::<Vec<()>>().await;
    }

    /// Transfers a leadership to the first candidate that takes over, and returns it. The error is
    /// `None` if there are no candidates.
    pub(crate) async fn transfer_to_first(
        &self,
        group: GroupId,
        candidates: Vec<ReplicaId>,
        urgency: Urgency,
    ) -> Result<ReplicaId, Option<TransferError>> {
        let mut last = None;
        for to in candidates {
            let transferred = if group == GroupId::META {
                let Some(meta) = self.groups.meta() else { break };
                meta.transfer_leadership(to, urgency).await
            } else {
                let Some(shard) = self.groups.shard(group) else { break };
                shard.transfer_leadership(to, urgency).await
            };
            match transferred {
                Ok(()) => return Ok(to),
                // Another node leads already.
                Err(error @ TransferError::NotLeader { .. }) => return Err(Some(error)),
                Err(error) => last = Some(error),
            }
        }
        Err(last)
    }

    /// The connected voters that could lead a group instead of this node, the best first: in the
    /// order of the shard's record, except that nodes are last if they have bad links, are being
    /// drained, or are catching up.
    pub(crate) fn successors(&self, group: GroupId, which: Successors) -> Vec<ReplicaId> {
        let Some(core) = self.groups.core(group) else { return Vec::new() };
        let voters = core.status().voters.into_iter().map(ReplicaId);
        let directory = self.cluster.directory();
        let rank = |voter: &ReplicaId| {
            let shard = directory.shards.get(&group);
            let position = shard.and_then(|s| s.replicas.iter().position(|id| *id == voter.0));
            let is_avoided = self.link_health.is_avoided(voter.node());
            let is_lagging = core.members().is_node_lagging(*voter);
            (
                is_avoided,
                directory.is_draining(voter.node()),
                is_lagging,
                position.unwrap_or(usize::MAX),
            )
        };
        let is_other = |node: NodeId| node != self.cluster.node && self.cluster.is_connected(node);
        let may_lead = |node: NodeId| match which {
            Successors::Any => true,
            Successors::NotDraining => !directory.is_draining(node),
            Successors::Serving(version) => {
                let peer = connected_peer(&self.cluster.links, node)
                    .filter(|_| !directory.is_draining(node));
                peer.is_some_and(|peer| peer.support.formats.contains(version))
            }
        };
        let mut others: Vec<_> =
            voters.filter(|voter| is_other(voter.node()) && may_lead(voter.node())).collect();
        others.sort_by_key(rank);
        others
    }
}
