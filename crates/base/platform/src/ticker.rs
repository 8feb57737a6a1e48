//! Timers for periodic tasks.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Ticks immediately, and then at this interval. Missed ticks are skipped.
///
/// All tickers of a process count from the same instant, so their ticks coincide. In an idle
/// process, waking a thread takes longer than the work of a tick.
#[must_use]
pub fn ticker(every: Duration) -> Interval {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

    let mut ticker = interval_at(*ORIGIN, every);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticker
}
