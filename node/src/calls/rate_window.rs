//! Limits the rate of a tenant's calls with a sliding window.
//!
//! A token bucket that allows a burst of one second's calls would exceed the rate by a fifth over
//! five seconds. A sliding window allows the same burst, but enforces the rate in every second.
//! Calls are counted in slots, so the window is up to one slot too long, and a tenant gets at least
//! 63/64 of its rate.

// Rates and times after the epoch are never negative.
#![allow(clippy::cast_sign_loss)]

/// Number of slots in a window.
const SLOTS: usize = 64;
/// Length of the window in milliseconds, if the rate is a whole number of calls per second.
const SECOND_MS: f64 = 1_000.0;

/// The latest calls of one tenant.
#[derive(Debug)]
pub(super) struct RateWindow {
    rate_per_s: f64,
    /// Maximum calls in a window.
    calls_max: u64,
    slot_ms: f64,
    slots: [u32; SLOTS + 1],
    /// Index of the newest slot, counted from the epoch.
    newest: u64,
    calls: u64,
}

impl RateWindow {
    /// An empty window. It lasts a second if the rate is a whole number. Otherwise it lasts longer,
    /// so that it admits a whole number of calls: half a call per second is one in two seconds.
    pub(super) fn new(rate_per_s: f64) -> Self {
        let calls_max = rate_per_s.ceil().max(1.0);
        let slot_ms = calls_max / rate_per_s * SECOND_MS / SLOTS as f64;
        let slots = [0; SLOTS + 1];
        Self { rate_per_s, calls_max: calls_max as u64, slot_ms, slots, newest: 0, calls: 0 }
    }

    pub(super) fn is_for(&self, rate_per_s: f64) -> bool {
        self.rate_per_s.to_bits() == rate_per_s.to_bits()
    }

    /// Maximum time for which a call counts, in milliseconds.
    pub(super) fn length_ms(&self) -> u64 {
        (self.slot_ms * self.slots.len() as f64) as u64
    }

    /// Counts a call, or returns the number of milliseconds until one is admitted.
    pub(super) fn admit(&mut self, now_ms: u64) -> Result<(), u32> {
        self.move_to((now_ms as f64 / self.slot_ms) as u64);
        if self.calls < self.calls_max {
            self.calls += 1;
            self.slots[position(self.newest)] += 1;
            return Ok(());
        }
        let oldest = (self.newest.saturating_sub(SLOTS as u64)..=self.newest)
            .find(|slot| self.slots[position(*slot)] > 0)
            .unwrap_or(self.newest);
        let free_ms = (oldest + SLOTS as u64 + 1) as f64 * self.slot_ms;
        Err((free_ms - now_ms as f64).ceil().clamp(1.0, f64::from(u32::MAX)) as u32)
    }

    /// Drops the calls before the window that ends with this slot. After the clock has gone back,
    /// calls are counted in the newest slot.
    fn move_to(&mut self, slot: u64) {
        let steps = slot.saturating_sub(self.newest).min(SLOTS as u64 + 1);
        self.newest = self.newest.max(slot);
        for passed in 0..steps {
            let left = std::mem::take(&mut self.slots[position(self.newest - passed)]);
            self.calls -= u64::from(left);
        }
    }
}

fn position(slot: u64) -> usize {
    (slot % (SLOTS as u64 + 1)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_772_366_400_123;

    /// Makes one call per millisecond from `from` to `to`, and returns how many are admitted.
    fn admitted_between(window: &mut RateWindow, from: u64, to: u64) -> u64 {
        (from..to).filter(|ms| window.admit(START + ms).is_ok()).count() as u64
    }

    #[test]
    fn admits_a_burst_and_enforces_the_rate_over_every_second() {
        let mut window = RateWindow::new(20.0);
        assert_eq!(admitted_between(&mut window, 0, 20), 20, "a burst");
        assert_eq!(admitted_between(&mut window, 20, 1_000), 0);
        assert_eq!(admitted_between(&mut window, 1_000, 5_000), 80, "a hundred in five seconds");
    }

    #[test]
    fn admits_a_steady_rate() {
        let mut window = RateWindow::new(100.0);
        let admitted = (0..1_000).filter(|call| window.admit(START + call * 10).is_ok()).count();
        assert!((980..=1_000).contains(&admitted), "{admitted}");
    }

    #[test]
    fn enforces_fractional_rates() {
        for (rate, seconds, expected) in [(0.5, 20, 10), (1.5, 20, 30), (2.5, 60, 150)] {
            let mut window = RateWindow::new(rate);
            let admitted = admitted_between(&mut window, 0, seconds * 1_000);
            let off = admitted.abs_diff(expected);
            assert!(off * 20 <= expected, "{rate}: {admitted} instead of {expected}");
        }
    }

    #[test]
    fn admits_a_call_after_the_returned_wait() {
        for rate in [0.1, 1.0, 3.7, 20.0, 5_000.0] {
            let mut window = RateWindow::new(rate);
            let mut now = START;
            for _ in 0..200 {
                if let Err(wait) = window.admit(now) {
                    now += u64::from(wait);
                    assert!(window.admit(now).is_ok(), "rate {rate}, after {wait} ms");
                }
            }
        }
    }

    #[test]
    fn a_clock_that_goes_back_admits_no_extra_calls() {
        let mut window = RateWindow::new(2.0);
        assert_eq!([0, 0, 0].map(|_| window.admit(START).is_ok()), [true, true, false]);
        assert!(window.admit(START - 60_000).is_err());
        assert!(window.admit(START + 1_100).is_ok());
    }
}
