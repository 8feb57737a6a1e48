//! Chooses the replica that a stale read asks first: that of the router's own node, or else the
//! nearest. A replica that has just failed, or is far behind, is asked last.

use std::sync::atomic::Ordering;

use ranch_proto::schema::reply;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError, Shards};

use super::Forward;

impl<S: Shards> Forward<S> {
    /// Equally near replicas take turns.
    pub(super) fn nearest_replica(&self, group: GroupId) -> Option<NodeId> {
        let directory = self.shards.directory().read();
        let shard = directory.shards.get(&group)?;
        let count = shard.replicas.len();
        let start = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(count)?;
        let in_turn = shard.replicas.iter().cycle().skip(start).take(count);
        // A node that is getting a new replica may not have any rows yet.
        let incomplete = ReplicaId(shard.adding).node();
        let nodes = in_turn.map(|id| ReplicaId(*id).node()).filter(|node| *node != incomplete);
        nodes.min_by_key(|node| self.ranking.rank(*node, self.shards.round_trip(*node)))
    }

    /// Lets the next stale reads avoid a node, if the outcome of this one calls for it.
    pub(super) fn note_stale_read(
        &self,
        group: GroupId,
        node: NodeId,
        outcome: &Result<reply::Body, ShardError>,
    ) {
        let has_failed = match outcome {
            Ok(reply::Body::Read(read)) => self.applied.is_behind(group, read.applied),
            Err(
                ShardError::NoReplica | ShardError::Unavailable { .. } | ShardError::Unknown { .. },
            ) => true,
            _ => false,
        };
        if has_failed {
            self.ranking.avoid(node);
        }
    }
}
