//! The inputs of a plan that come from the directory.

use super::home_zones::HomeRings;
use super::{ShardPlacement, ShardRing};
use crate::directory::Directory;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::schema::{MoveReason, ShardRecord, TenantRecord};

impl ShardRecord {
    /// The nodes that have a replica, in order of preference to lead.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.replicas.iter().map(|id| ReplicaId(*id).node()).collect()
    }

    /// The nodes that the shard should be on, or is on if it has no goal.
    pub fn goal_nodes(&self) -> Vec<NodeId> {
        if self.goal.is_empty() {
            self.nodes()
        } else {
            self.goal.iter().copied().map(NodeId).collect()
        }
    }
}

/// The nodes that may get replicas, with their zones.
pub fn available_nodes(directory: &Directory) -> Vec<(NodeId, &str)> {
    let nodes = directory.nodes.values().filter(|node| !node.leaving && !node.lost);
    nodes.map(|node| (NodeId(node.id), node.zone.as_str())).collect()
}

/// The nodes on which each shard will be when the current plan has been carried out.
pub fn goals(directory: &Directory) -> Vec<ShardPlacement> {
    directory.shards.iter().map(|(id, shard)| (*id, shard.goal_nodes())).collect()
}

/// The tenants that must still move to added shards, each with its target shard.
pub fn tenants_to_grow(directory: &Directory) -> Vec<(&TenantRecord, GroupId)> {
    let Some(growth) = directory.cluster.as_ref().and_then(|cluster| cluster.growth) else {
        return Vec::new();
    };
    let ring = ShardRing::new(directory.shards.keys().copied());
    let homes = HomeRings::new(directory);
    let shard_for = |tenant: &TenantRecord| {
        homes.shard_for(tenant).unwrap_or_else(|| ring.shard_for_new_tenant(&tenant.id))
    };
    let tenants = directory.tenants.values();
    tenants
        .filter(|tenant| tenant.placed_by() == MoveReason::Growth && !tenant.purging)
        .map(|tenant| (tenant, shard_for(tenant)))
        .filter(|(tenant, shard)| shard.0 > growth.from_shards && shard.0 != tenant.shard)
        .collect()
}
