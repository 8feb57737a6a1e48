//! Determines which cluster versions all nodes can write, both from their records in the directory
//! and from what their running processes report. The two differ while a node is being upgraded.
//! Stand-alone routers must support a version, too.

use ranch_net::link::{Lane, Links, PeerInfo};
use ranch_proto::NodeId;
use ranch_proto::schema::{MetaResult, MetaStatus, NodeRecord, RaiseVersion};
use ranch_proto::versions::{SERVED_MIN, SupportedVersions};

use super::routers::Routers;
use crate::cluster::Cluster;

/// The newest cluster version that all nodes can write according to their records.
pub(crate) fn newest_recorded(cluster: &Cluster) -> u32 {
    let directory = cluster.directory();
    let recorded = directory.nodes.values().map(|node| node.format_max.max(1));
    recorded.min().unwrap_or(1).min(SupportedVersions::ours().formats.max)
}

/// Why the ranch cannot change to a cluster version now, as a message for the operator.
pub(crate) fn blocking_reason(
    cluster: &Cluster,
    routers: &Routers,
    version: u32,
) -> Option<String> {
    let nodes: Vec<NodeRecord> = cluster.directory().nodes.values().cloned().collect();
    let of_nodes = nodes.iter().find_map(|node| node_blocking_reason(cluster, node, version));
    of_nodes.or_else(|| router_blocking_reason(cluster, routers, &nodes, version))
}

fn router_blocking_reason(
    cluster: &Cluster,
    routers: &Routers,
    nodes: &[NodeRecord],
    version: u32,
) -> Option<String> {
    // A router that lacks the oldest served version has no links to this node anyway.
    if version <= cluster.feed.version().get().max(SERVED_MIN) {
        return None;
    }
    let nodes: Vec<NodeId> = nodes.iter().map(|node| NodeId(node.id)).collect();
    let router = routers.lacking(version, &nodes)?;
    Some(format!(
        "the router at {} runs version {}, which does not support cluster version {version}: \
         upgrade it, or stop it",
        router.host,
        router.process.as_ref().map_or("unknown", |process| process.version.as_str())
    ))
}

fn node_blocking_reason(cluster: &Cluster, node: &NodeRecord, version: u32) -> Option<String> {
    let NodeRecord { id, name, .. } = node;
    let (binary, formats) = if NodeId(*id) == cluster.node {
        (cluster.binary_version().to_owned(), SupportedVersions::ours().formats)
    } else {
        match connected_peer(&cluster.links, NodeId(*id)) {
            Some(peer) => (peer.version, peer.support.formats),
            None => {
                return Some(format!(
                    "node {id} ({name}) does not answer, so its version is unknown: start \
                     it, or remove it from the ranch"
                ));
            }
        }
    };
    (!formats.contains(version)).then(|| {
        format!(
            "node {id} ({name}) runs version {binary}, which supports cluster version {formats} \
             but not {version}: upgrade it, or remove it from the ranch"
        )
    })
}

/// The process at the other end of a link, if the link is up.
pub(crate) fn connected_peer(links: &Links, node: NodeId) -> Option<PeerInfo> {
    let link = links.get(node, Lane::Control)?;
    link.peer().filter(|_| link.is_connected())
}

/// The connected processes of other nodes, each with a number that changes when it restarts.
pub(crate) fn connected_processes(cluster: &Cluster) -> Vec<(NodeId, u64)> {
    let nodes: Vec<NodeId> = cluster.directory().nodes.keys().copied().collect();
    let process = |node: NodeId| connected_peer(&cluster.links, node).map(|peer| (node, peer.boot));
    nodes.into_iter().filter_map(process).collect()
}

/// Refuses to raise the cluster version while a node cannot write it.
pub(crate) fn check_raise(
    cluster: &Cluster,
    routers: &Routers,
    raise: RaiseVersion,
) -> Option<MetaResult> {
    let reason = blocking_reason(cluster, routers, raise.to)?;
    Some(MetaResult { status: MetaStatus::MetaExists.into(), reason, ..MetaResult::default() })
}
