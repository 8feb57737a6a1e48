//! Limits the transfer rate of backups, so that they do not slow down other clients of the ranch.

use ranch_platform::rate_limiter::{RateLimiter, time_for};

/// Bytes of a MB, as in quotas.
const MB: f64 = 1_048_576.0;

/// Target number of requests per second. The ranch serves each request at full speed, so requests
/// for whole chunks would cause bursts that other clients notice.
const REQUESTS_PER_S: u64 = 64;
/// Smallest and largest part of a chunk in bytes. Smaller parts would cost too many requests.
const REQUEST_BYTES: (u64, u64) = (64 << 10, 1 << 20);

/// A limit of bytes per second that does not allow bursts.
pub struct TransferRate {
    bytes_per_s: Option<u64>,
    limiter: RateLimiter,
}

impl TransferRate {
    /// Limits the rate to `mb_per_s`; 0 for no limit.
    #[allow(clippy::cast_sign_loss)] // no rate is below 0
    pub fn new(mb_per_s: f64) -> Self {
        let bytes_per_s = (mb_per_s > 0.0).then_some((mb_per_s * MB) as u64);
        Self { bytes_per_s, limiter: RateLimiter::default() }
    }

    /// Number of concurrent transfers, at most `maximum`. With a limit it is 1, because
    /// several would form bursts.
    pub fn concurrency(&self, maximum: usize) -> usize {
        if self.bytes_per_s.is_some() { 1 } else { maximum }
    }

    /// Maximum bytes of one request; `None` without a limit.
    pub fn part_bytes(&self) -> Option<u64> {
        self.bytes_per_s.map(|rate| (rate / REQUESTS_PER_S).clamp(REQUEST_BYTES.0, REQUEST_BYTES.1))
    }

    /// Waits until `bytes` more may be transferred.
    pub async fn wait(&self, bytes: u64) {
        if let Some(rate) = self.bytes_per_s {
            self.limiter.wait(time_for(bytes, rate)).await;
        }
    }
}

/// A backup's maximum read rate unless another is given, in MiB per second.
pub const RATE_MB_S_DEFAULT: f64 = 32.0;

/// Parses a rate on the command line.
pub fn parse_rate(text: &str) -> Result<f64, &'static str> {
    let rate = text.parse::<f64>().ok().filter(|rate| rate.is_finite() && *rate >= 0.0);
    rate.ok_or("expected a number of MB per second, or 0 for no limit")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_divides_transfers_into_consecutive_parts() {
        assert_eq!(TransferRate::new(1.0).concurrency(4), 1);
        let parts = [1.0, 8.0, 32.0, 1e6].map(|rate| TransferRate::new(rate).part_bytes());
        assert_eq!(parts, [64 << 10, 128 << 10, 512 << 10, 1 << 20].map(Some));
        let unlimited = TransferRate::new(0.0);
        assert_eq!((unlimited.concurrency(4), unlimited.part_bytes()), (4, None));
        assert!(parse_rate("1.5").is_ok() && parse_rate("-1").is_err() && parse_rate("x").is_err());
    }
}
