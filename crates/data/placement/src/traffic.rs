//! Where the calls of shards come from, and how long they would take with another leader.
//!
//! A call travels from its origin to the leader, and the leader then waits for a majority. Only
//! these round trips depend on the choice of the leader.

use std::collections::{BTreeMap, BTreeSet};

use ranch_platform::round_trip::SAVING_MIN_US;
use ranch_proto::ids::{GroupId, NodeId};

/// Minimum saving, as a fraction of the time that the calls take.
const SAVING_FRACTION_MIN: f64 = 1.0 / 16.0;
/// Minimum ratio of the time that some calls gain to the time that the others lose.
const GAIN_PER_LOSS_MIN: f64 = 1.5;
/// Standard deviations by which a saving must exceed what chance would give. Calls from a single
/// origin reach it when there are 25 of them.
const DEVIATIONS_MIN: f64 = 5.0;

/// Numbers of calls by origin. Node 0 stands for routers that are not near any node.
pub type Calls = BTreeMap<NodeId, u64>;

/// What happened between two surveys.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// The calls of each shard that had any.
    pub calls: BTreeMap<GroupId, Calls>,
    pub delays: Delays,
    /// The nodes that respond, and are neither draining nor full.
    pub may_lead: BTreeSet<NodeId>,
}

/// The round-trip times between nodes, in microseconds.
#[derive(Clone, Debug, Default)]
pub struct Delays(BTreeMap<(NodeId, NodeId), u64>);

impl Delays {
    /// Records a measurement. If both nodes have measured their path, the shorter time counts.
    pub fn insert(&mut self, one: NodeId, other: NodeId, round_trip_us: u64) {
        let known = self.0.entry((one.min(other), one.max(other))).or_insert(round_trip_us);
        *known = round_trip_us.min(*known);
    }

    fn between(&self, one: NodeId, other: NodeId) -> Option<u64> {
        if one == other { Some(0) } else { self.0.get(&(one.min(other), one.max(other))).copied() }
    }

    /// Describes one of a shard's `replicas` as its leader; `None` if it reaches no majority.
    pub(super) fn candidate(&self, node: NodeId, replicas: &[NodeId]) -> Option<Candidate> {
        let mut times: Vec<u64> =
            replicas.iter().filter_map(|replica| self.between(node, *replica)).collect();
        times.sort_unstable();
        Some(Candidate { node, majority_us: *times.get(replicas.len() / 2)? })
    }

    /// Compares the times of `calls` with the leader `from` and with the leader `to`.
    pub(super) fn saving(&self, from: Candidate, to: Candidate, calls: &Calls) -> Saving {
        let mut saving = Saving::default();
        for (&origin, &count) in calls {
            // Calls from an unknown place gain only from a nearer majority.
            let paths = self.between(origin, from.node).zip(self.between(origin, to.node));
            let (old_path, new_path) = paths.unwrap_or_default();
            let before = (old_path + from.majority_us) as f64;
            let (gain, count) = (before - (new_path + to.majority_us) as f64, count as f64);
            saving.calls += count;
            saving.before += count * before;
            saving.gained += count * gain.max(0.0);
            saving.lost -= count * gain.min(0.0);
            saving.squares += count * gain * gain;
        }
        saving
    }
}

/// A node that could lead a shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    /// The round trip to the farthest node of the nearest majority.
    majority_us: u64,
}

/// The effect of another leader on a number of calls. Times are sums, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Saving {
    calls: f64,
    before: f64,
    gained: f64,
    lost: f64,
    /// The sum of the squared differences, which estimates the variance of the saving.
    squares: f64,
}

impl Saving {
    /// Whether the saving is worth a change of the leader.
    pub(super) fn pays(self) -> bool {
        let least = (self.calls * SAVING_MIN_US as f64).max(self.before * SAVING_FRACTION_MIN);
        self.gained - self.lost > least && self.gained >= GAIN_PER_LOSS_MIN * self.lost
    }

    /// Whether the saving pays, and the calls are too many for it to be chance.
    pub(super) fn is_certain(self) -> bool {
        self.pays() && self.gained - self.lost >= DEVIATIONS_MIN * self.squares.sqrt()
    }
}
