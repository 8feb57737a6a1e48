//! Heartbeats and election timers of a replica, which the node drives for all groups together.

use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use openraft::{LinearizerOption, ReadPolicy, ServerState};
use ranch_platform::round_trip::stretch;
use ranch_proto::{NodeId, ReplicaId};

use super::{Core, acked_ago};
use crate::group::heartbeats::{HeartbeatTick, LeaderState};
use crate::state_machine::StateMachine;
use crate::types::LogId;

impl<M: StateMachine> Core<M> {
    /// Time after a message of its leader during which a follower refuses to vote for another
    /// candidate.
    #[must_use]
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }

    /// The lease as Ranch applies it: longer than openraft's if the leader is distant, because
    /// each heartbeat waits for the reply to the previous one.
    #[must_use]
    pub fn stretched_lease(&self) -> Duration {
        let to_leader = self.leading_replica().and_then(|id| self.members.round_trip_max(id));
        stretch(self.lease(), to_leader.unwrap_or_else(|| self.majority_round_trip_max()))
    }

    /// Whether openraft's lease has expired, but not the stretched one.
    #[must_use]
    pub fn is_lease_extended(&self) -> bool {
        let age = if self.is_leader() {
            acked_ago(&self.raft.metrics().borrow_watched())
        } else {
            self.election_timer.last_append_age()
        };
        age.is_some_and(|age| (self.lease()..self.stretched_lease()).contains(&age))
    }

    /// The round-trip time to the nearest connected majority, without queues: the time for which an
    /// entry of this replica travels. Takes no lock.
    #[must_use]
    pub fn majority_round_trip(&self) -> Duration {
        self.distances.shortest()
    }

    /// As [`Core::majority_round_trip`], but a long one of the last seconds, for timeouts.
    #[must_use]
    pub fn majority_round_trip_max(&self) -> Duration {
        self.distances.long()
    }

    fn update_distances(&self) {
        let measure = |voter| match ReplicaId(voter) {
            id if id == self.replica => Some((Duration::ZERO, Duration::ZERO)),
            id if !self.members.is_connected(id) => None,
            id => self.members.round_trip(id).zip(self.members.round_trip_max(id)),
        };
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        self.distances.update(metrics.membership_config.membership().get_joint_config(), measure);
    }

    /// Sends a heartbeat if one is due. A group sleeps only while all its members are on `ready`
    /// nodes.
    pub async fn send_heartbeat(&self, tick: HeartbeatTick, ready: &[NodeId]) {
        let Some(leader) = self.leader_state(ready) else { return };
        if self.members.heartbeats().tick(leader, tick, self.lease()) {
            // Fails only if the replica has stopped, which `stopped` reports.
            let _ = self.raft.trigger().heartbeat().await;
        }
    }

    fn leader_state(&self, ready: &[NodeId]) -> Option<LeaderState> {
        let is_connected = self.is_connected_to_majority();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let (last, applied) = (metrics.last_log_index, metrics.last_applied.map(|id| id.index));
        let is_current = |(member, matched): (&u64, &Option<LogId>)| {
            matched.map(|id| id.index) == last && ready.contains(&ReplicaId(*member).node())
        };
        let may_sleep = self.may_sleep
            && applied == last
            && metrics.replication.iter().flatten().all(is_current);
        let mut voters = metrics.membership_config.membership().voter_ids();
        let acked = if voters.all(|voter| voter == self.replica.0) {
            Some(Instant::now())
        } else {
            acked_ago(&metrics).and_then(|ago| Instant::now().checked_sub(ago))
        };
        let (term, progress) = (metrics.current_term, (last, applied));
        let round_trip = self.majority_round_trip();
        let voters = metrics.membership_config.membership().voter_ids().map(ReplicaId);
        let farthest = voters.filter_map(|id| self.members.round_trip_max(id)).max();
        let farthest = farthest.unwrap_or_default();
        Some(LeaderState { term, progress, acked, is_connected, may_sleep, round_trip, farthest })
    }

    /// Wakes a sleeping group and renews its leader's lease, without which openraft accepts no
    /// entry.
    pub(in crate::group) async fn wake(&self) {
        let (heartbeats, lease) = (self.members.heartbeats(), self.lease());
        // Another task may have woken the group, and may still be waiting for the followers.
        let is_waking = || {
            heartbeats.has_slept_within(lease)
                && acked_ago(&self.raft.metrics().borrow_watched()) > Some(lease / 2)
        };
        if heartbeats.wake(Instant::now()) || is_waking() {
            // Takes at most a lease. If it fails, openraft rejects the caller's next request.
            let _ = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        }
    }

    /// If openraft's lease is about to end, waits for the heartbeat that is on its way to a distant
    /// majority. Otherwise openraft would reject the next entry.
    pub(in crate::group) async fn await_lease(&self) {
        let age_max = self.lease() * 7 / 8;
        let age = acked_ago(&self.raft.metrics().borrow_watched());
        if age.is_none_or(|age| (age_max..self.stretched_lease()).contains(&age)) {
            let option = LinearizerOption::new(Some(age_max), true);
            let option = option.with_wait_timeout(2 * self.majority_round_trip_max());
            // Fails at once on a follower. After any failure, openraft rejects the next entry.
            let _ = self.raft.get_read_linearizer(option).await;
        }
    }

    /// Whether the group is asleep or just waking up, as far as this replica knows.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.members.heartbeats().has_slept_within(self.lease())
            || self.election_timer.is_asleep(self.lease())
    }

    /// The time since an append of a leader last arrived.
    #[must_use]
    pub fn last_append_age(&self) -> Option<Duration> {
        self.election_timer.last_append_age()
    }

    /// Records when an append of the current leader arrived, and for how long the group sleeps.
    pub fn record_append(&self, arrived: Instant, sleep: Option<Duration>) {
        self.election_timer.record_append(arrived, sleep);
    }

    /// Stops the election timer while the group has a leader, and starts it otherwise. After the
    /// first call, this must be called several times within each lease.
    pub fn update_timers(&self, now: Instant) {
        let (is_leader, committed, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
            let is_leader = metrics.state == ServerState::Leader;
            (is_leader, index(metrics.local_committed), index(metrics.last_applied))
        };
        if !is_leader {
            self.members.heartbeats().stop();
        }
        self.update_distances();
        self.apply_lag.lock().update(committed, applied, now);
        let term = self.latest_vote.latest().map_or(0, |vote| vote.leader_id.term);
        self.election_timer.record_term(term, is_leader);
        let has_leader = self.election_timer.has_leader(is_leader, self.stretched_lease(), now);
        let may_stand = !has_leader && !self.awaits_election_result();
        // Setting the switch wakes openraft's core, even if nothing changes.
        if self.raft.runtime_config().is_elect_enabled() != may_stand {
            self.raft.runtime_config().elect(may_stand);
        }
    }

    /// Whether this replica has voted in an election that may still succeed. Another election would
    /// abort it.
    #[must_use]
    pub fn awaits_election_result(&self) -> bool {
        let (vote, round_trip) = (self.latest_vote.write(), self.majority_round_trip_max());
        self.election_timer.awaits_result(vote, round_trip, Instant::now())
    }

    /// Whether this replica applies entries so late that another replica should lead.
    #[must_use]
    pub fn is_apply_lagging(&self) -> bool {
        self.apply_lag.lock().is_lagging()
    }

    /// Ends the lease of the group's leader, whose process has ended, so that this replica votes
    /// for another candidate at once. Does nothing if another replica leads.
    pub async fn end_lease(&self, leader: ReplicaId) {
        let vote = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader == Some(leader.0)).then_some(metrics.vote)
        };
        if let Some(vote) = vote {
            // openraft ends the lease of a leader that transfers its leadership. Since the target
            // is not this replica, nothing else happens. It fails only if the replica has stopped.
            let transfer = TransferLeaderRequest::new(vote, leader.0, None);
            let _ = self.raft.handle_transfer_leader(transfer).await;
        }
    }
}
