//! Leaders follow their clients: slowly, only if it pays, within the balance, and not for ever.

use proptest::collection::vec;
use proptest::prelude::*;
use ranch_placement::{
    Calls, ClientTracker, Delays, ShardPlacement, Traffic, place_replicas, replan,
};
use ranch_proto::schema::{Loads, ShardLoad};
use ranch_proto::{GroupId, NodeId};

const HOUSE: u32 = 1;

/// A cluster in which the tracker and the plan take turns, as in the leader of the meta group.
struct World {
    nodes: Vec<(NodeId, &'static str)>,
    shards: Vec<ShardPlacement>,
    loads: Loads,
    traffic: Traffic,
    tracker: ClientTracker,
}

impl World {
    fn new(nodes: u32, shards: u32, round_trip_us: impl Fn(u32, u32) -> u64) -> Self {
        let mut delays = Delays::default();
        for one in 1..=nodes {
            for other in one + 1..=nodes {
                delays.insert(NodeId(one), NodeId(other), round_trip_us(one, other));
            }
        }
        let nodes: Vec<_> = (1..=nodes).map(|id| (NodeId(id), "")).collect();
        let may_lead = nodes.iter().map(|(id, _)| *id).collect();
        Self {
            shards: (1..).map(GroupId).zip(place_replicas(&nodes, shards, 3)).collect(),
            nodes,
            loads: Loads::default(),
            traffic: Traffic { delays, may_lead, ..Traffic::default() },
            tracker: ClientTracker::default(),
        }
    }

    /// Three nodes that are 40 ms apart, and six shards.
    fn three_sites() -> Self {
        Self::new(3, 6, |_, _| 40_000)
    }

    fn set_work(&mut self, work_us: impl IntoIterator<Item = u64>) {
        let load = |(shard, work_us)| ShardLoad { shard, bytes: 0, work_us };
        self.loads.shards = (1..=self.shards.len() as u32).zip(work_us).map(load).collect();
    }

    /// Runs a round with the calls in `traffic`. Returns the number of leaders that change.
    fn step(&mut self) -> usize {
        self.loads.near_clients = self.tracker.update(&self.shards, &self.loads, &self.traffic);
        let (before, planned) = (self.leaders(), replan(&self.nodes, &self.shards, 3, &self.loads));
        for ((_, nodes), new) in self.shards.iter_mut().zip(planned) {
            *nodes = new;
        }
        before.into_iter().zip(self.leaders()).filter(|(old, new)| old != new).count()
    }

    /// Runs rounds in which each shard gets these numbers of calls through nodes 1, 2, and so on.
    fn run(&mut self, rounds: u32, counts: &[u64]) -> usize {
        let busy = self.shards.iter().filter(|_| !counts.is_empty());
        self.traffic.calls = busy.map(|(id, _)| (*id, calls(counts))).collect();
        (0..rounds).map(|_| self.step()).sum()
    }

    fn leaders(&self) -> Vec<u32> {
        self.shards.iter().map(|(_, nodes)| nodes[0].0).collect()
    }

    fn led_by(&self, node: u32) -> usize {
        self.leaders().into_iter().filter(|leader| *leader == node).count()
    }
}

fn calls(counts: &[u64]) -> Calls {
    (1..).map(NodeId).zip(counts.iter().copied()).collect()
}

#[test]
fn all_leaders_follow_steady_clients_after_five_rounds() {
    let mut world = World::three_sites();
    for (counts, site) in [([100, 0, 0], 1), ([20, 60, 20], 2)] {
        assert_eq!(world.run(4, &counts), 0);
        world.run(1, &counts);
        assert_eq!(world.leaders(), [site; 6]);
        assert_eq!(world.run(20, &counts), 0);
    }
}

#[test]
fn nothing_changes_on_a_lan() {
    let mut world = World::new(3, 6, |one, other| u64::from(one + other) * 400);
    assert_eq!(world.run(100, &[1_000, 0, 0]), 0);
    assert_eq!(world.loads.near_clients, []);
}

#[test]
fn a_burst_and_a_narrow_majority_move_no_leader() {
    let mut world = World::three_sites();
    for _ in 0..20 {
        assert_eq!(world.run(4, &[100_000, 0, 0]) + world.run(1, &[10, 10, 10]), 0);
    }
    assert_eq!(world.run(100, &[4_000, 3_000, 3_000]), 0);
}

#[test]
fn rare_calls_add_up_across_idle_rounds() {
    let mut world = World::three_sites();
    for _ in 0..30 {
        world.run(1, &[1, 0, 0]);
        world.run(10, &[]);
    }
    assert_eq!(world.leaders(), [HOUSE; 6]);
}

#[test]
fn random_calls_from_all_sites_move_no_leader() {
    let mut rng = fastrand::Rng::with_seed(1);
    for calls_per_round in [1, 5, 30, 200] {
        let mut world = World::three_sites();
        for _ in 0..2_000 {
            let mut counts = [0; 3];
            (0..calls_per_round).for_each(|_| counts[rng.usize(..3)] += 1);
            assert_eq!(world.run(1, &counts), 0, "{calls_per_round} calls in a round");
        }
    }
}

#[test]
fn a_node_that_is_far_from_the_majority_needs_nearly_all_calls() {
    let slow_house = || World::new(3, 6, |one, _| if one == HOUSE { 100_000 } else { 10_000 });
    let mut world = slow_house();
    world.run(5, &[70, 0, 30]);
    assert_eq!([1, 2, 3].map(|node| world.led_by(node)), [0, 3, 3]);
    world.run(5, &[100, 0, 0]);
    assert_eq!(world.leaders(), [HOUSE; 6]);
}

#[test]
fn the_nodes_of_one_site_share_its_leaders() {
    let mut world = World::new(3, 6, |_, other| if other == 2 { 300 } else { 40_000 });
    world.run(5, &[100, 0, 0]);
    assert_eq!([1, 2, 3].map(|node| world.led_by(node)), [3, 3, 0]);
}

#[test]
fn without_a_replica_at_the_site_the_nearest_one_leads() {
    let mut world =
        World::new(4, 1, |one, other| if (one, other) == (1, 3) { 5_000 } else { 40_000 });
    world.shards[0].1 = [2, 3, 4].map(NodeId).into();
    world.run(5, &[100]);
    assert_eq!(world.shards[0].1, [3, 2, 4].map(NodeId));
}

#[test]
fn a_new_node_takes_no_replica_from_the_site_of_the_clients() {
    let mut world = World::three_sites();
    world.run(5, &[100, 0, 0]);
    world.nodes.push((NodeId(4), ""));
    assert_eq!(world.run(5, &[]), 0);
    assert!(world.shards.iter().any(|(_, nodes)| nodes.contains(&NodeId(4))));
}

#[test]
fn a_node_that_must_not_lead_attracts_nothing_and_keeps_its_claim() {
    let mut world = World::three_sites();
    world.traffic.may_lead.remove(&NodeId(HOUSE));
    assert_eq!(world.run(20, &[100, 0, 0]), 0);
    world.traffic.may_lead.insert(NodeId(HOUSE));
    world.run(5, &[100, 0, 0]);
    world.traffic.may_lead.remove(&NodeId(HOUSE));
    world.run(20, &[100, 0, 0]);
    assert_eq!(world.leaders(), [HOUSE; 6]);
}

#[test]
fn a_new_tracker_keeps_the_recorded_choices() {
    let mut world = World::three_sites();
    world.run(5, &[100, 0, 0]);
    world.tracker = ClientTracker::default();
    assert_eq!(world.run(20, &[]) + world.run(20, &[50, 50, 50]), 0);
}

#[test]
fn a_busy_node_does_not_get_all_leaders() {
    let mut world = World::three_sites();
    world.set_work([150_000; 6]);
    world.run(20, &[1_000, 0, 0]);
    assert_eq!(world.led_by(HOUSE), 3);
}

/// The clients work faster once their leaders are near, and slower when these have left.
#[test]
fn a_node_that_becomes_busy_gives_up_some_leaders_once() {
    let mut world = World::three_sites();
    world.run(5, &[1_000, 0, 0]);
    let mut changes = Vec::new();
    for _ in 0..100 {
        let work = |leader| if leader == HOUSE { 150_000 } else { 75_000 };
        world.set_work(world.leaders().into_iter().map(work));
        changes.push(world.run(1, &[1_000, 0, 0]));
    }
    assert!((2..=4).contains(&world.led_by(HOUSE)), "{:?}", world.leaders());
    assert_eq!(changes[..4].iter().chain(&changes[20..]).sum::<usize>(), 0, "{changes:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn alternating_clients_are_followed_only_a_few_times(rounds in 1..150_u32) {
        let mut world = World::new(3, 1, |_, _| 40_000);
        let mut cycle = || world.run(rounds, &[100, 0, 0]) + world.run(rounds, &[0, 100, 0]);
        prop_assert!((0..4).map(|_| cycle()).sum::<usize>() <= 6);
        prop_assert_eq!((0..1_000 / rounds).map(|_| cycle()).sum::<usize>(), 0);
    }

    #[test]
    fn steady_traffic_leads_to_a_steady_plan(
        nodes in 3..=6_u32,
        path_times_us in vec(0..150_000_u64, 36),
        shards in vec((vec(prop_oneof![Just(0), 0..1_000_u64], 6), 0..300_000_u64), 1..12),
    ) {
        let delay_us = |one: u32, other: u32| path_times_us[((one - 1) * 6 + other - 1) as usize];
        let mut world = World::new(nodes, shards.len() as u32, delay_us);
        world.set_work(shards.iter().map(|(_, work_us)| *work_us));
        let traffic = shards.iter().map(|(counts, _)| calls(counts));
        world.traffic.calls = (1..).map(GroupId).zip(traffic).collect();
        for _ in 0..200 {
            world.step();
        }
        let settled = world.shards.clone();
        for _ in 0..300 {
            world.step();
            prop_assert_eq!(&world.shards, &settled);
        }
    }
}
