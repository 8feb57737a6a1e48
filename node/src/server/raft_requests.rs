//! Passes the Raft messages of other replicas to openraft.
//!
//! A message for a replica that is not here is refused: an earlier replica of the same group on
//! this node has another history.

use std::time::{Duration, Instant};

use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use ranch_groups::GroupCore;
use ranch_proto::schema::{self as wire, AppendReply, append_reply};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::convert::{
    entry_from_wire, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire,
};
use ranch_raft::types::{TypeConfig, Vote};

use crate::cluster::Cluster;
use crate::gossip::disk_admission::DiskAdmission;
use crate::replicas::groups::Groups;
use crate::replication::failure_detector::is_leader_alive;

/// Whether the replica has voted for no later leader than this one.
pub(crate) fn still_follows(
    groups: &Groups,
    group: GroupId,
    target: ReplicaId,
    leader: &wire::Vote,
) -> bool {
    let core = with_all_votes(groups, group).filter(|core| core.replica() == target);
    core.is_some_and(|core| core.latest_vote().still_follows(&vote_from_wire(leader)))
}

/// States which leader this node's replica follows now. It is valid only for a read that has
/// already begun, and so must not be kept.
pub(crate) fn own_confirmation(groups: &Groups, group: GroupId) -> Option<wire::Confirmation> {
    let core = with_all_votes(groups, group)?;
    let vote = core.latest_vote().latest().filter(|vote| vote.committed)?;
    Some(wire::Confirmation { leader: Some(vote_to_wire(&vote)), replicas: vec![core.replica().0] })
}

/// The replica of a group, unless the node has just started and may still find out that it has lost
/// votes.
fn with_all_votes(groups: &Groups, group: GroupId) -> Option<GroupCore> {
    if groups.is_starting() { None } else { groups.core(group) }
}

/// Appends entries. The first poll queues them at the replica, which keeps appends in order.
pub(crate) async fn append(
    groups: &Groups,
    admission: &DiskAdmission,
    group: GroupId,
    target: ReplicaId,
    append: wire::AppendRequest,
) -> Result<AppendReply, ShardError> {
    let core = groups.find(group, target)?;
    check_era(&core, append.vote.as_ref())?;
    if !append.entries.is_empty() {
        admission.admit_entries(admission.may_use_reserve(group, &append))?;
    }
    let _admitted = core.admit_append()?;
    let arrived = Instant::now();
    let sleep = (append.sleep_ms > 0).then(|| Duration::from_millis(append.sleep_ms.into()));
    let response = core.raft().append_entries(append_from_wire(append)?).await;
    let outcome = match response.map_err(ShardError::stopped)? {
        // openraft accepts all entries of an append or none.
        Ok(_) => append_reply::Outcome::Success(true),
        Err(AppendError::Conflict { .. }) => append_reply::Outcome::Conflict(true),
        Err(AppendError::HigherVote(vote)) => {
            append_reply::Outcome::HigherVote(vote_to_wire(&vote))
        }
    };
    if !matches!(outcome, append_reply::Outcome::HigherVote(_)) {
        core.record_append(arrived, sleep);
    }
    let (apply_lagging, progress) = (core.is_apply_lagging(), Some(core.apply_progress()));
    Ok(AppendReply { outcome: Some(outcome), apply_lagging, progress })
}

/// Answers a vote or pre-vote.
pub(crate) async fn vote(
    groups: &Groups,
    cluster: &Cluster,
    group: GroupId,
    target: ReplicaId,
    vote: wire::VoteRequest,
) -> Result<wire::VoteReply, ShardError> {
    let core = groups.find(group, target)?;
    check_era(&core, vote.vote.as_ref())?;
    // In a leadership transfer the old leader has agreed to the election.
    if !vote.leadership_transfer && !groups.may_vote() {
        return Err(ShardError::unavailable("this node has just started and does not vote yet"));
    }
    // openraft would grant the pre-vote, because the lease of a sleeping leader has expired.
    if vote.pre_vote && core.is_asleep() && is_leader_alive(cluster, &core) {
        return Err(ShardError::unavailable("the group is asleep and has a leader"));
    }
    if vote.pre_vote && core.is_lease_extended() && is_leader_alive(cluster, &core) {
        return Err(ShardError::unavailable("the group has a distant leader"));
    }
    let candidate = required_vote(vote.vote.as_ref())?;
    // A transfer overrides only the lease of the leader that has asked for it. The message does not
    // name that leader, but its successor stands for election in the next term.
    let has_asked = |leader: &Vote| {
        vote.leadership_transfer && leader.leader_id.term + 1 == candidate.leader_id.term
    };
    let request = VoteRequest::<TypeConfig> {
        vote: candidate,
        last_log_id: vote.last.as_ref().map(log_id_from_wire),
        leadership_transfer_from: core.latest_vote().latest().filter(has_asked),
    };
    let response = if vote.pre_vote {
        core.raft().pre_vote(request).await
    } else {
        core.raft().vote(request).await
    };
    let response = response.map_err(ShardError::stopped)?;
    Ok(wire::VoteReply {
        vote: Some(vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(log_id_to_wire),
    })
}

/// Tells a replica to take over leadership.
pub(crate) async fn transfer(
    groups: &Groups,
    group: GroupId,
    target: ReplicaId,
    transfer: wire::TransferRequest,
) -> Result<wire::TransferReply, ShardError> {
    let core = groups.find(group, target)?;
    let from = required_vote(transfer.from.as_ref())?;
    let last = transfer.last.as_ref().map(log_id_from_wire);
    let request = TransferLeaderRequest::<TypeConfig>::new(from, transfer.to, last);
    let result = core.raft().handle_transfer_leader(request).await.map_err(ShardError::stopped)?;
    let refused = result.err().map_or_default(|error| error.to_string());
    Ok(wire::TransferReply { refused })
}

/// Refuses a message from before the recovery of a group. An answer would reveal the new term, with
/// which the lost replicas could overwrite the new history.
pub(crate) fn check_era(core: &GroupCore, vote: Option<&wire::Vote>) -> Result<(), ShardError> {
    if vote.is_some_and(|vote| core.has_restarted_since(vote.term)) {
        return Err(ShardError::unavailable("the group has been recovered since this term"));
    }
    Ok(())
}

fn append_from_wire(
    append: wire::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, ShardError> {
    let entries = append.entries.into_iter().map(entry_from_wire);
    let entries = entries.collect::<Result<Vec<_>, _>>();
    Ok(AppendEntriesRequest {
        vote: required_vote(append.vote.as_ref())?,
        prev_log_id: append.prev.as_ref().map(log_id_from_wire),
        entries: entries.map_err(|error| ShardError::invalid(error.to_string()))?,
        leader_commit: append.commit.as_ref().map(log_id_from_wire),
    })
}

fn required_vote(vote: Option<&wire::Vote>) -> Result<Vote, ShardError> {
    vote.map(vote_from_wire).ok_or_else(|| ShardError::invalid("the message has no vote"))
}
