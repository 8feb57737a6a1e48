//! Tracks which keys of a moving tenant change, so that their rows are sent to the target again.
//! The keys are only in memory: if they are lost, the move starts again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ranch_proto::ids::GroupId;

use crate::error::StateError;
use crate::keys::{self, Transfer};

/// Maximum memory of the changed keys of all tenants of a node, in bytes. Writes that were admitted
/// before the backlog was full can reach it, and the move then starts again.
const BYTES_MAX: usize = 32 << 20;
/// Memory from which the backlog is full, in bytes.
const FULL_BYTES: usize = BYTES_MAX / 2;
/// Memory that the keys of a tenant may use whatever other tenants do, in bytes.
const OWN_BYTES: usize = 256 << 10;
/// Memory of a key besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 48;

/// The trackers of a node.
#[derive(Debug, Default)]
pub(crate) struct KeyTrackers {
    has_any: AtomicBool,
    trackers: Mutex<Vec<Weak<KeyTracker>>>,
    node_bytes: Arc<AtomicUsize>,
}

impl KeyTrackers {
    /// Tracks a tenant in all batches that begin from now on, until the result is dropped.
    pub(crate) fn register(&self, group: GroupId, tenant: &str) -> Arc<KeyTracker> {
        let (tenant, changes) = (tenant.to_owned(), Mutex::default());
        let backlog = MoveBacklog { node_bytes: Arc::clone(&self.node_bytes), ..<_>::default() };
        let tracker = Arc::new(KeyTracker { group, tenant, backlog, changes });
        let mut trackers = self.trackers.lock();
        trackers.push(Arc::downgrade(&tracker));
        self.has_any.store(true, SeqCst);
        tracker
    }

    fn of(&self, group: GroupId) -> Vec<Arc<KeyTracker>> {
        if !self.has_any.load(SeqCst) {
            return Vec::new();
        }
        let mut trackers = self.trackers.lock();
        trackers.retain(|tracker| tracker.strong_count() > 0);
        self.has_any.store(!trackers.is_empty(), SeqCst);
        trackers.iter().filter_map(Weak::upgrade).filter(|it| it.group == group).collect()
    }

    /// Fails the trackers of a group whose rows have changed without a batch.
    pub(crate) fn invalidate(&self, group: GroupId) {
        for tracker in self.of(group) {
            tracker.fail(&mut tracker.changes.lock(), "a snapshot has replaced its rows");
        }
    }
}

/// The memory of the keys whose rows a move has yet to send again. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MoveBacklog {
    bytes: Arc<AtomicUsize>,
    /// The same for all moves of the node.
    node_bytes: Arc<AtomicUsize>,
}

impl MoveBacklog {
    /// Whether the tenant's writes must wait until the move has sent more rows.
    pub fn is_full(&self) -> bool {
        self.exceeds(FULL_BYTES)
    }

    fn exceeds(&self, node_bytes: usize) -> bool {
        self.node_bytes.load(SeqCst) > node_bytes && self.bytes.load(SeqCst) > OWN_BYTES
    }

    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, SeqCst);
        self.node_bytes.fetch_add(bytes, SeqCst);
    }

    fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, SeqCst);
        self.node_bytes.fetch_sub(bytes, SeqCst);
    }
}

/// The changed keys of one tenant.
#[derive(Debug)]
pub(crate) struct KeyTracker {
    pub(crate) group: GroupId,
    pub(crate) tenant: String,
    pub(crate) backlog: MoveBacklog,
    changes: Mutex<Changes>,
}

/// What a tenant has changed since the last [`KeyTracker::take`].
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) keys: BTreeSet<Vec<u8>>,
    /// Whether the previous contents of its rows must be erased from the files.
    pub(crate) erases: bool,
    bytes: usize,
    /// Why `keys` is incomplete.
    failure: Option<&'static str>,
}

impl Drop for KeyTracker {
    fn drop(&mut self) {
        self.backlog.remove(self.backlog.bytes.load(SeqCst));
    }
}

impl KeyTracker {
    fn add(&self, changes: &mut Changes, key: Vec<u8>) {
        let bytes = key.len() + KEY_OVERHEAD_BYTES;
        if changes.failure.is_none() && changes.keys.insert(key) {
            changes.bytes += bytes;
            self.backlog.add(bytes);
            if self.backlog.exceeds(BYTES_MAX) {
                self.fail(changes, "it writes faster than its rows are copied");
            }
        }
    }

    fn fail(&self, changes: &mut Changes, reason: &'static str) {
        self.backlog.remove(changes.bytes);
        *changes = Changes { failure: Some(reason), ..Changes::default() };
    }

    /// Removes a key that [`KeyTracker::take`] has returned from the backlog.
    pub(crate) fn release(&self, key: &[u8]) {
        self.backlog.remove(key.len() + KEY_OVERHEAD_BYTES);
    }

    /// Takes the keys that have changed since the last call. The view that `open_view` opens
    /// includes exactly the batches that changed these keys, and all earlier batches.
    pub(crate) fn take<V>(
        &self,
        open_view: impl FnOnce() -> V,
    ) -> Result<(Changes, V), StateError> {
        let mut changes = self.changes.lock();
        if let Some(reason) = changes.failure {
            return Err(StateError::ChangesLost { reason });
        }
        Ok((std::mem::take(&mut *changes), open_view()))
    }
}

/// The keys of tracked tenants in one batch.
#[derive(Default)]
pub(in crate::db) struct BatchKeys(Vec<(Arc<KeyTracker>, Unpublished)>);

#[derive(Default)]
struct Unpublished {
    keys: Vec<Vec<u8>>,
    erases: bool,
}

impl BatchKeys {
    pub(in crate::db) fn begin(&mut self, trackers: &KeyTrackers, group: GroupId) {
        if self.0.is_empty() {
            self.0.extend(trackers.of(group).into_iter().map(|tracker| (tracker, <_>::default())));
        }
    }

    pub(in crate::db) fn note(&mut self, key: &[u8]) {
        if self.0.is_empty() {
            return;
        }
        let Some((kind, tenant)) = keys::tenant_of(key) else { return };
        for (tracker, changed) in &mut self.0 {
            if tenant == tracker.tenant.as_bytes() && kind.transfer() != Transfer::Last {
                changed.keys.push(key.to_vec());
            }
        }
    }

    /// Records that a range is marked for erasure.
    pub(in crate::db) fn note_erasure(&mut self, low: &[u8]) {
        let owner = keys::tenant_of(low).map(|(_, tenant)| tenant);
        for (tracker, changed) in &mut self.0 {
            changed.erases |= owner == Some(tracker.tenant.as_bytes());
        }
    }

    /// Fails the tracker of the tenant that owns a deleted range.
    pub(in crate::db) fn note_range(&self, low: &[u8]) {
        let owner = keys::tenant_of(low).map(|(_, tenant)| tenant);
        for (tracker, _) in self.0.iter().filter(|(it, _)| owner == Some(it.tenant.as_bytes())) {
            tracker.fail(&mut tracker.changes.lock(), "a range of its rows was deleted");
        }
    }

    /// Calls `write`, and passes the keys to their trackers in the same step.
    pub(in crate::db) fn publish<T>(mut self, write: impl FnOnce() -> T) -> T {
        let changed = self.0.iter_mut().filter(|(_, new)| new.erases || !new.keys.is_empty());
        let locked: Vec<_> =
            changed.map(|(tracker, new)| (&**tracker, tracker.changes.lock(), new)).collect();
        let written = write();
        for (tracker, mut changes, new) in locked {
            changes.erases |= new.erases;
            for key in std::mem::take(&mut new.keys) {
                tracker.add(&mut changes, key);
            }
        }
        written
    }
}
