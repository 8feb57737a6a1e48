//! The time of day on which the cluster agrees. [`host::unix_time`] returns it, so every decision
//! in a server uses it.
//!
//! A node derives it from the clocks of all nodes, and a router takes it from the node that it
//! follows. The process keeps it as an *origin*: the time of day at which its uptime was zero. The
//! uptime never jumps, so a jump of this machine's clock has no effect, even before anyone notices.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use ranch_proto::schema::TimeOfDay;

use crate::host;

/// Maximum difference between clocks that agree, in milliseconds.
pub const TOLERANCE_MS: u64 = 2_000;
/// Error from which a clock is a problem, in milliseconds.
pub const WRONG_MS: u64 = 10_000;
/// 2026-01-01, in milliseconds since 1970. A clock that shows an earlier time has not been set.
pub const PLAUSIBLE_FROM_MS: u64 = 1_767_225_600_000;

static OF_THIS_PROCESS: AgreedTime =
    AgreedTime { origin_ms: AtomicI64::new(0), is_agreed: AtomicBool::new(false) };

/// What a process knows about the time.
#[derive(Default)]
pub struct AgreedTime {
    /// 0 while the process has only its machine's clock.
    origin_ms: AtomicI64,
    is_agreed: AtomicBool,
}

fn state() -> &'static AgreedTime {
    host::simulator().map_or(&OF_THIS_PROCESS, host::Simulator::agreed_time)
}

/// This machine's own clock, which may be wrong; zero if it shows a time before 1970.
pub fn machine_time() -> Duration {
    host::wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// This machine's clock if that agrees, because it is more precise than the origin.
pub(crate) fn now() -> Duration {
    let (own, origin_ms) = (machine_time(), state().origin_ms.load(Relaxed));
    if origin_ms == 0 {
        return own;
    }
    let ms = host::uptime_ms().saturating_add_signed(origin_ms);
    if ms.abs_diff(own.as_millis() as u64) <= TOLERANCE_MS {
        own
    } else {
        Duration::from_millis(ms)
    }
}

/// Whether a majority's clocks have confirmed the time. Until then, it is a guess.
pub fn is_agreed() -> bool {
    state().is_agreed.load(Relaxed)
}

/// The origin of a clock that shows this time now.
pub fn origin_of(time_ms: u64) -> i64 {
    time_ms.cast_signed().saturating_sub_unsigned(host::uptime_ms())
}

/// Sets the time of this process.
pub fn adopt(origin_ms: i64, is_agreed: bool) {
    state().origin_ms.store(origin_ms, Relaxed);
    state().is_agreed.store(is_agreed, Relaxed);
}

/// The clocks of this process, for another one.
pub fn reading() -> TimeOfDay {
    TimeOfDay {
        time_ms: now().as_millis() as u64,
        is_agreed: is_agreed(),
        machine_ms: machine_time().as_millis() as u64,
        uptime_ms: host::uptime_ms(),
    }
}

/// Adopts the time from the readings in one stream, however late these arrive.
#[derive(Default)]
pub struct TimeFollower {
    /// How far the sender's uptime is ahead of ours, according to the fastest recent reading.
    lead_ms: Option<i64>,
}

impl TimeFollower {
    pub fn receive(&mut self, reading: TimeOfDay) {
        let seen_ms = origin_of(reading.uptime_ms);
        // Older readings lose a millisecond each time, which is more than two clocks drift.
        let lead_ms = self.lead_ms.map_or(seen_ms, |ms| seen_ms.max(ms - 1));
        self.lead_ms = Some(lead_ms);
        // A node that has just started must not replace an agreed time with its guess.
        if reading.is_agreed || !is_agreed() {
            adopt(origin_of(reading.time_ms) + (lead_ms - seen_ms), reading.is_agreed);
        }
    }
}
