//! A cluster that carries out the decisions of `heal`, and checks each against the truth.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ranch_placement::{
    Condition, LeaderView, MoveSettings, Presences, heal, meta_voters, place_replicas,
};
use ranch_proto::schema::{
    ClusterRecord, HealingStatus, Loads, NodeCapacity, NodeRecord, ShardLoad, ShardRecord,
    meta_command::Action, node_healing::Step,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId};

/// The size of every shard, in bytes.
pub const SHARD_BYTES: u64 = 1 << 20;
const SHARDS: u32 = 8;
const SETTINGS: MoveSettings =
    MoveSettings { replicas: 3, concurrent_max: 2, replace_dead_after_s: 600 };

#[derive(Default)]
pub struct World {
    pub directory: Directory,
    pub voters: BTreeSet<u64>,
    pub dead: BTreeSet<u32>,
    /// Nodes that reach only each other.
    pub cut_off: BTreeSet<u32>,
    /// Shards whose leader does not reach the meta group's leader, and so learns of no move.
    pub led_elsewhere: BTreeSet<u32>,
    /// Which of the voters with a majority leads.
    pub leader: usize,
    pub now_ms: u64,
    pub space: Loads,
    pub started_moves: usize,
    status: HealingStatus,
    observers: BTreeMap<u32, Presences>,
    /// For each node, the minutes since it last reached a majority.
    away: BTreeMap<u32, u64>,
}

fn replica(node: u32) -> u64 {
    ReplicaId::new(NodeId(node), 1).0
}

fn node_of(replica: u64) -> u32 {
    ReplicaId(replica).node().0
}

pub fn nodes_of<'a>(group: impl IntoIterator<Item = &'a u64>) -> BTreeSet<u32> {
    group.into_iter().copied().map(node_of).collect()
}

pub fn is_majority(side: &BTreeSet<u32>, group: &BTreeSet<u32>) -> bool {
    group.intersection(side).count() * 2 > group.len()
}

impl World {
    /// Each character of `zones` is a node's zone, and `-` is none.
    pub fn new(zones: &str) -> Self {
        let mut world = Self { voters: [replica(1)].into(), ..Self::default() };
        world.directory.cluster = Some(ClusterRecord { replicas: 3, ..ClusterRecord::default() });
        zones.chars().for_each(|zone| world.join(zone, 100));
        let placed = place_replicas(&ranch_placement::available_nodes(&world.directory), SHARDS, 3);
        for (id, nodes) in (1..).zip(placed) {
            let replicas = nodes.iter().map(|node| replica(node.0)).collect();
            let shard = ShardRecord { id, replicas, initialized: true, ..ShardRecord::default() };
            world.directory.shards.insert(GroupId(id), shard);
            world.space.shards.push(ShardLoad { shard: id, bytes: SHARD_BYTES, work_us: 0 });
        }
        world.run(10);
        world.started_moves = 0;
        world
    }

    /// Adds a node whose disk is as large as this number of shards.
    pub fn join(&mut self, zone: char, shards: u64) {
        let id = self.directory.nodes.len() as u32 + 1;
        let (name, zone) = (format!("node{id}"), zone.to_string().replace('-', ""));
        let node = NodeRecord { id, name, zone, incarnation: 1, ..NodeRecord::default() };
        self.directory.nodes.insert(NodeId(id), node);
        self.space.nodes.push(NodeCapacity { node: id, bytes: shards * SHARD_BYTES });
    }

    pub fn cluster(&mut self) -> &mut ClusterRecord {
        self.directory.cluster.as_mut().unwrap()
    }

    pub fn live(&self) -> BTreeSet<u32> {
        self.directory.nodes.keys().map(|id| id.0).filter(|id| !self.dead.contains(id)).collect()
    }

    pub fn shards(&self) -> Vec<BTreeSet<u32>> {
        self.directory.shards.values().map(|shard| nodes_of(&shard.replicas)).collect()
    }

    pub fn replicas_on(&self, node: u32) -> u64 {
        self.shards().iter().filter(|nodes| nodes.contains(&node)).count() as u64
    }

    /// What the status says about a node: its step, and the minutes that it announces.
    pub fn step(&self, node: u32) -> Option<(Step, Option<u64>)> {
        let found = self.status.nodes.iter().find(|it| it.node == node)?;
        Some((found.step(), found.in_s.map(|seconds| seconds / 60)))
    }

    pub fn run(&mut self, minutes: u64) {
        (0..minutes).for_each(|_| self.tick());
    }

    fn tick(&mut self) {
        self.now_ms += 60_000;
        let (cut, rest): (BTreeSet<u32>, BTreeSet<u32>) =
            self.live().into_iter().partition(|id| self.cut_off.contains(id));
        let voters = nodes_of(&self.voters);
        let ids: Vec<_> = voters.iter().copied().map(NodeId).collect();
        self.observers.retain(|id, _| !self.dead.contains(id));
        let delay = SETTINGS.delay(&self.directory);
        for side in [&cut, &rest] {
            for id in side {
                let (observer, minute) = (self.observers.entry(*id), Duration::from_mins(1));
                let seen = |node: NodeId| {
                    if side.contains(&node.0) { Condition::Working } else { Condition::Away }
                };
                observer.or_default().observe(&self.directory, &ids, seen, minute, delay);
            }
        }
        let side = [cut, rest].into_iter().find(|it| is_majority(it, &voters)).unwrap_or_default();
        for NodeId(id) in self.directory.nodes.keys() {
            let away = self.away.entry(*id).or_default();
            *away = if side.contains(id) { 0 } else { *away + 1 };
        }
        let Some(leader) = voters.intersection(&side).cycle().nth(self.leader) else { return };
        self.change_members(&side);
        let (presences, meta_voters) = (&self.observers[leader], Some(&self.voters));
        let (space, now_ms) = (&self.space, self.now_ms);
        let led = (1..=SHARDS).filter(|id| !self.led_elsewhere.contains(id));
        let led: BTreeSet<GroupId> = led.map(GroupId).collect();
        let view =
            LeaderView { settings: SETTINGS, presences, meta_voters, led: &led, space, now_ms };
        let decision = heal(&self.directory, &view);
        self.status = decision.status;
        decision.commands.into_iter().for_each(|command| self.apply(command, &side));
    }

    /// Completes the changes that Raft would commit among the nodes of `side`.
    fn change_members(&mut self, side: &BTreeSet<u32>) {
        let target = meta_voters(&self.directory, &self.voters, |node| side.contains(&node.0));
        let is_ready = nodes_of(target.difference(&self.voters)).is_subset(side);
        if is_ready && is_majority(side, &nodes_of(&target)) {
            assert!(target.len() >= self.voters.len().min(3), "too few voters: {target:?}");
            self.voters = target;
        }
        for shard in self.directory.shards.values_mut() {
            if side.contains(&node_of(shard.adding))
                && !self.led_elsewhere.contains(&shard.id)
                && is_majority(side, &nodes_of(&shard.replicas))
            {
                let (adding, removing) = (shard.adding, shard.removing);
                shard.replicas.retain(|it| *it != removing);
                shard.replicas.push(adding);
                (shard.adding, shard.removing, shard.move_ms) = (0, 0, 0);
                assert_eq!(nodes_of(&shard.replicas).len(), 3);
            }
        }
    }

    fn apply(&mut self, command: Action, side: &BTreeSet<u32>) {
        let is_held = self.status.paused_s > 0 || self.status.delay_s == 0;
        match command {
            Action::MarkNodeLost(mark) => {
                let away_s = self.away[&mark.id] * 60;
                let is_due = !is_held && away_s >= self.status.delay_s;
                assert!(if mark.lost { is_due } else { away_s == 0 }, "{mark:?} after {away_s} s");
                self.directory.nodes.get_mut(&NodeId(mark.id)).unwrap().lost = mark.lost;
            }
            Action::PlanShards(plan) => {
                for goal in plan.shards {
                    assert_eq!(goal.nodes.iter().collect::<BTreeSet<_>>().len(), 3, "{goal:?}");
                    self.shard(goal.shard).goal = goal.nodes;
                }
            }
            Action::StartMove(start) => {
                assert!(side.contains(&start.add), "{start:?} adds no running node");
                if self.directory.nodes[&NodeId(node_of(start.remove))].lost {
                    let needed = (self.replicas_on(start.add) + 1) * SHARD_BYTES;
                    assert!(!is_held && Some(needed) <= self.space.capacity(NodeId(start.add)));
                }
                self.started_moves += 1;
                let shard = self.shard(start.shard);
                assert!(shard.move_ms == 0 && is_majority(side, &nodes_of(&shard.replicas)));
                (shard.adding, shard.removing, shard.move_ms) =
                    (replica(start.add), start.remove, 1);
            }
            Action::EndMove(end) => {
                let shard = self.shard(end.shard);
                (shard.adding, shard.removing, shard.move_ms) = (0, 0, 0);
            }
            // The record stays, because ids are derived from the number of nodes.
            Action::ForgetNode(id) => assert_eq!(self.replicas_on(id), 0),
            other => panic!("unexpected: {other:?}"),
        }
    }

    fn shard(&mut self, id: u32) -> &mut ShardRecord {
        self.directory.shards.get_mut(&GroupId(id)).unwrap()
    }

    /// Whether exactly the dead nodes are lost, nothing moves, and every group has only live
    /// members, which are spread over the zones.
    pub fn is_healed(&self) -> bool {
        let (live, voters) = (self.live(), nodes_of(&self.voters));
        let zone = |id: &u32| &self.directory.nodes[&NodeId(*id)].zone;
        let zones = |nodes: &BTreeSet<u32>| nodes.iter().map(zone).collect::<BTreeSet<_>>().len();
        let is_good = |nodes: &BTreeSet<u32>| {
            let share = |id: &u32| nodes.iter().filter(|other| zone(other) == zone(id)).count();
            nodes.is_subset(&live)
                && zones(nodes) >= zones(&live).min(3)
                && (zones(&live) < 3 || nodes.iter().all(|id| share(id) * 2 < nodes.len()))
        };
        let is_still = |shard: &ShardRecord| {
            shard.move_ms == 0 && shard.goal_nodes().iter().all(|it| shard.nodes().contains(it))
        };
        self.directory.nodes.values().all(|node| node.lost == self.dead.contains(&node.id))
            && self.directory.shards.values().all(is_still)
            && self.shards().iter().chain([&voters]).all(is_good)
    }
}
