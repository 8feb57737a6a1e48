//! Decides whether a replica is ready to take over the leadership, or to vote. Every planned
//! transfer and every change of voters asks here first. See decision 075.
//!
//! The leader observes the replica while writes continue, so a refusal costs clients nothing. A
//! count of entries would say little: a few of them can take minutes on a slow link.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use openraft::RaftMetrics;
use parking_lot::Mutex;
use ranch_platform::backoff::doubled;
use ranch_proto::ReplicaId;

use super::core::Core;
use super::transfer_leadership::TransferError;
use crate::state_machine::StateMachine;
use crate::types::TypeConfig;

/// Maximum time for a successor to receive the entries that it lacks, plus two round trips.
pub(super) const RECEIVE_TIME_MAX: Duration = Duration::from_millis(100);
/// Maximum time by which a new leader or voter may delay writes, plus a few round trips.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// Maximum commit time for which a planned transfer allows.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(1);
/// Bytes of missing entries above which a replica is refused without a wait.
const MISSING_BYTES_MAX: u64 = 16 << 20;
/// Bytes of missing entries that need no measurement. They take 130 ms at 1 Mbit/s.
const FEW_BYTES: u64 = 16 << 10;
/// Maximum measurements for one transfer, while the entries keep getting larger.
const MEASUREMENTS_MAX: usize = 3;
/// Time between the heartbeats that ask a successor what it has applied.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after a failed transfer at which the failures of its target are forgotten.
const FAILURES_KEPT: Duration = Duration::from_mins(10);

/// How much a transfer is needed, and so what it may risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// This leader can stay indefinitely. The transfer only improves the placement.
    Optional,
    /// This leader must go, but can serve until a successor is ready.
    Planned,
    /// This leader is stopping or cannot serve, so any successor with all entries is better.
    Immediate,
}

impl Urgency {
    /// The wait after a number of consecutive failures.
    fn back_off(self, failures: u32) -> Duration {
        let (first_s, longest_s) = match self {
            Self::Optional => (4, 60),
            Self::Planned => (1, 4),
            Self::Immediate => (0, 0),
        };
        let times = failures.saturating_sub(1);
        doubled(Duration::from_secs(first_s), times, Duration::from_secs(longest_s))
    }
}

/// The transfers that have delayed writes in vain: their number and the latest time, by target.
/// They outlast a term, because a failed transfer can cause an election.
#[derive(Debug, Default)]
pub(super) struct FailedTransfers(Mutex<BTreeMap<ReplicaId, (u32, Instant)>>);

impl FailedTransfers {
    /// Counts a transfer as failed until [`Self::forget`] is called, even if it is cancelled.
    pub(super) fn record(&self, to: ReplicaId, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, (_, at)| now - *at < FAILURES_KEPT);
        let failures = all.get(&to).map_or(0, |(failures, _)| *failures);
        all.insert(to, (failures.saturating_add(1), now));
    }

    /// Counts the wait from the end of a failed transfer, however long that took.
    pub(super) fn restart_wait(&self, to: ReplicaId, now: Instant) {
        self.0.lock().entry(to).and_modify(|(_, at)| *at = now);
    }

    pub(super) fn forget(&self, to: ReplicaId) {
        self.0.lock().remove(&to);
    }

    fn must_wait(&self, to: ReplicaId, urgency: Urgency, now: Instant) -> bool {
        self.0.lock().get(&to).is_some_and(|(failures, at)| now - *at < urgency.back_off(*failures))
    }
}

impl<M: StateMachine> Core<M> {
    /// Whether writes would stay fast if they needed this member's vote: it is connected, and
    /// promptly receives all committed entries. Waits briefly for these.
    pub async fn is_prompt(&self, member: ReplicaId) -> bool {
        let committed = self.metrics().local_committed.map_or(0, |id| id.index);
        let limit = DELAY_MAX + self.round_trip_with(member);
        member == self.replica()
            || (self.members().is_connected(member)
                && self.receives(member, committed, limit).await)
    }

    /// Extra time for each step of a transfer. If all writes are slow, as on slow disks, no
    /// successor can be prompt, but a planned transfer must still finish.
    pub(super) async fn allowance(&self, urgency: Urgency) -> Duration {
        if urgency != Urgency::Planned {
            return Duration::ZERO;
        }
        let (began, last) = (Instant::now(), self.metrics().last_log_index);
        let wait = self.raft().wait(Some(COMMIT_TIME_MAX));
        // After a timeout, the maximum applies.
        let _ = wait.applied_index_at_least(last, "the last entry").await;
        2 * began.elapsed().min(COMMIT_TIME_MAX)
    }

    /// Returns when `to` has shown that it can take over promptly.
    pub(super) async fn check_successor(
        &self,
        to: ReplicaId,
        urgency: Urgency,
        allowance: Duration,
    ) -> Result<(), TransferError> {
        let group = self.group();
        if self.failed_transfers().must_wait(to, urgency, Instant::now()) {
            return Err(TransferError::BackingOff { group, to });
        }
        // The entries of another group would compete with those of this one.
        if urgency == Urgency::Optional && self.members().is_node_lagging(to) {
            return Err(TransferError::NodeLagging { to });
        }
        let is_apply_lagging = self.members().is_apply_lagging(to) && !self.is_apply_lagging();
        if is_apply_lagging || self.is_far_behind(to) {
            return Err(self.lagging(to));
        }
        self.wake().await;
        if urgency != Urgency::Immediate {
            self.check_applies(to, allowance).await?;
        }
        if self.keeps_pace(to, allowance).await { Ok(()) } else { Err(self.lagging(to)) }
    }

    /// Checks that `to` answers, and promptly applies what this leader has applied.
    async fn check_applies(&self, to: ReplicaId, allowance: Duration) -> Result<(), TransferError> {
        let (began, applied) = (Instant::now(), self.apply_progress().applied);
        // One heartbeat may be in flight, the next announces the commit, and a third gets a report.
        let limit = DELAY_MAX + 3 * self.round_trip_with(to) + allowance;
        loop {
            // Fails only if the replica has stopped, and then no report arrives.
            let _ = self.raft().trigger().heartbeat().await;
            tokio::time::sleep(POLL_INTERVAL).await;
            match self.members().backlogs().applied_since(to, began) {
                Some(reported) if reported >= applied => return Ok(()),
                _ if began.elapsed() < limit => {}
                Some(_) => return Err(self.lagging(to)),
                None => return Err(TransferError::Silent { group: self.group(), to }),
            }
        }
    }

    /// Whether `to` receives its missing entries in time, and then lacks no more than twice their
    /// bytes. A pause would then end about as soon.
    async fn keeps_pace(&self, to: ReplicaId, allowance: Duration) -> bool {
        let limit = RECEIVE_TIME_MAX + 2 * self.round_trip_with(to) + allowance;
        let mut received_bytes = 0;
        for _ in 0..MEASUREMENTS_MAX {
            let (last, bytes) =
                (self.metrics().last_log_index.unwrap_or(0), self.missing_bytes(to));
            if !self.receives(to, last, limit).await {
                return false;
            }
            received_bytes = bytes.max(received_bytes);
            if self.missing_bytes(to) <= FEW_BYTES + 2 * received_bytes {
                return true;
            }
        }
        false
    }

    /// Whether a member has the entry at `index` within the time `limit`.
    async fn receives(&self, member: ReplicaId, index: u64, limit: Duration) -> bool {
        let wait = self.raft().wait(Some(limit));
        let has_entry = |now: &RaftMetrics<TypeConfig>| matched(now, member) >= Some(index);
        !self.is_far_behind(member) && wait.metrics(has_entry, "a member's entries").await.is_ok()
    }

    fn is_far_behind(&self, member: ReplicaId) -> bool {
        let metrics = self.metrics();
        let needs_snapshot = matched(&metrics, member) < metrics.purged.map(|id| id.index);
        needs_snapshot || self.missing_bytes(member) > MISSING_BYTES_MAX
    }

    fn missing_bytes(&self, member: ReplicaId) -> u64 {
        self.log().bytes_after(matched(&self.metrics(), member).unwrap_or(0))
    }

    /// The round trip to a member, or to a majority if that is longer. It excludes queues, or a
    /// congested link would extend the limits that must detect it.
    pub(super) fn round_trip_with(&self, member: ReplicaId) -> Duration {
        self.members().response_time(member).unwrap_or_default().max(self.majority_round_trip())
    }

    pub(super) fn lagging(&self, to: ReplicaId) -> TransferError {
        let metrics = self.metrics();
        let last = metrics.last_log_index.unwrap_or(0);
        let entries = last.saturating_sub(matched(&metrics, to).unwrap_or(0)).max(1);
        TransferError::Lagging { group: self.group(), to, entries }
    }
}

/// The index of the last entry that a member has, as far as its leader knows.
pub(super) fn matched(metrics: &RaftMetrics<TypeConfig>, member: ReplicaId) -> Option<u64> {
    metrics.replication.as_ref()?.get(&member.0)?.map(|id| id.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_with_each_failure_of_a_target_and_is_forgotten() {
        let (failed, start, to) = (FailedTransfers::default(), Instant::now(), ReplicaId(2));
        let at = |second| start + Duration::from_secs(second);
        let waits_s = |to, second| {
            [Urgency::Optional, Urgency::Planned, Urgency::Immediate].map(|urgency| {
                (second..9_000).take_while(|it| failed.must_wait(to, urgency, at(*it))).count()
            })
        };
        let fail = |second| {
            failed.record(to, at(second));
            waits_s(to, second)
        };
        let expected = [[4, 1, 0], [8, 2, 0], [16, 4, 0], [32, 4, 0], [60, 4, 0], [4, 1, 0]];
        assert_eq!([0, 100, 200, 300, 400, 2_000].map(fail), expected);
        assert_eq!(waits_s(ReplicaId(3), 2_000), [0; 3]);
        failed.restart_wait(to, at(2_003));
        assert_eq!(waits_s(to, 2_003), [4, 1, 0]);
        failed.forget(to);
        assert_eq!(waits_s(to, 2_000), [0; 3]);
    }
}
