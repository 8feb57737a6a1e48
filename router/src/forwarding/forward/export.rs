//! Exports of shards for backups: opening one, and requesting its pieces.
//!
//! An export contains everything that was acknowledged before it was requested: the leader reports
//! its applied index, and the node that serves the export must have applied as much. Among distant
//! nodes, the nearest is asked first. Then come the followers, to relieve the leader.

use std::time::{Duration, Instant};

use ranch_proto::schema::{
    ExportReply, ExportRequest, ListUsages, ReadRequest, Request, read_request, reply, request,
};
use ranch_proto::{GroupId, NodeId, ShardError, Shards};

use super::{Forward, ForwardError, RequestKind, TenantLocation, body_of, invalid_reply};

/// Maximum time in which one replica opens an export or sends a piece.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

impl<S: Shards> Forward<S> {
    /// Opens an export of a shard. Returns the node that serves it, and its reply. `slices` is as
    /// in [`ExportRequest`].
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`].
    pub async fn open_export(
        &self,
        shard: GroupId,
        slices: bool,
    ) -> Result<(NodeId, ExportReply), ForwardError> {
        let kind = Some(read_request::Kind::Usages(ListUsages { limit: 1, ..Default::default() }));
        let read = ReadRequest { kind, ..ReadRequest::default() };
        let at_least = self.read(TenantLocation::of_group(shard), read).await?.applied;
        let leader = self.shards.leaders().leader(shard);
        let mut nodes = self.shards.directory().read().nodes_of(shard);
        fastrand::shuffle(&mut nodes);
        let nearest = self.nearby_replica(shard);
        nodes.sort_by_key(|node| (Some(*node) != nearest, Some(*node) == leader));
        let mut last = ForwardError::Unavailable;
        for node in nodes {
            let asked = ExportRequest { at_least, slices, ..ExportRequest::default() };
            match self.export(shard, node, asked).await {
                Ok(reply) => return Ok((node, reply)),
                Err(ShardError::Overloaded { .. }) => last = ForwardError::Overloaded,
                Err(error) => {
                    tracing::info!(%shard, %node, %error, "a node cannot serve an export");
                }
            }
        }
        Err(last)
    }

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

    /// An epoch of the directory that includes every change acknowledged before.
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`].
    pub async fn current_epoch(&self) -> Result<u64, ForwardError> {
        let request = super::request(GroupId::META, request::Body::Members(true));
        match self.send_with_retries(request, RequestKind::Read, self.deadline).await? {
            reply::Body::Members(members) => Ok(members.epoch),
            _ => Err(invalid_reply(GroupId::META)),
        }
    }
}
