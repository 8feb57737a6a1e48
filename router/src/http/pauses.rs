//! Notices when this process has not run for a while, as after SIGSTOP or a suspend.
//!
//! The kernel keeps accepting connections and bytes meanwhile. Their senders may have given up long
//! ago, so [`super::sender`] lets no connection from before the pause's end change anything. A
//! thread takes the time, because a runtime can be late when it is merely busy.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ranch_platform::boot_clock::BootClocks;
use ranch_platform::host;
use tokio::sync::Notify;

/// Interval at which the thread reads the clock.
const TICK: Duration = Duration::from_millis(250);
/// Time between two ticks from which it is a pause, in milliseconds. Clients leave a silent router
/// after about this time.
const PAUSE_MS: u64 = 2_000;

#[derive(Debug)]
pub struct Pauses {
    /// Unlike the monotonic clock, it also runs during a suspend.
    clock: BootClocks,
    last_tick_ms: AtomicU64,
    count: AtomicU64,
    ended: Notify,
}

impl Pauses {
    fn new(clock: BootClocks) -> Self {
        let last_tick_ms = clock.now().ms.into();
        Self { clock, last_tick_ms, count: AtomicU64::new(0), ended: Notify::new() }
    }

    /// Starts the thread, which runs until the result is dropped.
    pub fn watch() -> io::Result<Arc<Self>> {
        let pauses = Arc::new(Self::new(BootClocks::of_this_machine()));
        let shared = Arc::downgrade(&pauses);
        host::spawn_thread("pauses".to_owned(), move || {
            while shared.upgrade().map(|pauses| pauses.tick()).is_some() {
                host::sleep(TICK);
            }
        })?;
        Ok(pauses)
    }

    fn tick(&self) {
        let now_ms = self.clock.now().ms;
        let paused_ms = now_ms.saturating_sub(self.last_tick_ms.load(SeqCst));
        // The count rises first, so that `has_paused_since` always sees one of the two.
        if paused_ms > PAUSE_MS {
            self.count.fetch_add(1, SeqCst);
            self.ended.notify_one();
        }
        self.last_tick_ms.store(now_ms, SeqCst);
        if paused_ms > PAUSE_MS {
            host::reached("a router notices its own pause");
            tracing::warn!(
                paused_ms,
                "the router was paused; refusing the changes that have waited"
            );
        }
    }

    /// The number of pauses that the thread has noticed.
    pub fn count(&self) -> u64 {
        self.count.load(SeqCst)
    }

    /// Whether there have been more pauses than `count`, including one that has only just ended.
    pub fn has_paused_since(&self, count: u64) -> bool {
        let last_tick_ms = self.last_tick_ms.load(SeqCst);
        self.clock.now().ms.saturating_sub(last_tick_ms) > PAUSE_MS || self.count() > count
    }

    /// Waits until the thread notices a pause. Only one task may call this.
    pub async fn ended(&self) {
        self.ended.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_before_and_after_the_thread_has_noticed_it() {
        let time = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&time);
        let pauses = Pauses::new(BootClocks::new(1, move || clock.load(SeqCst)));
        for _ in 0..3 {
            time.fetch_add(PAUSE_MS, SeqCst);
            pauses.tick();
        }
        assert!(!pauses.has_paused_since(0));
        time.fetch_add(PAUSE_MS + 1, SeqCst);
        assert!(pauses.has_paused_since(0) && pauses.count() == 0);
        pauses.tick();
        assert!(pauses.has_paused_since(0) && !pauses.has_paused_since(pauses.count()));
    }
}
