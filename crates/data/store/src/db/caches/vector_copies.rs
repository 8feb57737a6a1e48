//! The packed copies of vector rows on a node: which tenants have one, and which of their scrolls
//! have got other vectors since. A copy changes no result, and may be dropped at any time.
//!
//! Each change of vectors raises the sequence number of its tenant. A copy is valid only for the
//! numbers whose changes were all recorded, so any other change, such as an erasure, ends it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::db::caches::packed_rows::PackedRows;
use crate::db::caches::search_index_cache::{IndexKey, IndexingError};
use crate::keys::Bounds;

/// Maximum memory of the changed scrolls of a copy, in bytes. A search reads their vectors from the
/// database, so the limit also keeps their number below a thousand.
pub(crate) const CHANGED_BYTES_MAX: usize = 256 << 10;
/// Bytes that are charged for a changed scroll besides its keys.
const SCROLL_COST: usize = 256;
/// Time after which an unused copy is dropped, and a failed one is made again, in seconds.
const AGE_S_MAX: u32 = 600;

/// A state of the vectors of a tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorVersion {
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct VectorCopy {
    /// `None` while they are being copied.
    pub(crate) rows: Option<Arc<PackedRows>>,
    /// The keys of each scroll for which `rows` may be outdated.
    pub(crate) changed: Arc<BTreeSet<Bounds>>,
    changed_bytes: usize,
    /// The version of `rows`.
    copied: VectorVersion,
    /// The sequence number of the last recorded change.
    recorded: u64,
}

impl VectorCopy {
    /// Whether the vectors have changed in a way that was not recorded.
    fn has_missed(&self, now: VectorVersion) -> bool {
        now.generation != self.copied.generation || !(1..=self.recorded).contains(&now.sequence)
    }

    /// Returns false if the copy has become useless.
    fn record(&mut self, sequence: u64, scrolls: impl Iterator<Item = Bounds>) -> bool {
        for bounds in scrolls {
            let bytes = SCROLL_COST + bounds.0.len() + bounds.1.len();
            if Arc::make_mut(&mut self.changed).insert(bounds) {
                self.changed_bytes += bytes;
            }
        }
        let before = std::mem::replace(&mut self.recorded, sequence);
        sequence == before + 1 && self.changed_bytes <= CHANGED_BYTES_MAX
    }
}

#[derive(Debug, Default)]
enum State {
    /// A search has asked for a copy.
    #[default]
    Wanted,
    Tracked(VectorCopy),
    Failed,
}

#[derive(Debug, Default)]
struct Entry {
    state: State,
    /// Seconds since the last search or the failure.
    age_s: u32,
}

#[derive(Debug, Default)]
pub(crate) struct VectorCopies(Mutex<HashMap<IndexKey, Entry>>);

impl VectorCopies {
    /// The copy for a view that has this version. If there is none, asks for one.
    pub(crate) fn get(&self, key: &IndexKey, version: VectorVersion) -> Option<VectorCopy> {
        let mut entries = self.0.lock();
        let entry = entries.entry(key.clone()).or_default();
        let State::Tracked(copy) = &entry.state else { return None };
        if copy.has_missed(version) {
            *entry = Entry::default();
            return None;
        }
        entry.age_s = 0;
        (version.sequence >= copy.copied.sequence).then(|| copy.clone())
    }

    pub(crate) fn is_wanted(&self, key: &IndexKey) -> bool {
        self.0.lock().get(key).is_some_and(|entry| matches!(entry.state, State::Wanted))
    }

    /// Records the changes after a version from now on. One thread at a time may make a copy.
    pub(crate) fn begin(&self, key: &IndexKey, copied: VectorVersion) {
        let (changed, recorded) = (Arc::default(), copied.sequence);
        let copy = VectorCopy { rows: None, changed, changed_bytes: 0, copied, recorded };
        self.0.lock().insert(key.clone(), Entry { state: State::Tracked(copy), age_s: 0 });
    }

    /// Whether the copy that was begun is still of use.
    pub(crate) fn is_tracked(&self, key: &IndexKey) -> bool {
        self.0.lock().get(key).is_some_and(|entry| matches!(entry.state, State::Tracked(_)))
    }

    pub(crate) fn finish(&self, key: &IndexKey, rows: PackedRows) {
        if let Some(Entry { state: State::Tracked(copy), .. }) = self.0.lock().get_mut(key) {
            copy.rows = Some(Arc::new(rows));
        }
    }

    /// Drops a copy after an error.
    pub(crate) fn fail(&self, key: &IndexKey, error: &IndexingError) {
        if matches!(error, IndexingError::Cancelled) {
            self.0.lock().remove(key);
        } else {
            tracing::warn!(tenant = key.1, "searching without a copy of the vectors: {error}");
            self.0.lock().insert(key.clone(), Entry { state: State::Failed, age_s: 0 });
        }
    }

    /// Records which scrolls get other vectors. Call this before the rows are written.
    pub(crate) fn record(
        &self,
        key: &IndexKey,
        sequence: u64,
        scrolls: impl Iterator<Item = Bounds>,
    ) {
        let mut entries = self.0.lock();
        if let Some(Entry { state: State::Tracked(copy), .. }) = entries.get_mut(key)
            && !copy.record(sequence, scrolls)
        {
            let dropped = entries.remove(key);
            // Closing the files takes a while.
            drop((entries, dropped));
        }
    }

    /// Drops the copies that are unused, or for which `version` is `None` or unrecorded. The caller
    /// repeats this every second.
    pub(crate) fn tick(&self, version: impl Fn(&IndexKey) -> Option<VectorVersion>) {
        // Applying entries needs the lock, so it must not be held while the database is read.
        let keys: Vec<_> = self.0.lock().keys().cloned().collect();
        for key in keys {
            let now = version(&key);
            let mut entries = self.0.lock();
            let Some(entry) = entries.get_mut(&key) else { continue };
            entry.age_s += 1;
            let is_outdated = match (&entry.state, now) {
                (State::Tracked(copy), Some(now)) => copy.has_missed(now),
                _ => now.is_none(),
            };
            let dropped = (is_outdated || entry.age_s >= AGE_S_MAX).then(|| entries.remove(&key));
            drop((entries, dropped));
        }
    }

    pub(crate) fn remove_if(&self, is_removed: impl Fn(&IndexKey) -> bool) {
        self.0.lock().retain(|key, _| !is_removed(key));
    }

    /// Number of complete copies.
    pub(crate) fn count(&self) -> usize {
        let is_complete =
            |entry: &&Entry| matches!(&entry.state, State::Tracked(copy) if copy.rows.is_some());
        self.0.lock().values().filter(is_complete).count()
    }
}
