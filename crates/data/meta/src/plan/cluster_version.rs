//! The cluster version, which decides the formats that are written.

use ranch_proto::directory::Directory;
use ranch_proto::schema::meta_refusal::{Code, VersionGap};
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
        return Err(Refusal::exists(Code::NodeLacksVersion(gap(node, raise.to))));
    }
    Ok(Plan::single(put(Entity::Cluster(ClusterRecord { version: raise.to, ..known }))))
}

/// The details of a refusal because a node's binary does not support a cluster version.
pub(super) fn gap(node: &NodeRecord, version: u32) -> VersionGap {
    let VersionRange { min: format_min, max: format_max } = formats(node);
    let (name, release) = (node.name.clone(), node.version.clone());
    VersionGap { version, node: node.id, name, release, format_min, format_max }
}

/// The cluster versions that a node's binary supports.
pub(super) fn formats(node: &NodeRecord) -> VersionRange {
    VersionRange { min: node.format_min.max(1), max: node.format_max.max(1) }
}
