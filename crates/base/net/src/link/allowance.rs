//! The traffic that a distant link compresses without proof that it is slow. See decision 078.
//!
//! It costs little CPU time. A slow link shows itself before a transfer has used it up.

use std::time::Duration;

const BURST_BYTES: u64 = 2 << 20;
const BYTES_PER_MS: u64 = 128;
/// A busy link overdraws by this much, so that it does not switch back and forth.
const OVERDRAFT_BYTES: u64 = 256 << 10;

/// A token bucket for the uncompressed bytes of both directions.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    spent_bytes: u64,
}

impl Allowance {
    /// Records the traffic of an interval.
    pub(super) fn spend(&mut self, bytes: usize, interval: Duration) {
        let earned = interval.as_millis() as u64 * BYTES_PER_MS;
        let spent = (self.spent_bytes + bytes as u64).saturating_sub(earned);
        self.spent_bytes = spent.min(BURST_BYTES + OVERDRAFT_BYTES);
    }

    pub(super) const fn remains(&self) -> bool {
        self.spent_bytes < BURST_BYTES
    }
}
