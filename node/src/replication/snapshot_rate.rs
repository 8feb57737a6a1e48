//! Limits how fast snapshots are sent, and slows down those of low priority while requests need the
//! processors.
//!
//! A snapshot costs more than its bytes: it is read, hashed, sent, written, and compacted with
//! existing data. Linux reports the fraction of time in which some task waited for a processor
//! (pressure stall information, `Documentation/accounting/psi.rst`). The higher this pressure is,
//! the slower this node sends snapshots of low priority, but never below a quarter of the rate. A
//! voter and the replacement of a lost one get the full rate.

use std::fs;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_platform::host;
use ranch_platform::rate_limiter::{RateLimiter, time_for};
use tokio::time::Instant;

/// All fractions are in thousandths.
const WHOLE: u64 = 1_000;
/// Pressure up to which all snapshots get the full rate. The pressure of a node without requests is
/// below this.
const PRESSURE_LOW: u64 = 100;
/// Pressure from which snapshots of low priority get [`RATE_MIN`].
const PRESSURE_HIGH: u64 = 400;
/// Minimum fraction of the rate for snapshots of low priority.
const RATE_MIN: u64 = 250;
/// Time between two readings of the pressure.
const INTERVAL: Duration = Duration::from_millis(500);

/// Limits the bytes per second of all senders together.
pub(crate) struct SnapshotRate {
    bytes_per_s: u64,
    /// For all bytes.
    all: RateLimiter,
    /// Low-priority senders wait here first, so that they do not delay the others.
    low_priority: RateLimiter,
    pressure: Mutex<Pressure>,
}

impl SnapshotRate {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        let (all, low_priority) = (RateLimiter::default(), RateLimiter::default());
        Self { bytes_per_s, all, low_priority, pressure: Mutex::new(Pressure::new()) }
    }

    /// Waits until this many bytes may be sent.
    pub(crate) async fn acquire(&self, bytes: u64, is_low_priority: bool) {
        if is_low_priority {
            let fraction = self.pressure.lock().rate_fraction(Instant::now(), time_waited);
            self.low_priority.wait(time_for(bytes * WHOLE / fraction, self.bytes_per_s)).await;
        }
        self.all.wait(time_for(bytes, self.bytes_per_s)).await;
    }
}

/// The demand for the processors of this machine.
struct Pressure {
    last_check: Option<Instant>,
    /// The last reading: when, and the total time waited until then.
    last_reading: Option<(Instant, Duration)>,
    /// The resulting fraction of the rate.
    fraction: u64,
}

impl Pressure {
    fn new() -> Self {
        Self { last_check: None, last_reading: None, fraction: WHOLE }
    }

    /// The fraction of the rate for low priority, from the time that tasks waited between the last
    /// two readings. Calls `time_waited` for a new reading if the last one is old enough.
    fn rate_fraction(
        &mut self,
        now: Instant,
        time_waited: impl FnOnce() -> Option<Duration>,
    ) -> u64 {
        if self.last_check.is_some_and(|last| now < last + INTERVAL) {
            return self.fraction;
        }
        self.last_check = Some(now);
        let Some(total) = time_waited() else { return self.fraction };
        if let Some((then, before)) = self.last_reading.replace((now, total)) {
            let waited = total.saturating_sub(before).as_micros() as u64;
            let pressure = waited * WHOLE / ((now - then).as_micros() as u64);
            self.fraction = rate_fraction(pressure);
        }
        self.fraction
    }
}

/// The fraction of the rate for low priority at this pressure.
fn rate_fraction(pressure: u64) -> u64 {
    let above = pressure.clamp(PRESSURE_LOW, PRESSURE_HIGH) - PRESSURE_LOW;
    WHOLE - above * (WHOLE - RATE_MIN) / (PRESSURE_HIGH - PRESSURE_LOW)
}

/// The total time since the start of this machine in which some task waited for a processor. `None`
/// if the kernel does not report it.
fn time_waited() -> Option<Duration> {
    if host::simulator().is_some() {
        return None;
    }
    parse_total(&fs::read_to_string("/proc/pressure/cpu").ok()?)
}

/// Returns `total` of the line `some avg10=0.00 avg60=0.00 avg300=0.00 total=0`, which is in
/// microseconds.
fn parse_total(pressure: &str) -> Option<Duration> {
    let some = pressure.lines().find(|line| line.starts_with("some "))?;
    let total = some.split(' ').find_map(|field| field.strip_prefix("total="))?;
    total.parse().ok().map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_lowers_the_rate() {
        assert_eq!(
            [0, PRESSURE_LOW, PRESSURE_HIGH, WHOLE].map(rate_fraction),
            [WHOLE, WHOLE, RATE_MIN, RATE_MIN]
        );
        assert_eq!(
            rate_fraction(u64::midpoint(PRESSURE_LOW, PRESSURE_HIGH)),
            u64::midpoint(WHOLE, RATE_MIN)
        );
    }

    #[test]
    fn pressure_is_the_time_waited_since_the_last_reading() {
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        let waited = |ms| move || Some(Duration::from_millis(ms));
        let mut pressure = Pressure::new();
        let before = pressure.rate_fraction(start, waited(90_000));
        assert_eq!(before, WHOLE, "the first reading is only a start");
        assert_eq!(pressure.rate_fraction(after(499), || panic!("too soon")), WHOLE);
        assert_eq!(pressure.rate_fraction(after(1_000), waited(90_500)), RATE_MIN);
        assert_eq!(
            pressure.rate_fraction(after(2_000), || None),
            RATE_MIN,
            "the last fraction stays"
        );
        assert_eq!(pressure.rate_fraction(after(2_100), || panic!("too soon")), RATE_MIN);
        assert_eq!(pressure.rate_fraction(after(3_000), waited(90_510)), WHOLE);
    }

    #[test]
    fn parses_the_format_of_the_kernel() {
        let text = "some avg10=1.60 avg60=19.90 avg300=29.70 total=25475832\n\
                    full avg10=0.00 avg60=0.00 avg300=0.00 total=7\n";
        assert_eq!(parse_total(text), Some(Duration::from_micros(25_475_832)));
        for other in ["", "full total=7", "some avg10=1.0", "some total=x"] {
            assert_eq!(parse_total(other), None, "{other}");
        }
    }

    /// A rate of one chunk of a mebibyte each 100 ms.
    const RATE: u64 = 10 << 20;
    const CHUNK: u64 = 1 << 20;

    /// A limiter that keeps this fraction of the rate for low priority.
    fn with_fraction(fraction: u64) -> SnapshotRate {
        let limiter = SnapshotRate::new(RATE);
        let last_check = Some(Instant::now() + Duration::from_hours(1));
        *limiter.pressure.lock() = Pressure { last_check, last_reading: None, fraction };
        limiter
    }

    /// The number of chunks that each sender sends within `seconds`. `true` is a sender of low
    /// priority.
    async fn sent(limiter: &SnapshotRate, senders: &[bool], seconds: u64) -> Vec<u64> {
        let end = Instant::now() + Duration::from_secs(seconds);
        let senders = senders.iter().map(|is_low_priority| async move {
            let mut chunks = 0;
            let acquire = || limiter.acquire(CHUNK, *is_low_priority);
            while tokio::time::timeout_at(end, acquire()).await.is_ok() {
                chunks += 1;
            }
            chunks
        });
        futures_util::future::join_all(senders).await
    }

    #[tokio::test(start_paused = true)]
    async fn low_priority_gets_a_fraction_of_the_rate() {
        let near = |chunks: u64, wanted: u64| chunks.abs_diff(wanted) <= 2;
        for (fraction, senders, wanted) in [
            (WHOLE, &[true][..], &[100][..]),
            (RATE_MIN, &[true], &[25]),
            (RATE_MIN, &[true, true], &[13, 13]),
            (RATE_MIN, &[false], &[100]),
            (RATE_MIN, &[false, false], &[50, 50]),
            // High priority gets the rest.
            (RATE_MIN, &[true, false], &[25, 75]),
        ] {
            let sent = sent(&with_fraction(fraction), senders, 10).await;
            let alike = sent.iter().zip(wanted).all(|(chunks, wanted)| near(*chunks, *wanted));
            assert!(alike, "fraction {fraction}, {senders:?}: {sent:?}");
        }
    }
}
