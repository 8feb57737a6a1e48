//! Sends requests to other nodes: those of this node's tasks, and those that a router wants relayed
//! to the leader.

use std::time::{Duration, Instant};

use ranch_groups::Requester;
use ranch_proto::schema::{Reply, Request, reply, request};
use ranch_proto::timeline::Phase;
use ranch_proto::{GroupId, NodeId, ShardError};

use super::{HandlerResult, RequestHandler};
use crate::server::raft_requests;

/// Maximum wait for a request that is forwarded to a leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a relay checks whether the leader that it waits for has a successor.
const TERM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl RequestHandler {
    /// Sends a request to a node, which may be this one.
    pub(in crate::server) async fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Result<reply::Body, ShardError> {
        let reply = if node == self.cluster.node {
            let handling = tokio::time::timeout_at(deadline.into(), self.handle(Box::new(request)));
            let timed_out =
                |_| ShardError::Unknown { detail: "no answer before the deadline".to_owned() };
            handling.await.map_err(timed_out)?
        } else {
            self.send(node, request, deadline).await?
        };
        match reply.body {
            Some(reply::Body::Refusal(refusal)) => Err(refusal.into()),
            Some(body) => Ok(body),
            None => Err(ShardError::Unknown { detail: "an empty reply".to_owned() }),
        }
    }

    /// Sends a request to another node. A linearizable read carries the vote that this node's
    /// replica has now, so that its leader need not ask for it.
    fn send(
        &self,
        node: NodeId,
        mut request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        if let Some(request::Body::Read(read)) = &mut request.body
            && !read.stale
        {
            let group = GroupId(request.group);
            read.confirmation = raft_requests::own_confirmation(&self.groups, group);
        }
        self.leader_links.call(node, request, deadline)
    }

    /// Answers a request, or forwards it if another node leads. Fails at once if this node has no
    /// connection to the leader either.
    pub(super) async fn answer_or_forward(
        &self,
        request: Box<Request>,
        requester: Requester<'_>,
    ) -> HandlerResult {
        let (leader, term) = match self.answer(request.clone(), requester).await {
            Err(ShardError::NotLeader { leader: Some(leader), term }) => (leader, term),
            answer => return answer,
        };
        if leader == self.cluster.node || !self.cluster.is_connected(leader) {
            return Err(ShardError::NotLeader { leader: Some(leader), term });
        }
        // A large command may need its whole deadline. A read waits longer while its reply arrives.
        let wait = match (request.deadline_ms, &request.body) {
            (0, _) => FORWARD_TIMEOUT,
            (ms, Some(request::Body::Command(_))) => Duration::from_millis(ms.into()),
            (ms, _) => FORWARD_TIMEOUT.min(Duration::from_millis(ms.into())),
        };
        let group = GroupId(request.group);
        let current_term = || self.groups.core(group).map(|core| core.leader().0);
        let deposed = async {
            let first_term = current_term();
            while current_term() == first_term {
                tokio::time::sleep(TERM_CHECK_INTERVAL).await;
            }
        };
        let request = Request { relay: false, ..*request };
        let is_watch = matches!(&request.body, Some(request::Body::Read(read)) if read.is_watch());
        requester.enter(if is_watch { Phase::Other } else { Phase::Forwarding });
        let reply = tokio::select! {
            biased;
            reply = self.send(leader, request, Instant::now() + wait) => reply?,
            () = deposed => {
                return Err(ShardError::Unknown { detail: "the leader has changed".to_owned() });
            }
        };
        reply.body.ok_or_else(|| ShardError::Unknown { detail: "an empty reply".to_owned() })
    }
}
