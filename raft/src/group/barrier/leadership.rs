//! Confirms that a replica still leads. Only the votes of a majority can do that, checked by the
//! caller of a read or by the leader itself. There is no fallback: if they fail, the read fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use ranch_platform::host;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::schema::Confirmation;
use ranch_proto::{ReplicaId, ShardError};
use tokio::time::{sleep, timeout};

use super::votes::{Followers, VoteCheck, is_majority};
use super::{APPLY_TIMEOUT, not_applied};
use crate::convert::vote_to_wire;
use crate::group::members::Members;
use crate::group::options::CoreOptions;
use crate::group::pending_proposals::PendingProposals;
use crate::log::LatestVote;
use crate::types::{LogId, TypeConfig, Vote};

/// Maximum wait for a majority, in addition to a round trip and to the wait for the nearest
/// followers. A shorter election timeout takes its place, because another replica may lead by then.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(1);

type Metrics = RaftMetrics<TypeConfig>;

/// The state that is needed to confirm that a replica leads.
pub(in crate::group) struct Leadership {
    replica: ReplicaId,
    /// The maximum election timeout.
    lease: Duration,
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    latest_vote: LatestVote,
    pub(super) pending: Arc<PendingProposals>,
    members: Arc<dyn Members>,
    ranking: NodeRanking,
    /// The vote of the last leadership whose first entry this replica has applied, and with it all
    /// writes that earlier leaders acknowledged.
    ready_vote: Mutex<Option<Vote>>,
}

impl Leadership {
    pub(in crate::group) fn new(
        options: &CoreOptions,
        metrics: WatchReceiverOf<TypeConfig, Metrics>,
        latest_vote: &LatestVote,
        pending: &Arc<PendingProposals>,
        members: &Arc<dyn Members>,
    ) -> Self {
        Self {
            replica: options.replica,
            lease: Duration::from_millis(options.config.election_timeout_max),
            metrics,
            latest_vote: latest_vote.clone(),
            pending: Arc::clone(pending),
            members: Arc::clone(members),
            ranking: options.ranking.clone(),
            ready_vote: Mutex::default(),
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

    /// The check for the round with this `number`; `None` if this replica is not a ready leader.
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
        let check = match check {
            Some(check) => check,
            // This future is rare, and each round allocates its own.
            None => Box::pin(self.first_check()).await?,
        };
        let is_followed = tokio::select! {
            biased;
            () = check.run(followers, &self.ranking) => true,
            () = self.wait_for_failure(&check) => false,
        };
        // This replica's own vote is checked last, because it may have changed in the meantime.
        if is_followed && self.latest_vote.latest() == Some(check.leader) {
            return Ok(announced);
        }
        host::reached("the votes do not confirm a leader");
        Err(self.refusal())
    }

    /// Waits until a new leader is ready, and returns the check for its first round. Only then are
    /// its voters known: an earlier leader may have left an uncommitted configuration.
    async fn first_check(&self) -> Result<VoteCheck, ShardError> {
        let is_own = |vote: &Vote| vote.committed && vote.leader_id.node_id == self.replica.0;
        let vote = self.latest_vote.latest().filter(is_own).ok_or_else(|| self.refusal())?;
        let is_own_entry = |id: Option<LogId>| id.is_some_and(|id| id.leader_id == vote.leader_id);
        if !self.leads_until(self.majority_timeout(), |it| is_own_entry(it.local_committed)).await {
            return Err(self.refusal());
        }
        if !self.leads_until(APPLY_TIMEOUT, |it| is_own_entry(it.last_applied)).await {
            return Err(not_applied());
        }
        self.pending.settle_before(vote.leader_id);
        *self.ready_vote.lock() = Some(vote);
        self.vote_check(1).ok_or_else(|| self.refusal())
    }

    /// Returns when a check has taken too long, or this replica no longer leads.
    async fn wait_for_failure(&self, check: &VoteCheck) {
        // Nearly all rounds end within this time, and so need not watch openraft.
        sleep(check.nearest_timeout()).await;
        Box::pin(self.leads_until(self.majority_timeout(), |_| false)).await;
    }

    /// Waits for a condition. `false` after the time `limit`, or if this replica does not lead.
    async fn leads_until(&self, limit: Duration, is_met: impl Fn(&Metrics) -> bool) -> bool {
        let mut metrics = self.metrics.clone();
        let outcome =
            |it: &Metrics| if leads(it) { is_met(it).then_some(true) } else { Some(false) };
        let wait = async {
            loop {
                let outcome = outcome(&metrics.borrow_watched());
                if let Some(outcome) = outcome {
                    return outcome;
                }
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
        };
        timeout(limit, wait).await == Ok(true)
    }

    /// The error for a read that this replica cannot serve.
    fn refusal(&self) -> ShardError {
        let metrics = self.metrics.borrow_watched();
        match &metrics.running_state {
            Err(fatal) => ShardError::unavailable(format!("the replica has stopped: {fatal}")),
            Ok(()) if leads(&metrics) => ShardError::unavailable("no majority confirms the leader"),
            Ok(()) => {
                let leader = metrics.current_leader.map(|id| ReplicaId(id).node());
                ShardError::NotLeader { leader, term: metrics.current_term }
            }
        }
    }

    /// This replica's latest vote, if it belongs to a ready leadership.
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
        leads(&metrics).then(|| inspect(metrics.membership_config.membership().get_joint_config()))
    }

    /// Maximum wait for a majority. It includes a long round trip to the farthest connected voter.
    fn majority_timeout(&self) -> Duration {
        let of_voters = |voters: &[BTreeSet<u64>]| {
            let others = voters.iter().flatten().map(|id| ReplicaId(*id));
            let others = others.filter(|id| *id != self.replica && self.members.is_connected(*id));
            others.filter_map(|id| self.members.round_trip_max(id)).max()
        };
        self.lease.min(MAJORITY_TIMEOUT) + self.with_voters(of_voters).flatten().unwrap_or_default()
    }
}

fn leads(metrics: &Metrics) -> bool {
    metrics.running_state.is_ok() && metrics.state == ServerState::Leader
}
