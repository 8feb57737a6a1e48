//! Proposals to the meta group from any node, whichever node leads it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_net::link::{Lane, Links};
use ranch_proto::schema::{MetaCommand, MetaResult, Request, meta_command::Action, reply, request};
use ranch_proto::{GroupId, NodeId, RequestId, ShardError};

use super::groups::Groups;
use crate::cluster::Cluster;
use crate::disaster_recovery::gate::RecoveryGate;

/// Maximum wait for one node.
pub(crate) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The handle for changing the cluster metadata.
pub(crate) struct MetaProposer {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    gate: Arc<RecoveryGate>,
}

impl MetaProposer {
    pub(crate) fn new(cluster: Arc<Cluster>, groups: Arc<Groups>, gate: Arc<RecoveryGate>) -> Self {
        Self { cluster, groups, gate }
    }

    /// Proposes a command through the leader of the meta group.
    ///
    /// # Errors
    /// When no leader is known, and all errors of the leader.
    pub(crate) async fn propose(&self, action: Action) -> Result<MetaResult, ShardError> {
        let leader = self.meta_leader();
        let leader =
            leader.ok_or_else(|| ShardError::unavailable("the meta group has no leader"))?;
        self.propose_at(leader, meta_command(action)).await
    }

    /// As [`Self::propose`], for a loop whose next iteration derives a failed command again.
    pub(crate) async fn propose_or_log(&self, action: Action) {
        if let Err(error) = self.propose(action).await {
            tracing::debug!("the meta group did not accept a command: {error}");
        }
    }

    /// Proposes a command through the leader of the meta group or, if that fails, through each of
    /// the other nodes in turn. So it works even if this node is disconnected from the leader.
    pub(crate) async fn propose_anywhere(&self, action: Action) -> Result<MetaResult, ShardError> {
        let others = self.cluster.peers();
        let command = meta_command(action);
        let mut last = ShardError::unavailable("no other node is known");
        for node in self.meta_leader().into_iter().chain(others) {
            match self.propose_at(node, command.clone()).await {
                Ok(result) => return Ok(result),
                Err(error @ ShardError::Invalid { .. }) => return Err(error),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn meta_leader(&self) -> Option<NodeId> {
        self.groups.meta().and_then(|meta| meta.core().leader().1)
    }

    async fn propose_at(
        &self,
        node: NodeId,
        command: MetaCommand,
    ) -> Result<MetaResult, ShardError> {
        if node == self.cluster.node {
            let meta = self.groups.meta().ok_or(ShardError::NoReplica)?;
            self.gate.check_epoch_may_rise()?;
            return meta.propose(command).await;
        }
        propose_over_link(&self.cluster.links, node, command, PROPOSE_TIMEOUT).await
    }
}

/// Proposes a meta command through another node.
pub(crate) async fn propose_over_link(
    links: &Links,
    node: NodeId,
    command: MetaCommand,
    timeout: Duration,
) -> Result<MetaResult, ShardError> {
    let link = links.get(node, Lane::Data).ok_or_else(|| ShardError::unavailable("no link"))?;
    let body = Some(request::Body::Meta(Box::new(command)));
    let request = Request { group: GroupId::META.0, body, ..Request::default() };
    match link.call(request, Instant::now() + timeout).await?.body {
        Some(reply::Body::Meta(result)) => Ok(*result),
        _ => Err(ShardError::invalid("not a meta result")),
    }
}

/// Wraps a command with a new request id.
pub(crate) fn meta_command(action: Action) -> MetaCommand {
    let request_id = RequestId::random_bytes();
    MetaCommand { request_id, action: Some(action), ..<_>::default() }
}
