//! How many bytes an upload sends in one request.
//!
//! Large requests use a fast link well. Small ones lose little if a proxy discards a broken
//! request, and let progress and cancellation take effect soon.

use std::time::Duration;

use ranch_proto::parts::PART_BYTES_MAX;

/// Bytes of a request: at least, at first, and at most.
const BYTES_MIN: u64 = PART_BYTES_MAX as u64;
const BYTES_FIRST: u64 = 512 << 10;
const BYTES_MAX: u64 = 8 << 20;
/// Requests grow while they take less than the first time, and shrink above the second.
const QUICK: Duration = Duration::from_millis(1_500);
const SLOW: Duration = Duration::from_secs(6);

pub(super) struct RequestSize {
    bytes: u64,
    limit: u64,
    has_failed: bool,
}

impl RequestSize {
    pub fn new() -> Self {
        Self { bytes: BYTES_FIRST, limit: BYTES_MAX, has_failed: false }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn succeeded(&mut self, sent_bytes: u64, took: Duration) {
        if took > SLOW {
            self.halve();
        } else if took < QUICK {
            let growth = if self.has_failed { sent_bytes / 16 } else { sent_bytes };
            self.bytes = self.limit.min(self.bytes + growth);
        }
    }

    pub fn failed(&mut self) {
        self.has_failed = true;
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
            size.succeeded(size.bytes(), took);
        }
        size.bytes()
    }

    #[test]
    fn follows_the_link_and_respects_a_proxy() {
        let mut size = RequestSize::new();
        assert_eq!(after_successes(&mut size, QUICK), BYTES_FIRST);
        assert_eq!(after_successes(&mut size, Duration::ZERO), BYTES_MAX);
        size.failed();
        assert_eq!(size.bytes(), BYTES_MAX / 2);
        assert!(size.refused(2 << 20));
        assert_eq!(after_successes(&mut size, Duration::ZERO), 1 << 20);
        assert_eq!(after_successes(&mut size, 2 * SLOW), BYTES_MIN);
        assert!(!size.refused(BYTES_MIN));
    }
}
