//! Where shards and tenants are, according to the directory. `ranch-placement` plans the changes.

use std::collections::BTreeSet;

use super::Directory;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::schema::{HomeZone, Loads, ShardLoad, ShardRecord, TenantRecord};

/// Size of a shard that adds the weight of one more replica, in bytes. Smaller shards are balanced
/// by count.
pub const SIZE_UNIT_BYTES: u64 = 64 << 20;
/// Work that adds the weight of one more leadership, in microseconds per second.
pub const WORK_UNIT_US: u64 = 50_000;

/// The nodes that may get replicas, with their zones.
pub fn available_nodes(directory: &Directory) -> Vec<(NodeId, &str)> {
    let nodes = directory.nodes.values().filter(|node| !node.leaving && !node.lost);
    nodes.map(|node| (NodeId(node.id), node.zone.as_str())).collect()
}

impl Directory {
    /// The zones of the nodes that are not leaving. A lost node counts, because it may return.
    pub fn zones(&self) -> BTreeSet<&str> {
        let zones = self.nodes.values().filter(|node| !node.leaving).map(|node| node.zone.as_str());
        zones.filter(|zone| !zone.is_empty()).collect()
    }

    /// Whether tenants are moving to shards that the cluster has added by itself.
    pub fn is_adding_shards(&self) -> bool {
        self.cluster.as_ref().and_then(|it| it.growth).is_some_and(|growth| growth.automatic)
    }

    /// The shards that are assigned to zones, in the order of their ids.
    pub fn home_zones(&self) -> &[HomeZone] {
        self.loads.as_ref().map_or(&[], |loads| &loads.home_zones)
    }

    /// The zone from which a shard must be led, if any.
    pub fn home_zone_of(&self, shard: GroupId) -> Option<&str> {
        self.loads.as_ref()?.home_zone(shard)
    }

    /// Whether a tenant is on a shard of its home zone.
    pub fn is_at_home(&self, tenant: &TenantRecord) -> bool {
        self.home_zone_of(GroupId(tenant.shard)) == Some(tenant.home_zone.as_str())
    }

    pub fn is_in_zone(&self, node: NodeId, zone: &str) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.zone == zone)
    }
}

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

impl Loads {
    /// The load of a shard; 0 if it is not recorded. `shards` is sorted by id.
    pub fn of_shard(&self, GroupId(shard): GroupId) -> ShardLoad {
        let at = self.shards.binary_search_by_key(&shard, |load| load.shard);
        at.map_or(ShardLoad { shard, ..ShardLoad::default() }, |at| self.shards[at])
    }

    /// The bytes of replicas for which a node has space, if that is known. `nodes` is sorted by id.
    pub fn capacity(&self, node: NodeId) -> Option<u64> {
        let at = self.nodes.binary_search_by_key(&node.0, |capacity| capacity.node);
        at.ok().map(|at| self.nodes[at].bytes)
    }

    /// The zone from which a shard must be led, if any.
    pub fn home_zone(&self, GroupId(shard): GroupId) -> Option<&str> {
        let at = self.home_zones.binary_search_by_key(&shard, |home| home.shard);
        at.ok().map(|at| self.home_zones[at].zone.as_str())
    }

    /// The nodes that serve the clients of a shard fastest; none if it has no such nodes.
    pub fn near_clients(&self, GroupId(shard): GroupId) -> impl Iterator<Item = NodeId> {
        let at = self.near_clients.binary_search_by_key(&shard, |near| near.shard);
        at.into_iter().flat_map(move |at| &self.near_clients[at].nodes).copied().map(NodeId)
    }

    /// Whether these loads can change a plan.
    pub fn is_significant(&self) -> bool {
        let weighs =
            |load: &ShardLoad| load.bytes >= SIZE_UNIT_BYTES || load.work_us >= WORK_UNIT_US;
        self.shards.iter().any(weighs) || !self.near_clients.is_empty()
    }
}
