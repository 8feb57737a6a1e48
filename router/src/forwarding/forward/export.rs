//! Sends a request for a shard's export to the node that the caller has chosen, without retries.

use std::time::{Duration, Instant};

use ranch_proto::schema::{ExportReply, ExportRequest, Request, reply, request};
use ranch_proto::{GroupId, NodeId, ShardError, Shards};

use super::{Forward, body_of};

/// Maximum time in which one replica opens an export or sends a piece.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

impl<S: Shards> Forward<S> {
    /// Asks one node for an export, or for a piece of one.
    ///
    /// # Errors
    /// The error of the node: [`ShardError::Invalid`] if it has no such export.
    pub async fn export(
        &self,
        shard: GroupId,
        node: NodeId,
        asked: ExportRequest,
    ) -> Result<ExportReply, ShardError> {
        let body = Some(request::Body::Export(asked));
        let deadline_ms = ATTEMPT_TIMEOUT.as_millis() as u32;
        let mut request = Request { group: shard.0, body, deadline_ms, ..Request::default() };
        self.context.trace.label(&mut request);
        let reply = self.shards.call(node, request, Instant::now() + ATTEMPT_TIMEOUT).await;
        match body_of(reply)? {
            reply::Body::Export(reply) => Ok(reply),
            _ => Err(ShardError::Unknown { detail: "an unexpected reply".to_owned() }),
        }
    }
}
