//! Conversions between openraft's types and the protobuf messages that represent them on disk and
//! on the wire.
//!
//! Decoding checks every required field, because the bytes may come from a damaged disk or from
//! another process.

// openraft requires a map of nodes. Ours are empty, because the network knows the addresses.
#![allow(clippy::zero_sized_map_values)]

use std::collections::{BTreeMap, BTreeSet};

use openraft::vote::RaftLeaderId;
use openraft::{EmptyNode, EntryPayload};
use ranch_proto::schema as wire;

use crate::types::{
    Entry, LeaderId, LogId, Membership, Proposal, SnapshotMeta, StoredMembership, Vote,
};

/// A message lacks a required field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a {message} lacks its {field}")]
pub struct MissingField {
    pub message: &'static str,
    pub field: &'static str,
}

pub fn log_id_to_wire(id: &LogId) -> wire::LogId {
    wire::LogId { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
}

pub fn log_id_from_wire(id: &wire::LogId) -> LogId {
    LogId { leader_id: LeaderId::new(id.term, id.leader), index: id.index }
}

pub fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        replica: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub fn vote_from_wire(vote: &wire::Vote) -> Vote {
    Vote { leader_id: LeaderId::new(vote.term, vote.replica), committed: vote.committed }
}

pub fn membership_to_wire(membership: &Membership) -> wire::Membership {
    let sets = membership.get_joint_config().iter();
    let voters =
        sets.map(|set| wire::ReplicaSet { replicas: set.iter().copied().collect() }).collect();
    wire::Membership { voters, learners: membership.non_write_voter_ids().collect() }
}

/// Decodes a membership.
///
/// # Errors
/// When there are no voters, more than two voter sets, or an empty set.
pub fn membership_from_wire(membership: &wire::Membership) -> Result<Membership, MissingField> {
    let missing = MissingField { message: "membership", field: "voters" };
    let sets: Vec<BTreeSet<u64>> =
        membership.voters.iter().map(|set| set.replicas.iter().copied().collect()).collect();
    let learners = membership.learners.iter().copied();
    let nodes: BTreeMap<u64, EmptyNode> =
        sets.iter().flatten().copied().chain(learners).map(|id| (id, EmptyNode {})).collect();
    if sets.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(sets, nodes).map_err(|_| missing)
}

/// Encodes a membership with the log id of its entry.
pub fn stored_membership_to_wire(stored: &StoredMembership) -> wire::StoredMembership {
    wire::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_wire),
        membership: Some(membership_to_wire(stored.membership())),
    }
}

/// Decodes a membership with the log id of its entry.
///
/// # Errors
/// As [`membership_from_wire`].
pub fn stored_membership_from_wire(
    stored: &wire::StoredMembership,
) -> Result<StoredMembership, MissingField> {
    let missing = MissingField { message: "stored membership", field: "membership" };
    let membership = membership_from_wire(stored.membership.as_ref().ok_or(missing)?)?;
    Ok(StoredMembership::new(stored.log_id.as_ref().map(log_id_from_wire), membership))
}

/// Encodes the metadata of a snapshot.
pub fn snapshot_meta_to_wire(meta: &SnapshotMeta) -> wire::SnapshotMeta {
    wire::SnapshotMeta {
        last: meta.last_log_id.as_ref().map(log_id_to_wire),
        membership: Some(stored_membership_to_wire(&meta.last_membership)),
    }
}

/// Decodes the metadata of a snapshot.
///
/// # Errors
/// When it has no membership.
pub fn snapshot_meta_from_wire(meta: &wire::SnapshotMeta) -> Result<SnapshotMeta, MissingField> {
    let missing = MissingField { message: "snapshot", field: "membership" };
    Ok(SnapshotMeta {
        last_log_id: meta.last.as_ref().map(log_id_from_wire),
        last_membership: stored_membership_from_wire(meta.membership.as_ref().ok_or(missing)?)?,
    })
}

/// Encodes an entry. The payload's bytes are shared, not copied.
pub fn entry_to_wire(entry: &Entry) -> wire::Entry {
    let crate::Entry { log_id, payload } = entry_to_apply(entry);
    wire::Entry { log_id: Some(log_id), payload: Some(payload) }
}

/// Converts an entry to the form in which a state machine applies it.
pub fn entry_to_apply(entry: &Entry) -> crate::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => wire::entry::Payload::Blank(true),
        EntryPayload::Normal(proposal) => wire::entry::Payload::Normal(proposal.0.clone()),
        EntryPayload::Membership(m) => wire::entry::Payload::Membership(membership_to_wire(m)),
    };
    crate::Entry { log_id: log_id_to_wire(&entry.log_id), payload }
}

/// Decodes an entry.
///
/// # Errors
/// When the log id or the payload is missing, or the membership is invalid.
pub fn entry_from_wire(entry: wire::Entry) -> Result<Entry, MissingField> {
    let id = entry.log_id.ok_or(MissingField { message: "log entry", field: "log id" })?;
    let payload = match entry.payload {
        Some(wire::entry::Payload::Blank(_)) => EntryPayload::Blank,
        Some(wire::entry::Payload::Normal(bytes)) => EntryPayload::Normal(Proposal(bytes)),
        Some(wire::entry::Payload::Membership(membership)) => {
            EntryPayload::Membership(membership_from_wire(&membership)?)
        }
        None => return Err(MissingField { message: "log entry", field: "payload" }),
    };
    Ok(Entry { log_id: log_id_from_wire(&id), payload })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId::new(term, 1 << 32 | 1), index }
    }

    #[test]
    fn entries_round_trip() {
        let joint = Membership::new(
            vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])],
            (1..=5).map(|id| (id, EmptyNode {})).collect::<BTreeMap<_, _>>(),
        );
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal(bytes::Bytes::from_static(b"x"))),
            EntryPayload::Membership(joint.unwrap()),
        ] {
            let entry = Entry { log_id: id(2, 9), payload };
            assert_eq!(entry_from_wire(entry_to_wire(&entry)).unwrap(), entry);
        }
    }

    #[test]
    fn votes_and_snapshot_metadata_round_trip() {
        let vote = Vote::new_committed(3, 7);
        assert_eq!(vote_from_wire(&vote_to_wire(&vote)), vote);
        let members = Membership::new_with_defaults(vec![BTreeSet::from([1])], [2]);
        let meta = SnapshotMeta {
            last_log_id: Some(id(1, 4)),
            last_membership: StoredMembership::new(Some(id(1, 1)), members),
        };
        assert_eq!(snapshot_meta_from_wire(&snapshot_meta_to_wire(&meta)).unwrap(), meta);
    }

    #[test]
    fn errors_name_the_missing_field() {
        let error = entry_from_wire(wire::Entry::default()).unwrap_err();
        assert_eq!(error.to_string(), "a log entry lacks its log id");
        assert!(snapshot_meta_from_wire(&wire::SnapshotMeta::default()).is_err());
    }
}
