//! How far a state machine has applied its log. The state machine advances this position, and reads
//! wait for it.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ranch_proto::schema::{LogId, SnapshotMeta, StoredMembership};
use tokio::sync::watch;

use crate::convert::snapshot_meta_to_wire;

/// The last entry that is applied and visible to readers, and the membership at that entry.
#[derive(Debug)]
pub struct AppliedPosition {
    /// Every read checks the index, so this takes no lock.
    index: AtomicU64,
    watch: watch::Sender<u64>,
    meta: Mutex<SnapshotMeta>,
}

impl Default for AppliedPosition {
    /// The position before the first entry.
    fn default() -> Self {
        Self::new(snapshot_meta_to_wire(&crate::types::SnapshotMeta::default()))
    }
}

impl AppliedPosition {
    /// The position of a state that was found on disk.
    pub fn new(meta: SnapshotMeta) -> Self {
        let index = meta.last.map_or(0, |id| id.index);
        let watch = watch::Sender::new(index);
        Self { index: AtomicU64::new(index), watch, meta: Mutex::new(meta) }
    }

    /// The index of the entry; 0 before the first.
    pub fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    pub fn log_id(&self) -> Option<LogId> {
        self.meta.lock().last
    }

    pub fn meta(&self) -> SnapshotMeta {
        self.meta.lock().clone()
    }

    /// Notifies of every change of the index.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.watch.subscribe()
    }

    /// Publishes the entries up to `last`, with their membership if they have changed it.
    pub fn advance(&self, last: LogId, membership: Option<StoredMembership>) {
        {
            let mut meta = self.meta.lock();
            meta.last = Some(last);
            if membership.is_some() {
                meta.membership = membership;
            }
        }
        self.publish(last.index);
    }

    /// Publishes an installed snapshot.
    pub fn install(&self, meta: &SnapshotMeta) {
        *self.meta.lock() = meta.clone();
        self.publish(meta.last.map_or(0, |id| id.index));
    }

    fn publish(&self, index: u64) {
        self.index.store(index, Ordering::Release);
        // Unlike `send`, this does not fail without receivers.
        self.watch.send_replace(index);
    }
}
