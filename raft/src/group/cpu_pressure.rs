//! Notices that this node is short of CPU time, by how late a timer fires. See decision 004.
//!
//! An entry's duration cannot show this: under a CPU limit, most entries are fast, and then the
//! whole process stands still. And on a slow disk, larger entries would only add latency.

use std::time::{Duration, Instant};

/// Time from the start of a measurement until its timer is due.
const PROBE_TIME: Duration = Duration::from_millis(10);
/// Timers can be almost this late on an idle machine.
const LAG_MIN: Duration = Duration::from_millis(3);
/// A little more than the usual period of CPU limits.
const PATIENCE_MAX: Duration = Duration::from_millis(120);
/// Time for which a late timer counts.
const MEMORY: Duration = Duration::from_millis(500);

/// Measures only on request, so a quiet group needs no timer.
#[derive(Debug, Default)]
pub(super) struct CpuPressure {
    /// When the caller must call [`Self::end_probe`].
    pub(super) probe_due: Option<Instant>,
    patience: Duration,
    expires: Option<Instant>,
}

impl CpuPressure {
    /// Starts a measurement, unless one is running.
    pub(super) fn start_probe(&mut self, now: Instant) {
        self.probe_due.get_or_insert(now + PROBE_TIME);
    }

    pub(super) fn end_probe(&mut self, now: Instant) {
        let lag = self.probe_due.take().map_or(Duration::ZERO, |due| now - due);
        let patience = PATIENCE_MAX.min(lag * 2);
        if lag >= LAG_MIN && patience >= self.patience(now) {
            (self.patience, self.expires) = (patience, Some(now + MEMORY));
        }
    }

    /// How long commands may wait to share an entry; zero if the CPU keeps up.
    pub(super) fn patience(&self, now: Instant) -> Duration {
        if self.expires > Some(now) { self.patience } else { Duration::ZERO }
    }
}
