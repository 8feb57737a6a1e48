//! Remembers whether tenants send small requests to a node, so that the bulk work of other tenants
//! can leave processor time for them.
//!
//! Every small request calls this, on any processor. So nearly all calls only read.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// Time after a small request during which further ones are expected, in milliseconds.
const EXPECTED_FOR_MS: u64 = 1_000;
/// Minimum time between two changes of a slot, in milliseconds.
const UPDATE_INTERVAL_MS: u64 = 10;

/// Two tenants that have recently sent a small request. Each tenant differs from one of them.
#[derive(Debug)]
pub(crate) struct Neighbours {
    started: Instant,
    slots: [Slot; 2],
}

/// The fields may briefly belong to different requests, which only changes the pace of one turn.
#[derive(Debug, Default)]
struct Slot {
    /// The id of the tenant's flow.
    id: AtomicU64,
    /// Until when its requests are expected, in milliseconds since `started`.
    until_ms: AtomicU64,
}

impl Default for Neighbours {
    fn default() -> Self {
        Self { started: Instant::now(), slots: Default::default() }
    }
}

impl Neighbours {
    pub(crate) fn record(&self, id: u64, now: Instant) {
        let [first, second] = &self.slots;
        let own = self.slots.iter().find(|slot| slot.id.load(Relaxed) == id);
        let older = || std::cmp::min_by_key(first, second, |slot| slot.until_ms.load(Relaxed));
        let (slot, until_ms) = (own.unwrap_or_else(older), self.ms(now) + EXPECTED_FOR_MS);
        if slot.until_ms.load(Relaxed) + UPDATE_INTERVAL_MS <= until_ms {
            slot.id.store(id, Relaxed);
            slot.until_ms.store(until_ms, Relaxed);
        }
    }

    pub(super) fn has_other_than(&self, id: u64, now: Instant) -> bool {
        let is_expected = |slot: &Slot| self.ms(now) < slot.until_ms.load(Relaxed);
        self.slots.iter().any(|slot| slot.id.load(Relaxed) != id && is_expected(slot))
    }

    fn ms(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.started).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_recent_requests_of_other_tenants_count() {
        let neighbours = Neighbours::default();
        let at = |ms| neighbours.started + Duration::from_millis(ms);
        let have_neighbours = |ms| [1, 2, 3].map(|id| neighbours.has_other_than(id, at(ms)));
        assert_eq!(have_neighbours(0), [false; 3]);
        neighbours.record(2, at(0));
        neighbours.record(1, at(500));
        assert_eq!(have_neighbours(999), [true; 3]);
        assert_eq!(have_neighbours(1_000), [false, true, true]);
        for (id, ms) in [(3, 1_100), (1, 1_200), (1, 1_300), (1, 2_000)] {
            neighbours.record(id, at(ms));
        }
        assert_eq!(have_neighbours(2_099), [true; 3]);
        assert_eq!(have_neighbours(2_100), [false, true, true]);
    }
}
