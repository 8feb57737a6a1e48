//! The recorded loads of shards and capacities of nodes.
//!
//! Plans use recorded values, never the latest measurements. A record changes only when its
//! measurement has left a band around it, so values that fluctuate within the band cause no moves.

use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::{Loads, NodeCapacity, ShardLoad};

use super::{SIZE_UNIT_BYTES, WORK_UNIT_US};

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
