//! The search indexes of a node: which tenants have one, and when it is dropped.
//!
//! Only searches create entries. Any index may be dropped at any time, because a scan finds the
//! same results. Time is counted in calls of [`IndexCache::tick`], one each second.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::MetricFamily;
use ranch_search::{Index, IndexError, Ranking, Storage};

use crate::db::caches::rankings::{RankingId, Rankings};
use crate::db::caches::search_index_space::IndexSpace;
use crate::db::caches::vector_copies::VectorCopies;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::{ReadError, StateError};

/// Time without a search after which an index is dropped, in seconds.
const IDLE_S_MAX: u32 = 3_600;
/// Time without a search after which an index may be evicted for another one, in seconds. Without
/// this delay, tenants whose indexes do not fit together would build them in turn for ever.
const EVICTABLE_AFTER_S: u32 = 60;
/// Time after a failure in which a tenant gets no index, in seconds.
const RETRY_AFTER_S: u32 = 600;

/// A tenant with its shard.
pub(crate) type IndexKey = (GroupId, String);

/// Why building or updating an index failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IndexingError {
    #[error("the search indexes are full; raise [storage] search_index_mb")]
    NoSpace,
    #[error("the disk has too little free space")]
    NoDiskSpace,
    #[error("cannot write the search index: {0}")]
    Write(io::Error),
    #[error("the index is not needed any more, or the disk is nearly full")]
    Cancelled,
    #[error("the search index does not match the scrolls")]
    Mismatch,
    #[error("a temporary file is unreadable or damaged")]
    Damaged,
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    State(#[from] StateError),
}

/// The index of all texts that a tenant had at one moment.
#[derive(Debug)]
pub(crate) struct TenantIndex {
    pub(crate) index: Index,
    /// The tenant's totals at that moment.
    pub(crate) usage: UsageRow,
}

impl UsageRow {
    /// Whether the change feed leads from these totals to those of `now`. A purge or a restore
    /// begins a new feed.
    pub(crate) fn precedes(&self, now: &Self) -> bool {
        let feed = |usage: &Self| (usage.generation, usage.change_totals().since);
        feed(self) == feed(now) && self.revision <= now.revision
    }
}

#[derive(Debug)]
pub(crate) struct IndexCache {
    entries: Mutex<HashMap<IndexKey, Entry>>,
    /// The tenants whose last build ran out of space, with the seconds since then.
    overflows: Mutex<BTreeMap<IndexKey, u32>>,
    /// These share the space of the indexes.
    pub(crate) vectors: VectorCopies,
    pub(crate) rankings: Rankings,
    space: IndexSpace,
    /// Held by the one thread that builds or merges an index.
    building: Mutex<()>,
    is_closed: AtomicBool,
    is_disk_scarce: AtomicBool,
}

#[derive(Debug, Default)]
struct Entry {
    /// `None` during the first build, and after a failure.
    index: Option<Arc<TenantIndex>>,
    idle_s: u32,
}

impl IndexCache {
    /// Creates a cache that stores its files in `dir`. If `memory_bytes` is 0, no index is built.
    pub(crate) fn new(dir: PathBuf, memory_bytes: usize, files_max: usize) -> Self {
        Self {
            entries: Mutex::default(),
            overflows: Mutex::default(),
            vectors: VectorCopies::default(),
            rankings: Rankings::default(),
            space: IndexSpace::new(dir, memory_bytes, files_max),
            building: Mutex::default(),
            is_closed: AtomicBool::new(memory_bytes == 0),
            is_disk_scarce: AtomicBool::new(false),
        }
    }

    /// The index of a tenant. Call this before taking a view, so that the index is not newer than
    /// the view.
    pub(crate) fn get(&self, key: &IndexKey) -> Option<Arc<TenantIndex>> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(key).filter(|entry| entry.index.is_some())?;
        entry.idle_s = 0;
        entry.index.clone()
    }

    /// Replaces an index by a newer one, unless another thread has already replaced it.
    pub(crate) fn advance(&self, key: &IndexKey, old: &Arc<TenantIndex>, new: &Arc<TenantIndex>) {
        let mut entries = self.entries.lock();
        let index = entries.get_mut(key).and_then(|entry| entry.index.as_mut());
        if let Some(index) = index.filter(|index| Arc::ptr_eq(index, old)) {
            *index = Arc::clone(new);
        }
    }

    /// Permits the caller to build an index, unless another thread builds or the last try failed.
    pub(crate) fn begin_build(&self, key: &IndexKey) -> Option<MutexGuard<'_, ()>> {
        let permit = self.building.try_lock().filter(|_| self.is_enabled())?;
        let mut entries = self.entries.lock();
        let has_failed = entries.get(key).is_some_and(|entry| entry.index.is_none());
        entries.entry(key.clone()).or_default();
        (!has_failed).then_some(permit)
    }

    /// Permits the caller to copy the vectors of a tenant, if a search has asked for that.
    pub(crate) fn begin_copy(&self, key: &IndexKey) -> Option<MutexGuard<'_, ()>> {
        let is_wanted = || self.is_enabled() && self.vectors.is_wanted(key);
        // The first check keeps other searches from taking the lock, which would delay a build.
        is_wanted().then(|| self.building.try_lock()).flatten().filter(|_| is_wanted())
    }

    /// Stores a segment of a copy of vectors. Indexes save more time, so they keep half of the
    /// space for themselves.
    pub(crate) fn store_copy(
        &self,
        key: &IndexKey,
        bytes: Vec<u8>,
        memory: usize,
    ) -> Result<Box<dyn Storage>, IndexingError> {
        if !self.is_enabled() || !self.vectors.is_tracked(key) {
            return Err(IndexingError::Cancelled);
        }
        self.rankings.remove_if(|_| true);
        let reservation =
            self.space.reserve(bytes.len(), memory).filter(|_| self.space.is_half_free());
        let reservation = reservation.ok_or_else(|| self.lack(bytes.len()))?;
        self.space.store(bytes, reservation).map_err(IndexingError::Write)
    }

    /// Why there is no room for a segment of `bytes`.
    fn lack(&self, bytes: usize) -> IndexingError {
        if self.space.fits_disk(bytes) {
            IndexingError::NoSpace
        } else {
            IndexingError::NoDiskSpace
        }
    }

    /// Keeps a ranking that is current at `usage`, if there is room.
    pub(crate) fn keep_ranking(&self, id: RankingId, ranking: Ranking, usage: &UsageRow) {
        if self.is_enabled() {
            self.rankings.put(&self.space, id, ranking, usage);
        }
    }

    /// Sets or drops the index of a tenant, unless its entry was removed meanwhile.
    pub(crate) fn set(&self, key: &IndexKey, index: Option<TenantIndex>) {
        if index.is_some() {
            self.overflows.lock().remove(key);
        }
        if let Some(entry) = self.entries.lock().get_mut(key) {
            *entry = Entry { index: index.map(Arc::new), idle_s: 0 };
        }
    }

    /// Drops an index after an error.
    pub(crate) fn fail(&self, key: &IndexKey, error: &IndexingError) {
        if !matches!(error, IndexingError::Cancelled) {
            tracing::warn!(tenant = key.1, "searching without an index: {error}");
        }
        if matches!(error, IndexingError::NoSpace) {
            self.overflows.lock().insert(key.clone(), 0);
        }
        self.set(key, None);
    }

    /// The tenants that were searched recently, and whose indexes do not fit.
    pub(crate) fn overflows(&self) -> Vec<IndexKey> {
        self.overflows.lock().keys().cloned().collect()
    }

    /// The memory for all indexes, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.space.memory_bytes
    }

    /// Stores a segment, and evicts the rankings and the least recently used indexes if necessary.
    pub(crate) fn store(
        &self,
        bytes: Vec<u8>,
        memory: usize,
    ) -> Result<Box<dyn Storage>, IndexingError> {
        loop {
            if let Some(reservation) = self.space.reserve(bytes.len(), memory) {
                return self.space.store(bytes, reservation).map_err(IndexingError::Write);
            }
            if self.rankings.remove_if(|_| true) {
                continue;
            }
            let mut entries = self.entries.lock();
            let evictable = entries
                .iter()
                .filter(|(_, entry)| entry.index.is_some() && entry.idle_s >= EVICTABLE_AFTER_S);
            let oldest = evictable.max_by_key(|(_, entry)| entry.idle_s);
            let key = oldest.ok_or_else(|| self.lack(bytes.len()))?.0.clone();
            entries.remove(&key);
        }
    }

    /// Whether to go on indexing a tenant. Keeps its entry from expiring during a long build.
    pub(crate) fn is_wanted(&self, key: &IndexKey) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else { return false };
        entry.idle_s = 0;
        self.is_enabled()
    }

    fn is_enabled(&self) -> bool {
        !self.is_closed.load(Relaxed) && !self.is_disk_scarce.load(Relaxed)
    }

    /// Drops the indexes that are idle or not `is_valid`. If the disk has no `spare_bytes`, drops
    /// all indexes.
    pub(crate) fn tick(&self, spare_bytes: u64, is_valid: impl Fn(&IndexKey, &UsageRow) -> bool) {
        let is_disk_scarce = spare_bytes == 0;
        self.space.set_spare_bytes(spare_bytes);
        self.is_disk_scarce.store(is_disk_scarce, Relaxed);
        self.rankings.tick(&is_valid);
        self.overflows.lock().retain(|_, age_s| {
            *age_s += 1;
            *age_s < IDLE_S_MAX
        });
        self.entries.lock().retain(|key, entry| {
            entry.idle_s += 1;
            match &entry.index {
                _ if is_disk_scarce => false,
                Some(index) => entry.idle_s < IDLE_S_MAX && is_valid(key, &index.usage),
                None => entry.idle_s < RETRY_AFTER_S,
            }
        });
    }

    /// Drops the indexes of a shard, including one that is being built.
    pub(crate) fn remove_group(&self, group: GroupId) {
        self.entries.lock().retain(|key, _| key.0 != group);
        self.overflows.lock().retain(|key, _| key.0 != group);
        self.vectors.remove_if(|key| key.0 == group);
        self.rankings.remove_if(|key| key.0 == group);
    }

    /// Cancels builds permanently, and waits until the current one has ended.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        drop(self.building.lock());
    }

    /// Number of indexes.
    pub(crate) fn count(&self) -> usize {
        self.entries.lock().values().filter(|entry| entry.index.is_some()).count()
    }

    pub(crate) fn metric(&self) -> MetricFamily {
        let mut family =
            MetricFamily::gauge("ranch_search_indexes", "Tenants with a search index.");
        family.push(&[], self.count() as f64);
        family
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_does_not_fit_the_disk_is_neither_written_nor_built_again() {
        let dir = tempfile::tempdir().unwrap();
        let cache = IndexCache::new(dir.path().to_owned(), 1 << 20, 16);
        let key = (GroupId(1), "will".to_owned());
        let store = || cache.store(vec![0; 1 << 20], 0);
        cache.tick(3 << 20, |_, _| true);
        let permit = cache.begin_build(&key).unwrap();
        let first = store().unwrap();
        cache.tick(2 << 20, |_, _| true);
        cache.fail(&key, &store().unwrap_err());
        drop((first, permit));
        cache.tick(3 << 20, |_, _| true);
        assert!(cache.begin_build(&key).is_none());
        assert!(cache.overflows().is_empty(), "more memory would not help");
    }

    #[test]
    fn a_build_continues_until_its_shard_leaves() {
        let (cache, key) = (IndexCache::new(PathBuf::new(), 1, 1), (GroupId(1), "will".to_owned()));
        let _permit = cache.begin_build(&key).unwrap();
        for _ in 0..2 * RETRY_AFTER_S {
            cache.tick(u64::MAX, |_, _| true);
            assert!(cache.is_wanted(&key));
        }
        cache.remove_group(key.0);
        assert!(!cache.is_wanted(&key));
    }
}
