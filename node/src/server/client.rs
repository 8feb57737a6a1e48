//! How a task sends requests. A request to this node skips the link, and is then handled like a
//! peer's.

use std::sync::Arc;
use std::time::Instant;

use ranch_groups::AccessCheck;
use ranch_proto::schema::{CommandResult, Request, reply, request};
use ranch_proto::{Command, GroupId, NodeId, ShardError};

use super::request_handler::RequestHandler;

/// The handle for sending requests to any node, including this one. It can do only what a peer can.
#[derive(Clone)]
pub(crate) struct NodeClient {
    handler: Arc<RequestHandler>,
}

impl NodeClient {
    pub(super) const fn new(handler: Arc<RequestHandler>) -> Self {
        Self { handler }
    }

    /// Sends a request to a node. A refusal is an error.
    pub(crate) fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<reply::Body, ShardError>> + Send {
        self.handler.call(node, request, deadline)
    }

    /// Executes a tenant's command on a shard that this node leads, within the tenant's limits.
    pub(crate) async fn execute(
        &self,
        group: GroupId,
        command: Command,
        access: Option<&AccessCheck>,
    ) -> Result<CommandResult, ShardError> {
        let body = Some(request::Body::Command(command));
        let request = Request { group: group.0, body, is_patient: true, ..Request::default() };
        match self.handler.handle_with(Box::new(request), access).await.body {
            Some(reply::Body::Command(result)) => Ok(result),
            Some(reply::Body::Refusal(refusal)) => Err(refusal.into()),
            _ => Err(ShardError::Unknown { detail: "an unexpected reply".to_owned() }),
        }
    }

    /// Asks this node, as the meta group's leader, whether a node may discard its data.
    pub(crate) async fn may_discard_data(&self, node: NodeId) -> Result<(), ShardError> {
        self.handler.may_discard_data(node).await
    }
}
