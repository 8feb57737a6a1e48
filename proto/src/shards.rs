//! The interface through which a router accesses the nodes.
//! `RemoteShards` in `ranch-net` implements it with links. A router that is embedded
//! in a node uses that node directly.

mod any;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

pub use any::AnyShards;

use crate::directory::SharedDirectory;
use crate::ids::{GroupId, NodeId};
use crate::refusal::ShardError;
use crate::schema::{GroupLeader, NodeStatusReply, Reply, Request};

/// The leaders of all groups, as far as this process knows.
#[derive(Debug, Default)]
pub struct LeaderTable {
    /// Term and leader, indexed by group.
    leaders: parking_lot::RwLock<Vec<(u64, Option<NodeId>)>>,
}

impl LeaderTable {
    /// The leader of `group`, if one is known.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.read().get(group.0 as usize).and_then(|(_, leader)| *leader)
    }

    /// The term in which `node` leads `group`; `None` if it is not known to lead.
    #[must_use]
    pub fn term_of(&self, group: GroupId, node: NodeId) -> Option<u64> {
        let (term, leader) = *self.leaders.read().get(group.0 as usize)?;
        (leader == Some(node)).then_some(term)
    }

    /// Records the leader in a term. Ignored if a later term is known, and if `leader` is `None`
    /// and the term is not newer.
    pub fn learn(&self, group: GroupId, term: u64, leader: Option<NodeId>) {
        let mut leaders = self.leaders.write();
        let index = group.0 as usize;
        if leaders.len() <= index {
            leaders.resize(index + 1, (0, None));
        }
        let known = &mut leaders[index];
        if term > known.0 || (term == known.0 && leader.is_some()) {
            *known = (term, leader);
        }
    }

    /// Records a leader that another process reports.
    pub fn learn_from(&self, report: &GroupLeader) {
        let leader = (report.leader != 0).then_some(NodeId(report.leader));
        self.learn(GroupId(report.group), report.term, leader);
    }

    /// Removes `node` as the leader of `group`, for example because it does not reply.
    pub fn invalidate(&self, group: GroupId, node: NodeId) {
        if let Some(known) = self.leaders.write().get_mut(group.0 as usize)
            && known.1 == Some(node)
        {
            known.1 = None;
        }
    }
}

/// Access to all replicas of the ranch.
///
/// Implementations send each command exactly once. The router finds leaders and retries
/// (`router/src/forwarding/forward.rs`).
pub trait Shards: Send + Sync + 'static {
    /// Sends one request to one node and waits for its reply until `deadline`. A read waits until
    /// its expiry instead, as long as replies keep arriving over a slow link.
    ///
    /// # Errors
    /// The refusal of the node, [`ShardError::Unavailable`] if the request was not sent, or
    /// [`ShardError::Unknown`] if it was sent and no reply came.
    fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send;

    /// The status of a node and its replicas.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] if the node does not reply before `deadline`.
    /// [`ShardError::Invalid`] with the reason, if the certificate of either side is outside its
    /// validity or of an unknown CA.
    fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> impl Future<Output = Result<NodeStatusReply, ShardError>> + Send;

    /// The round-trip time of the path to a node, without queues. `None` if it is not measured, as
    /// for the node in which the router is embedded.
    fn round_trip(&self, _node: NodeId) -> Option<Duration> {
        None
    }

    /// As [`Shards::round_trip`], but a long one of the last seconds, for timeouts.
    fn round_trip_max(&self, _node: NodeId) -> Option<Duration> {
        None
    }

    /// The directory, which is updated in the background.
    fn directory(&self) -> &SharedDirectory;

    /// The leaders, which are updated in the background.
    fn leaders(&self) -> &Arc<LeaderTable>;

    /// The epoch of the directory. Notifies of each change.
    fn epochs(&self) -> watch::Receiver<u64>;
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(3);

    #[test]
    fn only_higher_terms_replace_a_leader() {
        let routes = LeaderTable::default();
        assert_eq!(routes.leader(GROUP), None);
        routes.learn(GROUP, 5, Some(NodeId(1)));
        routes.learn(GROUP, 4, Some(NodeId(2)));
        assert_eq!(routes.leader(GROUP), Some(NodeId(1)));
        assert_eq!([1, 2].map(|node| routes.term_of(GROUP, NodeId(node))), [Some(5), None]);
        routes.learn(GROUP, 5, None);
        assert_eq!(routes.leader(GROUP), Some(NodeId(1)));
        routes.learn(GROUP, 6, None);
        assert_eq!(routes.leader(GROUP), None);
    }

    #[test]
    fn invalidating_another_node_keeps_the_leader() {
        let routes = LeaderTable::default();
        routes.learn(GROUP, 5, Some(NodeId(1)));
        routes.invalidate(GROUP, NodeId(2));
        assert_eq!(routes.leader(GROUP), Some(NodeId(1)));
        routes.invalidate(GROUP, NodeId(1));
        assert_eq!(routes.leader(GROUP), None);
        routes.learn(GROUP, 5, Some(NodeId(1)));
        assert_eq!(routes.leader(GROUP), Some(NodeId(1)));
    }
}
