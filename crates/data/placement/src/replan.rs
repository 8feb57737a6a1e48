//! Rebalancing replicas and leaders when nodes or loads change, with few moves.
//!
//! A replica weighs 1, plus 1 for each [`SIZE_UNIT_BYTES`] of its shard.
//!
//! 1. Replicas stay on their nodes if these are still available.
//! 2. A missing replica goes to a node with space in a zone that the shard is not in yet, and of
//!    these to the node with the least weight.
//! 3. Replicas leave nodes whose disks are nearly full.
//! 4. A replica moves to a lighter node if the two differ by clearly more than the replica's
//!    weight. So a new node gets its fair share, and nothing else moves. Large shards are spread
//!    first, regardless of the small ones, which then fill the gaps.
//! 5. Busy shards spread their leaders by work, and the other shards by number.
//!
//! A shard may have a *site*: its home zone, or else the nodes near its clients. Step 5 chooses its
//! leader only there, and step 4 leaves it a replica there. Only a home zone also gets a replica
//! that it lacks, because clients may be gone before the replica is copied.
//!
//! Each move of steps 4 and 5 lowers a sum of squared weights, so the plan ends and never returns
//! to an earlier placement.
//!
//! Ties are broken by a hash of shard and node, as in a consistent-hash ring. So the shards of a
//! removed node spread over many others. Bounding the load of a ring in this way is from Mirrokni,
//! Thorup and Zadimoghaddam, "Consistent hashing with bounded loads", 2018. A plain ring would
//! support neither zones nor even loads.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::{Loads, ShardLoad};

use super::replicas::{balance_leaders, distinct, tie_breaker};
use super::{SIZE_UNIT_BYTES, WORK_UNIT_US};

/// Percentage of its capacity up to which a node gets replicas.
pub(super) const FILL_PERCENT: u64 = 80;
/// Percentage of its capacity above which replicas leave a node.
const FULL_PERCENT: u64 = 90;
/// A shard is large if this many of its replicas weigh more than all replicas of an average node.
const LARGE_PER_NODE: u64 = 4;

/// A shard and its nodes, including those to which replicas are already moving. The preferred
/// leader is first.
pub type ShardPlacement = (GroupId, Vec<NodeId>);

/// Chooses the nodes for each of `shards` and returns them in the same order.
///
/// `nodes` lists the available nodes with their zones. Each shard gets `replicas` different nodes,
/// or all if there are fewer. In that case it also keeps unavailable nodes that it is on now.
/// Applying the function to its own result changes nothing.
#[must_use]
pub fn replan(
    nodes: &[(NodeId, &str)],
    shards: &[ShardPlacement],
    replicas: usize,
    loads: &Loads,
) -> Vec<Vec<NodeId>> {
    replan_within(nodes, shards, replicas, loads, None)
}

/// Like [`replan`], but with a strict limit. `room` has the exact sizes of the shards, and the
/// bytes that each node may still get. A node that it does not list gets no replica.
pub(super) fn replan_within(
    nodes: &[(NodeId, &str)],
    shards: &[ShardPlacement],
    replicas: usize,
    loads: &Loads,
    room: Option<&Loads>,
) -> Vec<Vec<NodeId>> {
    let mut plan = Replan::new(nodes, shards, loads);
    for (at, (_, current)) in shards.iter().enumerate() {
        plan.keep(at, current, replicas);
    }
    plan.room = room.map(|room| Room {
        left: nodes.iter().map(|(id, _)| room.capacity(*id)).collect(),
        sizes: shards.iter().map(|(id, _)| room.of_shard(*id).bytes).collect(),
    });
    (0..shards.len()).for_each(|at| plan.fill(at, replicas));
    // A later step can free the disk space that an earlier one lacked.
    while std::mem::take(&mut plan.is_changed) {
        (0..shards.len()).for_each(|at| plan.spread_over_zones(at));
        (0..shards.len()).for_each(|at| plan.reach_home_zone(at));
        (0..nodes.len()).for_each(|node| plan.free_space(node));
        plan.balance(true);
        plan.balance(false);
    }
    plan.choose_leaders();
    plan.result(shards, replicas)
}

/// From where a shard should be led. Nodes and zones are indexes.
enum Site {
    HomeZone(usize),
    /// Empty if any node may lead.
    NearClients(Vec<usize>),
}

/// The bytes that each node may still get, and that each shard takes. A replica that leaves frees
/// nothing, because its node may get others first.
struct Room {
    left: Vec<Option<u64>>,
    sizes: Vec<u64>,
}

/// The plan in progress. Nodes are indexes into `ids`, and shards into `shards`.
struct Replan {
    ids: Vec<NodeId>,
    index_of: HashMap<NodeId, usize>,
    zone_of: Vec<usize>,
    capacity: Vec<Option<u64>>,
    shards: Vec<ShardLoad>,
    sites: Vec<Site>,
    placed: Vec<Vec<usize>>,
    /// For each node: its shards, their total weight, and their total bytes.
    hosted: Vec<Vec<usize>>,
    load: Vec<u64>,
    bytes: Vec<u64>,
    room: Option<Room>,
    is_changed: bool,
}

impl Replan {
    fn new(nodes: &[(NodeId, &str)], shards: &[ShardPlacement], loads: &Loads) -> Self {
        let (_, zone_of) = distinct(nodes.iter().map(|&(_, zone)| zone));
        let ids: Vec<NodeId> = nodes.iter().map(|&(id, _)| id).collect();
        let index_of: HashMap<NodeId, usize> = ids.iter().copied().zip(0..).collect();
        let site = |shard: GroupId| {
            let home = loads.home_zone(shard);
            if let Some(node) = home.and_then(|home| nodes.iter().position(|it| it.1 == home)) {
                return Site::HomeZone(zone_of[node]);
            }
            let near = loads.near_clients(shard).filter_map(|id| index_of.get(&id).copied());
            Site::NearClients(near.collect())
        };
        Self {
            sites: shards.iter().map(|(id, _)| site(*id)).collect(),
            index_of,
            capacity: ids.iter().map(|id| loads.capacity(*id)).collect(),
            ids,
            zone_of,
            shards: shards.iter().map(|(id, _)| loads.of_shard(*id)).collect(),
            placed: vec![Vec::new(); shards.len()],
            hosted: vec![Vec::new(); nodes.len()],
            load: vec![0; nodes.len()],
            bytes: vec![0; nodes.len()],
            room: None,
            is_changed: true,
        }
    }

    fn weight(&self, at: usize) -> u64 {
        1 + self.shards[at].bytes / SIZE_UNIT_BYTES
    }

    /// Whether a node with `bytes` more would use at most this percentage of its capacity.
    fn is_within(&self, node: usize, bytes: u64, percent: u64) -> bool {
        self.capacity[node].is_none_or(|all| self.bytes[node] + bytes <= all / 100 * percent)
    }

    fn has_space(&self, at: usize, node: usize) -> bool {
        self.is_within(node, self.shards[at].bytes, FILL_PERCENT)
            && self.room.as_ref().is_none_or(|room| room.left[node] >= Some(room.sizes[at]))
    }

    fn is_at_site(&self, at: usize, node: usize) -> bool {
        match &self.sites[at] {
            Site::HomeZone(zone) => self.zone_of[node] == *zone,
            Site::NearClients(nodes) => nodes.contains(&node),
        }
    }

    /// Whether a move would take the last replica of a shard away from its site.
    fn leaves_site(&self, at: usize, from: usize, to: usize) -> bool {
        let mut after = self.placed[at].iter().map(|&node| if node == from { to } else { node });
        self.is_at_site(at, from) && !after.any(|node| self.is_at_site(at, node))
    }

    /// Keeps a shard on its current nodes, as far as they are available. If there are too many, it
    /// prefers nodes in different zones, and then those at its site.
    fn keep(&mut self, at: usize, current: &[NodeId], replicas: usize) {
        let current: Vec<usize> =
            current.iter().filter_map(|id| self.index_of.get(id).copied()).collect();
        while self.placed[at].len() < replicas {
            let left = current.iter().copied().filter(|node| !self.placed[at].contains(node));
            let rank = |&node: &usize| {
                (self.shares_zone(at, node, None), !self.is_at_site(at, node), self.load[node])
            };
            let Some(node) = left.min_by_key(rank) else { break };
            self.add(at, node);
        }
        self.placed[at].sort_by_key(|node| current.iter().position(|other| other == node));
    }

    /// Places the missing replicas of a shard.
    fn fill(&mut self, at: usize, replicas: usize) {
        while self.placed[at].len() < replicas.min(self.ids.len()) {
            let free = (0..self.ids.len()).filter(|node| !self.placed[at].contains(node));
            let free = free.filter(|&node| self.room.is_none() || self.has_space(at, node));
            let rank = |&node: &usize| {
                let fit = (!self.has_space(at, node), self.shares_zone(at, node, None));
                (fit, self.load[node], self.tie_breaker(at, node))
            };
            let Some(node) = free.min_by_key(rank) else { return };
            self.add(at, node);
        }
    }

    /// Moves replicas that share a zone to zones that the shard is not in.
    fn spread_over_zones(&mut self, at: usize) {
        loop {
            let mine = &self.placed[at];
            let doubled = mine.iter().filter(|&&node| self.shares_zone(at, node, Some(node)));
            let Some(&from) = doubled.max_by_key(|&&node| (self.load[node], node)) else { return };
            let alone = (0..self.ids.len())
                .filter(|&node| !self.shares_zone(at, node, None) && self.has_space(at, node));
            let rank = |&node: &usize| (self.load[node], self.tie_breaker(at, node));
            let Some(to) = alone.min_by_key(rank) else { return };
            self.replace(at, from, to);
        }
    }

    /// Moves a replica of a shard to its home zone, if it has none there.
    fn reach_home_zone(&mut self, at: usize) {
        let mine = self.placed[at].iter().copied();
        if !matches!(self.sites[at], Site::HomeZone(_))
            || mine.clone().any(|node| self.is_at_site(at, node))
        {
            return;
        }
        let from =
            mine.max_by_key(|&node| (self.shares_zone(at, node, Some(node)), self.load[node]));
        let targets = (0..self.ids.len())
            .filter(|&node| self.is_at_site(at, node) && self.has_space(at, node));
        let to = targets.min_by_key(|&node| (self.load[node], self.tie_breaker(at, node)));
        if let Some((from, to)) = from.zip(to) {
            self.replace(at, from, to);
        }
    }

    /// Moves the largest replicas that fit elsewhere off a node whose disk is nearly full.
    fn free_space(&mut self, from: usize) {
        if self.is_within(from, 0, FULL_PERCENT) {
            return;
        }
        let mut shards = self.hosted[from].clone();
        shards.retain(|&at| self.weight(at) > 1);
        shards.sort_by_key(|&at| (Reverse(self.weight(at)), at));
        for at in shards {
            let targets = (0..self.ids.len()).filter(|&to| self.can_move(at, from, to));
            if !self.is_within(from, 0, FILL_PERCENT)
                && let Some(to) = targets.min_by_key(|&to| (self.load[to], to))
            {
                self.replace(at, from, to);
            }
        }
    }

    /// Moves replicas from heavier to lighter nodes: those of large shards if `large` is set, else
    /// those of small shards.
    fn balance(&mut self, large: bool) {
        let (total, nodes) = (self.load.iter().sum::<u64>(), self.ids.len() as u64);
        let is_large = |weight: u64| weight > 1 && weight * LARGE_PER_NODE * nodes > total;
        let weights: Vec<u64> = (0..self.shards.len()).map(|at| self.weight(at)).collect();
        let counted = |weight: &u64| !large || is_large(*weight);
        let weigh =
            |hosted: &Vec<usize>| hosted.iter().map(|&at| weights[at]).filter(counted).sum::<u64>();
        let mut load: Vec<u64> = self.hosted.iter().map(weigh).collect();
        // The minimum difference in weight between two nodes at which a replica moves.
        let gap = |&weight: &u64| (is_large(weight) == large).then_some(weight + 1 + weight / 4);
        let gaps: Vec<Option<u64>> = weights.iter().map(gap).collect();
        let mut order: BTreeSet<_> = (0..load.len()).map(|n| (load[n], self.ids[n], n)).collect();
        while let Some((at, from, to)) = self.next_move(&order, &gaps) {
            self.replace(at, from, to);
            for (node, new) in [(from, load[from] - weights[at]), (to, load[to] + weights[at])] {
                order.remove(&(load[node], self.ids[node], node));
                order.insert((new, self.ids[node], node));
                load[node] = new;
            }
        }
    }

    /// Chooses the next move of a replica, and returns its shard, source and target. The source is
    /// the heaviest node that can give up a replica, and the target is the lightest node that can
    /// take it. `order` lists the nodes by weight.
    fn next_move(
        &self,
        order: &BTreeSet<(u64, NodeId, usize)>,
        gaps: &[Option<u64>],
    ) -> Option<(usize, usize, usize)> {
        order.iter().rev().find_map(|&(heavy, _, from)| {
            let hosted = || self.hosted[from].iter().copied();
            let least = hosted().filter_map(|at| gaps[at]).min()?;
            let mut targets = order.iter().take_while(|(light, ..)| light + least <= heavy);
            targets.find_map(|&(light, _, to)| {
                let is_due = |at: usize| gaps[at].is_some_and(|gap| light + gap <= heavy);
                let movable = hosted().filter(|&at| is_due(at) && self.can_move(at, from, to));
                let movable = movable.filter(|&at| !self.leaves_site(at, from, to));
                let at = movable.min_by_key(|&at| (Reverse(gaps[at]), self.tie_breaker(at, to)))?;
                Some((at, from, to))
            })
        })
    }

    /// Whether a replica may move. It must not move into a zone with another replica of its shard,
    /// unless it already shares a zone.
    fn can_move(&self, at: usize, from: usize, to: usize) -> bool {
        !self.placed[at].contains(&to)
            && (self.shares_zone(at, from, Some(from)) || !self.shares_zone(at, to, Some(from)))
            && self.has_space(at, to)
    }

    /// Whether the shard has a replica in the zone of `node`, not counting the one on `except`.
    fn shares_zone(&self, at: usize, node: usize, except: Option<usize>) -> bool {
        let others = self.placed[at].iter().filter(|&&other| Some(other) != except);
        others.into_iter().any(|&other| self.zone_of[other] == self.zone_of[node])
    }

    fn add(&mut self, at: usize, node: usize) {
        self.placed[at].push(node);
        self.hosted[node].push(at);
        self.load[node] += self.weight(at);
        self.bytes[node] += self.shards[at].bytes;
        if let Some(Room { left, sizes }) = &mut self.room {
            left[node] = left[node].and_then(|bytes| bytes.checked_sub(sizes[at]));
        }
    }

    fn replace(&mut self, at: usize, from: usize, to: usize) {
        self.placed[at].retain(|&node| node != from);
        self.hosted[from].retain(|&other| other != at);
        self.load[from] -= self.weight(at);
        self.bytes[from] -= self.shards[at].bytes;
        self.add(at, to);
        self.is_changed = true;
    }

    fn tie_breaker(&self, at: usize, node: usize) -> u64 {
        tie_breaker(self.shards[at].shard, self.ids[node])
    }

    /// Puts the replicas at the site of each shard first, and balances the leaders among them.
    fn choose_leaders(&mut self) {
        let mut distant = vec![Vec::new(); self.placed.len()];
        for (at, distant) in distant.iter_mut().enumerate() {
            let (near, far): (Vec<usize>, Vec<usize>) =
                self.placed[at].iter().partition(|&&node| self.is_at_site(at, node));
            if !near.is_empty() {
                (self.placed[at], *distant) = (near, far);
            }
        }
        self.balance_leaders();
        for (nodes, distant) in self.placed.iter_mut().zip(distant) {
            nodes.extend(distant);
        }
    }

    /// Distributes preferred leaders evenly, with as few changes as possible.
    fn balance_leaders(&mut self) {
        let works = self.shards.iter().map(|load| (load.work_us / WORK_UNIT_US) as usize);
        let placed = works.zip(&mut self.placed).filter(|(_, nodes)| !nodes.is_empty());
        let (mut busy, idle): (Vec<_>, Vec<_>) = placed.partition(|(work, _)| *work > 0);
        let mut leaders = vec![0; self.ids.len()];
        for (work, nodes) in &busy {
            leaders[nodes[0]] += 1 + work;
        }
        let mut is_changed = true;
        while std::mem::take(&mut is_changed) {
            for (work, nodes) in &mut busy {
                let weight = 1 + *work;
                let best = (0..nodes.len()).min_by_key(|&at| leaders[nodes[at]]).unwrap_or(0);
                if leaders[nodes[best]] + weight + weight / 4 < leaders[nodes[0]] {
                    leaders[nodes[0]] -= weight;
                    leaders[nodes[best]] += weight;
                    nodes.swap(0, best);
                    is_changed = true;
                }
            }
        }
        let mut balanced: Vec<Vec<usize>> =
            idle.iter().map(|(_, nodes)| Vec::clone(nodes)).collect();
        for nodes in &balanced {
            leaders[nodes[0]] += 1;
        }
        balance_leaders(&mut balanced, &mut leaders);
        for ((_, nodes), new) in idle.into_iter().zip(balanced) {
            *nodes = new;
        }
    }

    fn result(self, shards: &[ShardPlacement], replicas: usize) -> Vec<Vec<NodeId>> {
        let ids = |nodes: &[usize]| nodes.iter().map(|&node| self.ids[node]).collect();
        let result = self.placed.iter().zip(shards).map(|(nodes, (_, before))| {
            let mut nodes: Vec<NodeId> = ids(nodes);
            let leftover = before.iter().filter(|id| !self.ids.contains(id));
            let room = replicas.saturating_sub(nodes.len());
            nodes.extend(leftover.take(room));
            nodes
        });
        result.collect()
    }
}
