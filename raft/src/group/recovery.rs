//! Decides whether a leader slows its bulk writes down for a member that is behind. See decision
//! 030.
//!
//! A member catches up in *rounds*. A round ends when the member has applied what the leader had
//! applied at its start, whether from a snapshot or from the log. A member gets *help* from its
//! first long round until a short one, as long as it makes progress and its rounds get shorter.
//! Help has a budget, so a member that is always too slow rarely affects the others.

use std::time::{Duration, Instant};

/// Maximum time of a round for a member that has caught up.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// Limits of the factor by which bulk writes are slowed down.
const SLOWDOWN_MIN: u32 = 4;
const SLOWDOWN_MAX: u32 = 16;
/// Time without progress after which a member slows nothing down.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Minimum time that a member has for completing a shorter round. It grows with the slowdown, which
/// first shortens the round after the current one.
const PATIENCE_MIN: Duration = Duration::from_secs(10);
/// Time without help that pays for each unit of time with help.
const DEBT_FACTOR: u32 = 10;
/// Debt from which no further help begins.
const DEBT_MAX: Duration = Duration::from_mins(5);
/// Number of times that an absence cancels the debt of a member that has not caught up since.
const PARDONS_MAX: u32 = 3;

/// How one member catches up.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The index that ends the current round, and when the round began.
    round: Option<(u64, Instant)>,
    help: Option<Help>,
    progressed: Option<Instant>,
    debt: Duration,
    pardons: u32,
}

#[derive(Clone, Copy, Debug)]
struct Help {
    slowdown: u32,
    /// The time of the shortest round, and since when a shorter one is expected.
    best: Option<(Duration, Instant)>,
}

impl Recovery {
    /// Records that the member has applied further entries. The leader has applied up to `last`.
    pub(super) fn record_progress(&mut self, applied: u64, last: u64, now: Instant) {
        let elapsed = now - self.progressed.replace(now).unwrap_or(now);
        self.debt = match self.help {
            Some(_) => self.debt + elapsed.min(SILENCE_MAX) * DEBT_FACTOR,
            None => self.debt.saturating_sub(elapsed),
        };
        let (end, began) = *self.round.get_or_insert((last, now));
        let (took, has_ended) = (now - began, applied >= end);
        if has_ended {
            self.round = (applied < last).then_some((last, now));
        }
        if applied >= last || (has_ended && took <= ROUND_MAX) {
            (self.help, self.pardons) = (None, 0);
        } else if let Some(help) = &mut self.help {
            if has_ended && help.best.is_none_or(|(best, _)| took < best * 7 / 8) {
                help.best = Some((took, now));
            } else if let Some((best, since)) = help.best
                && now - since > best.max(PATIENCE_MIN) * (help.slowdown / SLOWDOWN_MIN)
            {
                self.escalate(Some((best, now)));
            }
        } else if took > ROUND_MAX && self.debt < DEBT_MAX {
            self.help = Some(Help { slowdown: SLOWDOWN_MIN, best: None });
        }
    }

    /// Records that a snapshot for the member advances. Its round may take any time, but it counts
    /// as a setback if an earlier round has ended.
    pub(super) fn record_snapshot(&mut self, applied: u64, last: u64, now: Instant) {
        if self.help.is_some_and(|help| help.best.is_some()) {
            self.escalate(None);
        }
        self.record_progress(applied, last, now);
    }

    /// Records that the member is disconnected. It may have been repaired when it returns, but one
    /// that comes and goes must not get help forever.
    pub(super) fn record_absence(&mut self) {
        (self.round, self.help) = (None, None);
        if self.debt >= DEBT_MAX && self.pardons < PARDONS_MAX {
            (self.debt, self.pardons) = (Duration::ZERO, self.pardons + 1);
        }
    }

    /// Doubles the slowdown, or gives up for a while.
    fn escalate(&mut self, best: Option<(Duration, Instant)>) {
        let doubled = self.help.map(|help| Help { slowdown: help.slowdown * 2, best });
        self.help = doubled.filter(|help| help.slowdown <= SLOWDOWN_MAX);
        if self.help.is_none() {
            self.debt += DEBT_MAX;
        }
    }

    /// The factor by which bulk writes must slow down for this member.
    pub(super) fn slowdown(&self, now: Instant) -> Option<u32> {
        self.progressed.filter(|at| now - *at < SILENCE_MAX)?;
        self.help.map(|help| help.slowdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader writes up to 1,000 entries in each of 36,000 steps of 100 ms. A member lacks 20,000
    /// entries, and applies `pace` in each step. Returns whether it ever had all entries, and the
    /// percentage of the leader's throughput that remained.
    fn run(pace: u64) -> (bool, u64) {
        let (mut recovery, start) = (Recovery::default(), Instant::now());
        let (mut applied, mut last, mut has_caught_up) = (0, 20_000, false);
        for step in 0..36_000 {
            let now = start + Duration::from_millis(100 * step);
            let slowdown = recovery.slowdown(now);
            if slowdown.is_none() {
                // A longer backlog costs no more than a snapshot.
                applied = applied.max(last - 20_000);
            }
            last += 1_000 / u64::from(slowdown.unwrap_or(1));
            applied = last.min(applied + pace);
            recovery.record_progress(applied, last, now);
            has_caught_up |= last - applied <= 10 * pace;
        }
        assert_eq!(recovery.slowdown(start + Duration::from_hours(1) + SILENCE_MAX), None);
        (has_caught_up, last / 360_000)
    }

    #[test]
    fn a_member_that_comes_and_goes_rarely_slows_writes_down() {
        let (mut recovery, start, mut slow_s) = (Recovery::default(), Instant::now(), 0);
        for second in 0..3_600 {
            let now = start + Duration::from_secs(second);
            if second % 20 == 19 {
                recovery.record_absence();
            } else {
                recovery.record_progress(second, 1_000_000, now);
            }
            slow_s += u32::from(recovery.slowdown(now).is_some());
        }
        assert!((100..720).contains(&slow_s), "{slow_s} s");
    }

    #[test]
    fn a_member_catches_up_and_a_slow_one_costs_little_throughput() {
        for (pace, catches_up) in [(1_000, true), (500, true), (200, true), (50, false)] {
            let (has_caught_up, percent) = run(pace);
            assert!(has_caught_up == catches_up && percent >= 80, "{pace}: {percent} %");
        }
    }
}
