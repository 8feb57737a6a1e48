//! Options of a replica of a shard or of the meta group.

use std::sync::Arc;

use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::versions::ClusterVersion;
use ranch_raft::group::CoreOptions;

use crate::admission::Admission;

/// Options of one replica.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    pub core: CoreOptions,
    /// Maximum number of small commands that wait to be proposed. A tenant that has used up its
    /// share of them gets `Overloaded`.
    pub queue: usize,
    /// The queues that the groups of the node share.
    pub admission: Arc<Admission>,
    /// The cluster version, which decides the format of new entries.
    pub version: ClusterVersion,
    /// The node's counters of work, waiting time and rejections.
    pub tenant_load: TenantLoad,
}
