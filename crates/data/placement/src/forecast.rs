//! Predicts how full the nodes get. Operators' changes and healing both ask [`forecast`].
//!
//! A node's *margin* is the last fifth of its space for replicas. Tenants' margins, compactions and
//! indexes need it. Data that leaves a node frees nothing, because other data may arrive first.

use std::collections::{BTreeMap, BTreeSet};

use ranch_proto::schema::{Loads, NewShard};
use ranch_proto::{Directory, GroupId, NodeId};

use super::replan::FILL_PERCENT;
use super::{ShardPlacement, available_nodes, goals, replan};

/// Maximum nodes whose figures an objection gives.
const LISTED_MAX: usize = 3;

/// Changes that move data. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct LayoutChange {
    pub removed_nodes: Vec<NodeId>,
    /// The new number of replicas.
    pub replicas: Option<usize>,
    pub new_shards: Vec<NewShard>,
    /// The target shard and the size of each tenant that moves.
    pub moved_tenants: Vec<(GroupId, u64)>,
}

/// The result of [`forecast`] for one node, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeForecast {
    /// The space for replicas, with the margin.
    pub capacity: u64,
    /// The replicas that the node has or is about to get, without the change.
    pub before: u64,
    /// The same with the change.
    pub after: u64,
}

impl NodeForecast {
    /// The size of the replicas at which the margin begins.
    pub fn limit(&self) -> u64 {
        self.capacity / 100 * FILL_PERCENT
    }

    /// What the node may still get after the change; `None` if it is in its margin.
    pub fn room(&self) -> Option<u64> {
        self.limit().checked_sub(self.after)
    }

    /// Whether the change takes the node into its margin, or further into it.
    pub fn is_overfilled(&self) -> bool {
        self.after > self.before && self.room().is_none()
    }
}

/// The nodes whose capacity is known.
#[derive(Clone, Debug, Default)]
pub struct Forecast(pub BTreeMap<NodeId, NodeForecast>);

impl Forecast {
    /// Why the change should not happen, with the figures and the remedy.
    pub fn objection(&self, directory: &Directory) -> Option<String> {
        let overfilled: Vec<_> = self.0.iter().filter(|(_, it)| it.is_overfilled()).collect();
        let describe = |(id, node): &(&NodeId, &NodeForecast)| {
            let known = directory.nodes.get(*id);
            let name = known.map_or_else(|| format!("node {id}"), |it| it.name.clone());
            format!(
                "{name} has too little disk space: its data would grow from {} to {} MiB, but its \
                 margin begins at {} MiB",
                node.before >> 20,
                node.after.div_ceil(1 << 20),
                node.limit() >> 20
            )
        };
        let mut parts: Vec<_> = overfilled.iter().take(LISTED_MAX).map(describe).collect();
        if overfilled.len() > LISTED_MAX {
            parts.push(format!("in all, {} nodes lack space", overfilled.len()));
        }
        (!parts.is_empty()).then(|| {
            let figures = parts.join("; ");
            format!("{figures}. Tenants' writes could then fail, so free space or add nodes first")
        })
    }
}

/// How full each node is after all unfinished moves, with and without a change.
///
/// `space` is a [`Survey::space`](super::Survey::space). A node that it lacks counts with its
/// recorded capacity.
pub fn forecast(directory: &Directory, space: &Loads, change: &LayoutChange) -> Forecast {
    let recorded = directory.loads.clone().unwrap_or_default();
    let known = |id: &NodeId| {
        let capacity = space.capacity(*id).or(recorded.capacity(*id))?;
        Some((*id, NodeForecast { capacity, ..NodeForecast::default() }))
    };
    let mut nodes: BTreeMap<_, _> = directory.nodes.keys().filter_map(known).collect();
    let placed = placement(directory, &recorded, change);
    let all_bytes: u64 = space.shards.iter().map(|load| load.bytes).sum();
    for (id, planned) in &placed {
        let (mut hosts, mut bytes) = (BTreeSet::new(), all_bytes / placed.len() as u64);
        if let Some(shard) = directory.shards.get(id) {
            hosts.extend(shard.nodes().into_iter().chain(shard.goal_nodes()));
            bytes = space.of_shard(*id).bytes;
        }
        let arriving = change.moved_tenants.iter().filter(|(to, _)| to == id);
        let arriving: u64 = arriving.map(|(_, size)| size).sum();
        for (host, node) in &mut nodes {
            if hosts.contains(host) {
                node.before += bytes;
            }
            if hosts.contains(host) || planned.contains(host) {
                node.after += bytes + arriving;
            }
        }
    }
    Forecast(nodes)
}

/// Where the meta group's leader will put the shards. Like that leader, it plans with the recorded
/// loads.
fn placement(directory: &Directory, loads: &Loads, change: &LayoutChange) -> Vec<ShardPlacement> {
    let mut shards = goals(directory);
    for NewShard { id, nodes } in &change.new_shards {
        shards.push((GroupId(*id), nodes.iter().copied().map(NodeId).collect()));
    }
    let stored = directory.cluster.as_ref().map(|it| it.replicas as usize).filter(|it| *it > 0);
    let before = stored.unwrap_or_else(|| directory.nodes_needed());
    let replicas = change.replicas.unwrap_or(before);
    let mut nodes = available_nodes(directory);
    let is_removed = |node: &NodeId| change.removed_nodes.contains(node);
    // A repeated removal changes nothing.
    let is_shrinking = directory.nodes.iter().any(|(id, node)| is_removed(id) && !node.leaving);
    if !is_shrinking && replicas <= before {
        return shards;
    }
    nodes.retain(|(node, _)| !is_removed(node));
    let planned = replan(&nodes, &shards, replicas, loads);
    shards.into_iter().zip(planned).map(|((id, _), nodes)| (id, nodes)).collect()
}
