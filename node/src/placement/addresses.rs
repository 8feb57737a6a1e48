//! Tells the links the addresses of the other nodes according to the directory.
//!
//! The links try every address that is known for a node: the one in `ranch.toml` when this process
//! started, the one in the directory, and the one that the node itself announces. If all nodes have
//! moved at once, the directory is wrong until a majority has connected to correct it.

use std::collections::HashSet;

use ranch_proto::{NodeId, ReplicaId};

use crate::cluster::Cluster;
use crate::disaster_recovery::fence::Fence;
use crate::replicas::groups::Groups;

/// Adds the addresses of all other nodes, and closes the links to removed and revoked nodes.
pub(crate) fn update_links(cluster: &Cluster, groups: &Groups, fence: &Fence) {
    let (own_node, links) = (cluster.node, &cluster.links);
    let (removed, lost): (Vec<NodeId>, Vec<(u32, u64)>) = {
        let directory = cluster.directory();
        links.learn_revocations(&directory);
        let is_peer = |node: NodeId| node != own_node && !fence.contains(node);
        for (node, record) in directory.nodes.iter().filter(|(node, _)| is_peer(**node)) {
            links.add_peer(*node, &record.addr);
        }
        let lost = directory.removed_nodes.values().filter(|node| node.lost);
        let lost = lost.map(|node| (node.id, node.planned_ms));
        (directory.removed_nodes.keys().copied().collect(), lost.collect())
    };
    // A node that has joined after a recovery learns of the lost nodes here.
    if let Err(error) = fence.add(lost, &[]) {
        tracing::warn!("{error}");
    }
    fence.disconnect(links);
    // A removed node stays connected while it is a member of the meta group, so that it receives
    // the entry that removes it.
    let meta = groups.meta().map_or_default(|meta| meta.core().status());
    let members = meta.voters.iter().chain(&meta.learners).map(|id| ReplicaId(*id).node());
    let members: HashSet<NodeId> = members.collect();
    for node in removed.into_iter().filter(|node| !members.contains(node)) {
        links.remove_peer(node);
    }
}
