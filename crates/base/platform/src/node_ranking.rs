//! The order in which a process asks nodes if any of several can answer: the nearest first, and
//! those last that have just failed to answer. The order affects only the speed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::NodeId;
use rustc_hash::FxHashMap;

/// Time for which a node is avoided after it has failed to answer.
const AVOIDED_FOR: Duration = Duration::from_secs(1);

/// Until when each node is avoided. Clones share this.
#[derive(Clone, Debug, Default)]
pub struct NodeRanking(Arc<Mutex<FxHashMap<NodeId, Instant>>>);

/// The node with the lowest rank is asked first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    avoided_until: Option<Instant>,
    /// Rounded up, so that the nodes of a local network are equal.
    round_trip_ms: u64,
}

impl NodeRanking {
    /// Records that a node has not answered, or has answered later than others.
    pub fn avoid(&self, node: NodeId) {
        self.0.lock().insert(node, Instant::now() + AVOIDED_FOR);
    }

    /// A node without a measured `round_trip` counts as the nearest. It is either the caller's own
    /// node, or one that must be asked to get a link and a measurement.
    #[must_use]
    pub fn rank(&self, node: NodeId, round_trip: Option<Duration>) -> Rank {
        let until = self.0.lock().get(&node).copied();
        Rank {
            avoided_until: until.filter(|until| Instant::now() < *until),
            round_trip_ms: (round_trip.unwrap_or_default().as_micros() as u64).div_ceil(1_000),
        }
    }
}

impl Rank {
    /// Whether the node has just failed to answer.
    #[must_use]
    pub fn is_avoided(self) -> bool {
        self.avoided_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_nodes_come_first_unless_they_have_just_failed() {
        let ranking = NodeRanking::default();
        let rank = |node, us| ranking.rank(NodeId(node), Some(Duration::from_micros(us)));
        assert!(ranking.rank(NodeId(1), None) < rank(2, 50), "the own node");
        assert_eq!(rank(2, 50), rank(3, 900));
        assert!(rank(2, 10_000) < rank(3, 40_000));
        ranking.avoid(NodeId(2));
        assert!(rank(2, 10_000).is_avoided() && rank(2, 10_000) > rank(3, 40_000));
        ranking.0.lock().insert(NodeId(2), Instant::now());
        assert!(rank(2, 10_000) < rank(3, 40_000), "the time is over");
    }
}
