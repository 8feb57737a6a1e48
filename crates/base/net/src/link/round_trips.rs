//! The round-trip times that a link has measured recently.
//!
//! Windows follow the path's own time. That is the shortest sample, unless waits for a CPU explain
//! why it has risen. Timeouts follow a long sample, which includes all delays. See decision 059.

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
/// Delay from which pings count as queued on a distant path, and on a LAN.
const QUEUED_MIN: Duration = Duration::from_millis(20);
const LAN_QUEUED_MIN: Duration = Duration::from_millis(50);

/// An end of a link.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Local,
    Peer,
}

/// The times that were measured within the last [`WINDOW`], shortest first.
#[derive(Debug, Default)]
struct Recent(Vec<(Duration, Instant)>);

impl Recent {
    fn expire(&mut self, now: Instant) {
        self.0.retain(|(_, at)| now - *at < WINDOW);
    }

    fn add(&mut self, time: Duration, now: Instant) {
        self.expire(now);
        let sample = (time.min(SAMPLE_MAX), now);
        self.0.insert(self.0.partition_point(|other| *other < sample), sample);
    }

    /// The longest time may only show that a process has paused once.
    fn second_longest(&self) -> Option<Duration> {
        self.0.iter().nth_back(1).map(|(time, _)| *time)
    }
}

/// The samples of a link, over all its connections.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    samples: Mutex<Recent>,
    /// How long each [`End`] has waited for a CPU.
    lags: [Mutex<Recent>; 2],
    /// In microseconds; 0 before the first sample.
    path_us: AtomicU64,
    shortest_us: AtomicU64,
    high_us: AtomicU64,
}

impl RoundTrips {
    /// Records that the reply to a message of the time `sent` has arrived `now`.
    pub(super) fn record(&self, sent: Instant, now: Instant) {
        let mut samples = self.samples.lock();
        samples.add(now - sent, now);
        self.lags.iter().for_each(|lags| lags.lock().expire(now));
        let (shortest, _) = samples.0[0];
        let is_plausible = |path: &Duration| (*path..*path + self.lag()).contains(&shortest);
        store(&self.path_us, self.path().filter(is_plausible).unwrap_or(shortest));
        store(&self.shortest_us, shortest);
        store(&self.high_us, samples.second_longest().unwrap_or(shortest));
    }

    /// Records that an end has waited for a CPU.
    pub(super) fn record_lag(&self, end: End, lag: Duration, now: Instant) {
        self.lags[end as usize].lock().add(lag, now);
    }

    fn lag(&self) -> Duration {
        self.lags.iter().filter_map(|lags| lags.lock().second_longest()).sum()
    }

    pub(super) fn path(&self) -> Option<Duration> {
        load(&self.path_us)
    }

    /// Makes the path follow the samples again, because a new connection may take another route.
    pub(super) fn reset_path(&self) {
        self.path_us.store(self.shortest_us.load(Relaxed), Relaxed);
    }

    pub(super) fn shortest(&self) -> Option<Duration> {
        load(&self.shortest_us)
    }

    /// Whether pings wait in the network, given the time of the empty `path`. Any large message
    /// fills a LAN briefly, so there the queue must never drain.
    pub(super) fn are_queued(&self, path: Duration) -> bool {
        let (sample, queued_min) = if is_distant(path) {
            (self.high(), QUEUED_MIN)
        } else {
            (self.shortest(), LAN_QUEUED_MIN)
        };
        // Each end may wait for a CPU before it reads, and again before it writes.
        sample >= Some(path + queued_min + 2 * self.lag())
    }

    /// The second longest sample.
    pub(super) fn high(&self) -> Option<Duration> {
        load(&self.high_us)
    }

    /// Whether all samples are as long as on a distant path, for whatever reason.
    pub(super) fn seem_distant(&self) -> bool {
        self.shortest().is_some_and(is_distant)
    }

    /// The time that timeouts follow.
    pub(super) fn long(&self) -> Option<Duration> {
        let high = self.high()?;
        Some(if self.seem_distant() { high } else { high.min(LAN_MAX) })
    }
}

fn load(us: &AtomicU64) -> Option<Duration> {
    Some(us.load(Relaxed)).filter(|us| *us > 0).map(Duration::from_micros)
}

fn store(us: &AtomicU64, time: Duration) {
    us.store((time.as_micros() as u64).max(1), Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_ignore_one_pause_and_forget_old_samples() {
        let (trips, start) = (RoundTrips::default(), Instant::now());
        assert_eq!((trips.path(), trips.long()), (None, None));
        let record = |second, ms| {
            let sent = start + Duration::from_secs(second);
            trips.record(sent, sent + Duration::from_millis(ms));
            [trips.path(), trips.long()].map(|time| time.unwrap().as_millis())
        };
        assert_eq!(record(0, 40), [40, 40]);
        assert_eq!(record(1, 900), [40, 40]);
        assert_eq!(record(2, 70), [40, 70]);
        assert_eq!(record(11, 150), [70, 150]);
        assert_eq!(record(60, 20_000), [3_000, 3_000]);
        assert_eq!(record(91, 1), [1, 1]);
        assert_eq!([record(92, 400), record(93, 400)], [[1, 1], [1, 25]], "a busy peer on a LAN");
    }

    #[test]
    fn waits_for_a_cpu_are_neither_distance_nor_queues() {
        let ms = Duration::from_millis;
        for (case, path_ms, later_ms, lags, expected) in [
            ("this end is throttled", 1, 70, Some((End::Local, 0..30)), (1, false)),
            ("the peer is throttled", 40, 110, Some((End::Peer, 0..30)), (40, false)),
            ("more than its lag explains", 40, 300, Some((End::Peer, 0..30)), (300, true)),
            ("the lag has ended", 1, 70, Some((End::Peer, 0..15)), (70, true)),
            ("a shorter path", 40, 1, Some((End::Peer, 0..30)), (1, false)),
            ("idle CPUs", 40, 70, None, (70, true)),
        ] {
            let (trips, start) = (RoundTrips::default(), Instant::now());
            trips.record(start, start + ms(path_ms));
            for second in 1..30 {
                let sent = start + Duration::from_secs(second);
                if let Some((end, _)) = lags.as_ref().filter(|(_, when)| when.contains(&second)) {
                    trips.record_lag(*end, ms(80), sent);
                }
                trips.record(sent, sent + ms(later_ms));
            }
            let found = (trips.path().unwrap().as_millis(), trips.are_queued(ms(path_ms)));
            assert_eq!(found, expected, "{case}");
        }
    }
}
