//! Measures the time that passes between the entries of a shard, without a wall clock.
//!
//! Each entry has a reading of its leader's [boot clock](ranch_platform::boot_clock). When the
//! clock changes with the leader, the entry also has a lower bound of the previous clock. So the
//! timer may fall behind real time, but never runs ahead of it, and no scroll expires early.

use ranch_platform::boot_clock::BootClocks;
use ranch_proto::schema::{BootTime, EntryClock};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardTimer {
    /// The clock of the last entry.
    pub(crate) last: BootTime,
    /// Time between the first and the last entry that had a clock.
    pub(crate) elapsed_ms: u64,
}

impl ShardTimer {
    /// The timer after an entry.
    pub(crate) fn advanced(self, clock: EntryClock) -> Self {
        let Some(now) = clock.now else { return self };
        if now.boot == self.last.boot && now.ms < self.last.ms {
            return self;
        }
        let reached = [now].into_iter().chain(clock.previous).find(|it| it.boot == self.last.boot);
        let passed_ms = reached.map_or(0, |reached| reached.ms.saturating_sub(self.last.ms));
        Self { last: now, elapsed_ms: self.elapsed_ms.saturating_add(passed_ms) }
    }

    /// The clock of an entry that this machine proposes now.
    pub(crate) fn entry_clock(self, clocks: &BootClocks) -> EntryClock {
        let now = clocks.now();
        let previous = clocks.lower_bound(self.last.boot, now).filter(|it| it.boot != now.boot);
        EntryClock { now: Some(now), previous }
    }

    /// Whether the time before an entry is lost, because its leader has no reading of the last
    /// clock.
    pub(crate) fn has_gap_before(self, clock: EntryClock) -> bool {
        let mut readings = clock.now.into_iter().chain(clock.previous);
        self.last.boot != 0 && readings.all(|it| it.boot != self.last.boot)
    }

    /// What the timer would show after an entry that this machine proposes now.
    pub(crate) fn now_ms(self, clocks: &BootClocks) -> u64 {
        self.advanced(self.entry_clock(clocks)).elapsed_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_readings_of_the_same_clock_are_compared() {
        let time = |(boot, ms)| BootTime { boot, ms };
        let mut timer = ShardTimer::default();
        for (now, previous, elapsed_ms, case) in [
            ((1, 9_000), None, 0, "the first entry"),
            ((1, 9_400), None, 400, "the same leader"),
            ((1, 9_300), None, 400, "an earlier reading"),
            ((1, 9_500), None, 500, "time is not counted twice"),
            ((2, 70), Some((1, 10_500)), 1_500, "the next leader knows the previous clock"),
            ((2, 80), Some((1, 10_510)), 1_510, "before it has applied its first entry"),
            ((3, 999_999), Some((1, 20_000)), 1_510, "a leader that has missed a clock"),
            ((4, 5), Some((3, 999_000)), 1_510, "a bound from before the last entry"),
            ((4, 25), None, 1_530, "the timer continues"),
        ] {
            timer =
                timer.advanced(EntryClock { now: Some(time(now)), previous: previous.map(time) });
            assert_eq!(timer.elapsed_ms, elapsed_ms, "{case}");
        }
    }
}
