//! Spares a new leader the search for the end of each follower's log.
//!
//! openraft finds that end by bisection. Each probe takes a round trip and carries up to 1 MiB of
//! entries, and the leader commits nothing meanwhile. But a voter names its last entry with its
//! vote, which it stores after that entry. So the probes before this entry need not be sent.

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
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
    /// An entry that both logs have.
    last: LogId,
    /// The latest answer to a probe that was not sent.
    answered: Option<LogId>,
}

impl VoterLogs {
    /// Records the response to a request for a vote. It must not be a pre-vote, which stores
    /// nothing.
    pub(super) fn record(
        &self,
        voter: ReplicaId,
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) {
        // Of two logs whose last entries have the same leader, the longer contains the shorter.
        if let (Some(own), Some(last)) = (request.last_log_id, response.last_log_id)
            && response.vote_granted
            && response.vote == request.vote
            && own.leader_id == last.leader_id
            && own.index >= last.index
        {
            let leader = request.vote.leader_id;
            self.0.lock().insert(voter, VoterLog { leader, last, answered: None });
        }
    }

    /// Returns the entry up to which the replica's log matches, if that answers the append.
    /// Otherwise, removes the entries that the replica has from the append, which must be sent.
    ///
    /// The answer accepts none of the entries. If it did, openraft would count it as a confirmation
    /// of the leader, on which reads rely. For the same reason, an answer must be the only one of
    /// its stream. This holds because openraft sends each probe in a stream of its own, and begins
    /// no longer stream before the end of the matching entries.
    pub(super) fn answer_or_shorten(
        &self,
        replica: ReplicaId,
        append: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Option<LogId> {
        let mut logs = self.0.lock();
        let log = logs.get_mut(&replica).filter(|log| log.leader == append.vote.leader_id)?;
        if append.entries.is_empty() || append.prev_log_id >= Some(log.last) {
            return None;
        }
        if append.prev_log_id > log.answered {
            log.answered = append.prev_log_id;
            return log.answered;
        }
        // The bisection makes no progress by itself in its last few entries.
        let known = append.entries.partition_point(|entry| entry.log_id <= log.last);
        let last_known = append.entries.drain(..known).next_back();
        append.prev_log_id = last_known.map(|entry| entry.log_id).or(append.prev_log_id);
        None
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::testing::log_id;
    use ranch_raft::types::{Entry, Vote};

    use super::*;

    const VOTER: ReplicaId = ReplicaId(2);

    fn id(term: u64, index: u64) -> LogId {
        log_id::<TypeConfig>(term, 1, index)
    }

    /// The logs after an election in term 5, by a candidate whose last entry is 100 of term 4.
    fn after_vote(last: LogId, granted: bool) -> VoterLogs {
        let (logs, vote) = (VoterLogs::default(), Vote::new(5, 1));
        let request = VoteRequest::new(vote, Some(id(4, 100)));
        logs.record(VOTER, &request, &VoteResponse::new(vote, Some(last), granted));
        logs
    }

    /// The answer to a probe with ten entries after `prev`, and the `prev` that would be sent.
    fn probe(logs: &VoterLogs, term: u64, prev: u64) -> (Option<u64>, u64) {
        let entry = |index| Entry { log_id: id(4, index), payload: EntryPayload::Blank };
        let mut append = AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: Some(id(4, prev)),
            entries: (prev + 1..=prev + 10).map(entry).collect(),
            leader_commit: None,
        };
        let answer = logs.answer_or_shorten(VOTER, &mut append).map(|id| id.index);
        let sent_prev = append.prev_log_id.unwrap().index;
        assert_eq!(sent_prev + append.entries.len() as u64, prev + 10);
        (answer, sent_prev)
    }

    #[test]
    fn only_the_entries_that_a_voter_lacks_are_sent() {
        let logs = after_vote(id(4, 95), true);
        let probes = [48, 88, 88, 95].map(|prev| probe(&logs, 5, prev));
        assert_eq!(probes, [(Some(48), 48), (Some(88), 88), (None, 95), (None, 95)]);
    }

    #[test]
    fn a_log_is_unknown_after_a_refusal_in_another_term_or_if_it_may_diverge() {
        assert_eq!(probe(&after_vote(id(4, 95), false), 5, 48), (None, 48));
        assert_eq!(probe(&after_vote(id(4, 95), true), 6, 48), (None, 48));
        assert_eq!(probe(&after_vote(id(3, 95), true), 5, 48), (None, 48));
    }
}
