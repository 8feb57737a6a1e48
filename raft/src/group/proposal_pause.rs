//! Pauses the proposals of a group while its leadership is transferred.
//!
//! Commands that arrive during the pause wait. Afterwards they are proposed here, or the caller is
//! referred to the next leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Shared by the proposer of a group and the tasks that transfer its leadership.
#[derive(Debug, Default)]
pub(super) struct ProposalPause {
    /// Locked by the task that has paused the proposals.
    owner: Mutex<()>,
    is_paused: AtomicBool,
    /// Wakes the proposer when a pause begins or ends.
    changed: Notify,
    /// Wakes the owner when no proposal is in flight.
    drained: Notify,
}

/// Proposals are paused until this is dropped.
pub(super) struct PauseGuard<'a> {
    pause: &'a ProposalPause,
    _owner: MutexGuard<'a, ()>,
}

impl ProposalPause {
    pub(super) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Pauses proposals. Returns `None` if another task has paused them.
    pub(super) fn begin(&self) -> Option<PauseGuard<'_>> {
        let owner = self.owner.try_lock().ok()?;
        // Discards a notification for an earlier owner that did not wait for it.
        let _ = self.drained.notified().now_or_never();
        self.is_paused.store(true, Ordering::Release);
        self.changed.notify_one();
        Some(PauseGuard { pause: self, _owner: owner })
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }

    /// Lets the proposer wait until [`Self::is_paused`] may have changed.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Lets the proposer report that no proposal is in flight.
    pub(super) fn set_drained(&self) {
        self.drained.notify_one();
    }
}

impl PauseGuard<'_> {
    /// Waits until all earlier proposals are completed.
    pub(super) async fn drained(&self) {
        self.pause.drained.notified().await;
    }
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        self.pause.is_paused.store(false, Ordering::Release);
        self.pause.changed.notify_one();
    }
}
