//! Chooses the number of shards for a cluster that has grown.
//!
//! The cluster is full when its fullest node is, and no formula predicts that node: tenants differ
//! in size, and the ring spreads them unevenly. So the planner tries several numbers with the real
//! tenants, and takes the one that relieves the fullest node at the lowest cost.

use std::collections::{BTreeMap, HashMap};

use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::{Loads, MoveReason, NewShard, NodeStatusReply, ShardLoad};

use super::{ShardRing, available_nodes, goals, replan};

/// Shards per node up to which more are added only to even out the nodes.
const SHARDS_PER_NODE_MAX: u32 = 4;
/// Approximate number of alternatives that are tried.
const CANDIDATES: u32 = 16;
/// Bytes that each tenant weighs beyond its size, because an empty one will grow.
const TENANT_WEIGHT: u64 = 1 << 20;
/// The share by which the fullest node must shrink to justify any moves, and the additional share
/// that justifies moving everything.
const GAIN_MIN: f64 = 0.02;
const GAIN_FOR_ALL: f64 = 0.08;

/// Whether the cluster may add shards by itself, given the nodes that respond.
pub fn adds_shards<'a>(
    directory: &Directory,
    mut nodes: impl Iterator<Item = &'a NodeStatusReply>,
) -> bool {
    let chosen = directory.cluster.as_ref().and_then(|cluster| cluster.auto_shards);
    !directory.awaits_upgrade()
        && chosen.unwrap_or_else(|| !nodes.any(|it| it.settings.contains_key("[cluster] shards")))
}

/// The inputs for a [`ShardPlan`].
pub struct ShardPlanner {
    pub directory: Directory,
    pub loads: Loads,
    pub tenant_bytes: HashMap<String, u64>,
    /// Average size above which shards are too large.
    pub target_bytes: u64,
    pub shards_max: u32,
    /// Whether nodes have joined since the number was last chosen.
    pub has_new_nodes: bool,
}

/// Shards to add.
#[derive(Debug)]
pub struct ShardPlan {
    pub new_shards: Vec<NewShard>,
    /// The loads after all moves.
    pub loads: Loads,
    /// Completes "because …".
    pub reason: &'static str,
}

/// The predicted outcome for one number of shards.
struct Candidate {
    new_shards: Vec<NewShard>,
    loads: Loads,
    node_bytes: BTreeMap<NodeId, u64>,
    /// The size of the largest tenant that arrives on each node.
    arriving: BTreeMap<NodeId, u64>,
    /// The weight of the heaviest node, plus a penalty for the moves.
    cost: f64,
}

impl ShardPlanner {
    /// `None` if the shards suffice, or the disks have no room for the moves.
    pub fn plan(&self) -> Option<ShardPlan> {
        let shards = self.directory.shards.len() as u32;
        let nodes = available_nodes(&self.directory).len() as u32;
        let now = self.predict(shards);
        // A tenant cannot be split, so a huge one needs just one shard.
        let bytes: u64 = self.tenant_bytes.values().map(|it| self.target_bytes.min(*it)).sum();
        let is_half_full = now.node_bytes.iter().any(|(node, it)| self.capacity(*node) / 2 < *it);
        let needed = bytes.div_ceil(self.target_bytes).min(self.shards_max.into()) as u32;
        let can_spread = nodes as usize > self.replicas();
        let may_be_uneven = can_spread && (self.has_new_nodes || is_half_full);
        let rules = [
            (needed > shards, needed.max(shards * 2), "its shards exceeded shard_target_mb"),
            (can_spread && shards < nodes, nodes, "it had more nodes than shards"),
            (may_be_uneven, shards, "its data was spread unevenly over the nodes"),
        ];
        rules.into_iter().filter(|(applies, ..)| *applies).find_map(|(_, least, reason)| {
            let least = least.min(self.shards_max);
            let most = (nodes * SHARDS_PER_NODE_MAX).clamp(least, self.shards_max);
            let counts = (least..=most).step_by(((most - least) / CANDIDATES + 1) as usize);
            let fitting = counts.map(|count| self.predict(count)).filter(|it| self.fits(&now, it));
            let Candidate { new_shards, loads, .. } =
                fitting.min_by(|a, b| a.cost.total_cmp(&b.cost))?;
            (!new_shards.is_empty()).then_some(ShardPlan { new_shards, loads, reason })
        })
    }

    fn replicas(&self) -> usize {
        self.directory.shards.values().map(|shard| shard.replicas.len()).max().unwrap_or(1)
    }

    fn capacity(&self, node: NodeId) -> u64 {
        self.loads.capacity(node).unwrap_or(u64::MAX)
    }

    /// Whether the nodes of the new shards have room. A moving tenant is in the log and in the new
    /// shard before it leaves the old one.
    fn fits(&self, now: &Candidate, then: &Candidate) -> bool {
        then.arriving.iter().all(|(node, tenant)| {
            let bytes = now.node_bytes.get(node).max(then.node_bytes.get(node));
            bytes.unwrap_or(&0) + 2 * tenant <= self.capacity(*node) / 10 * 9
        })
    }

    fn predict(&self, count: u32) -> Candidate {
        let (before, ids) = (self.directory.shards.len() as u32, || (1..=count).map(GroupId));
        let ring = ShardRing::new(ids());
        let mut sizes: BTreeMap<GroupId, Vec<u64>> = ids().map(|id| (id, Vec::new())).collect();
        for tenant in self.directory.tenants.values().filter(|tenant| !tenant.purging) {
            let to = ring.shard_for_new_tenant(&tenant.id);
            let follows_ring =
                tenant.placed_by() == MoveReason::Growth && tenant.home_zone.is_empty();
            let shard = if follows_ring && to.0 > before { to } else { GroupId(tenant.shard) };
            let bytes = self.tenant_bytes.get(&tenant.id).copied().unwrap_or(0);
            sizes.entry(shard).or_default().push(bytes);
        }
        let load = |id| ShardLoad { bytes: sizes[&id].iter().sum(), ..self.loads.of_shard(id) };
        let loads = Loads { shards: ids().map(load).collect(), ..self.loads.clone() };
        let mut placed = goals(&self.directory);
        placed.extend(ids().skip(before as usize).map(|id| (id, Vec::new())));
        let planned = replan(&available_nodes(&self.directory), &placed, self.replicas(), &loads);

        let [mut node_bytes, mut weights, mut arriving] =
            [const { BTreeMap::<NodeId, u64>::new() }; 3];
        let mut new_shards = Vec::new();
        for (id, nodes) in ids().zip(planned) {
            let (bytes, tenants) = (loads.of_shard(id).bytes, &sizes[&id]);
            for node in &nodes {
                *node_bytes.entry(*node).or_default() += bytes;
                *weights.entry(*node).or_default() += bytes + tenants.len() as u64 * TENANT_WEIGHT;
            }
            if id.0 > before {
                for node in &nodes {
                    let largest = arriving.entry(*node).or_default();
                    *largest = tenants.iter().copied().fold(*largest, u64::max);
                }
                new_shards
                    .push(NewShard { id: id.0, nodes: nodes.iter().map(|it| it.0).collect() });
            }
        }
        let moved = 1.0 - f64::from(before) / f64::from(count);
        let penalty = if count == before { 0.0 } else { GAIN_MIN + GAIN_FOR_ALL * moved };
        let cost = weights.into_values().max().unwrap_or(0) as f64 * (1.0 + penalty);
        Candidate { new_shards, loads, node_bytes, arriving, cost }
    }
}
