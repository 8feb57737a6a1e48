//! Tells a slow connection from a busy one, without sending anything.
//!
//! On a fast network, a message arrives all at once, however late it is sent or read. Only a slow
//! one makes the receiver wait for the rest of a message. See decision 078.

use std::time::{Duration, Instant};

/// Wait that each transferred byte excuses, in nanoseconds. This corresponds to 32 Mbit/s.
const BYTE_NS: u64 = 250;
/// A connection may wait for one part in this many of its time, so rare delays never add up.
const TOLERANCE_DIVISOR: u32 = 32;
/// Upper limit of one wait, which may only show that a process has paused.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Unexcused waiting time at which a connection is slow.
const DEBT_MAX: Duration = Duration::from_millis(250);
/// Time for which it then counts as slow. Compression can hide the symptom.
const HOLD: Duration = Duration::from_mins(2);

/// Compares the time spent waiting for a connection with the bytes that it has carried.
#[derive(Debug, Default)]
pub struct Pace {
    waiting_since: Option<Instant>,
    last_wait_end: Option<Instant>,
    debt: Duration,
    slow_until: Option<Instant>,
}

impl Pace {
    /// Records that bytes are known to be on their way.
    pub fn begin_wait(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    /// Records transferred bytes, which end any wait.
    pub fn record(&mut self, bytes: usize, now: Instant) {
        if let Some(since) = self.waiting_since.take() {
            let passed = now - self.last_wait_end.replace(now).unwrap_or(now);
            self.debt = self.debt.saturating_sub(passed / TOLERANCE_DIVISOR);
            self.debt += WAIT_MAX.min(now - since);
        }
        self.debt = self.debt.saturating_sub(Duration::from_nanos(bytes as u64 * BYTE_NS));
        if self.debt >= DEBT_MAX {
            self.mark_slow(now);
        }
    }

    pub(super) fn mark_slow(&mut self, now: Instant) {
        (self.debt, self.slow_until) = (Duration::ZERO, Some(now + HOLD));
    }

    #[must_use]
    pub fn is_slow(&self, now: Instant) -> bool {
        self.slow_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_waits_for_few_bytes_are_slow() {
        for (case, count, bytes, wait_ms, gap_ms, expected) in [
            ("10 Mbit/s", 400, 1_250, 1, 0, true),
            ("a saturated LAN", 9_000, 65_000, 5, 0, false),
            ("a paused process", 2, 1_250, 5_000, 0, false),
            ("rare losses", 9_000, 1_250, 200, 10_000, false),
        ] {
            let (mut pace, mut now) = (Pace::default(), Instant::now());
            for _ in 0..count {
                pace.begin_wait(now + Duration::from_millis(gap_ms));
                now += Duration::from_millis(gap_ms + wait_ms);
                pace.record(bytes, now);
            }
            assert_eq!([pace.is_slow(now), pace.is_slow(now + HOLD)], [expected, false], "{case}");
        }
    }
}
