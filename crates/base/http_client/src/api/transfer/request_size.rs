//! How many bytes an upload sends in one request, and how many requests it sends at once.
//!
//! Large requests use a fast link well. Small ones lose little if a proxy discards a broken
//! request, and let progress and cancellation take effect soon. Requests overlap only on a fast
//! link, which would otherwise idle during the round trips at their beginning and end.

use std::time::Duration;

use ranch_api::batch::BATCH_BYTES;
use ranch_proto::parts::PART_BYTES_MAX;

/// Bytes of a request: at least, at first, and at most. The first one fits into one log entry.
const BYTES_MIN: u64 = PART_BYTES_MAX as u64;
const BYTES_FIRST: u64 = BATCH_BYTES as u64;
const BYTES_MAX: u64 = 8 << 20;
/// Requests grow while they take less than the first time, and shrink above the second.
const QUICK: Duration = Duration::from_millis(1_500);
const SLOW: Duration = Duration::from_secs(6);
/// Maximum requests in flight.
const AT_ONCE_MAX: usize = 3;
/// Maximum part of a request's time that is attributed to distance.
const DELAY_MAX: Duration = Duration::from_millis(500);

pub(super) struct RequestSize {
    bytes: u64,
    limit: u64,
    at_once: usize,
    has_failed: bool,
    /// Factor by which requests are shorter than usual.
    brevity: u32,
    /// The time that a request takes whatever its size.
    delay: Duration,
}

impl RequestSize {
    pub fn new(brevity: u32) -> Self {
        let (bytes, limit) = (BYTES_FIRST, BYTES_MAX);
        Self { bytes, limit, at_once: 1, has_failed: false, brevity, delay: Duration::ZERO }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn at_once(&self) -> usize {
        self.at_once
    }

    /// Records the time of a request without bytes.
    pub fn set_delay(&mut self, took: Duration) {
        self.delay = took.min(DELAY_MAX);
    }

    /// Records the time of a request with bytes, which began as one of `in_flight`.
    pub fn succeeded(&mut self, sent_bytes: u64, in_flight: usize, took: Duration) {
        // What would still be quick, even if none of the time were due to distance.
        let proven = sent_bytes * QUICK.as_millis() as u64
            / ((took * self.brevity).as_millis() as u64).max(1);
        let took = took.saturating_sub(self.delay) * self.brevity;
        if took > SLOW {
            self.halve();
        } else if took < QUICK {
            let growth = match () {
                () if self.has_failed => sent_bytes / 16,
                () if took < QUICK / 4 => (3 * sent_bytes).max(proven.saturating_sub(self.bytes)),
                () => sent_bytes,
            };
            self.bytes = self.limit.min(self.bytes + growth);
        }
        if !self.has_failed {
            // All requests in flight together should still be quick.
            let bytes = u128::from(sent_bytes) * in_flight as u128;
            let quick_bytes = bytes * QUICK.as_millis() / took.as_millis().max(1);
            self.at_once = ((quick_bytes / u128::from(self.bytes)) as usize).clamp(1, AT_ONCE_MAX);
        }
    }

    pub fn failed(&mut self) {
        (self.has_failed, self.at_once) = (true, 1);
        self.halve();
    }

    /// Records that a proxy has refused a request for its size. Returns whether a smaller one is
    /// possible.
    pub fn refused(&mut self, sent_bytes: u64) -> bool {
        self.limit = BYTES_MIN.max(sent_bytes / 2);
        self.bytes = self.limit;
        sent_bytes > BYTES_MIN
    }

    fn halve(&mut self) {
        self.bytes = BYTES_MIN.max(self.bytes / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_successes(size: &mut RequestSize, took: Duration) -> u64 {
        for _ in 0..100 {
            size.succeeded(size.bytes(), size.at_once(), took);
        }
        size.bytes()
    }

    #[test]
    fn follows_the_link_and_respects_a_proxy() {
        let mut size = RequestSize::new(1);
        assert_eq!(after_successes(&mut size, QUICK), BYTES_FIRST);
        assert_eq!(after_successes(&mut size, Duration::ZERO), BYTES_MAX);
        size.failed();
        assert_eq!(size.bytes(), BYTES_MAX / 2);
        assert!(size.refused(2 << 20));
        assert_eq!(after_successes(&mut size, Duration::ZERO), 1 << 20);
        assert_eq!(after_successes(&mut size, 2 * SLOW), BYTES_MIN);
        assert!(!size.refused(BYTES_MIN));
    }

    #[test]
    fn requests_overlap_only_on_a_fast_link_that_has_not_failed() {
        let after_first = |delay_ms, took_ms| {
            let mut size = RequestSize::new(1);
            size.set_delay(Duration::from_millis(delay_ms));
            size.succeeded(BYTES_FIRST, 1, Duration::from_millis(took_ms));
            size
        };
        let (slow, mut distant) = (after_first(10, 500), after_first(450, 500));
        assert_eq!((slow.bytes(), slow.at_once()), (2 * BYTES_FIRST, 1));
        assert_eq!((distant.bytes(), distant.at_once()), (4 * BYTES_FIRST, AT_ONCE_MAX));
        let fast = after_first(160, 80);
        assert_eq!((fast.bytes(), fast.at_once()), (BYTES_MAX, AT_ONCE_MAX));
        distant.failed();
        after_successes(&mut distant, Duration::ZERO);
        assert_eq!(distant.at_once(), 1);
    }
}
