//! Spreads work evenly over time, such as the bytes of a transfer or the commands of a tenant.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Hands out consecutive slots of time. Unused time is lost, so a pause allows no burst.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// The end of the last slot.
    next: Mutex<Option<Instant>>,
}

impl RateLimiter {
    /// Reserves the next slot, and returns the time until it begins. Reserves nothing if that time
    /// exceeds `delay_max`.
    pub fn try_reserve(
        &self,
        now: Instant,
        slot: Duration,
        delay_max: Duration,
    ) -> Option<Duration> {
        let mut next = self.next.lock();
        let start = next.map_or(now, |next| next.max(now));
        let delay = Some(start - now).filter(|delay| *delay <= delay_max)?;
        *next = Some(start + slot);
        Some(delay)
    }

    /// Reserves the next slot, and returns the time until it begins.
    pub fn reserve(&self, now: Instant, slot: Duration) -> Duration {
        self.try_reserve(now, slot, Duration::MAX).unwrap_or_default()
    }

    /// Reserves the next slot, and waits until it begins.
    pub async fn wait(&self, slot: Duration) {
        let delay = self.reserve(Instant::now(), slot);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

/// The slot for this many bytes. The rate is at least one byte per second.
#[must_use]
pub fn time_for(bytes: u64, bytes_per_s: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bytes_per_s.max(1) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_each_other_and_a_pause_allows_no_burst() {
        let (limiter, now) = (RateLimiter::default(), Instant::now());
        let delay_ms = |at, bytes| limiter.reserve(at, time_for(bytes, 1_000)).as_millis();
        assert_eq!([1_000, 500, 1].map(|bytes| delay_ms(now, bytes)), [0, 1_000, 1_500]);
        let later = now + Duration::from_secs(10);
        assert_eq!([500, 1].map(|bytes| delay_ms(later, bytes)), [0, 500]);
    }
}
