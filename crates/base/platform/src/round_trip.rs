//! How waits and windows follow the round-trip time that links measure. See decision 059.
//!
//! No write waits for another write's round trip, and no timeout is shorter than a few round trips.
//! A LAN keeps the built-in values.

use std::time::Duration;

/// Minimum time that a nearer node must save, in microseconds per call. A round trip within one
/// site takes less.
pub const SAVING_MIN_US: u64 = 3_000;
/// Round-trip time from which a path is distant. On a shorter one, an entry spends more time in
/// processors and disks than on its way.
const DISTANT_MIN: Duration = Duration::from_millis(8);
/// Number of round trips for which a timeout has room. A call on a new connection takes three.
const ROUND_TRIPS: u32 = 4;
/// The longest round-trip time that timeouts follow.
const FOLLOWED_MAX: Duration = Duration::from_secs(1);

/// Whether entries on a path with this round-trip time should overlap.
#[must_use]
pub fn is_distant(round_trip: Duration) -> bool {
    round_trip >= DISTANT_MIN
}

/// The timeout for a path with this round-trip time. Half of `timeout` is meant for the network,
/// and grows if a few round trips do not fit into it. So timeouts on a LAN keep their values.
#[must_use]
pub fn stretch(timeout: Duration, round_trip: Duration) -> Duration {
    timeout.max(timeout / 2 + round_trip.min(FOLLOWED_MAX) * ROUND_TRIPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_grows_only_with_long_round_trips_and_within_a_limit() {
        let stretched_ms = [0, 75, 150, 300, 60_000]
            .map(|ms| stretch(Duration::from_millis(600), Duration::from_millis(ms)).as_millis());
        assert_eq!(stretched_ms, [600, 600, 900, 1_500, 4_300]);
    }
}
