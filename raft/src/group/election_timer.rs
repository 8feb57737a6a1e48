//! Decides when openraft's election timer may run.
//!
//! openraft knows only a fixed lease. A follower must wait longer if its leader is distant, or
//! while the group is asleep.
//!
//! A replica that has voted does not stand for election while that election may still succeed. The
//! length of this wait depends on the speed of its disk, the distance of a majority, and the number
//! of elections that have failed. With a fast disk on a LAN, the first election causes no wait.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::backoff::doubled;
use ranch_platform::round_trip::stretch;

use crate::log::VoteWrite;

/// Number of disk writes that an election needs after a replica's own vote: another replica's vote,
/// the winner's vote, and one spare.
const ELECTION_WRITES: u32 = 3;
/// Additional wait after the second election in a row. It doubles with each further election.
const BACKOFF_MIN: Duration = Duration::from_millis(300);
/// Maximum time that a replica waits for others that are slow but connected.
pub(super) const PATIENCE_MAX: Duration = Duration::from_secs(4);

/// When a replica last heard from its leader, and how many elections it has seen since.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer {
    last_append: Mutex<Option<Append>>,
    elections: Mutex<Elections>,
}

#[derive(Debug, Default)]
struct Elections {
    /// The latest term, if one is known.
    term: Option<u64>,
    /// Terms that have begun since this replica last had a leader.
    count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Append {
    arrived: Instant,
    /// Time until the next heartbeat, if the group is asleep.
    sleep: Option<Duration>,
}

impl Append {
    /// When the leader counts as gone unless another append arrives.
    fn expires(self, lease: Duration) -> Instant {
        self.arrived + self.sleep.map_or(lease, |sleep| sleep * 2)
    }
}

impl ElectionTimer {
    pub(super) fn record_append(&self, arrived: Instant, sleep: Option<Duration>) {
        let mut last = self.last_append.lock();
        *last = Some(Append { arrived, sleep }).max(*last);
        self.elections.lock().count = 0;
    }

    pub(super) fn last_append_age(&self) -> Option<Duration> {
        self.last_append.lock().map(|last| last.arrived.elapsed())
    }

    /// Counts an election if the term has changed.
    pub(super) fn record_term(&self, term: u64, is_leader: bool) {
        let mut elections = self.elections.lock();
        let is_new = elections.term.replace(term).is_some_and(|before| before != term);
        elections.count = if is_leader { 0 } else { elections.count + u32::from(is_new) };
    }

    /// Whether the election in which this replica has last voted may still succeed.
    pub(super) fn awaits_result(
        &self,
        vote: Option<VoteWrite>,
        round_trip: Duration,
        now: Instant,
    ) -> bool {
        let Some(VoteWrite { began, ended }) = vote else { return false };
        let Some(ended) = ended else { return true };
        if self.last_append.lock().is_some_and(|last| last.arrived >= began) {
            return false;
        }
        let doublings = self.elections.lock().count.checked_sub(2);
        let backoff =
            doublings.map_or(Duration::ZERO, |times| doubled(BACKOFF_MIN, times, PATIENCE_MAX));
        let wait = stretch((ended - began) * ELECTION_WRITES + backoff, round_trip);
        now < ended + PATIENCE_MAX.min(wait)
    }

    /// Whether the leader has put the group to sleep, and its next heartbeat is not overdue.
    pub(super) fn is_asleep(&self, lease: Duration) -> bool {
        let last = *self.last_append.lock();
        last.is_some_and(|last| last.sleep.is_some() && Instant::now() < last.expires(lease))
    }

    /// Whether this replica leads, or its leader's next append is not overdue. A leader also
    /// forgets that its predecessor has put the group to sleep.
    pub(super) fn has_leader(&self, is_leader: bool, lease: Duration, now: Instant) -> bool {
        let mut last = self.last_append.lock();
        if is_leader && let Some(last) = &mut *last {
            last.sleep = None;
        }
        is_leader || last.is_some_and(|last| now < last.expires(lease))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: Duration = Duration::ZERO;

    /// The wait after a vote that took this long to store, in milliseconds.
    fn wait_ms(timer: &ElectionTimer, began: Instant, write_ms: u64) -> u64 {
        let ended = began + Duration::from_millis(write_ms);
        let vote = Some(VoteWrite { began, ended: Some(ended) });
        let waits = |ms: &u64| timer.awaits_result(vote, NEAR, ended + Duration::from_millis(*ms));
        (0..60_000).take_while(waits).count() as u64
    }

    #[test]
    fn wait_grows_with_slow_disks_and_failed_elections() {
        let (timer, now) = (ElectionTimer::default(), Instant::now());
        assert!(!timer.awaits_result(None, NEAR, now));
        assert!(timer.awaits_result(Some(VoteWrite { began: now, ended: None }), NEAR, now));
        let (vote, far) = (VoteWrite { began: now, ended: Some(now) }, Duration::from_millis(150));
        assert!(timer.awaits_result(Some(vote), far, now + 2 * far));
        assert_eq!([1, 250, 13_000].map(|ms| wait_ms(&timer, now, ms)), [3, 750, 4_000]);
        let waits = [1, 2, 3, 3, 4, 5, 6, 7, 8].map(|term| {
            timer.record_term(term, false);
            wait_ms(&timer, now, 0)
        });
        assert_eq!(waits, [0, 0, 300, 300, 600, 1_200, 2_400, 4_000, 4_000]);

        timer.record_append(now, None);
        assert_eq!(wait_ms(&timer, now, 250), 0, "the election has a winner");
        timer.record_term(9, false);
        assert_eq!(wait_ms(&timer, now + PATIENCE_MAX, 1), 3);
    }
}
