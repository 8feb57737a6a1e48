//! Initial placement of replicas on nodes.
//!
//! Shard by shard, each replica goes to a zone that the shard is not in yet. Of these, the zone
//! with the least load per node is chosen, and there the node with the least load. Ties are broken
//! by a hash of shard and node, so that the shards of a failed node fail over to many others.
//! Finally, the preferred leaders are distributed evenly.

use std::collections::VecDeque;

use ranch_proto::ids::NodeId;
use xxhash_rust::xxh3::xxh3_64;

/// Chooses the nodes for shards 1 to `shards` and returns them in that order.
///
/// Each shard gets `replicas` different nodes, or all if there are fewer, from different zones if
/// possible. If all zones have the same size, the numbers of replicas and of preferred leaders
/// differ by at most one between nodes. The first node of a shard initialises its group and is its
/// preferred leader.
#[must_use]
pub fn place_replicas(nodes: &[(NodeId, &str)], shards: u32, replicas: usize) -> Vec<Vec<NodeId>> {
    let mut planner = Planner::new(nodes);
    let mut placed: Vec<_> = (1..=shards).map(|shard| planner.place(shard, replicas)).collect();
    choose_leaders(&mut placed, nodes.len());
    let ids = |places: Vec<usize>| places.into_iter().map(|index| nodes[index].0).collect();
    placed.into_iter().map(ids).collect()
}

/// The plan in progress. Nodes and zones are indexes.
struct Planner {
    ids: Vec<NodeId>,
    zone_of: Vec<usize>,
    zone_nodes: Vec<u64>,
    zone_load: Vec<u64>,
    node_load: Vec<u64>,
}

impl Planner {
    fn new(nodes: &[(NodeId, &str)]) -> Self {
        let (zones, zone_of) = distinct(nodes.iter().map(|&(_, zone)| zone));
        let mut zone_nodes = vec![0; zones];
        for &zone in &zone_of {
            zone_nodes[zone] += 1;
        }
        Self {
            ids: nodes.iter().map(|&(id, _)| id).collect(),
            zone_of,
            zone_nodes,
            zone_load: vec![0; zones],
            node_load: vec![0; nodes.len()],
        }
    }

    fn place(&mut self, shard: u32, replicas: usize) -> Vec<usize> {
        let mut chosen = Vec::new();
        while chosen.len() < replicas.min(self.ids.len()) {
            let free = (0..self.ids.len()).filter(|node| !chosen.contains(node));
            let Some(best) = free.min_by_key(|&node| self.rank(shard, node, &chosen)) else {
                break;
            };
            self.node_load[best] += 1;
            self.zone_load[self.zone_of[best]] += 1;
            chosen.push(best);
        }
        chosen
    }

    /// The rank of a node for the next replica of a shard. The lowest one is chosen.
    fn rank(&self, shard: u32, node: usize, chosen: &[usize]) -> impl Ord + use<> {
        let zone = self.zone_of[node];
        let used = chosen.iter().filter(|&&other| self.zone_of[other] == zone).count();
        // Load per node as a fixed-point number.
        let zone_load = (self.zone_load[zone] << 32) / self.zone_nodes[zone];
        let larger_zone = std::cmp::Reverse(self.zone_nodes[zone]);
        let tie_breaker = tie_breaker(shard, self.ids[node]);
        (used, zone_load, larger_zone, self.node_load[node], tie_breaker)
    }
}

/// A pseudo-random number that depends on shard and node only.
pub(super) fn tie_breaker(shard: u32, node: NodeId) -> u64 {
    xxh3_64(&(u64::from(shard) << 32 | u64::from(node.0)).to_be_bytes())
}

/// The number of different zones, and the index of each node's zone.
pub(super) fn distinct<'a>(zones: impl Iterator<Item = &'a str> + Clone) -> (usize, Vec<usize>) {
    let mut all: Vec<_> = zones.clone().collect();
    all.sort_unstable();
    all.dedup();
    let index = |zone| all.partition_point(|&other| other < zone);
    (all.len(), zones.map(index).collect())
}

/// Moves the preferred leader of each shard to the front of its nodes, distributed as evenly as
/// possible.
fn choose_leaders(placed: &mut [Vec<usize>], nodes: usize) {
    let mut leaders = vec![0_usize; nodes];
    for shard in placed.iter_mut() {
        let fewest = (0..shard.len()).min_by_key(|&at| leaders[shard[at]]);
        if let Some(at) = fewest {
            shard.swap(0, at);
            leaders[shard[0]] += 1;
        }
    }
    balance_leaders(placed, &mut leaders);
}

/// Reorders the nodes of shards until the preferred leaders, which are first, are distributed as
/// evenly as possible. `leaders` counts them by node.
///
/// A node passes a leadership along a chain of shards to a node with at least two leaderships
/// fewer. When no such chain is left, the distribution is optimal. This is the augmenting-path
/// method of Harvey, Ladner, Lovász and Tamir, "Semi-matchings for bipartite graphs and load
/// balancing", 2006.
pub(super) fn balance_leaders(placed: &mut [Vec<usize>], leaders: &mut [usize]) {
    let mut is_changed = true;
    while std::mem::take(&mut is_changed) {
        for from in 0..leaders.len() {
            while let Some(to) = pass_leadership(placed, leaders, from) {
                leaders[from] -= 1;
                leaders[to] += 1;
                is_changed = true;
            }
        }
    }
}

/// Passes one leadership from node `from` to a node with at least two leaderships fewer, and
/// returns that node.
fn pass_leadership(placed: &mut [Vec<usize>], leaders: &[usize], from: usize) -> Option<usize> {
    if leaders.iter().all(|other| other + 2 > leaders[from]) {
        return None;
    }
    let mut led = vec![Vec::new(); leaders.len()];
    for (number, shard) in placed.iter().enumerate() {
        if let Some(&leader) = shard.first() {
            led[leader].push(number);
        }
    }
    // For each node that the search has reached: the shard that led to it, and the node's index in
    // that shard.
    let mut via = vec![None; leaders.len()];
    let mut queue = VecDeque::from([from]);
    let to = 'search: loop {
        let node = queue.pop_front()?;
        for &number in &led[node] {
            for (at, &next) in placed[number].iter().enumerate().skip(1) {
                if next == from || via[next].is_some() {
                    continue;
                }
                via[next] = Some((number, at));
                if leaders[next] + 2 <= leaders[from] {
                    break 'search next;
                }
                queue.push_back(next);
            }
        }
    };
    let mut node = to;
    while node != from {
        let (number, at) = via[node]?;
        node = placed[number][0];
        placed[number].swap(0, at);
    }
    Some(to)
}
