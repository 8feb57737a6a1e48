//! Decides which replicas of each shard are near its clients. The plan of the cluster then prefers
//! one of them as the leader. Decision 009 has the reasons.
//!
//! A choice changes only if another leader would have paid in several rounds in a row. Each further
//! change needs twice as many rounds, so clients that alternate between sites are followed only a
//! few times. Rounds without calls count neither for nor against a change.
//!
//! The choices are recorded in [`Loads`]. A new tracker keeps them, but starts without evidence.

use std::collections::{BTreeMap, BTreeSet};

use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::{Loads, NearClients};

use super::WORK_UNIT_US;
use super::replan::ShardPlacement;
use super::traffic::{Calls, Candidate, Delays, Traffic};

/// Rounds in a row that must speak for the first two changes of a shard.
const ROUNDS_MIN: u32 = 5;
/// Maximum number of times that these rounds are doubled.
const DOUBLINGS_MAX: u32 = 5;
/// Rounds without a reason for a change, after which a shard's earlier changes are forgotten.
const CALM_ROUNDS: u32 = 240;
/// Work that clients may bring to a node in any case, in microseconds per second.
const LIGHT_WORK_US: u64 = 200_000;

/// The evidence that earlier rounds have collected.
#[derive(Debug, Default)]
pub struct ClientTracker {
    histories: BTreeMap<GroupId, History>,
    /// For how many rounds in a row each node has had too much work.
    overloads: BTreeMap<NodeId, u32>,
}

impl ClientTracker {
    /// Adds a round, and returns the choices to record. `loads` has the current work of the shards,
    /// and the choices that are recorded now.
    pub fn update(
        &mut self,
        shards: &[ShardPlacement],
        loads: &Loads,
        traffic: &Traffic,
    ) -> Vec<NearClients> {
        let mut bindings = Bindings::new(shards, loads, traffic.may_lead.len());
        for (shard, nodes) in shards.iter().filter(|(id, _)| loads.home_zone(*id).is_none()) {
            let history = self.histories.entry(*shard).or_default();
            history.age();
            let Some(calls) = traffic.calls.get(shard) else { continue };
            let choice = Choice::new(*shard, nodes, traffic, &bindings);
            if let Some(near) = history.observe(&choice, calls) {
                bindings.bind(*shard, nodes, near);
            }
        }
        self.relieve(&mut bindings);
        bindings.into_records()
    }

    /// Takes one shard from each node that has had too much work for several rounds.
    fn relieve(&mut self, bindings: &mut Bindings<'_>) {
        let before = std::mem::take(&mut self.overloads);
        for node in bindings.overloaded_nodes() {
            let rounds = before.get(&node).map_or(1, |rounds| rounds.saturating_add(1));
            self.overloads.insert(node, rounds);
            if rounds >= ROUNDS_MIN
                && let Some(shard) = bindings.release_from(node)
            {
                self.histories.entry(shard).or_default().note_change();
            }
        }
    }
}

/// The possible leaders of a shard in one round.
struct Choice<'a> {
    delays: &'a Delays,
    /// The nodes that the plan may choose now.
    allowed: Vec<Candidate>,
    /// The nodes that could take the shard's work.
    offered: Vec<Candidate>,
}

impl<'a> Choice<'a> {
    fn new(
        shard: GroupId,
        nodes: &[NodeId],
        traffic: &'a Traffic,
        bindings: &Bindings<'_>,
    ) -> Self {
        let delays = &traffic.delays;
        let able = nodes.iter().filter(|node| traffic.may_lead.contains(node));
        let mut offered: Vec<_> = able.filter_map(|node| delays.candidate(*node, nodes)).collect();
        let mut allowed = offered.clone();
        let is_near = |candidate: &Candidate| bindings.near(shard).contains(&candidate.node);
        if allowed.iter().any(is_near) {
            allowed.retain(is_near);
        }
        offered.retain(|candidate| bindings.has_room(candidate.node, shard));
        Self { delays, allowed, offered }
    }

    /// Whether another leader would pay for these calls.
    fn is_beaten(&self, leader: Candidate, calls: &Calls) -> bool {
        self.offered.iter().any(|other| self.delays.saving(leader, *other, calls).pays())
    }

    fn is_certainly_beaten(&self, leader: Candidate, calls: &Calls) -> bool {
        self.offered.iter().any(|other| self.delays.saving(leader, *other, calls).is_certain())
    }
}

/// The evidence for one shard.
#[derive(Debug, Default)]
struct History {
    /// The allowed leaders that were beaten in each of the last `rounds`.
    beaten: BTreeSet<NodeId>,
    rounds: u32,
    /// The calls of these rounds.
    calls: Calls,
    changes: u32,
    /// Rounds since there last was a reason for a change.
    calm_rounds: u32,
}

impl History {
    fn age(&mut self) {
        self.calm_rounds = self.calm_rounds.saturating_add(1);
        if self.calm_rounds >= CALM_ROUNDS {
            self.changes = 0;
        }
    }

    /// Adds a round with calls. Returns the nodes near the clients if the choice changes.
    fn observe(&mut self, choice: &Choice<'_>, calls: &Calls) -> Option<Vec<NodeId>> {
        let beaten = choice.allowed.iter().filter(|leader| choice.is_beaten(**leader, calls));
        let beaten: BTreeSet<NodeId> = beaten.map(|leader| leader.node).collect();
        self.beaten.retain(|node| beaten.contains(node));
        if self.beaten.is_empty() {
            (self.beaten, self.rounds, self.calls) = (beaten, 0, Calls::new());
        }
        self.rounds = self.rounds.saturating_add(1);
        for (origin, count) in calls {
            *self.calls.entry(*origin).or_default() += count;
        }
        let is_certain = |leader: &Candidate| {
            self.beaten.contains(&leader.node) && choice.is_certainly_beaten(*leader, &self.calls)
        };
        if self.rounds < ROUNDS_MIN || !choice.allowed.iter().any(is_certain) {
            return None;
        }
        self.calm_rounds = 0;
        if self.rounds < ROUNDS_MIN << self.changes.saturating_sub(1).min(DOUBLINGS_MAX) {
            return None;
        }
        let best = choice.offered.iter().filter(|it| !choice.is_beaten(**it, &self.calls));
        let near = best.map(|leader| leader.node).collect();
        self.note_change();
        Some(near)
    }

    fn note_change(&mut self) {
        *self = Self { changes: self.changes.saturating_add(1), ..Self::default() };
    }
}

/// The shards whose leaders are bound to a place, and the work that they bring there. The plan
/// moves the leaders of all other shards out of their way.
struct Bindings<'a> {
    loads: &'a Loads,
    by_shard: BTreeMap<GroupId, Binding>,
    /// The mean work of the nodes that may lead.
    mean_work_us: u64,
}

struct Binding {
    leader: NodeId,
    /// Empty if the shard is bound by a home zone.
    near: Vec<NodeId>,
    work_us: u64,
}

impl<'a> Bindings<'a> {
    fn new(shards: &[ShardPlacement], loads: &'a Loads, nodes: usize) -> Self {
        let total: u64 = loads.shards.iter().map(|load| load.work_us).sum();
        let mean_work_us = total / nodes.max(1) as u64;
        let mut bindings = Self { loads, by_shard: BTreeMap::new(), mean_work_us };
        for (shard, nodes) in shards {
            if let Some((_, &leader)) = loads.home_zone(*shard).zip(nodes.first()) {
                let work_us = loads.of_shard(*shard).work_us;
                bindings.by_shard.insert(*shard, Binding { leader, near: Vec::new(), work_us });
            } else {
                bindings.bind(*shard, nodes, loads.near_clients(*shard).collect());
            }
        }
        bindings
    }

    /// Binds a shard to those of the `near` nodes that are among its `nodes`, if there are any.
    fn bind(&mut self, shard: GroupId, nodes: &[NodeId], mut near: Vec<NodeId>) {
        near.retain(|node| nodes.contains(node));
        if let Some(&leader) = nodes.iter().find(|node| near.contains(node)) {
            let work_us = self.loads.of_shard(shard).work_us;
            self.by_shard.insert(shard, Binding { leader, near, work_us });
        }
    }

    fn near(&self, shard: GroupId) -> &[NodeId] {
        self.by_shard.get(&shard).map_or(&[], |binding| &binding.near)
    }

    fn led_by(&self, node: NodeId) -> impl Iterator<Item = (&GroupId, &Binding)> {
        self.by_shard.iter().filter(move |(_, binding)| binding.leader == node)
    }

    fn work_of(&self, node: NodeId) -> u64 {
        self.led_by(node).map(|(_, binding)| binding.work_us).sum()
    }

    /// Whether a node can lead a shard without becoming much busier than the others. One busy shard
    /// always fits, because some node must lead it.
    fn has_room(&self, node: NodeId, shard: GroupId) -> bool {
        let (work_us, limit) = (self.work_of(node), LIGHT_WORK_US.max(self.mean_work_us * 3 / 2));
        self.near(shard).contains(&node)
            || work_us < WORK_UNIT_US
            || work_us + self.loads.of_shard(shard).work_us <= limit
    }

    /// The limit is well above that of [`Self::has_room`], because clients work faster once their
    /// leader is near.
    fn overloaded_nodes(&self) -> BTreeSet<NodeId> {
        let limit = 2 * LIGHT_WORK_US.max(self.mean_work_us);
        let leaders: BTreeSet<_> = self.by_shard.values().map(|binding| binding.leader).collect();
        leaders.into_iter().filter(|node| self.work_of(*node) > limit).collect()
    }

    /// Releases the busiest shard of a node that follows its clients. The node keeps its very
    /// busiest shard, and all others if they add little to it.
    fn release_from(&mut self, node: NodeId) -> Option<GroupId> {
        let mut led: Vec<_> = self.led_by(node).collect();
        led.sort_by_key(|(_, binding)| binding.work_us);
        led.pop();
        led.retain(|(_, binding)| !binding.near.is_empty());
        let work_us: u64 = led.iter().map(|(_, binding)| binding.work_us).sum();
        let shard = *led.last().filter(|_| work_us >= WORK_UNIT_US)?.0;
        self.by_shard.remove(&shard);
        Some(shard)
    }

    fn into_records(self) -> Vec<NearClients> {
        let record = |(shard, binding): (GroupId, Binding)| NearClients {
            shard: shard.0,
            nodes: binding.near.iter().map(|node| node.0).collect(),
        };
        self.by_shard.into_iter().map(record).filter(|near| !near.nodes.is_empty()).collect()
    }
}
