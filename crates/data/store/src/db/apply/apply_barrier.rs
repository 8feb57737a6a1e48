//! Apply barriers: a thread that needs a group's rows as of one index makes the state machine pause
//! at that index until the thread has its database snapshot.
//!
//! No barrier is missed. A thread registers its barrier before it reads the applied index, and the
//! state machine checks for barriers after it has written a batch. So either the thread sees the
//! new index, or the state machine sees the barrier.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_platform::host;
use tokio::sync::oneshot;

/// Maximum time that a state machine pauses for a thread. Opening a snapshot takes far less, but
/// the thread has a low priority. If it is late, it finds that its index has passed.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// The value of the lowest barrier if none is registered.
const NO_BARRIER: u64 = u64::MAX;

/// The barriers of one state machine.
#[derive(Debug)]
pub(crate) struct ApplyBarriers {
    /// The lowest index with a barrier. The state machine reads it for every entry.
    lowest: AtomicU64,
    list: Mutex<BarrierList>,
}

#[derive(Debug, Default)]
struct BarrierList {
    next_id: u64,
    barriers: Vec<Barrier>,
}

#[derive(Debug)]
struct Barrier {
    id: u64,
    index: u64,
    reached: oneshot::Sender<ApplyPause>,
}

/// Keeps the state machine paused until it is dropped.
#[derive(Debug)]
pub(crate) struct ApplyPause {
    _resume: oneshot::Sender<()>,
}

/// A registered barrier, removed when it is dropped.
#[derive(Debug)]
pub(crate) struct BarrierHandle<'a> {
    barriers: &'a ApplyBarriers,
    id: u64,
    reached: oneshot::Receiver<ApplyPause>,
}

impl BarrierHandle<'_> {
    /// Waits at most `limit` until the state machine pauses for this barrier. Blocks.
    pub(crate) fn wait(&mut self, limit: Duration) -> Option<ApplyPause> {
        if self.reached.is_terminated() {
            return None;
        }
        host::block_on_for(limit, &mut self.reached)?.ok()
    }
}

impl Drop for BarrierHandle<'_> {
    fn drop(&mut self) {
        let mut list = self.barriers.list.lock();
        list.barriers.retain(|barrier| barrier.id != self.id);
        self.barriers.update_lowest(&list);
    }
}

impl Default for ApplyBarriers {
    fn default() -> Self {
        Self { lowest: AtomicU64::new(NO_BARRIER), list: Mutex::default() }
    }
}

impl ApplyBarriers {
    /// Registers a barrier at `index`. The caller reads the applied index afterwards, not before.
    pub(crate) fn register(&self, index: u64) -> BarrierHandle<'_> {
        let (sender, reached) = oneshot::channel();
        let mut list = self.list.lock();
        let id = list.next_id;
        list.next_id += 1;
        list.barriers.push(Barrier { id, index, reached: sender });
        self.update_lowest(&list);
        BarrierHandle { barriers: self, id, reached }
    }

    /// Whether the lowest barrier is at the entry before `index`, so that a batch must end at the
    /// barrier.
    pub(crate) fn is_just_before(&self, index: u64) -> bool {
        self.lowest.load(Relaxed).checked_add(1) == Some(index)
    }

    /// Whether a barrier is at or below `applied`, the index of the last written entry.
    pub(crate) fn is_reached(&self, applied: u64) -> bool {
        // Takes the lock, because an atomic load could miss a registration that preceded the write.
        self.list.lock().barriers.iter().any(|barrier| barrier.index <= applied)
    }

    /// Notifies all threads with a barrier at or below `applied`, and waits until each has its
    /// snapshot. A thread with a lower barrier detects by itself that its index has passed. Blocks.
    pub(crate) fn pause(&self, applied: u64) {
        let reached = {
            let mut list = self.list.lock();
            let reached: Vec<_> =
                list.barriers.extract_if(.., |barrier| barrier.index <= applied).collect();
            self.update_lowest(&list);
            reached
        };
        for barrier in reached {
            let (resume, resumed) = oneshot::channel();
            // Sending fails if the thread has stopped waiting.
            if barrier.reached.send(ApplyPause { _resume: resume }).is_ok()
                && host::block_on_for(PAUSE_MAX, resumed).is_none()
            {
                tracing::warn!(
                    "a thread did not open a snapshot at entry {applied} within {PAUSE_MAX:?}: \
                     applying further entries without it"
                );
            }
        }
    }

    fn update_lowest(&self, list: &BarrierList) {
        let lowest = list.barriers.iter().map(|barrier| barrier.index).min();
        self.lowest.store(lowest.unwrap_or(NO_BARRIER), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_once_for_each_barrier_until_its_thread_resumes() {
        let barriers = ApplyBarriers::default();
        assert!(!barriers.is_reached(NO_BARRIER - 1) && !barriers.is_just_before(0));
        let (mut low, mut high) = (barriers.register(5), barriers.register(9));
        assert!(barriers.is_just_before(6) && !barriers.is_just_before(10));
        assert!(!barriers.is_reached(4) && barriers.is_reached(5));
        std::thread::scope(|scope| {
            let shared = &barriers;
            let waiting = scope.spawn(move || {
                let pause = low.wait(Duration::from_secs(10)).expect("the barrier is reached");
                assert!(!shared.is_reached(5), "no other thread has a barrier there");
                drop(pause);
            });
            barriers.pause(5);
            waiting.join().unwrap();
        });
        assert!(barriers.is_just_before(10) && high.wait(Duration::ZERO).is_none());
        drop(high);
        assert!(!barriers.is_just_before(10), "dropping a handle removes its barrier");
        barriers.pause(20);
        assert!(!barriers.is_reached(NO_BARRIER - 1));
    }
}
