//! Lets the entries of a leader overlap on their way to a distant majority. See decision 059.
//!
//! The limits of a group protect processors and disks, which an entry does not use while it
//! travels. So they grow by what is on its way:
//!
//! - Entries of small commands leave at regular ticks, and the window has room for all ticks of a
//!   round trip. The groups of a node share their ticks, and therefore messages and fsyncs.
//! - As much bulk work is on its way as was applied in the last round trip. This amount follows the
//!   slowest link or disk, so the queue in front of that link or disk does not grow.
//! - An entry counts towards the backlog of the followers only when they can have reported it.
//!
//! With a near majority, nothing is added.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ranch_platform::round_trip::is_distant;

use super::command_queue::{Class, EntryCost};

/// Ticks in a round trip. On average, a command waits for half of the time between two.
const TICKS_PER_ROUND_TRIP: u64 = 8;
/// Limits of the time between two ticks, in milliseconds.
const TICK_MS_MIN: u64 = 3;
const TICK_MS_MAX: u64 = 10;
/// Round trips from the commit of an entry until the leader learns that a follower has applied it:
/// one for the heartbeat that is in flight, and one for the next.
pub(super) const REPORT_ROUND_TRIPS: u32 = 2;

/// An entry that the leader has applied.
#[derive(Clone, Copy, Debug)]
struct Applied {
    at: Instant,
    index: u64,
    cost: EntryCost,
}

/// The way from a leader to its majority.
#[derive(Debug)]
pub(super) struct Pipeline {
    /// Zero if the majority is near.
    round_trip: Duration,
    first_tick: Instant,
    /// The entries that followers cannot have reported yet, the oldest first.
    unreported: VecDeque<Applied>,
}

impl Pipeline {
    /// All groups of a node pass the same `first_tick`.
    pub(super) const fn new(first_tick: Instant) -> Self {
        Self { round_trip: Duration::ZERO, first_tick, unreported: VecDeque::new() }
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = if is_distant(round_trip) { round_trip } else { Duration::ZERO };
    }

    pub(super) const fn is_distant(&self) -> bool {
        !self.round_trip.is_zero()
    }

    /// The first tick after `now`.
    pub(super) fn next_tick(&self, now: Instant) -> Instant {
        let ticks = (now - self.first_tick).as_millis() as u64 / self.tick_ms() + 1;
        self.first_tick + Duration::from_millis(ticks * self.tick_ms())
    }

    /// Number of entries of small commands that may be on their way. It allows for jitter.
    pub(super) fn travelling_entries(&self) -> usize {
        (self.round_trip.as_millis() as u64 * 3 / 2 / self.tick_ms()) as usize
    }

    /// The bulk work that was applied in the last `round_trips`, at most [`REPORT_ROUND_TRIPS`].
    pub(super) fn recent_bulk(&self, round_trips: u32, now: Instant) -> Duration {
        let is_recent = |entry: &&Applied| now - entry.at < self.round_trip * round_trips;
        let costs = self.unreported.iter().rev().take_while(is_recent).map(|entry| entry.cost);
        costs.filter(|cost| cost.class == Class::Bulk).map(|cost| cost.work).sum()
    }

    /// Records an entry that the leader has applied `now`.
    pub(super) fn record(&mut self, index: u64, cost: EntryCost, now: Instant) {
        self.unreported.push_back(Applied { at: now, index, cost });
    }

    /// Removes the oldest entry if followers can have reported it, and returns its index and cost.
    pub(super) fn pop_reportable(&mut self, now: Instant) -> Option<(u64, EntryCost)> {
        let age = now - self.unreported.front()?.at;
        if age < self.round_trip * REPORT_ROUND_TRIPS {
            return None;
        }
        self.unreported.pop_front().map(|entry| (entry.index, entry.cost))
    }

    /// Whole milliseconds, so that groups with similar round trips have the same ticks.
    fn tick_ms(&self) -> u64 {
        (self.round_trip.as_millis() as u64 / TICKS_PER_ROUND_TRIP).clamp(TICK_MS_MIN, TICK_MS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn ticks_and_window_follow_the_round_trip() {
        let start = Instant::now();
        let mut pipeline = Pipeline::new(start);
        for (round_trip_ms, tick_ms, entries) in [(12, 21, 6), (41, 25, 12), (300, 30, 45)] {
            pipeline.set_round_trip(MS * round_trip_ms);
            assert_eq!(pipeline.next_tick(start + MS * 20), start + MS * tick_ms);
            assert_eq!(pipeline.travelling_entries(), entries);
        }
        pipeline.set_round_trip(MS * 2);
        assert!(!pipeline.is_distant() && pipeline.travelling_entries() == 0);
    }
}
