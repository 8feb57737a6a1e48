//! The monotonic clocks on which requests carry their expiry.
//!
//! A relative expiry would begin again wherever a request is delayed. So a request names a moment
//! on the clock of the process that holds it, and a link translates that to the clock of its peer.
//! The translation never moves the expiry to a later moment, however long messages take, as long as
//! no clock runs slower than another by more than [`DRIFT_DIVISOR`] allows. The wall clock is not
//! used.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::Request;

/// The peer's clock may run slower than ours by at most `1 / DRIFT_DIVISOR`.
const DRIFT_DIVISOR: u64 = 10;
/// The first reading of every clock. The value 0 is reserved for "no time".
const START_US: u64 = 1;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The reading of this process's clock at a moment, in microseconds.
#[must_use]
pub fn clock_us(at: Instant) -> u64 {
    START_US + at.saturating_duration_since(*START).as_micros() as u64
}

/// The moment from which a request that has just arrived must not be proposed.
#[must_use]
pub fn expiry(request: &Request) -> Option<Instant> {
    match (request.expires_at_us, request.expires_ms) {
        (0, 0) => None,
        (0, ms) => Some(Instant::now() + Duration::from_millis(ms.into())),
        (us, _) => START.checked_add(Duration::from_micros(us - START_US)),
    }
}

/// A lower bound for the clock of the process at the other end of a connection.
#[derive(Debug, Default)]
pub(super) struct PeerClock(Mutex<Option<Reading>>);

/// The peer's clock showed at least `peer_us` when ours showed `own_us`.
#[derive(Clone, Copy, Debug)]
struct Reading {
    peer_us: u64,
    own_us: u64,
}

impl Reading {
    /// A lower bound of the peer's clock at the moment when ours shows `own_us`.
    fn peer_us_min(self, own_us: u64) -> u64 {
        let Some(elapsed) = own_us.checked_sub(self.own_us) else { return START_US };
        self.peer_us.saturating_add(elapsed - elapsed.div_ceil(DRIFT_DIVISOR))
    }
}

impl PeerClock {
    /// Records a reading that has arrived `now`. A delayed reading does not replace a higher lower
    /// bound.
    pub(super) fn record(&self, peer_us: u64, now: Instant) {
        let (own_us, mut best) = (clock_us(now), self.0.lock());
        if peer_us >= best.map_or(START_US, |best| best.peer_us_min(own_us)) {
            *best = Some(Reading { peer_us, own_us });
        }
    }

    /// Translates the expiry of a request to the peer's clock. If the peer sends no clock readings,
    /// the request carries the remaining time instead.
    pub(super) fn translate(&self, request: &mut Request) {
        let own_us = std::mem::take(&mut request.expires_at_us);
        if own_us == 0 {
            return;
        }
        if let Some(reading) = *self.0.lock() {
            request.expires_at_us = reading.peer_us_min(own_us);
        } else {
            let left_ms = own_us.saturating_sub(clock_us(Instant::now())) / 1_000;
            request.expires_ms = left_ms.clamp(1, u32::MAX.into()) as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn second(number: u64) -> Instant {
        *START + Duration::from_secs(number)
    }

    fn translated(clock: &PeerClock, expires: Instant) -> Request {
        let mut request = Request { expires_at_us: clock_us(expires), ..Request::default() };
        clock.translate(&mut request);
        request
    }

    #[test]
    fn expiry_does_not_depend_on_the_time_of_arrival() {
        let request = Request { expires_at_us: clock_us(second(3)), ..Request::default() };
        assert_eq!(expiry(&Request { expires_ms: 60_000, ..request }), Some(second(3)));
        assert_eq!(expiry(&Request::default()), None);
    }

    #[test]
    fn translation_allows_for_drift_and_ignores_delayed_readings() {
        let clock = PeerClock::default();
        let expires_at_s = |at| translated(&clock, second(at)).expires_at_us / SECOND_US;
        clock.record(500 * SECOND_US, second(10));
        assert_eq!(expires_at_s(20), 509);
        clock.record(501 * SECOND_US, second(15));
        assert_eq!(expires_at_s(20), 509);
        clock.record(520 * SECOND_US, second(30));
        assert_eq!(expires_at_s(40), 529);
        assert_eq!(translated(&clock, second(29)).expires_at_us, START_US, "it has expired");
    }

    #[test]
    fn peer_without_readings_gets_the_remaining_time() {
        let clock = PeerClock::default();
        let request = translated(&clock, Instant::now() + Duration::from_mins(10));
        assert_eq!(request.expires_at_us, 0);
        assert!((500_000..=600_000).contains(&request.expires_ms));
        assert_eq!(translated(&clock, second(0)).expires_ms, 1, "0 would mean no expiry");
    }
}
