//! The permit for large commands. All shards of a node share one, because a large command is in
//! memory as a whole from its assembly until its batch is written.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// Hands out the permit of a node to one shard at a time.
#[derive(Debug, Default)]
pub(crate) struct LargeCommandLimiter {
    taken: Mutex<bool>,
    released: Condvar,
}

/// The permit, released when it is dropped.
#[derive(Debug)]
pub(crate) struct LargeCommandPermit(Arc<LargeCommandLimiter>);

impl LargeCommandLimiter {
    /// Waits for the permit. Blocks, but not for long: its holder computes and writes to the
    /// database, and waits for nothing else.
    pub(crate) fn acquire(self: &Arc<Self>) -> LargeCommandPermit {
        let mut taken = self.taken.lock();
        while *taken {
            self.released.wait(&mut taken);
        }
        *taken = true;
        LargeCommandPermit(Arc::clone(self))
    }
}

impl Drop for LargeCommandPermit {
    fn drop(&mut self) {
        *self.0.taken.lock() = false;
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn one_thread_at_a_time_has_the_permit() {
        let limiter = Arc::new(LargeCommandLimiter::default());
        let holders = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let _permit = limiter.acquire();
                        assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0);
                        std::thread::yield_now();
                        holders.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
    }
}
