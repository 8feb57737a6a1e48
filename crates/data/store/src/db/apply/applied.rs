//! The applied row of a group: the id of the last applied entry, and the membership at that entry.

use prost::Message as _;
use ranch_proto::schema::{Membership, SnapshotMeta, StoredMembership};

use crate::error::StateError;

/// Version of the applied row.
const APPLIED_VERSION: u8 = 1;

/// The metadata of a group that has applied no entry.
pub(crate) fn nothing_applied() -> SnapshotMeta {
    let membership = StoredMembership { log_id: None, membership: Some(Membership::default()) };
    SnapshotMeta { last: None, membership: Some(membership) }
}

/// Encodes the applied row: a version byte, then the message.
pub(crate) fn encode_applied(applied: &SnapshotMeta) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + applied.encoded_len());
    row.push(APPLIED_VERSION);
    // Encoding fails only when the buffer is full, and a Vec grows.
    let _ = applied.encode(&mut row);
    row
}

pub(crate) fn decode_applied(row: &[u8]) -> Result<SnapshotMeta, StateError> {
    let applied = match row.split_first() {
        Some((&APPLIED_VERSION, message)) => SnapshotMeta::decode(message).ok(),
        _ => None,
    };
    let has_valid_members = |applied: &SnapshotMeta| {
        members(applied).is_some_and(|all| all.voters.iter().all(|set| !set.replicas.is_empty()))
    };
    applied.filter(has_valid_members).ok_or(StateError::Row { what: "applied" })
}

pub(crate) fn members(applied: &SnapshotMeta) -> Option<&Membership> {
    applied.membership.as_ref()?.membership.as_ref()
}

/// Index of the last applied entry; `None` before the first, whose index is 0.
pub(crate) fn last_index(applied: &SnapshotMeta) -> Option<u64> {
    applied.last.map(|id| id.index)
}
