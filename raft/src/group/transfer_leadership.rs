//! Transfers the leadership of a group to another replica, without an interruption for clients.
//!
//! Once openraft has begun a transfer, it rejects all writes and does not resume, even if the
//! target lacks entries and never takes over. Therefore proposals are paused first, and openraft is
//! asked only after the target has all entries. The pause begins only after the target has shown
//! that it will be short ([`super::readiness`]). If the target still does not take over, the
//! followers elect a leader, because openraft also stops sending heartbeats. The timeouts are those
//! for a LAN, and follow the distance of the target.

use std::time::{Duration, Instant};

use openraft::ServerState;
use ranch_platform::round_trip::stretch;
use ranch_proto::{GroupId, ReplicaId};

use super::core::Core;
use super::proposal_pause::ProposalPause;
use super::readiness::{RECEIVE_TIME_MAX, Urgency, matched};
use crate::state_machine::StateMachine;

/// Maximum time for the target to receive all entries while proposals are paused, plus two round
/// trips.
const CATCH_UP_TIMEOUT: Duration = RECEIVE_TIME_MAX.saturating_mul(2);
/// Maximum time that an optional transfer waits for long operations. None can begin meanwhile.
const OPTIONAL_QUIESCE_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum time that proposals stay paused after the transfer has begun. An election takes less.
const PAUSE_AFTER_TRANSFER_MAX: Duration = Duration::from_millis(100);
/// Maximum additional time until there is another leader. If the target does not take over, this
/// takes an election.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Why leadership was not transferred.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("this replica does not lead group {group}")]
    NotLeader { group: GroupId },
    /// The target is not a voter.
    #[error("node {} does not vote in group {group}", to.node())]
    NotVoter { group: GroupId, to: ReplicaId },
    /// A membership change or another transfer is in progress.
    #[error("the members or the leader of group {group} are changing; try again in a moment")]
    Busy { group: GroupId },
    /// An optional transfer interrupts no long operation.
    #[error("group {group} is running a bulk operation; try again when it has finished")]
    RunningOperation { group: GroupId },
    /// The target would take too long to receive or apply its entries.
    #[error(
        "node {} is {entries} entries behind in group {group}; try again when it has caught up",
        to.node()
    )]
    Lagging {
        group: GroupId,
        to: ReplicaId,
        /// Number of entries that it lacks.
        entries: u64,
    },
    /// The target's node is catching up, possibly in another group.
    #[error("node {} is catching up; try again when it has finished", to.node())]
    NodeLagging { to: ReplicaId },
    /// The target answers no heartbeats.
    #[error("node {} does not answer the leader of group {group}", to.node())]
    Silent { group: GroupId, to: ReplicaId },
    /// A transfer to the target has failed recently.
    #[error("node {} has just failed to take over group {group}; try again in a moment", to.node())]
    BackingOff { group: GroupId, to: ReplicaId },
    /// The target did not become the leader.
    #[error("node {} did not take over group {group} in time", to.node())]
    TimedOut { group: GroupId, to: ReplicaId },
}

/// Transfers leadership to `to`, and returns when this replica knows that `to` leads.
pub(super) async fn transfer_leadership<Guard>(
    core: &Core<impl StateMachine>,
    proposals: &ProposalPause,
    quiesce: impl Future<Output = Guard>,
    to: ReplicaId,
    urgency: Urgency,
) -> Result<(), TransferError> {
    check_target(core, to)?;
    let allowance = core.allowance(urgency).await;
    let is_ready = core.check_successor(to, urgency, allowance).await;
    // If another replica leads by now, that is the better answer.
    check_target(core, to).and(is_ready)?;
    core.failed_transfers().record(to, Instant::now());
    let transferred = async {
        let _quiesced = if urgency == Urgency::Optional {
            let paused = tokio::time::timeout(OPTIONAL_QUIESCE_TIMEOUT, quiesce).await;
            paused.map_err(|_| TransferError::RunningOperation { group: core.group() })?
        } else {
            quiesce.await
        };
        pause_and_transfer(core, proposals, to, allowance).await
    };
    transferred
        .await
        .inspect(|()| core.failed_transfers().forget(to))
        .inspect_err(|_| core.failed_transfers().restart_wait(to, Instant::now()))
}

async fn pause_and_transfer(
    core: &Core<impl StateMachine>,
    proposals: &ProposalPause,
    to: ReplicaId,
    allowance: Duration,
) -> Result<(), TransferError> {
    let group = core.group();
    let pause = proposals.begin().ok_or(TransferError::Busy { group })?;
    let limit = CATCH_UP_TIMEOUT + 2 * core.round_trip_with(to) + allowance;
    let caught_up = tokio::time::timeout(limit, async {
        pause.drained().await;
        has_all_entries(core, to).await
    });
    if !caught_up.await.unwrap_or(false) {
        return Err(core.lagging(to));
    }
    check_target(core, to)?;
    let timed_out = TransferError::TimedOut { group, to };
    core.raft().trigger().transfer_leader(to.0).await.map_err(|_| timed_out.clone())?;
    let to_target = core.members().round_trip_max(to).unwrap_or_default();
    let round_trip = to_target.max(core.majority_round_trip_max());
    let mut leader = next_leader(core, stretch(PAUSE_AFTER_TRANSFER_MAX, round_trip)).await;
    drop(pause);
    if leader.is_none() {
        leader = next_leader(core, stretch(NEXT_LEADER_TIMEOUT, round_trip)).await;
    }
    if leader == Some(to.0) { Ok(()) } else { Err(timed_out) }
}

/// Waits until `to` has all entries and this replica has applied them.
async fn has_all_entries(core: &Core<impl StateMachine>, to: ReplicaId) -> bool {
    let wait = core.raft().wait(None);
    let caught_up = wait.metrics(
        |now| {
            let applied = now.last_applied.as_ref().map(|id| id.index);
            matched(now, to) >= now.last_log_index && applied == now.last_log_index
        },
        "the next leader to have all entries",
    );
    caught_up.await.is_ok()
}

/// Waits until this replica follows another leader, and returns that leader.
async fn next_leader(core: &Core<impl StateMachine>, timeout: Duration) -> Option<u64> {
    let wait = core.raft().wait(Some(timeout));
    let changed = wait.metrics(
        |now| now.state != ServerState::Leader && now.current_leader.is_some(),
        "the next leader",
    );
    changed.await.ok()?.current_leader
}

/// Checks that this replica leads and that `to` can be the next leader.
fn check_target(core: &Core<impl StateMachine>, to: ReplicaId) -> Result<(), TransferError> {
    let group = core.group();
    let metrics = core.metrics();
    if metrics.state != ServerState::Leader {
        return Err(TransferError::NotLeader { group });
    }
    let membership = metrics.membership_config.membership();
    if membership.get_joint_config().len() > 1 {
        return Err(TransferError::Busy { group });
    }
    if membership.voter_ids().any(|id| id == to.0) {
        return Ok(());
    }
    Err(TransferError::NotVoter { group, to })
}
