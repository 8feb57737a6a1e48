//! The inputs of a plan that come from the directory.

use ranch_proto::directory::Directory;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{MoveReason, TenantRecord};

use super::home_zones::HomeRings;
use super::{ShardPlacement, ShardRing};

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
