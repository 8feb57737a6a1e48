//! The cluster as this node sees it: its metadata, its leaders, and the links to the other nodes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLockReadGuard;
use ranch_net::link::Links;
use ranch_placement::Condition;
use ranch_proto::versions::Feature;
use ranch_proto::{Directory, NodeId};
use ranch_store::MetaFeed;

use crate::gossip::disk_waits::DiskWaits;
use crate::gossip::leader_tracker::LeaderTracker;

/// The handle for looking things up and for reaching peers. It reaches no local replica or file.
pub(crate) struct Cluster {
    /// This node.
    pub(crate) node: NodeId,
    pub(crate) links: Arc<Links>,
    pub(crate) feed: Arc<MetaFeed>,
    pub(crate) leaders: LeaderTracker,
    pub(crate) disk_waits: DiskWaits,
}

impl Cluster {
    pub(crate) fn new(
        node: NodeId,
        links: Arc<Links>,
        feed: Arc<MetaFeed>,
        leaders: LeaderTracker,
    ) -> Self {
        Self { node, links, feed, leaders, disk_waits: DiskWaits::default() }
    }

    /// This node's copy of the cluster metadata. The meta group cannot apply entries while the
    /// guard lives.
    pub(crate) fn directory(&self) -> RwLockReadGuard<'_, Directory> {
        self.feed.directory().read()
    }

    /// The other nodes whose addresses are known.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.links.peers().into_iter().map(|(node, _)| node).collect()
    }

    /// Whether the link for heartbeats and votes to a node is up.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.links.is_connected(node)
    }

    /// Whether a node is this one, or is connected to it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.node || self.is_connected(node)
    }

    /// Whether a node can hold replicas and a vote, as far as this one can see.
    pub(crate) fn condition(&self, node: NodeId) -> Condition {
        let wait = if node == self.node {
            Duration::from_secs(self.disk_waits.own_s())
        } else {
            self.disk_waits.of_peer(node)
        };
        if !self.is_reachable(node) {
            Condition::Away
        } else if wait.is_zero() || !self.feed.version().allows(Feature::HungDisks) {
            Condition::Working
        } else {
            Condition::Hung(wait)
        }
    }

    /// Whether this node has started with an empty disk, and has received no metadata since.
    pub(crate) fn lacks_data(&self) -> bool {
        self.links.options().cluster_id.read().is_empty()
    }

    /// The release that this node runs, as opposed to the cluster version.
    pub(crate) fn binary_version(&self) -> &str {
        &self.links.options().version
    }
}
