//! The simulated network between the nodes of a test.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;
use ranch_net::link::{Filter, Lane, Verdict};
use ranch_proto::schema::{Request, request};
use ranch_proto::{GroupId, NodeId};

/// The network of a ranch. Without faults at first.
#[derive(Default)]
pub struct TestNetwork {
    state: RwLock<State>,
    /// Number of requests that ask whether a replica still follows a leader.
    vote_checks: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Directions in which nothing arrives.
    lost: HashSet<(NodeId, NodeId)>,
    /// Replicas that neither send nor receive Raft messages.
    excluded: HashSet<(NodeId, GroupId)>,
    delay: Duration,
    lost_percent: u8,
    /// Appends with entries arrive this much later.
    entries_delay: Duration,
    /// The steps of moves arrive this much later.
    moves_delay: Duration,
    /// This node can only ask the others whether they follow it, and they can only ping it.
    allow_only_vote_checks: Option<NodeId>,
}

impl TestNetwork {
    /// The filter for the links of node `me`.
    pub fn filter_for(self: &Arc<Self>, me: NodeId) -> Arc<dyn Filter> {
        Arc::new(NodeFilter { me, network: Arc::clone(self) })
    }

    /// Drops all requests and replies from one node to another.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.state.write().lost.insert((from, to));
    }

    /// Disconnects a node from others, in both directions.
    pub fn isolate(&self, node: NodeId, others: &[NodeId]) {
        for other in others {
            self.cut(node, *other);
            self.cut(*other, node);
        }
    }

    /// Disconnects a node from all others, except that it can ask whether they still follow it.
    pub fn allow_only_vote_checks(&self, node: NodeId) {
        self.state.write().allow_only_vote_checks = Some(node);
    }

    /// Number of requests that ask whether a replica still follows a leader, from all nodes.
    pub fn vote_checks(&self) -> u64 {
        self.vote_checks.load(Relaxed)
    }

    /// Drops the Raft messages of one group from and to a node, so that only this replica lags.
    pub fn exclude(&self, node: NodeId, group: GroupId) {
        self.state.write().excluded.insert((node, group));
    }

    /// Delays every request.
    pub fn delay(&self, by: Duration) {
        self.state.write().delay = by;
    }

    /// Delays entries but no heartbeats.
    pub fn delay_entries(&self, by: Duration) {
        self.state.write().entries_delay = by;
    }

    /// Delays the steps that the mover of a tenant sends to another node.
    pub fn delay_moves(&self, by: Duration) {
        self.state.write().moves_delay = by;
    }

    /// Loses this percentage of all requests except pings.
    pub fn set_loss_percent(&self, percent: u8) {
        self.state.write().lost_percent = percent;
    }

    /// Removes all faults.
    pub fn heal(&self) {
        *self.state.write() = State::default();
    }

    fn carries(&self, from: NodeId, to: NodeId) -> bool {
        !self.state.read().lost.contains(&(from, to))
    }
}

struct NodeFilter {
    me: NodeId,
    network: Arc<TestNetwork>,
}

impl Filter for NodeFilter {
    fn verdict(&self, to: NodeId, _lane: Lane, request: &Request) -> Verdict {
        if !self.network.carries(self.me, to) {
            return Verdict::Drop;
        }
        let state = self.network.state.read();
        let ping = matches!(request.body, Some(request::Body::Ping(_)));
        let vote_check = matches!(request.body, Some(request::Body::StillFollows(_)));
        if vote_check {
            self.network.vote_checks.fetch_add(1, Relaxed);
        }
        let is_raft = matches!(
            request.body,
            Some(request::Body::Append(_) | request::Body::Vote(_) | request::Body::Transfer(_))
        );
        let is_excluded = |node| state.excluded.contains(&(node, GroupId(request.group)));
        if is_raft && (is_excluded(self.me) || is_excluded(to)) {
            return Verdict::Drop;
        }
        let asks = state.allow_only_vote_checks == Some(self.me);
        let is_asked = state.allow_only_vote_checks == Some(to);
        if (asks && !ping && !vote_check) || (is_asked && !ping) {
            return Verdict::Drop;
        }
        if let Some(request::Body::Append(append)) = &request.body
            && !append.entries.is_empty()
            && !state.entries_delay.is_zero()
        {
            return Verdict::Delay(state.entries_delay);
        }
        if matches!(request.body, Some(request::Body::MoveStep(_))) && !state.moves_delay.is_zero()
        {
            return Verdict::Delay(state.moves_delay);
        }
        if !ping && fastrand::u8(..100) < state.lost_percent {
            Verdict::Drop
        } else if state.delay.is_zero() {
            Verdict::Pass
        } else {
            Verdict::Delay(state.delay)
        }
    }

    fn receives_from(&self, from: NodeId) -> bool {
        self.network.carries(from, self.me)
    }

    fn can_connect(&self, to: NodeId) -> bool {
        self.network.carries(self.me, to) && self.network.carries(to, self.me)
    }
}
