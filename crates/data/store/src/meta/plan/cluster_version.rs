//! The cluster version, which decides the formats that are written.

use ranch_proto::directory::Directory;
use ranch_proto::schema::{ClusterRecord, NodeRecord, RaiseVersion, record::Entity};
use ranch_proto::versions::VersionRange;

use super::{Plan, Refusal, put};

/// Raises the cluster version, if all nodes support the new one.
pub(super) fn raise(directory: &Directory, raise: RaiseVersion) -> Result<Plan, Refusal> {
    let known = directory.cluster.clone().unwrap_or_default();
    if raise.to <= directory.version() {
        return Ok(Plan::unchanged(Entity::Cluster(known)));
    }
    let lacks_support = |node: &&NodeRecord| !formats(node).contains(raise.to);
    if let Some(node) = directory.nodes.values().find(lacks_support) {
        return Err(Refusal::exists(format!(
            "node {} ({}) runs version {}, which can do cluster version {} and not {}: upgrade it, \
             or remove it from the ranch",
            node.id,
            node.name,
            node.version,
            formats(node),
            raise.to
        )));
    }
    Ok(Plan::single(put(Entity::Cluster(ClusterRecord { version: raise.to, ..known }))))
}

/// The cluster versions that a node's binary supports.
pub(super) fn formats(node: &NodeRecord) -> VersionRange {
    VersionRange { min: node.format_min.max(1), max: node.format_max.max(1) }
}
