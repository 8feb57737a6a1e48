//! A running replica: the openraft handle, the read barrier, membership changes and status.
//!
//! A group's health depends on the last acknowledgement by a majority, not on the leader's view of
//! its own role.

mod disk_barrier;
mod install;
mod liveness;
mod restart;
mod submit;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ForwardToLeader, InitializeError, RaftError};
use openraft::storage::RaftLogStorage as _;
use openraft::{EmptyNode, Raft, RaftMetrics, ReadPolicy, ServerState};
use parking_lot::Mutex;
use ranch_proto::schema::{ApplyProgress, Confirmation, GroupStatus, ReplicaProgress};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};

pub use self::restart::next_era;
pub(super) use self::submit::WriteResult;
use super::apply_lag::ApplyLag;
use super::barrier::{Barrier, Leadership};
use super::distances::Distances;
use super::election_timer::ElectionTimer;
use super::heartbeats::SLEEP_LEASES;
use super::members::{Members, Network};
use super::options::CoreOptions;
use super::pending_proposals::{PendingProposals, scope_hash};
use super::readiness::FailedTransfers;
use super::retention::{Retention, RetentionLimits, first_index, replicated_to_all};
use crate::applied_position::AppliedPosition;
use crate::log::{GroupLog, GroupLogReader, LatestVote};
use crate::state_adapter::StateAdapter;
use crate::state_machine::StateMachine;
use crate::types::TypeConfig;

/// Minimum number of entries to purge before a learner is added. If the log is shorter, a new
/// learner receives the log instead of a snapshot.
const LEARNER_PURGE_MIN: u64 = 64;

/// The openraft handle of a group.
pub type RaftHandle<M> = Raft<TypeConfig, StateAdapter<M>>;

/// Why a group cannot run or change its members.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// openraft cannot start or has stopped, for example after an error of its storage.
    #[error("group {group} cannot run: {detail}")]
    Fatal { group: GroupId, detail: String },
    /// openraft rejected a membership change. A retry may succeed.
    #[error("cannot change the members of group {group} now: {detail}")]
    Members { group: GroupId, detail: String },
}

/// A running replica of the state machine `M`. Cheap to clone.
pub struct Core<M: StateMachine>(Arc<Parts<M>>);

impl<M: StateMachine> Clone for Core<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: StateMachine> Deref for Core<M> {
    type Target = Parts<M>;

    fn deref(&self) -> &Parts<M> {
        &self.0
    }
}

/// What the clones of a [`Core`] share. Each Raft message takes a clone.
pub struct Parts<M: StateMachine> {
    group: GroupId,
    replica: ReplicaId,
    may_sleep: bool,
    raft: RaftHandle<M>,
    /// For checks of each request. `RaftHandle::metrics` would clone a receiver each time.
    watched_metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    latest_vote: LatestVote,
    barrier: Barrier,
    pending: Arc<PendingProposals>,
    election_timer: ElectionTimer,
    distances: Distances,
    apply_lag: Mutex<ApplyLag>,
    failed_transfers: FailedTransfers,
    log: GroupLogReader,
    applied: Arc<AppliedPosition>,
    members: Arc<dyn Members>,
    /// Closed while a snapshot is installed.
    append_gate: tokio::sync::RwLock<()>,
}

impl<M: StateMachine> Core<M> {
    /// Builds the replica from its stores. It is idle until [`Core::run`] is called.
    ///
    /// # Errors
    /// When the stores cannot be read.
    pub async fn build(
        options: &CoreOptions,
        mut log: GroupLog,
        machine: M,
        network: impl Network<M>,
    ) -> Result<Self, GroupError> {
        let CoreOptions { group, replica, may_sleep, .. } = *options;
        let config = Arc::clone(&options.config);
        let latest_vote = log.latest_vote();
        let followers = network.clone();
        let applied = Arc::clone(machine.position());
        let reader = log.get_log_reader().await;
        let state = StateAdapter { machine, log: reader.clone() };
        let built = Raft::build(replica.0, config, network, log, state).await;
        let raft = built.map_err(|fatal| GroupError::Fatal { group, detail: fatal.to_string() })?;
        let pending = Arc::<PendingProposals>::default();
        let members: Arc<dyn Members> = Arc::new(followers.clone());
        let leadership = Leadership::new(options, raft.metrics(), &latest_vote, &pending, &members);
        let barrier = Barrier::start(group, leadership, followers, Arc::clone(&applied));
        Ok(Self(Arc::new(Parts {
            group,
            replica,
            may_sleep,
            watched_metrics: raft.metrics(),
            raft,
            latest_vote,
            barrier,
            pending,
            election_timer: ElectionTimer::default(),
            distances: Distances::default(),
            apply_lag: Mutex::default(),
            failed_transfers: FailedTransfers::default(),
            log: reader,
            applied,
            members,
            append_gate: tokio::sync::RwLock::default(),
        })))
    }

    /// Starts taking part in elections and replication.
    pub fn run(&self) {
        self.raft.run();
    }

    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// This node's replica of the group.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// openraft's handle, for the node's network services.
    #[must_use]
    pub fn raft(&self) -> &RaftHandle<M> {
        &self.raft
    }

    /// A copy of openraft's current metrics. A reference would block openraft's core.
    #[must_use]
    pub fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Whether this replica leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.watched_metrics.borrow_watched().state == ServerState::Leader
    }

    /// Whether this replica leads without a majority that follows it. openraft's leader stays in
    /// this role when it loses its majority.
    fn has_lost_majority(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        /// Number of election timeouts without an acknowledgement after which the majority counts
        /// as lost. On a busy machine, heartbeats may be late by a few timeouts.
        const ELECTION_TIMEOUTS: u32 = 4;

        let mut limit = self.lease() * ELECTION_TIMEOUTS;
        if self.members.heartbeats().has_slept_within(limit) {
            limit += self.lease() * SLEEP_LEASES;
        }
        let mut voters = metrics.membership_config.membership().voter_ids();
        metrics.state == ServerState::Leader
            && voters.any(|voter| voter != self.replica.0)
            && acked_ago(metrics).is_none_or(|ago| ago > limit)
    }

    /// The current term and its leader, as far as this replica knows.
    #[must_use]
    pub fn leader(&self) -> (u64, Option<NodeId>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_term, metrics.current_leader.map(|id| ReplicaId(id).node()))
    }

    /// The replica that leads the group, as far as this one knows.
    #[must_use]
    pub fn leading_replica(&self) -> Option<ReplicaId> {
        self.raft.metrics().borrow_watched().current_leader.map(ReplicaId)
    }

    /// Whether a leader has connections to a majority of the voters, without which it cannot commit
    /// entries. Always `true` for other replicas, whose proposals fail with `NotLeader`.
    #[must_use]
    pub fn is_connected_to_majority(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return true;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        voters.iter().all(|voters| {
            let is_connected =
                |id: &&u64| **id == self.replica.0 || self.members.is_connected(ReplicaId(**id));
            voters.iter().filter(is_connected).count() * 2 > voters.len()
        })
    }

    /// How far this replica has applied its log.
    #[must_use]
    pub fn apply_progress(&self) -> ApplyProgress {
        let committed = self.raft.metrics().borrow_watched().local_committed;
        // Reads the state machine's position, because openraft's metrics advance only after all
        // entries that were committed together.
        let applied = self.applied.index();
        let unapplied = committed.map_or(0, |id| id.index.saturating_sub(applied));
        ApplyProgress { applied, unapplied }
    }

    /// The work that a majority has yet to apply. 0 for a replica that cannot commit entries, so
    /// that it rejects commands at once.
    pub(super) fn majority_backlog(&self) -> Duration {
        if !self.is_connected_to_majority() {
            return Duration::ZERO;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return Duration::ZERO;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        self.members.backlogs().of_majority(self.replica, voters)
    }

    /// The other replicas of the group.
    #[must_use]
    pub fn members(&self) -> &dyn Members {
        &*self.members
    }

    pub(super) fn failed_transfers(&self) -> &FailedTransfers {
        &self.failed_transfers
    }

    pub(super) fn log(&self) -> &GroupLogReader {
        &self.log
    }

    /// The latest vote of this replica.
    #[must_use]
    pub fn latest_vote(&self) -> &LatestVote {
        &self.latest_vote
    }

    /// Waits until this replica's state includes every write acknowledged before the call.
    ///
    /// # Errors
    /// [`ShardError::NotLeader`] when this replica does not lead, and [`ShardError::Unavailable`]
    /// when no majority confirms that it does, or a write with an unknown outcome is undecided.
    pub async fn read_barrier(&self) -> Result<(), ShardError> {
        self.barrier.wait(None, None).await
    }

    /// As [`Core::read_barrier`], for the writes of one [scope](super::Batching::scope). The empty
    /// scope stands for all. If a `confirmation` names enough voters, no follower is asked.
    pub async fn scoped_read_barrier(
        &self,
        scope: &str,
        confirmation: Option<&Confirmation>,
    ) -> Result<(), ShardError> {
        self.barrier.wait((!scope.is_empty()).then(|| scope_hash(scope)), confirmation).await
    }

    /// Confirms leadership by votes and by heartbeats, and applies all committed entries. Unlike
    /// [`Core::read_barrier`], this does not wait for writes with an unknown outcome.
    ///
    /// # Errors
    /// As [`Core::read_barrier`].
    pub async fn confirm_leadership(&self) -> Result<(), ShardError> {
        self.confirm_with(self.barrier.wait_for_committed()).await
    }

    /// As [`Core::confirm_leadership`], but does not wait until the committed entries are applied.
    ///
    /// # Errors
    /// As [`Core::read_barrier`].
    pub async fn confirm_majority(&self) -> Result<(), ShardError> {
        self.confirm_with(self.barrier.wait_for_round()).await
    }

    async fn confirm_with<T>(
        &self,
        votes: impl Future<Output = Result<T, ShardError>>,
    ) -> Result<(), ShardError> {
        self.wake().await;
        // Callers go on to wait for this leader's entries, so its appends must get through too.
        let heartbeats = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        let (confirmed, answered) = tokio::join!(votes, heartbeats);
        confirmed?;
        answered.map(drop).map_err(|_| ShardError::unavailable("no majority answers the leader"))
    }

    /// Creates the group with these members, which include this replica. Does nothing if the group
    /// exists.
    ///
    /// # Errors
    /// When the replica has stopped.
    pub async fn initialize(&self, members: &[ReplicaId]) -> Result<(), GroupError> {
        let members: BTreeSet<u64> = members.iter().map(|replica| replica.0).collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(GroupError::Fatal { group: self.group, detail: error.to_string() }),
        }
    }

    /// Adds a learner without waiting for it to catch up.
    ///
    /// The log is purged first, so that the learner receives a snapshot and the entries after it
    /// instead of a long log. A log is larger, the learner would write all of it twice, and its
    /// transfer has no rate limit.
    ///
    /// # Errors
    /// When another membership change is in progress, or this replica does not lead.
    pub async fn add_learner(&self, replica: ReplicaId) -> Result<(), GroupError> {
        if let Some(upto) = purgeable(&self.metrics()) {
            // If this fails, the learner receives the log.
            let _ = self.raft.trigger().purge_log(upto).await;
        }
        self.wake().await;
        let added = self.raft.add_learner(replica.0, EmptyNode {}, false).await;
        added.map(drop).map_err(|error| self.members_error(&error))
    }

    /// Purges entries whose effects are durable in the state, except those that `limits` or lagging
    /// members need. `is_connected` says whether there is a connection to a node.
    pub async fn purge(
        &self,
        retention: &Retention,
        limits: &RetentionLimits,
        is_connected: impl Fn(NodeId) -> bool,
    ) {
        let now = Instant::now();
        retention.excuse(|member| self.members.backlogs().is_recovering(member, now));
        let upto = retention.purge_index(&self.metrics(), limits, is_connected, now);
        if let Some(upto) = upto {
            // Fails only if the replica has stopped, which `stopped` reports.
            let _ = self.raft.trigger().purge_log(upto).await;
        }
    }

    /// Makes exactly `voters` the voters. Previous voters become learners if `retain` is set, and
    /// are removed otherwise.
    ///
    /// # Errors
    /// When another membership change is in progress, or this replica does not lead.
    pub async fn set_voters(&self, voters: BTreeSet<u64>, retain: bool) -> Result<(), GroupError> {
        self.wake().await;
        // A membership has at most two voter sets. openraft would add a third to an unfinished
        // change, so that change is completed first.
        let current = self.metrics().membership_config;
        if let [old, new] = &current.get_joint_config()[..]
            && voters != *old
            && voters != *new
        {
            let completed = self.raft.change_membership(new.clone(), true).await;
            completed.map_err(|error| self.members_error(&error))?;
        }
        let changed = self.raft.change_membership(voters, retain).await;
        changed.map(drop).map_err(|error| self.members_error(&error))
    }

    /// Removes learners.
    ///
    /// # Errors
    /// When another membership change is in progress, or this replica does not lead.
    pub async fn remove_learners(&self, learners: BTreeSet<u64>) -> Result<(), GroupError> {
        self.wake().await;
        let change = openraft::ChangeMembers::RemoveNodes(learners);
        let changed = self.raft.change_membership(change, false).await;
        changed.map(drop).map_err(|error| self.members_error(&error))
    }

    fn members_error(&self, error: &impl std::fmt::Display) -> GroupError {
        GroupError::Members { group: self.group, detail: error.to_string() }
    }

    /// Waits until this replica stops without [`Core::shutdown`], and returns the error that
    /// caused it.
    pub async fn stopped(&self) -> String {
        // The vote changes rarely, and its channel ends with openraft's core.
        let mut vote = self.raft.watch_vote_progress();
        while vote.changed().await.is_ok() {}
        let fatal = self.metrics().running_state.err();
        fatal.map_or_else(|| "its metrics ended".to_owned(), |fatal| fatal.to_string())
    }

    /// Stops the replica, waiting at most `limit`.
    pub async fn shutdown(&self, limit: Duration) {
        if tokio::time::timeout(limit, self.raft.shutdown()).await.is_err() {
            tracing::warn!(group = %self.group, "the group did not stop within {limit:?}");
        }
    }

    /// Status of the replica, without the fields that come from its state machine.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        let metrics = self.metrics();
        let members = metrics.membership_config.membership();
        let state = match (&metrics.running_state, metrics.state) {
            (Err(_), _) => "stopped",
            (Ok(()), ServerState::Leader) => "leader",
            (Ok(()), ServerState::Candidate) => "candidate",
            (Ok(()), ServerState::Learner) => "learner",
            (Ok(()), _) => "follower",
        };
        let progress =
            metrics.replication.iter().flatten().map(|(replica, matched)| ReplicaProgress {
                replica: *replica,
                matched: matched.as_ref().map_or(0, |id| id.index),
            });
        let applied = metrics.last_applied.as_ref().map_or(0, |id| id.index);
        let committed = metrics.local_committed.as_ref().map_or(0, |id| id.index);
        let committed_sets = metrics.committed_membership_config.membership().get_joint_config();
        let voter_sets = members.get_joint_config().iter().chain(committed_sets);
        GroupStatus {
            group: self.group.0,
            replica: self.replica.0,
            state: state.to_owned(),
            term: metrics.current_term,
            leader: metrics.current_leader.map_or(0, |id| ReplicaId(id).node().0),
            last_index: metrics.last_log_index.unwrap_or(0),
            applied,
            backlog: Some(committed.saturating_sub(applied)),
            late_ms: self.apply_lag.lock().late_for(Instant::now()).as_millis() as u64,
            purged: metrics.purged.as_ref().map_or(0, |id| id.index),
            voters: members.voter_ids().collect(),
            effective_voters: voter_sets.map(|voters| voters.len() as u32).min(),
            learners: members.non_write_voter_ids().collect(),
            progress: progress.collect(),
            // Without connections the majority is lost, even if its last acknowledgement is recent.
            lost_majority: self.has_lost_majority(&metrics) || !self.is_connected_to_majority(),
            acked_ms_ago: acked_ago(&metrics).map(|ago| ago.as_millis() as u64),
            ..GroupStatus::default()
        }
    }
}

/// Time since a majority last acknowledged this leader. While there are no writes, heartbeats are
/// acknowledged.
fn acked_ago(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    use openraft::Instant as _;

    metrics.last_quorum_acked.map(|at| at.into_inner().elapsed())
}

/// Converts openraft's error for requests to a replica that does not lead.
fn not_leader(forward: &ForwardToLeader<TypeConfig>, term: u64) -> ShardError {
    ShardError::NotLeader { leader: forward.leader_id.map(|id| ReplicaId(id).node()), term }
}

/// Index of the last entry that no member needs, because all of them have it and its effects are
/// durable in the state. `None` for fewer than [`LEARNER_PURGE_MIN`] entries.
fn purgeable(metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    metrics.replication.as_ref()?;
    let upto = replicated_to_all(metrics, |_| None)?;
    (upto >= first_index(metrics) + LEARNER_PURGE_MIN).then_some(upto)
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;

    #[test]
    fn entries_that_all_members_have_are_purgeable() {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        assert_eq!(purgeable(&metrics), None, "no state is durable");
        metrics.snapshot = Some(log_id::<TypeConfig>(1, 1, 900));
        assert_eq!(purgeable(&metrics), None, "this replica does not lead");
        metrics.replication = Some([].into());
        assert_eq!(purgeable(&metrics), Some(900), "this replica is the only member");
        let matching = [
            (1, Some(log_id::<TypeConfig>(1, 1, 950))),
            (2, Some(log_id::<TypeConfig>(1, 1, 800))),
        ];
        metrics.replication = Some(matching.into());
        assert_eq!(purgeable(&metrics), Some(800), "another member lags");
        metrics.purged = Some(log_id::<TypeConfig>(1, 1, 780));
        assert_eq!(purgeable(&metrics), None, "too few entries");
        metrics.replication = Some([(2, None)].into());
        assert_eq!(purgeable(&metrics), None, "a member has no entries yet");
    }
}
