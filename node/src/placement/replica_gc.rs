//! Deletes the replicas on this node that the directory no longer assigns to it.
//!
//! The directory alone does not suffice. A leader with an older directory may be making the replica
//! a voter at this moment, and deleting a voter's log can lose entries or votes that a majority has
//! acknowledged. So the replica is stopped first, after which no leader can bring it up to date.
//! Then the shard's leader, confirmed by a majority, must say that the replica is not a member.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_platform::round_trip::stretch;
use ranch_proto::schema::{Request, reply, request};
use ranch_proto::{GroupId, ReplicaId, ShardError};

use crate::error::NodeError;
use crate::replicas::Replicas;
use crate::server::request_handler::RequestHandler;
use crate::storage::replica_manifest::LocalReplica;

/// Maximum wait for the leader's answer. The next iteration asks again.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Deletes all unassigned replicas of shards. That includes those that are not open, such as one
/// that had no data yet when the node stopped. Such a replica would prevent this node from
/// receiving another replica of the same shard.
pub(super) async fn delete_unassigned(handler: &Arc<RequestHandler>) {
    let replicas = &handler.replicas;
    for (group, local) in replicas.context.manifest.live_replicas() {
        let Some(epoch) = unassigned_since(replicas, group, local) else { continue };
        let replica = local.replica;
        match delete(handler, group, replica, epoch).await {
            Ok(true) => tracing::info!(%group, %replica, "deleted a replica that has moved away"),
            Ok(false) => {}
            Err(error) => tracing::warn!(%group, %replica, "cannot delete a replica: {error}"),
        }
    }
    for group in replicas.context.manifest.tombstoned() {
        if replicas.shard(group).is_none()
            && let Err(error) = replicas.delete_tombstoned(group).await
        {
            tracing::warn!(%group, "cannot delete the data of a replica: {error}");
        }
    }
}

/// Returns the directory's epoch if the directory does not assign the replica to this node. Returns
/// `None` if it does, if it does not know the shard, or if it is older than the directory that
/// assigned the replica.
fn unassigned_since(replicas: &Replicas, group: GroupId, local: LocalReplica) -> Option<u64> {
    let directory = replicas.context.feed.directory().read();
    let is_current = directory.shards.contains_key(&group) && directory.epoch >= local.epoch;
    let assigned = directory.replica_of(group, replicas.context.node);
    (is_current && assigned != Some(local.replica)).then_some(directory.epoch)
}

/// Stops and deletes a replica. Returns whether it has been deleted.
async fn delete(
    handler: &RequestHandler,
    group: GroupId,
    replica: ReplicaId,
    epoch: u64,
) -> Result<bool, NodeError> {
    // Also ask before the replica is stopped, because it may remain a member for a while during a
    // move.
    if !is_not_member(handler, group, replica, epoch).await {
        return Ok(false);
    }
    let replicas = &handler.replicas;
    replicas.close_shard(group).await;
    handler.backups.close_group(group);
    if !is_not_member(handler, group, replica, epoch).await {
        replicas.open_shard(group, replica).await?.run();
        return Ok(false);
    }
    replicas.context.manifest.mark_tombstone(group, replica)?;
    replicas.delete_tombstoned(group).await
}

/// Whether the shard's confirmed leader says that the replica is not a member. The leader's
/// directory must be at `epoch` or later. `false` if the leader does not respond.
async fn is_not_member(
    handler: &RequestHandler,
    group: GroupId,
    replica: ReplicaId,
    epoch: u64,
) -> bool {
    match fetch_members(handler, group).await {
        Ok((members, leader_epoch)) => leader_epoch >= epoch && !members.contains(&replica.0),
        Err(error) => {
            tracing::debug!(%group, %error, "cannot get the members from the leader");
            false
        }
    }
}

/// The members of a group, and the epoch of its leader's directory.
async fn fetch_members(
    handler: &RequestHandler,
    group: GroupId,
) -> Result<(Vec<u64>, u64), ShardError> {
    let context = &handler.replicas.context;
    let mut leader = context.leaders.leader(group);
    let nodes = context.feed.directory().read().nodes_of(group);
    let round_trips = nodes.iter().filter_map(|node| context.links.round_trip_max(*node));
    let deadline = Instant::now() + stretch(REPLY_TIMEOUT, round_trips.max().unwrap_or_default());
    for turn in 0..=nodes.len() {
        let Some(node) = leader.take().or(nodes.get(turn).copied()) else { break };
        let body = Some(request::Body::Members(true));
        let request = Request { group: group.0, body, ..Request::default() };
        match handler.call(node, request, deadline).await {
            Ok(reply::Body::Members(members)) => {
                let all = members.voters.into_iter().chain(members.learners);
                return Ok((all.collect(), members.epoch));
            }
            Ok(_) => return Err(ShardError::invalid("not a list of members")),
            Err(ShardError::NotLeader { leader: known, .. }) => leader = known,
            Err(_) => {}
        }
    }
    Err(ShardError::unavailable(format!("shard {group} has no leader that answers")))
}
