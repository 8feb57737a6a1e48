//! A histogram of the processor time that each entry takes to apply. No state machine reads it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ranch_proto::schema::MetricFamily;

/// Upper bounds of the buckets, in milliseconds.
const BOUNDS_MS: [u32; 16] = [1, 2, 3, 5, 7, 10, 15, 20, 25, 35, 50, 100, 200, 500, 1_000, 5_000];

/// The times of the entries of all groups of a node.
#[derive(Debug, Default)]
pub(crate) struct ApplyTimes {
    counts: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_ns: AtomicU64,
}

impl ApplyTimes {
    /// Records the entries of a batch. They share the time of its `write` in proportion to their
    /// own times, because most rows are encoded only when the batch is written.
    pub(crate) fn record(&self, entries: &[Duration], write: Duration) {
        let own: Duration = entries.iter().sum();
        let factor = if own.is_zero() { 1.0 } else { (own + write).div_duration_f64(own) };
        for entry in entries {
            let ms = entry.as_secs_f64() * factor * 1e3;
            let bucket = BOUNDS_MS.iter().take_while(|bound| f64::from(**bound) < ms).count();
            self.counts[bucket].fetch_add(1, Relaxed);
        }
        self.sum_ns.fetch_add((own + write).as_nanos() as u64, Relaxed);
    }

    pub(crate) fn metric(&self) -> MetricFamily {
        let help = "Processor time to apply one log entry, with its share of the write.";
        let mut family = MetricFamily::histogram("ranch_apply_cpu_seconds", help);
        let bounds = BOUNDS_MS.map(|ms| f64::from(ms) / 1e3);
        let counts = self.counts.each_ref().map(|count| count.load(Relaxed));
        family.push_histogram(&[], &bounds, &counts, self.sum_ns.load(Relaxed) as f64 / 1e9);
        family
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_share_the_write_by_their_own_times() {
        let times = ApplyTimes::default();
        times.record(&[100, 3_900].map(Duration::from_micros), Duration::from_millis(8));
        let metric = times.metric().metrics.remove(0);
        assert_eq!(metric.counts[..7], [1, 0, 0, 0, 0, 0, 1], "0.3 and 11.7 ms");
        assert!((metric.value - 0.012).abs() < 1e-9, "{}", metric.value);
    }
}
