//! Reports the tenants that are not led from their home zones, with the reason.

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::admin::{Check, Cluster};
use ranch_placement::available_nodes;
use ranch_proto::directory::TenantKind;
use ranch_proto::schema::{MoveReason, TenantRecord};
use ranch_proto::{Directory, GroupId, NodeId};

use super::listed;

/// Why a tenant is not led from its home zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoNode,
    TooFewShards,
    Pinned,
    OtherShard,
    NoReplica,
    OtherLeader,
}

impl Obstacle {
    const fn describe(self) -> &'static str {
        match self {
            Self::NoNode => "the zone has no node, or its nodes are lost or leaving",
            Self::TooFewShards => {
                "each home zone needs a shard; add shards with `ranch cluster set --shards N`"
            }
            Self::Pinned => {
                "an administrator has moved the tenant or cancelled its move; set the zone again"
            }
            Self::OtherShard => "the move to a shard of the zone has not ended",
            Self::NoReplica => {
                "the shard has no replica there; it is being copied, or the nodes lack disk space"
            }
            Self::OtherLeader => {
                "the leader is moving, or the node there is down, draining, behind or full"
            }
        }
    }
}

/// Needs the shards of `cluster`.
pub(super) fn check(directory: &Directory, cluster: &mut Cluster) {
    let leaders: BTreeMap<u32, NodeId> =
        cluster.shards.iter().filter_map(|shard| Some((shard.id, NodeId(shard.leader?)))).collect();
    let mut by_zone: BTreeMap<&str, Vec<&TenantRecord>> = BTreeMap::new();
    for tenant in directory.tenants.of_kind(TenantKind::WithHomeZone).filter(|it| !it.purging) {
        by_zone.entry(&tenant.home_zone).or_default().push(tenant);
    }
    for (zone, tenants) in by_zone {
        let common = obstacle_of_zone(directory, zone);
        let mut affected: BTreeMap<Obstacle, Vec<&str>> = BTreeMap::new();
        for tenant in tenants {
            let leader = leaders.get(&tenant.shard).copied();
            if let Some(obstacle) = common.or_else(|| obstacle_of_tenant(directory, tenant, leader))
            {
                affected.entry(obstacle).or_default().push(&tenant.id);
            }
        }
        for (obstacle, ids) in affected {
            let (ids, reason) = (listed(&ids), obstacle.describe());
            let message = format!("the home zone {zone:?} is not in effect for {ids}: {reason}");
            cluster.report(Check::HOME_ZONE, message);
        }
    }
}

fn obstacle_of_zone(directory: &Directory, zone: &str) -> Option<Obstacle> {
    let homes = directory.home_zones();
    if available_nodes(directory).iter().all(|(_, other)| *other != zone) {
        return Some(Obstacle::NoNode);
    }
    // A zone gets its first shard from any zone that has two.
    let owners: BTreeSet<&str> = homes.iter().map(|home| home.zone.as_str()).collect();
    (owners.len() == directory.shards.len() && !owners.contains(zone))
        .then_some(Obstacle::TooFewShards)
}

/// `None` also for a shard without a leader, which another check reports.
fn obstacle_of_tenant(
    directory: &Directory,
    tenant: &TenantRecord,
    leader: Option<NodeId>,
) -> Option<Obstacle> {
    if !directory.is_at_home(tenant) {
        let is_pinned = tenant.placed_by() == MoveReason::Manual;
        return Some(if is_pinned { Obstacle::Pinned } else { Obstacle::OtherShard });
    }
    let is_in_zone = |node: NodeId| directory.is_in_zone(node, &tenant.home_zone);
    if is_in_zone(leader?) {
        return None;
    }
    let has_replica =
        directory.shards.get(&GroupId(tenant.shard))?.nodes().into_iter().any(is_in_zone);
    Some(if has_replica { Obstacle::OtherLeader } else { Obstacle::NoReplica })
}
