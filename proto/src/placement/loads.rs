//! The recorded loads of shards and capacities of nodes.
//!
//! Plans use recorded values, never the latest measurements. A record changes only when its
//! measurement has left a band around it, so values that fluctuate within the band cause no moves.

use crate::ids::{GroupId, NodeId};
use crate::schema::{Loads, NodeCapacity, ShardLoad};

/// Size of a shard that adds the weight of one more replica, in bytes. Smaller shards are balanced
/// by count.
pub const SIZE_UNIT_BYTES: u64 = 64 << 20;
/// Work that adds the weight of one more leadership, in microseconds per second.
pub const WORK_UNIT_US: u64 = 50_000;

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

/// The loads to record after a measurement.
pub fn settle(recorded: &Loads, measured: &Loads) -> Loads {
    let within = |recorded: u64, measured: u64, divisor: u64, unit: u64| {
        if recorded.abs_diff(measured) < unit.max(recorded / divisor) { recorded } else { measured }
    };
    let shard = |now: &ShardLoad| {
        let before = recorded.of_shard(GroupId(now.shard));
        ShardLoad {
            shard: now.shard,
            bytes: within(before.bytes, now.bytes, 8, SIZE_UNIT_BYTES),
            work_us: within(before.work_us, now.work_us, 2, WORK_UNIT_US),
        }
    };
    let node = |now: &NodeCapacity| {
        let before = recorded.capacity(NodeId(now.node)).unwrap_or(now.bytes);
        NodeCapacity { node: now.node, bytes: within(before, now.bytes, 16, SIZE_UNIT_BYTES) }
    };
    Loads {
        shards: measured.shards.iter().map(shard).collect(),
        nodes: measured.nodes.iter().map(node).collect(),
        near_clients: measured.near_clients.clone(),
        home_zones: measured.home_zones.clone(),
    }
}
