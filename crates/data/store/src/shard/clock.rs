//! The age of a shard, which decides what has expired. It follows the stamps of entries, but not
//! their jumps.
//!
//! A leader whose clock jumps a year ahead stamps entries a year ahead. By stamps alone, everything
//! remembered for twenty minutes would expire at once, and a retry would apply a second time. So
//! each entry ages the shard by at most [`STEP_MAX_MS`], and the age never decreases. If entries
//! are rare, the age falls behind, and things are remembered longer. Earlier versions of scrolls
//! must not be kept longer, so they have a [`HistoryClock`].
//!
//! ```text
//! clock = 0x01 stamp_ms u64 age_ms u64                                 big-endian
//!       | 0x02 stamp_ms u64 age_ms u64 now_ms u64 unsettled_ms u64     with a history clock
//!       | 0x03 … as 0x02, then boot u64 boot_ms u64 elapsed_ms u64     with a [`ShardTimer`]
//! ```
//!
//! From cluster version 5 on, `monotonic_since_ms u64` may follow a row with a history clock.

use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{BootTime, EntryClock};

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::history::clock::{Expiry, HistoryClock};
use crate::keys;
use crate::scrolls::shard_timer::ShardTimer;

/// Maximum milliseconds by which one entry ages its shard.
pub const STEP_MAX_MS: u64 = 60_000;

const VERSION: u8 = 1;
const VERSION_WITH_HISTORY: u8 = 2;
const VERSION_WITH_TIMER: u8 = 3;

/// The clock of a shard. Its age starts at the stamp of the first entry.
pub(crate) struct Clock {
    group: GroupId,
    last: Option<ClockState>,
    changed: bool,
}

/// The clock after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClockState {
    /// Stamp of the entry.
    stamp_ms: u64,
    age_ms: u64,
    /// Present from the shard's first entry of `Feature::TextRows` on.
    history: Option<HistoryClock>,
    /// Runs from the first entry that has an `EntryClock`. Requires the history clock.
    timer: Option<ShardTimer>,
}

/// The time of an entry.
#[derive(Clone, Copy)]
pub(crate) struct ClockReading {
    /// The shard's age in milliseconds.
    pub(crate) age_ms: u64,
    pub(crate) expiry: Expiry,
}

impl Clock {
    pub(crate) fn load(store: &StateStore, group: GroupId) -> Result<Self, StateError> {
        let row = store.get(&keys::clock(group))?;
        let last = row.map(|row| decode(&row)).transpose()?;
        Ok(Self { group, last, changed: false })
    }

    /// Whether the shard has applied no entry yet.
    pub(crate) fn is_new(&self) -> bool {
        self.last.is_none()
    }

    /// Stamp of the last entry; 0 if there is none.
    pub(crate) fn stamp_ms(&self) -> u64 {
        self.last.map_or(0, |last| last.stamp_ms)
    }

    /// The age of a shard, from its clock row.
    pub(crate) fn age_in(row: &[u8]) -> Result<u64, StateError> {
        decode(row).map(|state| state.age_ms)
    }

    /// Whether the shard has begun to use `Feature::TextRows`. The history clock starts with that
    /// feature, and is the only record of it.
    pub(crate) fn has_text_rows(&self) -> bool {
        self.last.is_some_and(|last| last.history.is_some())
    }

    /// Starts the history clock before an entry with this stamp, unless it is running.
    pub(crate) fn start_history_clock(&mut self, stamp_ms: u64) {
        let first = ClockState { stamp_ms, age_ms: stamp_ms, history: None, timer: None };
        let last = self.last.get_or_insert(first);
        self.changed |= last.history.is_none();
        last.history.get_or_insert(HistoryClock::starting_at(last.stamp_ms));
    }

    pub(crate) fn timer(&self) -> ShardTimer {
        self.last.and_then(|last| last.timer).unwrap_or_default()
    }

    /// Adds the clock of an entry. Returns false if the entry has no clock, or the shard's format
    /// has no timer yet.
    pub(super) fn advance_timer(&mut self, clock: Option<EntryClock>) -> bool {
        let last = self.last.as_mut().filter(|last| last.history.is_some());
        let Some((last, clock)) = last.zip(clock) else { return false };
        let timer = last.timer.unwrap_or_default();
        if timer.has_gap_before(clock) {
            host::reached("a leader has no reading of the previous clock");
        }
        last.timer = Some(timer.advanced(clock));
        self.changed = true;
        true
    }

    /// Ends the lag of the history clock if the last stamp agrees with a confirmed time.
    pub(super) fn confirm(&mut self, confirmed_ms: u64) {
        if let Some(ClockState { stamp_ms, history: Some(history), .. }) = &mut self.last {
            history.confirm(*stamp_ms, confirmed_ms);
            self.changed = true;
        }
    }

    /// The age that the shard has if its next entry has this stamp.
    pub(crate) fn age_at(&self, stamp_ms: u64) -> u64 {
        self.last.map_or(stamp_ms, |last| {
            let step = stamp_ms.saturating_sub(last.stamp_ms).min(STEP_MAX_MS);
            last.age_ms.saturating_add(step)
        })
    }

    /// Adds the stamp of an entry with this format, and returns the time of that entry.
    pub(crate) fn advance(&mut self, stamp_ms: u64, format: Format) -> ClockReading {
        let age_ms = self.age_at(stamp_ms);
        let history = self.last.and_then(|last| last.history);
        let history = history.map(|history| history.advanced(self.stamp_ms(), stamp_ms, format));
        let timer = self.last.and_then(|last| last.timer);
        let reading = Some(ClockState { stamp_ms, age_ms, history, timer });
        self.changed |= reading != self.last;
        self.last = reading;
        ClockReading {
            age_ms,
            expiry: history.map_or(Expiry::by_age(age_ms), |it| it.expiry(stamp_ms, format)),
        }
    }
}

impl Component for Clock {
    /// The clock belongs to the group, so there is nothing to forget.
    fn forget_tenant(&mut self, _tenant: &str) {}

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        if let (true, Some(last)) = (std::mem::take(&mut self.changed), self.last) {
            batch.put(keys::clock(self.group), encode(last));
        }
        Ok(())
    }
}

fn encode(state: ClockState) -> Vec<u8> {
    let version = match state {
        ClockState { timer: Some(_), .. } => VERSION_WITH_TIMER,
        ClockState { history: Some(_), .. } => VERSION_WITH_HISTORY,
        _ => VERSION,
    };
    let timer = state.timer.iter().flat_map(|it| [it.last.boot, it.last.ms, it.elapsed_ms]);
    let history = state.history.iter().flat_map(|clock| [clock.now_ms, clock.unsettled_ms]);
    let numbers = [state.stamp_ms, state.age_ms].into_iter().chain(history).chain(timer);
    let numbers = numbers.chain(state.history.and_then(|clock| clock.monotonic_since_ms));
    std::iter::once(version).chain(numbers.flat_map(u64::to_be_bytes)).collect()
}

fn decode(row: &[u8]) -> Result<ClockState, StateError> {
    let parts = || {
        let (&version, row) = row.split_first()?;
        let ([stamp, age, rest @ ..], []) = row.as_chunks::<8>() else { return None };
        let number = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
        let (rest, monotonic_since_ms) = match (version, rest) {
            (VERSION_WITH_HISTORY, [_, _, since])
            | (VERSION_WITH_TIMER, [_, _, _, _, _, since]) => {
                (&rest[..rest.len() - 1], Some(number(since)))
            }
            _ => (rest, None),
        };
        let history = |now: &[u8; 8], unsettled: &[u8; 8]| {
            Some(HistoryClock {
                now_ms: number(now),
                unsettled_ms: number(unsettled),
                monotonic_since_ms,
            })
        };
        let (history, timer) = match (version, rest) {
            (VERSION, []) => (None, None),
            (VERSION_WITH_HISTORY, [now, unsettled]) => (history(now, unsettled), None),
            (VERSION_WITH_TIMER, [now, unsettled, boot, ms, elapsed]) => {
                let last = BootTime { boot: number(boot), ms: number(ms) };
                (history(now, unsettled), Some(ShardTimer { last, elapsed_ms: number(elapsed) }))
            }
            _ => return None,
        };
        Some(ClockState { stamp_ms: number(stamp), age_ms: number(age), history, timer })
    };
    parts().ok_or(StateError::Row { what: "clock" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> Clock {
        Clock { group: GroupId(1), last: None, changed: false }
    }

    #[test]
    fn the_age_follows_stamps_but_not_their_jumps() {
        const YEAR_MS: u64 = 365 * 24 * 3_600_000;
        let (mut clock, format) = (clock(), Format::of_version(1));
        assert_eq!(clock.advance(1_000, format).age_ms, 1_000);
        assert_eq!(clock.advance(1_500, format).age_ms, 1_500);
        assert_eq!(
            clock.advance(1_500 + YEAR_MS, format).age_ms,
            1_500 + STEP_MAX_MS,
            "the clock jumps ahead"
        );
        assert_eq!(
            clock.advance(1_700, format).age_ms,
            1_500 + STEP_MAX_MS,
            "the clock jumps back"
        );
        assert_eq!(
            clock.advance(1_800, format).age_ms,
            1_600 + STEP_MAX_MS,
            "the age continues from there"
        );
    }

    #[test]
    fn the_row_matches_the_golden_bytes() {
        let reading = ClockState { stamp_ms: 0x0102, age_ms: 3, history: None, timer: None };
        let row = [1, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3];
        assert_eq!(encode(reading), row);
        assert_eq!(decode(&row).unwrap(), reading);
        assert!(decode(&row[..16]).is_err());
        assert!(decode(&[2; 17]).is_err());
        let history = Some(HistoryClock { now_ms: 4, unsettled_ms: 5, monotonic_since_ms: None });
        let row = [&[2], &row[1..], &[4, 5].map(u64::to_be_bytes).concat()].concat();
        assert_eq!(encode(ClockState { history, ..reading }), row);
        assert_eq!(decode(&row).unwrap(), ClockState { history, ..reading });
        let timer = Some(ShardTimer { last: BootTime { boot: 6, ms: 7 }, elapsed_ms: 8 });
        let row = [&[3], &row[1..], &[6, 7, 8].map(u64::to_be_bytes).concat()].concat();
        assert_eq!(encode(ClockState { history, timer, ..reading }), row);
        assert_eq!(decode(&row).unwrap(), ClockState { history, timer, ..reading });
        for timer in [None, timer] {
            let row = [encode(ClockState { history, timer, ..reading }), 9u64.to_be_bytes().into()];
            let history = history.map(|it| HistoryClock { monotonic_since_ms: Some(9), ..it });
            assert_eq!(encode(ClockState { history, timer, ..reading }), row.concat());
            assert_eq!(decode(&row.concat()).unwrap(), ClockState { history, timer, ..reading });
        }
    }
}
