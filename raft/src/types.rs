//! openraft's type configuration for all groups, and short names for its types.
//!
//! The payload of a log entry is opaque bytes, which only the state machine decodes. The result of
//! an entry is opaque, too. So one configuration serves all state machines, and the log, the
//! network and most of openraft are compiled once.

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use openraft::alias::{EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};

openraft::declare_raft_types!(
    /// Types of all groups.
    pub TypeConfig:
        D = Proposal,
        R = AnyOutput,
        NodeId = u64,
        Node = openraft::EmptyNode,
        Responder<T> = crate::responder::Responder<T>,
);

/// The [`Output`](crate::StateMachine::Output) of an entry, on its way to the proposer.
pub type AnyOutput = Box<dyn Any + Send + Sync>;

/// An encoded entry for the group's state machine, as proposed by a leader.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Id of an entry: term, leader and index.
pub type LogId = LogIdOf<TypeConfig>;
/// A term and its candidate or leader. Later leaderships are greater.
pub type LeaderId = LeaderIdOf<TypeConfig>;
/// A vote for a candidate. It becomes committed when the candidate is elected.
pub type Vote = VoteOf<TypeConfig>;
/// An entry of a group's log.
pub type Entry = EntryOf<TypeConfig>;
/// A membership with the log id of its entry.
pub type StoredMembership = StoredMembershipOf<TypeConfig>;
/// Last log id and membership of a snapshot.
pub type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
/// The voters and learners of a group.
pub type Membership = openraft::Membership<u64, openraft::EmptyNode>;
