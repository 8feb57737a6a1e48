//! Finds the node at the site of a stand-alone router. The router names it as the origin of its
//! calls, so that leaders can move there.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use ranch_platform::round_trip::SAVING_MIN_US;
use ranch_proto::ids::NodeId;

use super::{Lane, Links};

/// Round trip from which a node counts as distant.
const DISTANT: Duration = Duration::from_micros(SAVING_MIN_US);

#[derive(Default)]
pub(super) struct NearestNode(AtomicU32);

impl NearestNode {
    /// The id of the node; 0 if no node is much nearer than the others.
    pub(super) fn id(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Compares the measured round trips. Connects to all nodes, also to those that get no
    /// requests, because the timeouts for their status follow the round trips, too.
    pub(super) fn update(&self, links: &Links) {
        let measure = |(node, _)| {
            let link = links.get(node, Lane::Data).filter(|link| link.is_connected())?;
            Some((link.round_trip()?, node))
        };
        let times: Vec<_> = links.peers().into_iter().filter_map(measure).collect();
        self.0.store(much_nearer(&times).map_or(0, |node| node.0), Ordering::Relaxed);
    }
}

/// The nearest node, if the farthest is distant and more than twice as far away.
fn much_nearer(times: &[(Duration, NodeId)]) -> Option<NodeId> {
    let (&(shortest, nearest), &(longest, _)) = times.iter().min().zip(times.iter().max())?;
    (longest >= DISTANT && shortest < longest / 2).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_that_is_far_from_all_nodes_or_near_all_has_no_nearest_one() {
        let nearest = |ms: [u64; 3]| {
            let times = ms.map(Duration::from_millis).into_iter().zip([1, 2, 3].map(NodeId));
            much_nearer(&times.collect::<Vec<_>>())
        };
        assert_eq!(nearest([40, 1, 40]), Some(NodeId(2)));
        assert_eq!(nearest([40, 38, 45]), None);
        assert_eq!(nearest([0, 2, 2]), None);
        assert_eq!(much_nearer(&[]), None);
    }
}
