//! What this node knows about links that carry small messages, but large ones slowly or never.
//!
//! `replication/link_probes.rs` measures the links, and `step_down.rs` acts on the results. Gossip
//! adds two facts about each peer: whether its data link to this node has stalled, and whether it
//! is unfit to lead. See decision 075.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::backoff::doubled;
use ranch_proto::NodeId;
use ranch_proto::schema::{BadLink, Gossip};

/// Rounds from which a link is bad. A probe needs five round trips, plus some for lost packets.
const BAD_ROUNDS: u32 = 12;
/// Rounds after which a probe counts as lost.
pub(crate) const ROUNDS_MAX: u32 = 40;
/// Time for which a node stays unfit after its links have recovered. It doubles with each relapse,
/// because a throttled link looks healthy as long as it carries no load.
const HOLD_MIN: Duration = Duration::from_secs(30);
const HOLD_MAX: Duration = Duration::from_mins(16);

#[derive(Default)]
pub(crate) struct LinkHealth {
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// When this node last lacked good links to a majority, and how long it stays unfit.
    hold: Mutex<Option<(Instant, Duration)>>,
}

#[derive(Clone, Copy, Default)]
struct Peer {
    /// Rounds that the latest successful probe took.
    last_rounds: u32,
    /// Rounds that probes have waited since then.
    waiting_rounds: u32,
    reports_stall: bool,
    is_unfit: bool,
}

impl LinkHealth {
    fn peer(&self, node: NodeId) -> Peer {
        self.peers.lock().get(&node).copied().unwrap_or_default()
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut Peer)) {
        change(self.peers.lock().entry(node).or_default());
    }

    pub(crate) fn merge(&self, own: NodeId, gossip: &Gossip) {
        self.update(NodeId(gossip.node), |peer| {
            peer.reports_stall = gossip.stalled_links.contains(&own.0);
            peer.is_unfit = gossip.unfit_to_lead;
        });
    }

    /// Records that a probe has waited for another round.
    pub(crate) fn record_round(&self, node: NodeId) {
        self.update(node, |peer| peer.waiting_rounds = ROUNDS_MAX.min(peer.waiting_rounds + 1));
    }

    pub(crate) fn record_success(&self, node: NodeId, rounds: u32) {
        self.update(node, |peer| (peer.last_rounds, peer.waiting_rounds) = (rounds, 0));
    }

    /// The rounds that a probe takes at least, if the link to this node is bad.
    pub(crate) fn bad_rounds(&self, node: NodeId) -> Option<u32> {
        let peer = self.peer(node);
        Some(peer.last_rounds.max(peer.waiting_rounds)).filter(|rounds| *rounds >= BAD_ROUNDS)
    }

    pub(crate) fn bad_links(&self) -> Vec<BadLink> {
        let nodes: Vec<_> = self.peers.lock().keys().copied().collect();
        let describe = |node: NodeId| {
            Some(BadLink { node: node.0, blocked: self.bad_rounds(node)? == ROUNDS_MAX })
        };
        nodes.into_iter().filter_map(describe).collect()
    }

    /// Whether a peer's data link to this node has stalled.
    pub(crate) fn reports_stall(&self, node: NodeId) -> bool {
        self.peer(node).reports_stall
    }

    /// Whether a peer should get a leadership only if no other node can take it.
    pub(crate) fn is_avoided(&self, node: NodeId) -> bool {
        self.peer(node).is_unfit || self.bad_rounds(node).is_some()
    }

    /// Records that bad links separate this node from a majority.
    pub(crate) fn mark_unfit(&self, now: Instant) {
        let mut hold = self.hold.lock();
        let time = match *hold {
            Some((last, time)) if now < last + time => time,
            Some((last, time)) if now < last + time + HOLD_MAX => doubled(time, 1, HOLD_MAX),
            _ => HOLD_MIN,
        };
        *hold = Some((now, time));
    }

    /// Whether this node should leave leaderships to others.
    pub(crate) fn is_unfit(&self, now: Instant) -> bool {
        self.hold.lock().is_some_and(|(last, time)| now < last + time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hold_doubles_with_each_relapse_and_is_forgotten() {
        let (health, start) = (LinkHealth::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let holds_s = [0, 10, 50, 200, 400, 700, 1_200, 2_200, 9_000].map(|second| {
            health.mark_unfit(at(second));
            (second..20_000).take_while(|later| health.is_unfit(at(*later))).count()
        });
        assert_eq!(holds_s, [30, 30, 60, 120, 240, 480, 960, 960, 30]);
    }
}
