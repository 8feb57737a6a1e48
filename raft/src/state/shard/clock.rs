//! The age of a shard, which decides what has expired. It follows the stamps of entries, but not
//! their jumps.
//!
//! A leader whose clock jumps a year ahead stamps entries a year ahead. By stamps alone, everything
//! remembered for twenty minutes would expire at once, and a retry would apply a second time. So
//! each entry ages the shard by at most [`STEP_MAX_MS`], and the age never decreases. If entries
//! are rare, the age falls behind, and things are remembered longer.

use ranch_proto::ids::GroupId;
use ranch_proto::keys;

use crate::state::batch::ApplyBatch;
use crate::state::error::StateError;
use crate::state::shard::component::Component;
use crate::state::store::StateStore;

/// Maximum milliseconds by which one entry ages its shard.
pub const STEP_MAX_MS: u64 = 60_000;

const VERSION: u8 = 1;
const ROW_BYTES: usize = 17;

/// The clock of a shard. Its age starts at the stamp of the first entry.
pub(super) struct Clock {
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
}

impl Clock {
    pub(super) fn load(store: &StateStore, group: GroupId) -> Result<Self, StateError> {
        let row = store.get(&keys::clock(group))?;
        let last = row.map(|row| decode(&row)).transpose()?;
        Ok(Self { group, last, changed: false })
    }

    /// Whether the shard has applied no entry yet.
    pub(super) fn is_new(&self) -> bool {
        self.last.is_none()
    }

    /// Adds an entry's stamp, and returns the shard's age at that entry in milliseconds.
    pub(super) fn advance(&mut self, stamp_ms: u64) -> u64 {
        let age_ms = self.last.map_or(stamp_ms, |last| {
            let step = stamp_ms.saturating_sub(last.stamp_ms).min(STEP_MAX_MS);
            last.age_ms.saturating_add(step)
        });
        let reading = Some(ClockState { stamp_ms, age_ms });
        self.changed |= reading != self.last;
        self.last = reading;
        age_ms
    }
}

impl Component for Clock {
    /// The clock belongs to the group.
    fn forget_tenant(&mut self, _tenant: &str) {}

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        if let (true, Some(last)) = (std::mem::take(&mut self.changed), self.last) {
            batch.put(keys::clock(self.group), encode(last));
        }
        Ok(())
    }
}

/// `version u8 | stamp_ms u64 | age_ms u64`, big-endian.
fn encode(reading: ClockState) -> [u8; ROW_BYTES] {
    let mut row = [VERSION; ROW_BYTES];
    row[1..9].copy_from_slice(&reading.stamp_ms.to_be_bytes());
    row[9..].copy_from_slice(&reading.age_ms.to_be_bytes());
    row
}

fn decode(row: &[u8]) -> Result<ClockState, StateError> {
    let parts = || {
        let (&VERSION, row) = row.split_first()? else { return None };
        let (stamp, row) = row.split_first_chunk()?;
        let age = <[u8; 8]>::try_from(row).ok()?;
        Some(ClockState { stamp_ms: u64::from_be_bytes(*stamp), age_ms: u64::from_be_bytes(age) })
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
        let mut clock = clock();
        assert_eq!(clock.advance(1_000), 1_000);
        assert_eq!(clock.advance(1_500), 1_500);
        assert_eq!(clock.advance(1_500 + YEAR_MS), 1_500 + STEP_MAX_MS, "the clock jumps ahead");
        assert_eq!(clock.advance(1_700), 1_500 + STEP_MAX_MS, "the clock jumps back");
        assert_eq!(clock.advance(1_800), 1_600 + STEP_MAX_MS, "the age continues from there");
    }

    #[test]
    fn the_row_matches_the_golden_bytes() {
        let reading = ClockState { stamp_ms: 0x0102, age_ms: 3 };
        let row = [1, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3];
        assert_eq!(encode(reading), row);
        assert_eq!(decode(&row).unwrap(), reading);
        assert!(decode(&row[..16]).is_err());
        assert!(decode(&[2; 17]).is_err());
    }
}
