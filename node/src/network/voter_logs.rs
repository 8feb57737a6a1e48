//! Spares a new leader the search for the end of a voter's log.
//!
//! A new leader first sends the entries that follow its own log. If a follower lacks earlier ones,
//! openraft searches by bisection, unless the conflict comes with a hint. Each probe takes a round
//! trip, and the leader commits nothing meanwhile. Replies to appends carry no hint, but a voter
//! names its last entry with its vote. openraft verifies a hint before it counts any entry.

use openraft::raft::{ConflictHint, VoteResponse};
use parking_lot::Mutex;
use ranch_proto::ReplicaId;
use ranch_raft::types::{LeaderId, LogId, TypeConfig};
use rustc_hash::FxHashMap;

/// The logs of the replicas that have voted for this one.
#[derive(Default)]
pub(super) struct VoterLogs(Mutex<FxHashMap<ReplicaId, VoterLog>>);

struct VoterLog {
    /// The leadership for which the replica has voted.
    leader: LeaderId,
    last: Option<LogId>,
}

impl VoterLogs {
    /// Records the response to a vote request. After a pre-vote or a refusal, the replica may still
    /// accept entries from an earlier leader, so its log is unknown.
    pub(super) fn record(&self, voter: ReplicaId, response: &VoteResponse<TypeConfig>) {
        if response.vote_granted {
            let log = VoterLog { leader: response.vote.leader_id, last: response.last_log_id };
            self.0.lock().insert(voter, log);
        }
    }

    /// The hint for the first conflict that a replica reports to the leader it has voted for.
    pub(super) fn take_hint(
        &self,
        replica: ReplicaId,
        leader: LeaderId,
    ) -> Option<ConflictHint<TypeConfig>> {
        let log = self.0.lock().remove(&replica).filter(|log| log.leader == leader)?;
        Some(ConflictHint::new(log.last.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;
    use ranch_raft::types::Vote;

    use super::*;

    const VOTER: ReplicaId = ReplicaId(2);

    /// The logs after an election in term 5, in which the voter's last entry is 95.
    fn after_vote(granted: bool) -> VoterLogs {
        let (logs, last) = (VoterLogs::default(), log_id::<TypeConfig>(4, 1, 95));
        logs.record(VOTER, &VoteResponse::new(Vote::new(5, 1), Some(last), granted));
        logs
    }

    fn hinted_index(logs: &VoterLogs, term: u64) -> Option<u64> {
        logs.take_hint(VOTER, Vote::new(term, 1).leader_id).map(|hint| hint.log_ids[0].index)
    }

    #[test]
    fn only_the_first_conflict_gets_a_hint() {
        let logs = after_vote(true);
        assert_eq!([hinted_index(&logs, 5), hinted_index(&logs, 5)], [Some(95), None]);
    }

    #[test]
    fn a_log_is_unknown_after_a_refusal_or_in_another_term() {
        assert_eq!(hinted_index(&after_vote(false), 5), None);
        assert_eq!(hinted_index(&after_vote(true), 6), None);
    }
}
