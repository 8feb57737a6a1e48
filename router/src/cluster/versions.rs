//! The versions that nodes support, and why the cluster is not at the newest one.

use ranch_proto::Directory;
use ranch_proto::admin::{Cluster, Versions};
use ranch_proto::schema::{NodeRecord, NodeStatusReply};
use ranch_proto::versions::SupportedVersions;

/// The cluster versions that a node supports, or last supported.
pub(super) fn formats(record: &NodeRecord, reply: Option<&NodeStatusReply>) -> Versions {
    match reply {
        Some(reply) => SupportedVersions::from_wire(reply.versions.as_ref()).formats.into(),
        None => Versions { min: record.format_min.max(1), max: record.format_max.max(1) },
    }
}

/// The protocols that a node speaks.
pub(super) fn protocols(reply: Option<&NodeStatusReply>) -> Option<Versions> {
    Some(SupportedVersions::from_wire(reply?.versions.as_ref()).protocols.into())
}

/// Adds the cluster version to `cluster`, and a note if some or all nodes support a newer one.
pub(super) fn describe(directory: &Directory, cluster: &mut Cluster) {
    let at = directory.version();
    cluster.cluster_version = at;
    let all = cluster.nodes.iter().map(|node| node.formats.max).min().unwrap_or(at);
    let any = cluster.nodes.iter().map(|node| node.formats.max).max().unwrap_or(at);
    cluster.next_version = (all > at).then_some(all);
    if all > at {
        cluster.notes.push(format!(
            "the ranch is at cluster version {at} and all nodes support {all}: it is raised when \
             all have been up for some seconds, or with [cluster] hold_version by `ranch upgrade \
             --finish`; until then every node can return to the previous version"
        ));
    } else if any > at {
        let behind = cluster.nodes.iter().filter(|node| node.formats.max < any);
        let behind: Vec<&str> = behind.map(|node| node.name.as_str()).collect();
        cluster.notes.push(format!(
            "the ranch stays at cluster version {at} until {} supports {any}, too",
            behind.join(", ")
        ));
    }
}
