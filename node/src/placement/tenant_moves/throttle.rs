//! Slows down a tenant that writes faster than its move sends the changed rows. Such a move would
//! never end.
//!
//! A *round* sends the rows that have changed since the previous round began. A throttled tenant
//! may send half as many commands as the mover can keep up with, so each round takes about half as
//! long as the one before. While its changed keys use up their memory, the tenant may send none.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::rate_limiter::RateLimiter;
use ranch_proto::ShardError;
use ranch_store::MoveBacklog;

/// Maximum delay of a command. It is shorter than a router's first attempt, so that the router gets
/// a rejection, which leaves no doubt about the outcome.
const DELAY_MAX: Duration = Duration::from_millis(250);
/// Maximum time between two commands, so that a stalled round does not block the tenant.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// A round is long if it takes more time than this. Shorter rounds let the move switch.
pub(super) const LONG_ROUND: Duration = Duration::from_millis(750);
/// Minimum pieces of a long round. With fewer, the target is slow, and throttling would not help.
const LONG_ROUND_PIECES: u32 = 4;

/// The tenants that this node is copying.
#[derive(Default)]
pub(crate) struct Throttles {
    /// Saves other commands the lock while no tenant moves.
    has_any: AtomicBool,
    tenants: Mutex<HashMap<String, Arc<Mutex<Pace>>>>,
}

impl Throttles {
    /// Counts a command of a tenant, and returns how long it must wait.
    pub(crate) fn admit(&self, tenant: &str) -> Result<Duration, ShardError> {
        if !self.has_any.load(Relaxed) {
            return Ok(Duration::ZERO);
        }
        let Some(pace) = self.tenants.lock().get(tenant).cloned() else {
            return Ok(Duration::ZERO);
        };
        let delay = pace.lock().admit(Instant::now());
        let detail = "the tenant writes faster than it can be moved";
        delay.ok_or_else(|| ShardError::Overloaded { detail: detail.to_owned() })
    }

    /// Counts the commands of a tenant until the result is dropped.
    pub(super) fn register<'a>(&'a self, tenant: &'a str, backlog: MoveBacklog) -> Throttle<'a> {
        let mut tenants = self.tenants.lock();
        let pace = Arc::clone(tenants.entry(tenant.to_owned()).or_default());
        pace.lock().backlog = backlog;
        self.has_any.store(true, Relaxed);
        Throttle { throttles: self, tenant, pace }
    }
}

/// Paces the commands of one tenant.
pub(super) struct Throttle<'a> {
    throttles: &'a Throttles,
    tenant: &'a str,
    pace: Arc<Mutex<Pace>>,
}

impl Throttle<'_> {
    /// Records that the mover has sent a piece of changed rows in this time.
    pub(super) fn add_piece(&self, took: Duration) {
        self.pace.lock().add_piece(took);
    }

    /// Ends the current round, if there is one.
    pub(super) fn end_round(&self) {
        let round = self.pace.lock().end_round();
        if let Some(Round { commands, pieces, took, .. }) = round.filter(Round::is_long) {
            let (tenant, took_ms) = (self.tenant, took.as_millis() as u64);
            tracing::info!(tenant, commands, pieces, took_ms, "throttling a tenant that moves");
        }
    }
}

impl Drop for Throttle<'_> {
    fn drop(&mut self) {
        let mut tenants = self.throttles.tenants.lock();
        tenants.remove(self.tenant);
        self.throttles.has_any.store(!tenants.is_empty(), Relaxed);
    }
}

#[derive(Default)]
struct Pace {
    /// Minimum time between two commands. Zero until a round is long.
    interval: Duration,
    limiter: RateLimiter,
    /// Number of commands since the latest round began.
    commands: u32,
    round: Option<Round>,
    backlog: MoveBacklog,
}

#[derive(Default)]
struct Round {
    /// Number of commands whose rows the round sends.
    commands: u32,
    pieces: u32,
    took: Duration,
    slowest_piece: Duration,
}

impl Round {
    /// The slowest piece does not count, because it may have waited for an election.
    fn is_long(&self) -> bool {
        self.pieces >= LONG_ROUND_PIECES && self.took > LONG_ROUND + self.slowest_piece
    }

    /// The interval at which commands cause half as many rows as this round has sent in that time.
    fn interval(&self) -> Duration {
        INTERVAL_MAX.min(self.took * 2 / self.commands.max(1))
    }
}

impl Pace {
    /// The delay of a command; `None` if it would be too long.
    fn admit(&mut self, now: Instant) -> Option<Duration> {
        if self.backlog.is_full() {
            return None;
        }
        let delay = self.limiter.try_reserve(now.into(), self.interval, DELAY_MAX)?;
        self.commands = self.commands.saturating_add(1);
        Some(delay)
    }

    fn add_piece(&mut self, took: Duration) {
        let round = self.round.get_or_insert_with(|| Round {
            commands: std::mem::take(&mut self.commands),
            ..Round::default()
        });
        round.pieces += 1;
        round.took += took;
        round.slowest_piece = round.slowest_piece.max(took);
        // Waiting for the end of the round would let the next one grow by the same factor again.
        if round.is_long() {
            self.interval = self.interval.max(round.interval());
        }
    }

    fn end_round(&mut self) -> Option<Round> {
        let round = self.round.take()?;
        if !self.interval.is_zero() {
            self.interval = round.interval();
        }
        Some(round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Runs a round after 100 commands, and returns the interval afterwards.
    fn round(pace: &mut Pace, pieces: u32, each: Duration) -> Duration {
        pace.commands = 100;
        (0..pieces).for_each(|_| pace.add_piece(each));
        pace.end_round();
        pace.interval
    }

    #[test]
    fn a_stalled_or_slow_target_starts_no_throttling() {
        let mut pace = Pace::default();
        assert_eq!(round(&mut pace, 3, 2_000 * MS), Duration::ZERO);
        pace.add_piece(5_000 * MS);
        assert_eq!(round(&mut pace, 10, 5 * MS), Duration::ZERO);
    }

    #[test]
    fn throttling_starts_within_a_long_round_and_follows_the_speed_of_the_mover() {
        let mut pace = Pace { commands: 100, ..Pace::default() };
        (0..10).for_each(|_| pace.add_piece(100 * MS));
        assert_eq!(pace.interval, 20 * MS);
        pace.end_round();
        assert_eq!(round(&mut pace, 10, 5 * MS), MS);
    }

    #[test]
    fn commands_are_spaced_and_the_excess_is_rejected() {
        let (mut pace, now) = (Pace { interval: 100 * MS, ..Pace::default() }, Instant::now());
        let delays = [(); 4].map(|()| pace.admit(now));
        assert_eq!(delays, [Some(Duration::ZERO), Some(100 * MS), Some(200 * MS), None]);
        assert_eq!((pace.admit(now + 300 * MS), pace.commands), (Some(Duration::ZERO), 4));
    }

    #[test]
    fn only_the_moving_tenant_is_throttled_and_only_during_the_attempt() {
        let throttles = Throttles::default();
        let throttle = throttles.register("will", MoveBacklog::default());
        throttle.pace.lock().interval = Duration::from_hours(1);
        assert_eq!(throttles.admit("will"), Ok(Duration::ZERO));
        assert!(matches!(throttles.admit("will"), Err(ShardError::Overloaded { .. })));
        assert_eq!(throttles.admit("ann"), Ok(Duration::ZERO));
        drop(throttle);
        assert_eq!(throttles.admit("will"), Ok(Duration::ZERO));
    }
}
