//! Opens a shard's export on one of its replicas.
//!
//! An export contains everything that was acknowledged before it was requested: the leader reports
//! its applied index, and the node that serves the export must have applied as much. Among distant
//! nodes, the nearest is asked first. Then come the followers, to relieve the leader.

use ranch_proto::schema::{ExportReply, ExportRequest, ListUsages, ReadRequest, read_request};
use ranch_proto::{GroupId, NodeId, ShardError};
use ranch_router::toolkit::{App, ForwardError, TenantLocation};

/// Returns the node that serves the export, and its reply. `slices` is as in [`ExportRequest`].
///
/// # Errors
/// Any but [`ForwardError::OutcomeUnknown`].
pub async fn open(
    app: &App,
    shard: GroupId,
    slices: bool,
) -> Result<(NodeId, ExportReply), ForwardError> {
    let kind = Some(read_request::Kind::Usages(ListUsages { limit: 1, ..Default::default() }));
    let read = ReadRequest { kind, ..ReadRequest::default() };
    let at_least = app.forward.read(TenantLocation::of_group(shard), read).await?.applied;
    let leader = app.leaders().leader(shard);
    let mut nodes = app.directory().read().nodes_of(shard);
    fastrand::shuffle(&mut nodes);
    let nearest = app.forward.nearby_replica(shard);
    nodes.sort_by_key(|node| (Some(*node) != nearest, Some(*node) == leader));
    let mut last = ForwardError::Unavailable;
    for node in nodes {
        let asked = ExportRequest { at_least, slices, ..ExportRequest::default() };
        match app.forward.export(shard, node, asked).await {
            Ok(reply) => return Ok((node, reply)),
            Err(ShardError::Overloaded { .. }) => last = ForwardError::Overloaded,
            Err(error) => tracing::info!(%shard, %node, %error, "a node cannot serve an export"),
        }
    }
    Err(last)
}
