//! The round-trip times that a link has measured recently.
//!
//! Windows follow the shortest one, which queues and busy processors do not inflate. Timeouts
//! follow a long one, which includes queues and jitter. See decision 059.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::round_trip::is_distant;

/// Age at which a new sample replaces an old one.
const WINDOW: Duration = Duration::from_secs(10);
/// Upper limit of a sample, and so of the windows that follow it.
const SAMPLE_MAX: Duration = Duration::from_secs(3);
/// The longest time for which timeouts on a LAN allow. Longer samples only show busy processors.
const LAN_MAX: Duration = Duration::from_millis(25);

/// The samples of a link, over all its connections.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    samples: Mutex<VecDeque<(Instant, Duration)>>,
    /// In microseconds; 0 before the first sample.
    shortest_us: AtomicU64,
    high_us: AtomicU64,
}

impl RoundTrips {
    /// Records that the reply to a message of the time `sent` has arrived `now`.
    pub(super) fn record(&self, sent: Instant, now: Instant) {
        let mut samples = self.samples.lock();
        samples.retain(|(at, _)| now - *at < WINDOW);
        samples.push_back((now, (now - sent).min(SAMPLE_MAX)));
        let mut sorted_us: Vec<_> =
            samples.iter().map(|(_, time)| (time.as_micros() as u64).max(1)).collect();
        sorted_us.sort_unstable();
        self.shortest_us.store(sorted_us[0], Relaxed);
        self.high_us.store(sorted_us[sorted_us.len().saturating_sub(2)], Relaxed);
    }

    pub(super) fn shortest(&self) -> Option<Duration> {
        load(&self.shortest_us)
    }

    /// The second longest sample. The longest may only show that a process has paused once.
    pub(super) fn high(&self) -> Option<Duration> {
        load(&self.high_us)
    }

    /// The time that timeouts follow.
    pub(super) fn long(&self) -> Option<Duration> {
        let high = self.high()?;
        Some(if is_distant(self.shortest()?) { high } else { high.min(LAN_MAX) })
    }
}

fn load(us: &AtomicU64) -> Option<Duration> {
    Some(us.load(Relaxed)).filter(|us| *us > 0).map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_ignore_one_pause_and_forget_old_samples() {
        let (trips, start) = (RoundTrips::default(), Instant::now());
        assert_eq!((trips.shortest(), trips.long()), (None, None));
        let record = |second, ms| {
            let sent = start + Duration::from_secs(second);
            trips.record(sent, sent + Duration::from_millis(ms));
            [trips.shortest(), trips.long()].map(|time| time.unwrap().as_millis())
        };
        assert_eq!(record(0, 40), [40, 40]);
        assert_eq!(record(1, 900), [40, 40]);
        assert_eq!(record(2, 70), [40, 70]);
        assert_eq!(record(11, 150), [70, 150]);
        assert_eq!(record(60, 20_000), [3_000, 3_000]);
        assert_eq!(record(91, 1), [1, 1]);
        assert_eq!([record(92, 400), record(93, 400)], [[1, 1], [1, 25]], "a busy peer on a LAN");
    }
}
