//! The nodes that the groups of a node ask first to confirm their leadership.
//!
//! If all groups ask the same nodes, their requests share messages, and the other nodes are not
//! woken. The choice affects only the speed: any majority confirms a leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use ranch_proto::{NodeId, ReplicaId};

/// The nodes that have answered faster than others, the latest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct FastNodes(Arc<Mutex<Vec<NodeId>>>);

impl FastNodes {
    /// The leader, and the voters on the first nodes, until they are a majority or no node is left.
    pub(super) fn choose(&self, leader: u64, voters: &[BTreeSet<u64>]) -> BTreeSet<u64> {
        let mut chosen = BTreeSet::from([leader]);
        for node in self.0.lock().iter() {
            if is_majority(voters, &chosen) {
                break;
            }
            chosen.extend(voters.iter().flatten().filter(|id| ReplicaId(**id).node() == *node));
        }
        chosen
    }

    /// Moves the nodes of these replicas to the front.
    pub(super) fn promote(&self, replicas: &BTreeSet<u64>) {
        let mut nodes = self.0.lock();
        for node in replicas.iter().map(|id| ReplicaId(*id).node()) {
            nodes.retain(|other| *other != node);
            nodes.insert(0, node);
        }
    }
}

/// Whether `replicas` contains a majority of each set.
pub(super) fn is_majority(sets: &[BTreeSet<u64>], replicas: &BTreeSet<u64>) -> bool {
    !sets.is_empty() && sets.iter().all(|set| set.intersection(replicas).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(nodes: &[u32]) -> BTreeSet<u64> {
        nodes.iter().map(|node| ReplicaId::new(NodeId(*node), 1).0).collect()
    }

    #[test]
    fn groups_ask_the_latest_fast_nodes_that_they_need() {
        let (fast, leader) = (FastNodes::default(), ReplicaId::new(NodeId(1), 1).0);
        let chosen = |voters| fast.choose(leader, &[on(voters)]);
        assert_eq!(chosen(&[1, 2, 3]), on(&[1]));
        fast.promote(&on(&[1, 2]));
        fast.promote(&on(&[1, 3]));
        assert_eq!(chosen(&[1, 2, 3]), on(&[1, 3]));
        assert_eq!(chosen(&[1, 2, 4]), on(&[1, 2]));
        assert_eq!(chosen(&[1, 2, 3, 4, 5]), on(&[1, 2, 3]));
    }
}
