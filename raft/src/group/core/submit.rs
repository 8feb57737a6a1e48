//! Submits entries to openraft in such a way that no entry takes effect after a read has missed it.

use std::pin::pin;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResponse;
use ranch_proto::timeline::SharedTimeline;
use ranch_proto::{ReplicaId, ShardError};

use super::{Core, not_leader};
use crate::group::pending_proposals::PendingWrite;
use crate::responder::Responder;
use crate::state_machine::StateMachine;
use crate::types::{LeaderId, Proposal, TypeConfig};

/// Interval at which a waiting command checks whether this replica still leads. Watching the
/// metrics instead would wake every waiting command for every entry.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(in crate::group) type WriteResult = Result<ClientWriteResponse<TypeConfig>, ShardError>;

impl<M: StateMachine> Core<M> {
    /// Proposes an entry with these writes, unless one of them has expired. The returned future
    /// resolves when the entry is applied here, and must be polled until then.
    ///
    /// The entry is bound to the leadership that this replica had before the expiry was checked. So
    /// however long it waits for openraft, no later leadership of this replica appends it. It is
    /// also encoded in that leadership, so its clock is read after the clocks of all earlier
    /// entries.
    pub(in crate::group) async fn submit(
        &self,
        encode: Box<dyn FnOnce() -> Proposal + Send + '_>,
        writes: Vec<PendingWrite>,
        timelines: Vec<SharedTimeline>,
    ) -> Result<impl Future<Output = WriteResult> + use<M>, ShardError> {
        let (leader, index_min) = self.next_entry()?;
        let entry = encode();
        let pending = self.pending.add(leader, index_min, writes);
        let pending = pending.ok_or_else(|| ShardError::unavailable("a command has expired"))?;
        let (responder, result) = Responder::new(timelines);
        let submitted = self.raft.write(entry).with_leader(leader).responder(responder).await;
        submitted.map_err(|fatal| unknown(format!("the replica has stopped: {fatal}")))?;
        let raft = self.raft.clone();
        Ok(async move {
            let result = match result.await {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                    Err(not_leader(&forward, raft.metrics().borrow_watched().current_term))
                }
                Ok(Err(error)) => return Err(unknown(error.to_string())),
                Err(_) => return Err(unknown("the replica stopped before it answered".to_owned())),
            };
            pending.settle();
            result
        })
    }

    /// Lets a command `wait` for something before its proposal.
    ///
    /// # Errors
    /// [`ShardError::NotLeader`] soon after this replica has stopped leading.
    pub async fn while_leading<T>(&self, wait: impl Future<Output = T>) -> Result<T, ShardError> {
        let mut wait = pin!(wait);
        loop {
            if let Ok(done) = tokio::time::timeout(LEADER_CHECK_INTERVAL, &mut wait).await {
                return Ok(done);
            }
            self.next_entry()?;
        }
    }

    /// The leadership of this replica, and the lowest index that its next entry can get.
    pub(in crate::group) fn next_entry(&self) -> Result<(LeaderId, u64), ShardError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader {
            return Ok((metrics.vote.leader_id, metrics.last_log_index.map_or(0, |last| last + 1)));
        }
        let leader = metrics.current_leader.map(|id| ReplicaId(id).node());
        Err(ShardError::NotLeader { leader, term: metrics.current_term })
    }
}

fn unknown(detail: String) -> ShardError {
    ShardError::Unknown { detail }
}
