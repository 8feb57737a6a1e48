//! Answers requests about a group's replicas: which they are, and whether their rows match.

use ranch_proto::schema::{DivergentRows, GroupStatus, HashRows, MembersReply, VerifyRows, reply};
use ranch_proto::{GroupId, ReplicaId, ShardError};

use super::{HandlerResult, RequestHandler};

impl RequestHandler {
    /// Tells a router whose command waits here that a majority still follows this leader.
    pub(super) async fn answer_probe(&self, group: GroupId) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        core.confirm_majority().await.map(|()| reply::Body::Pong(true))
    }

    /// The members of a group that this node leads.
    pub(super) async fn members(&self, group: GroupId) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        let current_epoch = || self.cluster.directory().epoch;
        let earlier_epoch = current_epoch();
        core.confirm_leadership().await?;
        // A shard's members must be at least as new as the epoch. The meta group's epoch must
        // include every acknowledged change, which a new leader may only just have applied.
        let epoch = if group == GroupId::META { current_epoch() } else { earlier_epoch };
        let GroupStatus { mut voters, learners, .. } = core.status();
        // The next leader may undo a removal that is not committed, so that voter still counts.
        for voter in core.metrics().committed_membership_config.voter_ids() {
            if !voters.contains(&voter) && !learners.contains(&voter) {
                voters.push(voter);
            }
        }
        Ok(reply::Body::Members(MembersReply { voters, learners, epoch }))
    }

    pub(super) async fn hash_rows(
        &self,
        group: GroupId,
        target: ReplicaId,
        rows: HashRows,
    ) -> HandlerResult {
        self.groups.find(group, target)?;
        let version = self.cluster.binary_version();
        let hash = self.verifier.hash_rows(&self.storage, version, group, target, rows).await;
        Ok(reply::Body::RowsHash(hash))
    }

    /// The result of comparing the replicas of a group that this node leads.
    pub(super) async fn verify(&self, group: GroupId, request: &VerifyRows) -> HandlerResult {
        let core = self.groups.core(group).ok_or(ShardError::NoReplica)?;
        if !core.is_leader() {
            let (term, leader) = core.leader();
            return Err(ShardError::NotLeader { leader, term });
        }
        self.verifier.wait_for_result(group, request.id).await.map(reply::Body::Verify)
    }

    pub(super) fn quarantine(
        &self,
        group: GroupId,
        target: ReplicaId,
        rows: &DivergentRows,
    ) -> HandlerResult {
        self.groups.find(group, target)?;
        self.verifier.quarantine(group, target, rows)?;
        Ok(reply::Body::Pong(true))
    }
}
