//! How long each node has been connected or away, as one node observes it.
//!
//! Every node observes, so a new leader of the meta group continues the count. A restarted node
//! begins at zero, which can only delay healing. The time of day is never used.
//!
//! A node whose disk hangs stores nothing, so it counts as away, but only for as long as its one
//! unfinished write has lasted. The waits of a slow disk therefore never add up.

use std::collections::BTreeMap;
use std::time::Duration;

use ranch_proto::{Directory, NodeId};

/// Time for which a node must stay connected until its earlier losses are forgotten.
const LOSSES_KEPT: Duration = Duration::from_hours(24);
/// A return ends an absence after a tenth of the delay, and at the latest after this time.
const STAY_MAX: Duration = Duration::from_mins(1);

/// What an observer currently sees of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Working,
    /// It is connected, but one write to its disk has been unfinished for this time.
    Hung(Duration),
    Away,
}

/// What is known about one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Presence {
    pub(super) is_connected: bool,
    /// Time since `is_connected` last changed. Brief returns do not end an absence.
    pub(super) lasted: Duration,
    /// Length of the state before that change: for a connected node, its last absence.
    pub(super) lasted_before: Duration,
    /// How often the node has recently been marked as lost.
    pub(super) losses: u32,
    is_lost: bool,
    /// The absence that continues if the node is away at the next observation.
    absence: Duration,
}

/// The presence of all nodes, including the observer.
#[derive(Clone, Debug, Default)]
pub struct Presences(BTreeMap<NodeId, Presence>);

impl Presences {
    /// Records each node's condition, `elapsed` after the last call. The count restarts unless most
    /// of the meta group's `voters` are connected, because the observer may be cut off itself.
    /// `delay` is the absence after which a node is replaced.
    pub fn observe(
        &mut self,
        directory: &Directory,
        voters: &[NodeId],
        condition: impl Fn(NodeId) -> Condition,
        elapsed: Duration,
        delay: Duration,
    ) {
        let connected = voters.iter().filter(|id| condition(**id) != Condition::Away);
        let has_majority = connected.count() * 2 > voters.len();
        let observe = |id: NodeId, is_lost: bool| {
            let (condition, known) = (condition(id), self.0.get(&id));
            let is_connected = condition == Condition::Working;
            let mut now = Presence { is_connected, is_lost, ..known.copied().unwrap_or_default() };
            let is_marked = is_lost && !known.is_some_and(|it| it.is_lost);
            if known.is_some_and(|it| it.is_connected != is_connected) {
                now.lasted_before = now.lasted;
            }
            // If only the leader misses a node, the next leader must not take it back immediately.
            let is_same = known.is_some_and(|it| it.is_connected == is_connected)
                && !(is_marked && is_connected);
            now.lasted = match () {
                () if has_majority && is_same => now.lasted + elapsed,
                () if has_majority && !is_connected => now.absence,
                () => Duration::ZERO,
            };
            if let Condition::Hung(wait) = condition {
                now.lasted = now.lasted.min(wait);
            }
            let is_brief = has_majority && now.lasted + elapsed < STAY_MAX.min(delay / 10);
            now.absence = match () {
                () if !is_connected => now.lasted,
                () if is_brief && !is_lost => now.absence + elapsed,
                () => Duration::ZERO,
            };
            let is_proven = is_connected && now.lasted >= LOSSES_KEPT;
            now.losses = if is_proven { 0 } else { now.losses + u32::from(is_marked) };
            (id, now)
        };
        self.0 = directory.nodes.iter().map(|(id, node)| observe(*id, node.lost)).collect();
    }

    pub fn is_connected(&self, node: NodeId) -> bool {
        self.of(node).is_connected
    }

    pub(super) fn of(&self, node: NodeId) -> Presence {
        self.0.get(&node).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::NodeRecord;

    use super::*;

    #[test]
    fn a_slow_disk_does_not_restart_the_count_of_a_dead_node() {
        let (voters, mut directory) = ([1, 2, 3, 4].map(NodeId), Directory::default());
        directory.nodes.extend(voters.map(|id| (id, NodeRecord::default())));
        let (step, delay) = (Duration::from_secs(1), Duration::from_mins(10));
        let mut presences = Presences::default();
        for second in 0..=delay.as_secs() {
            let seen = |node: NodeId| match node.0 {
                4 => Condition::Away,
                3 if second % 100 == 50 => Condition::Hung(Duration::from_secs(10)),
                _ => Condition::Working,
            };
            presences.observe(&directory, &voters, seen, step, delay);
        }
        assert_eq!(presences.of(NodeId(4)).lasted, delay);
    }

    #[test]
    fn an_absence_continues_through_a_crash_loop_but_not_through_longer_returns() {
        let (own, other, mut directory) = (NodeId(1), NodeId(2), Directory::default());
        directory.nodes.insert(other, NodeRecord::default());
        let (step, delay) = (Duration::from_secs(1), Duration::from_mins(10));
        for (up_s, is_due) in [(2_u64, true), (50, true), (70, false)] {
            let mut presences = Presences::default();
            // The node is down for five seconds at a time, also at the end.
            for second in 0..(up_s + 5) * 200 {
                let is_up = |node: NodeId| node == own || second % (up_s + 5) < up_s;
                let seen = |node| if is_up(node) { Condition::Working } else { Condition::Away };
                presences.observe(&directory, &[own], seen, step, delay);
            }
            assert_eq!(presences.of(other).lasted >= delay, is_due, "up for {up_s} s");
        }
    }
}
