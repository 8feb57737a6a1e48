//! Confirms that a replica still leads: by the confirmation of a caller, by the votes of its
//! followers, or by openraft's heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::Linearizer;
use openraft::{RaftMetrics, ReadPolicy, ServerState};
use parking_lot::Mutex;
use ranch_proto::node_ranking::NodeRanking;
use ranch_proto::schema::Confirmation;
use ranch_proto::{ReplicaId, ShardError};
use tokio::time::{Instant, timeout};

use super::votes::{Followers, VoteCheck, is_majority};
use super::{APPLY_TIMEOUT, not_applied, stopping};
use crate::convert::vote_to_wire;
use crate::group::core::{RaftHandle, not_leader};
use crate::group::members::Members;
use crate::group::options::GroupOptions;
use crate::group::pending_proposals::PendingProposals;
use crate::log::LatestVote;
use crate::types::{TypeConfig, Vote};

/// Maximum time for a confirmation by heartbeats, in addition to a round trip. After that, the
/// reads fail and try other replicas.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for the votes after all followers are asked, in addition to a round trip. After
/// that, heartbeats are used.
const VOTES_TIMEOUT: Duration = Duration::from_millis(80);
/// Time after a [`VOTES_TIMEOUT`] during which only heartbeats are used, because the followers may
/// always be that slow.
const VOTES_BACKOFF: Duration = Duration::from_secs(1);

/// The state that is needed to confirm that a replica leads.
pub(in crate::group) struct Leadership {
    replica: ReplicaId,
    raft: RaftHandle,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    latest_vote: LatestVote,
    pub(super) pending: Arc<PendingProposals>,
    members: Arc<dyn Members>,
    ranking: NodeRanking,
    /// The vote of the last leadership that openraft has confirmed. This replica has applied all
    /// writes that earlier leaders acknowledged.
    ready_vote: Mutex<Option<Vote>>,
    /// Until this time, rounds use only heartbeats.
    heartbeats_until: Mutex<Option<Instant>>,
}

impl Leadership {
    pub(in crate::group) fn new(
        options: &GroupOptions,
        raft: &RaftHandle,
        latest_vote: &LatestVote,
        pending: &Arc<PendingProposals>,
        members: &Arc<dyn Members>,
    ) -> Self {
        Self {
            replica: options.replica,
            raft: raft.clone(),
            metrics: raft.metrics(),
            latest_vote: latest_vote.clone(),
            pending: Arc::clone(pending),
            members: Arc::clone(members),
            ranking: options.ranking.clone(),
            ready_vote: Mutex::default(),
            heartbeats_until: Mutex::default(),
        }
    }

    /// The highest index that has been announced to followers as committed.
    pub(super) fn announced_commit(&self) -> u64 {
        self.members.announced_commit()
    }

    /// Whether this replica and those that the caller of a read checks are a majority for the
    /// current leadership. A sole voter needs no confirmation.
    pub(super) fn is_confirmed_by(&self, confirmation: Option<&Confirmation>) -> bool {
        let Some(vote) = self.ready_vote() else { return false };
        let confirmation = confirmation.filter(|it| it.leader == Some(vote_to_wire(&vote)));
        let followers = confirmation.map_or(&[][..], |it| &it.replicas[..]);
        self.with_voters(|voters| is_majority(voters, self.replica.0, followers)) == Some(true)
            && self.latest_vote.latest() == Some(vote)
    }

    /// The check for the round with this `number`; `None` if only openraft can confirm the leader.
    pub(super) fn vote_check(&self, number: u64) -> Option<VoteCheck> {
        let (vote, voters) = (self.ready_vote()?, self.with_voters(<[_]>::to_vec)?);
        Some(VoteCheck::new(number, vote, voters, &self.ranking, |id| self.members.round_trip(id)))
    }

    /// Confirms leadership with a majority. Returns the highest index that was announced to
    /// followers as committed before the confirmation.
    pub(super) async fn confirm(
        &self,
        check: Option<VoteCheck>,
        followers: &impl Followers,
    ) -> Result<u64, ShardError> {
        let announced = self.announced_commit();
        if let Some(check) = &check
            && self.confirm_by_votes(check, followers).await
        {
            return Ok(announced);
        }
        // This future is large and rare, and each round allocates its own.
        Box::pin(self.confirm_by_openraft()).await.map(|()| announced)
    }

    /// `false` if no majority follows this leader, or if its answers take too long.
    async fn confirm_by_votes(&self, check: &VoteCheck, followers: &impl Followers) -> bool {
        if self.heartbeats_until.lock().is_some_and(|until| Instant::now() < until) {
            return false;
        }
        let limit = check.nearest_timeout() + self.round_trip_max() + VOTES_TIMEOUT;
        let confirmed = timeout(limit, check.run(followers, &self.ranking)).await;
        if confirmed.is_err() {
            *self.heartbeats_until.lock() = Some(Instant::now() + VOTES_BACKOFF);
        }
        // This replica's own vote is checked last, because it may have changed in the meantime.
        confirmed == Ok(true) && self.latest_vote.latest() == Some(check.leader)
    }

    /// Confirms leadership by heartbeats, and makes a new leadership ready.
    async fn confirm_by_openraft(&self) -> Result<(), ShardError> {
        let before = self.latest_vote.latest();
        let linearizer = self.confirm_by_heartbeats().await?;
        if self.ready_vote().is_some() {
            return Ok(());
        }
        self.wait_until_applied(linearizer).await?;
        // Votes are recorded before they take effect. So a vote for this replica that has not
        // changed during the confirmation is the vote of the confirmed leadership.
        let is_own = |vote: &Vote| vote.committed && vote.leader_id.node_id == self.replica.0;
        if let Some(vote) = before.filter(|it| is_own(it) && self.latest_vote.latest() == before) {
            self.pending.settle_before(vote.leader_id);
            *self.ready_vote.lock() = Some(vote);
        }
        Ok(())
    }

    /// Confirms leadership with a majority, and returns the read index.
    pub(super) async fn confirm_by_heartbeats(&self) -> Result<Linearizer<TypeConfig>, ShardError> {
        let limit = HEARTBEAT_TIMEOUT + self.round_trip_max();
        match timeout(limit, self.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await {
            Ok(Ok(linearizer)) => Ok(linearizer),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                let term = self.metrics.borrow_watched().current_term;
                Err(not_leader(&forward, term))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                Err(ShardError::Unavailable { detail: "no majority confirms the leader".into() })
            }
            Ok(Err(RaftError::Fatal(fatal))) => {
                Err(ShardError::Unavailable { detail: format!("the replica has stopped: {fatal}") })
            }
        }
    }

    /// Waits until the read index is applied here.
    pub(super) async fn wait_until_applied(
        &self,
        linearizer: Linearizer<TypeConfig>,
    ) -> Result<(), ShardError> {
        let applied = timeout(APPLY_TIMEOUT, linearizer.await_ready(&self.raft)).await;
        applied.map_err(|_| not_applied())?.map(drop).map_err(|_| stopping())
    }

    /// The latest vote of this replica, if it is that of a leadership which openraft has confirmed.
    fn ready_vote(&self) -> Option<Vote> {
        let ready = *self.ready_vote.lock();
        ready.filter(|_| self.latest_vote.latest() == ready)
    }

    /// Inspects the voters of the newest configuration known here, as sets that each need a
    /// majority; `None` if this replica does not lead.
    ///
    /// A later leader also needs the votes of a majority of one of these sets, because this replica
    /// has led since then and neighbouring configurations share a majority.
    fn with_voters<T>(&self, inspect: impl FnOnce(&[BTreeSet<u64>]) -> T) -> Option<T> {
        let metrics = self.metrics.borrow_watched();
        let leads = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
        leads.then(|| inspect(metrics.membership_config.membership().get_joint_config()))
    }

    /// A long round trip to the farthest voter that is connected.
    fn round_trip_max(&self) -> Duration {
        let of_voters = |voters: &[BTreeSet<u64>]| {
            let others = voters.iter().flatten().map(|id| ReplicaId(*id));
            let others = others.filter(|id| *id != self.replica && self.members.is_connected(*id));
            others.filter_map(|id| self.members.round_trip_max(id)).max()
        };
        self.with_voters(of_voters).flatten().unwrap_or_default()
    }
}
