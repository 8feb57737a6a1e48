//! The clocks by which scrolls expire: the time since each machine has booted.
//!
//! Nobody can set such a clock, and it continues while a process restarts. But readings of two
//! boots cannot be compared, so each reading names its boot. Nodes exchange their readings, so each
//! node knows a lower bound of every other clock, even after that clock's machine has failed.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use ranch_proto::schema::BootTime;
use xxhash_rust::xxh3::xxh3_64;

/// Another machine's clock is assumed to lose up to 1 ms in each period of this length. NTP slews
/// each of the two clocks by at most half of that.
const DRIFT_PERIOD_MS: u64 = 1_000;

/// The boot clock of this machine, and the known readings of other machines' clocks.
pub struct BootClocks {
    boot: AtomicU64,
    read_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    others: Mutex<HashMap<u64, Observation>>,
}

/// Another clock showed at least `theirs_ms` when this one showed `ours_ms`.
#[derive(Clone, Copy)]
struct Observation {
    theirs_ms: u64,
    ours_ms: u64,
}

impl Observation {
    fn lower_bound(self, now_ms: u64) -> u64 {
        let elapsed = now_ms.saturating_sub(self.ours_ms);
        self.theirs_ms.saturating_add(elapsed - elapsed / DRIFT_PERIOD_MS)
    }
}

impl BootClocks {
    /// Creates a clock that calls `read_ms` for the time. Clocks with the same `boot` must show the
    /// same time.
    #[must_use]
    pub fn new(boot: u64, read_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { boot: boot.into(), read_ms: Box::new(read_ms), others: Mutex::default() }
    }

    /// The kernel's boot clock. If that is unavailable, a clock that is valid only for this
    /// process.
    #[must_use]
    pub fn of_this_machine() -> Self {
        if let Some(simulator) = crate::host::simulator() {
            return simulator.boot_clocks();
        }
        Self::new(kernel_boot().unwrap_or_else(random_boot), read_ms)
    }

    #[must_use]
    pub fn now(&self) -> BootTime {
        BootTime { boot: self.boot.load(SeqCst), ms: (self.read_ms)() }
    }

    /// Records a reading that another node has sent. It replaces the previous one even if it gives
    /// a lower bound: the other clock may have stopped for a while, as in a paused virtual machine.
    pub fn observe(&self, reading: BootTime) {
        let now = self.now();
        if reading.boot == now.boot && reading.ms > now.ms {
            // Clones of a virtual machine share the id of their boot, but not their clocks.
            self.boot.store(random_boot(), SeqCst);
        }
        let observation = Observation { theirs_ms: reading.ms, ours_ms: now.ms };
        self.others.lock().insert(reading.boot, observation);
    }

    /// A lower bound of the clock `boot` at the moment when this machine's clock showed `now`.
    /// `None` if this node has no reading of that clock.
    #[must_use]
    pub fn lower_bound(&self, boot: u64, now: BootTime) -> Option<BootTime> {
        if boot == now.boot {
            return Some(now);
        }
        let known = *self.others.lock().get(&boot)?;
        Some(BootTime { boot, ms: known.lower_bound(now.ms) })
    }
}

#[cfg(target_os = "linux")]
pub(crate) fn read_ms() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1_000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn read_ms() -> u64 {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed().as_millis() as u64
}

/// `None` on other systems than Linux.
fn kernel_boot() -> Option<u64> {
    let mut id = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    // A time namespace shifts the clock.
    id.extend(std::fs::read("/proc/self/timens_offsets").unwrap_or_default());
    Some(xxh3_64(&id))
}

fn random_boot() -> u64 {
    xxh3_64(&ranch_proto::RequestId::random().0)
}

impl fmt::Debug for BootClocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootClocks").field("boot", &self.boot).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    #[test]
    fn another_clock_is_never_overestimated() {
        let time = Arc::new(AtomicU64::new(500));
        let read = Arc::clone(&time);
        let clocks = BootClocks::new(1, move || read.load(Relaxed));
        let bound = || clocks.lower_bound(2, clocks.now()).map(|time| time.ms);
        assert_eq!(bound(), None);
        clocks.observe(BootTime { boot: 2, ms: 70_000 });
        time.store(10_500, Relaxed);
        assert_eq!(bound(), Some(79_990), "the other clock may be slower");
        clocks.observe(BootTime { boot: 2, ms: 71_000 });
        assert_eq!(bound(), Some(71_000), "the other machine was paused for nine seconds");
    }

    #[test]
    fn a_clone_whose_clock_is_behind_takes_another_boot_id() {
        let (behind, ahead) = (BootClocks::new(1, || 500), BootClocks::new(1, || 90_000));
        ahead.observe(behind.now());
        ahead.observe(ahead.now());
        behind.observe(ahead.now());
        assert!(ahead.now().boot == 1 && behind.now().boot != 1);
        assert_eq!(behind.lower_bound(1, behind.now()), Some(ahead.now()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn processes_of_one_machine_share_their_clock() {
        let first = BootClocks::of_this_machine().now();
        let second = BootClocks::of_this_machine().now();
        assert!(first.boot == second.boot && 0 < first.ms && first.ms <= second.ms);
    }
}
