//! Restarts a group that has lost its majority from one replica. See docs/decisions/036.
//!
//! The replica receives entries as if from the leader of a much later term. The first entry makes
//! this replica the only voter. openraft's followers use a membership as soon as it is in their
//! log, without checking who could have committed it. So the replica elects itself, and commits its
//! whole log.
//!
//! The restart begins a new *era* of terms. A replica that sees a higher term adopts it. If the
//! lost replicas did so, their majority could elect a leader who overwrites the new history. So no
//! replica answers a message from an earlier era.

use std::collections::BTreeSet;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId as _;

use super::{Core, GroupError};
use crate::state_machine::StateMachine;
use crate::types::{Entry, LeaderId, LogId, Membership, Proposal, Vote};

/// Number of terms in an era: more than a group can use by elections.
const ERA_TERMS: u64 = 1_000_000_000;
/// The leader id in the entries of a restart. No replica has this id.
const NO_REPLICA: u64 = 0;

/// The first term of the era that follows the era of `term`.
#[must_use]
pub fn next_era(term: u64) -> u64 {
    (term / ERA_TERMS + 1) * ERA_TERMS
}

impl<M: StateMachine> Core<M> {
    /// The term of this replica's latest vote.
    #[must_use]
    pub fn vote_term(&self) -> u64 {
        self.latest_vote.latest().map_or(0, |vote| vote.leader_id.term)
    }

    /// Whether the group has restarted since this term.
    #[must_use]
    pub fn has_restarted_since(&self, term: u64) -> bool {
        term / ERA_TERMS < self.vote_term() / ERA_TERMS
    }

    /// Makes this replica the only voter, from `term` on or later. `commands` are encoded entries
    /// that precede all further entries. They reach the disk together with the membership.
    ///
    /// `last` must be the last entry of the log, and the other voters must be unable to elect a
    /// leader ever again.
    pub async fn restart_alone(
        &self,
        last: Option<LogId>,
        term: u64,
        commands: Vec<Bytes>,
    ) -> Result<(), GroupError> {
        let leader_id = LeaderId::new(term.max(self.vote_term() + 1), NO_REPLICA);
        let alone = Membership::new_with_defaults(vec![BTreeSet::from([self.replica.0])], []);
        let commands = commands.into_iter().map(Proposal).map(EntryPayload::Normal);
        let payloads = std::iter::once(EntryPayload::Membership(alone)).chain(commands);
        let entries = (last.map_or(0, |last| last.index + 1)..)
            .zip(payloads)
            .map(|(index, payload)| Entry { log_id: LogId { leader_id, index }, payload });
        let request = AppendEntriesRequest {
            vote: Vote { leader_id, committed: true },
            prev_log_id: last,
            entries: entries.collect(),
            leader_commit: None,
        };
        match self.raft.append_entries(request).await {
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => return Err(self.members_error(&refusal)),
            Err(error) => return Err(self.members_error(&error)),
        }
        self.raft.trigger().elect(false).await.map_err(|error| self.members_error(&error))
    }
}
