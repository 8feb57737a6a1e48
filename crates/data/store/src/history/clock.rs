//! The clock by which earlier versions expire.
//!
//! Versions carry the stamps of their entries, so this clock normally equals the stamp. But a
//! leader whose clock jumps ahead must not erase the history. After a jump, the clock therefore
//! continues from where it was for [`HISTORY_MS`], and then adopts the stamps. By then all versions
//! from before the jump have expired anyway, whichever time was right. A tenant with a
//! shorter retention adopts the stamps when that has passed.
//!
//! A long pause between two entries looks like a jump. The leader tells them apart, and
//! [confirms](HistoryClock::confirm) the time after a pause.

use crate::db::totals::totals_rows::HISTORY_MS;
use crate::format::Format;

/// Maximum delay until expired versions are dropped. The delay lets most writes skip trimming.
const SLACK_MS: u64 = 3_600_000;
/// Maximum time between two entries that is not a jump. A jump ages versions by this much.
pub const CLOCK_JUMP_MS: u64 = 25 * 3_600_000;
/// Maximum step back that is not a jump. The clocks of leaders differ a little.
const SKEW_MS: u64 = 60_000;
/// Maximum difference between two times of day that count as the same.
pub const CLOCK_TOLERANCE_MS: u64 = 10 * 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "the suffix is the unit")]
pub(crate) struct HistoryClock {
    /// Never later than the last stamp.
    pub(crate) now_ms: u64,
    /// Time until all versions from before the last jump have expired.
    pub(crate) unsettled_ms: u64,
    /// While unsettled: a stamp since which the clock has not jumped back. `None` before
    /// `Feature::ConfirmedTime`.
    pub(crate) monotonic_since_ms: Option<u64>,
}

/// Says which versions have expired, by the stamp of the change that replaced them.
#[derive(Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "the suffix is the unit")]
pub(crate) struct Expiry {
    pub(crate) now_ms: u64,
    /// Stamps later than this come from a clock that was ahead and was corrected at least
    /// [`HISTORY_MS`] ago.
    future_ms: u64,
    /// How long versions are kept.
    pub(crate) history_ms: u64,
    /// The entry's stamp, which is right for versions from after the last jump.
    pub(super) stamp_ms: u64,
    /// Time since the last jump; `None` before `Feature::ConfirmedTime`.
    since_jump_ms: Option<u64>,
}

impl HistoryClock {
    /// Starts the clock at a stamp, without any knowledge of earlier jumps.
    pub(crate) fn starting_at(stamp_ms: u64) -> Self {
        Self { now_ms: stamp_ms, unsettled_ms: HISTORY_MS, monotonic_since_ms: None }
    }

    /// The clock at an entry, given the previous stamp, and its own stamp and format.
    pub(crate) fn advanced(self, previous_ms: u64, stamp_ms: u64, format: Format) -> Self {
        let step = stamp_ms.saturating_sub(previous_ms);
        let elapsed = step.min(CLOCK_JUMP_MS);
        let now_ms = self.now_ms.saturating_add(elapsed).min(stamp_ms);
        // Further jumps ahead do not restart the wait, or it would never end on a machine that only
        // runs every few days.
        let jumps_ahead = step > CLOCK_JUMP_MS && self.now_ms >= previous_ms;
        let jumps_back = previous_ms.saturating_sub(stamp_ms) > SKEW_MS;
        if jumps_ahead || jumps_back {
            let since_ms = match self.monotonic_since_ms {
                // A clock that jumps back too far must not look like a pause later.
                known if jumps_back => stamp_ms.max(known.unwrap_or(0)),
                known => known.unwrap_or(previous_ms),
            };
            let monotonic_since_ms = format.confirms_time().then_some(since_ms);
            return Self { now_ms, unsettled_ms: HISTORY_MS, monotonic_since_ms };
        }
        match self.unsettled_ms.saturating_sub(elapsed) {
            0 => Self { now_ms: stamp_ms, unsettled_ms: 0, monotonic_since_ms: None },
            unsettled_ms => Self { now_ms, unsettled_ms, ..self },
        }
    }

    /// Adopts the last stamp if it agrees with a time that is known to be right. The pause then
    /// also counts for the versions with stamps from the future.
    pub(crate) fn confirm(&mut self, stamp_ms: u64, confirmed_ms: u64) {
        if stamp_ms.abs_diff(confirmed_ms) <= CLOCK_TOLERANCE_MS {
            self.now_ms = stamp_ms;
            let passed_ms = self.monotonic_since_ms.map_or(0, |ms| stamp_ms.saturating_sub(ms));
            self.unsettled_ms = self.unsettled_ms.min(HISTORY_MS.saturating_sub(passed_ms));
        }
    }

    /// The expiry at an entry with this stamp and format.
    pub(crate) fn expiry(self, stamp_ms: u64, format: Format) -> Expiry {
        let margin = if self.unsettled_ms == 0 { CLOCK_JUMP_MS } else { u64::MAX };
        let future_ms = self.now_ms.saturating_add(margin);
        let since_jump_ms =
            format.confirms_time().then(|| HISTORY_MS.saturating_sub(self.unsettled_ms));
        Expiry { future_ms, stamp_ms, since_jump_ms, ..Expiry::by_age(self.now_ms) }
    }
}

impl Expiry {
    /// Before cluster version 4, versions expire by the age of the shard.
    pub(crate) const fn by_age(age_ms: u64) -> Self {
        Self {
            now_ms: age_ms,
            future_ms: u64::MAX,
            history_ms: HISTORY_MS,
            stamp_ms: age_ms,
            since_jump_ms: None,
        }
    }

    /// The expiry for a tenant with this retention, or with the default.
    pub(crate) fn keeping(self, history_ms: Option<u64>) -> Self {
        Self { history_ms: history_ms.unwrap_or(HISTORY_MS), ..self }
    }

    pub(crate) fn has_expired(self, stamp_ms: u64) -> bool {
        self.is_overdue(stamp_ms, 0)
    }

    /// Whether to trim a history whose first change has this stamp. The stamp is 0 if there is no
    /// change.
    pub(crate) fn is_due(self, stamp_ms: u64) -> bool {
        stamp_ms > 0 && self.is_overdue(stamp_ms, (self.history_ms / 8).clamp(1_000, SLACK_MS))
    }

    fn is_overdue(self, stamp_ms: u64, slack_ms: u64) -> bool {
        let (now_ms, future_ms) = if self.since_jump_ms.is_some_and(|ms| ms >= self.history_ms) {
            (self.stamp_ms, self.stamp_ms.saturating_add(CLOCK_JUMP_MS))
        } else {
            (self.now_ms, self.future_ms)
        };
        stamp_ms.saturating_add(self.history_ms) < now_ms.saturating_sub(slack_ms)
            || stamp_ms > future_ms
    }
}
