//! The clock on which the scrolls of a tenant have their deadlines.
//!
//! It runs with the [timer](super::shard_timer) of the shard, at an offset. When the tenant is
//! moved or restored into another shard, only this offset changes, and all deadlines stay valid.
//!
//! ```text
//! clock = 0x01 offset_ms u64 changes u64      big-endian; only for tenants that have used expiry
//!       | the same with 0x02, then 9 × (key u64, revision u64)      from cluster version 9 on
//! ```

use ranch_proto::ids::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use crate::db::read::view::View;
use crate::error::StateError;
use crate::keys;
use crate::scrolls::totals_table::TotalsRow;

const VERSION: u8 = 1;
const WITH_TOUCHES: u8 = 2;
/// Number of keys whose last touch the row keeps apart.
const TOUCHING_KEYS: usize = 8;
/// Time by which a scroll outlives its deadline. The deadline counts from the proposal of a write,
/// but a client may count from the response.
pub const EXPIRY_GRACE_MS: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantClock {
    /// The tenant's time minus the shard's time, modulo 2^64.
    pub(crate) offset_ms: u64,
    /// Number of times that a deadline was set. Backups recognize renewals by it.
    pub(crate) changes: u64,
    /// The keys whose touches have shortened a scroll's life, which the history does not record.
    /// Each has the hash of its id, and the first revision after its last such touch. The newest
    /// comes first, and the last entry stands for all other keys.
    pub(crate) touches: [[u64; 2]; TOUCHING_KEYS + 1],
}

impl TenantClock {
    pub(crate) fn read(view: &View<'_>, group: GroupId, tenant: &str) -> Result<Self, StateError> {
        let row = view.get(&keys::expiry_clock(group, tenant))?;
        row.map_or_else(|| Ok(Self::default()), |row| Self::decode(&row))
    }

    /// The tenant's time when the timer of its shard shows `shard_ms`.
    pub(crate) fn time_ms(self, shard_ms: u64) -> u64 {
        shard_ms.wrapping_add(self.offset_ms)
    }

    /// Records that a key has shortened a scroll's life while the tenant had this revision.
    pub(crate) fn add_touch(&mut self, key_id: &str, revision: u64) {
        let key = xxh3_64(key_id.as_bytes());
        let known = self.touches[..TOUCHING_KEYS].iter().position(|it| it[0] == key);
        self.touches[..=known.unwrap_or(TOUCHING_KEYS)].rotate_right(1);
        self.touches[0] = [key, revision + 1];
    }

    /// Whether one of these keys may have shortened a scroll's life since a revision.
    pub(crate) fn has_touch(&self, key_ids: &[String], revision: u64) -> bool {
        let is_given = |key| key_ids.iter().any(|id| xxh3_64(id.as_bytes()) == key);
        let mut touches = self.touches.iter().enumerate();
        touches.any(|(at, it)| it[1] > revision && (at == TOUCHING_KEYS || is_given(it[0])))
    }
}

/// Time until a scroll with this deadline may be deleted.
pub(crate) fn due_in_ms(expires_ms: u64, now_ms: u64) -> u64 {
    expires_ms.saturating_add(EXPIRY_GRACE_MS).saturating_sub(now_ms)
}

/// The time until a deadline as clients see it: at least 1, because 0 means that there is none.
pub(crate) fn ttl_ms(expires_ms: u64, now_ms: u64) -> u64 {
    expires_ms.saturating_sub(now_ms).max(1)
}

impl TotalsRow for TenantClock {
    fn encode(&self) -> Vec<u8> {
        let has_touches = self.touches[0][1] > 0;
        let touches = self.touches.into_iter().flatten().filter(|_| has_touches);
        let numbers = [self.offset_ms, self.changes].into_iter().chain(touches);
        let version = if has_touches { WITH_TOUCHES } else { VERSION };
        [version].into_iter().chain(numbers.flat_map(u64::to_be_bytes)).collect()
    }

    fn decode(row: &[u8]) -> Result<Self, StateError> {
        let parts = || {
            let (&version, row) = row.split_first()?;
            let ([offset_ms, changes, rest @ ..], []) = row.as_chunks::<8>() else { return None };
            let [offset_ms, changes] = [*offset_ms, *changes].map(u64::from_be_bytes);
            let mut clock = Self { offset_ms, changes, ..Self::default() };
            let touches = clock.touches.as_flattened_mut();
            for (number, bytes) in touches.iter_mut().zip(rest) {
                *number = u64::from_be_bytes(*bytes);
            }
            let forms = [(VERSION, 0), (WITH_TOUCHES, touches.len())];
            forms.contains(&(version, rest.len())).then_some(clock)
        };
        parts().ok_or(StateError::Row { what: "expiry clock" })
    }

    fn is_empty(&self) -> bool {
        self.changes == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_matches_the_golden_bytes() {
        let mut clock = TenantClock { offset_ms: u64::MAX - 1, changes: 3, ..Default::default() };
        let row = b"\x01\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFE\0\0\0\0\0\0\0\x03";
        assert_eq!(clock.encode(), row);
        assert_eq!(TenantClock::decode(row).unwrap(), clock);
        assert!(TenantClock::decode(&row[..16]).is_err());
        assert_eq!(clock.time_ms(10), 8);

        clock.add_touch("a", 5);
        let touch = [xxh3_64(b"a"), 6].map(u64::to_be_bytes).concat();
        assert_eq!(clock.encode(), [&[2][..], &row[1..], &touch, &[0; 128]].concat());
        assert_eq!(TenantClock::decode(&clock.encode()).unwrap(), clock);
        let has_touch = |it: &TenantClock, id: &str, since| it.has_touch(&[id.into()], since);
        assert!(has_touch(&clock, "a", 5) && !has_touch(&clock, "a", 6));
        assert!(!has_touch(&clock, "b", 0));
        (0..20).for_each(|key| clock.add_touch(&key.to_string(), 7));
        assert!(has_touch(&clock, "a", 5));
    }
}
