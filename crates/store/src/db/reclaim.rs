//! Reclaiming disk space: rows of removed groups and purged tenants, and garbage in blob files.
//!
//! Removed rows are hidden at once. Their space is free when a compaction has rewritten their
//! files.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use rocksdb::{BottommostLevelCompaction, CompactOptions, Range};

use crate::background;
use crate::db::erasure::join_ranges;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds};
use crate::rocks::blob_gc::DiskSpace;

/// Maximum ranges to remember. Beyond this number, the ranges are compacted even if they held few
/// bytes.
const RANGES_MAX: usize = 1_024;
/// Calls of [`StateStore::reclaim_removed_rows`] between the first two attempts to compact the same
/// ranges. The number doubles with each attempt.
const RETRY_CALLS: u32 = 4;
/// Maximum attempts to compact the same ranges, which take about four minutes in total. Ordinary
/// compactions do the rest. By then, a new tenant may have the same id, with rows in the same
/// range.
const ATTEMPTS_MAX: u32 = 7;
/// Bytes of rows that do not justify another attempt, such as the totals row of a purged tenant.
const RESIDUE_BYTES: u64 = 32 << 10;

/// Ranges of removed rows that may still take up disk space.
#[derive(Debug, Default)]
pub(crate) struct RemovedRanges {
    pub(crate) ranges: Vec<Bounds>,
    /// Approximate bytes of the removed rows.
    pub(crate) bytes: u64,
    /// Attempts after which some of the space was still in use.
    attempts: u32,
    /// Calls to skip before the next attempt.
    skip_calls: u32,
}

impl RemovedRanges {
    /// Forgets the ranges whose space is free.
    pub(super) fn forget(&mut self, is_free: impl Fn(&Bounds) -> bool) {
        self.ranges.retain(|range| !is_free(range));
        if self.ranges.is_empty() {
            self.bytes = 0;
        }
    }
}

impl StateStore {
    /// Starts or stops collecting garbage in blob files, depending on its amount and the free disk
    /// space. Compactions do the work. The caller repeats this every few seconds. Blocks on the
    /// disk when something changes.
    ///
    /// # Errors
    /// When the database rejects the options.
    pub fn adjust_blob_gc(&self, disk: DiskSpace) -> Result<(), StateError> {
        let regulated = self.collector.adjust(self.db(), disk);
        regulated.map_err(StateError::engine("change its garbage collection"))
    }

    /// Reclaims the disk space of a removed group, on a thread of its own.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn reclaim_group(self: &Arc<Self>, group: GroupId) -> Result<(), StateError> {
        self.compact(format!("reclaim-{group}"), vec![keys::shard_bounds(group)], 0)
    }

    /// Remembers the ranges that a batch removed.
    pub(crate) fn record_removed(&self, removed: RemovedRanges) {
        if !removed.ranges.is_empty() {
            let mut known = self.removed.lock();
            known.ranges.extend(removed.ranges);
            known.bytes += removed.bytes;
            (known.attempts, known.skip_calls) = (0, 0);
        }
    }

    /// Schedules another attempt for ranges that a compaction could not clear, because a database
    /// snapshot that is still open shows their rows.
    fn retry_later(&self, ranges: Vec<Bounds>, attempts: u32) {
        if !ranges.is_empty() && attempts < ATTEMPTS_MAX {
            let mut known = self.removed.lock();
            known.ranges.extend(ranges);
            known.bytes += self.collector.file_bytes();
            (known.attempts, known.skip_calls) = (attempts, RETRY_CALLS << attempts);
        }
    }

    /// Approximate size of the rows of a range in the tables, without the values in blob files.
    pub(super) fn table_bytes(&self, (low, high): &Bounds) -> u64 {
        self.db().get_approximate_sizes(&[Range::new(low, high)]).iter().sum()
    }

    /// Whether a thread is compacting ranges.
    pub(super) fn is_reclaiming(&self) -> bool {
        self.compactions.lock().iter().any(|thread| !thread.is_finished())
    }

    /// Compacts ranges that also have live rows, on a separate thread.
    pub(super) fn compact_once(self: &Arc<Self>, ranges: Vec<Bounds>) -> Result<(), StateError> {
        self.compact("reclaim-rows".to_owned(), ranges, ATTEMPTS_MAX)
    }

    /// Reclaims the disk space of purged tenants on a separate thread, if that space is at least
    /// the size of one file or the disk is `scarce`. Otherwise ordinary compactions reclaim it
    /// eventually. A full disk cannot rely on those, because only writes trigger them. The caller
    /// repeats this every second.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn reclaim_removed_rows(self: &Arc<Self>, scarce: bool) -> Result<(), StateError> {
        let mut removed = self.removed.lock();
        let many = removed.ranges.len() >= RANGES_MAX;
        let due = scarce || many || removed.bytes >= self.collector.file_bytes();
        let skip = removed.skip_calls > 0;
        removed.skip_calls = removed.skip_calls.saturating_sub(1);
        let is_idle = removed.ranges.is_empty() || !due || skip;
        drop(removed);
        // Check the space, because a compaction begins with a flush.
        if is_idle || !self.has_space_to_flush() {
            return Ok(());
        }
        let RemovedRanges { ranges, attempts, .. } = std::mem::take(&mut *self.removed.lock());
        self.compact("reclaim-tenants".to_owned(), ranges, attempts)
    }

    /// Compacts the files with keys in these ranges. Ranges without a whole table between them are
    /// compacted together, so that no table is rewritten for each of many small ranges.
    pub(crate) fn compact_ranges(&self, ranges: Vec<Bounds>) {
        let tables = self.db().live_files().unwrap_or_default().into_iter();
        let tables: Vec<_> = tables.filter_map(|file| file.start_key.zip(file.end_key)).collect();
        let are_joined = |end: &[u8], next: &[u8]| {
            !tables.iter().any(|(first, last)| end < first.as_slice() && last.as_slice() < next)
        };
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // RocksDB may have moved files to the last level unchanged, with the removed rows.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        for (low, high) in join_ranges(ranges, are_joined) {
            self.db().compact_range_opt(Some(low), Some(high), &options);
        }
    }

    /// Compacts the files with keys in these ranges on a new thread.
    fn compact(
        self: &Arc<Self>,
        thread_name: String,
        mut ranges: Vec<Bounds>,
        attempts: u32,
    ) -> Result<(), StateError> {
        let store = Arc::clone(self);
        let compact = move || {
            store.compact_ranges(ranges.clone());
            ranges.retain(|range| store.table_bytes(range) > RESIDUE_BYTES);
            store.retry_later(ranges, attempts + 1);
        };
        let spawned = background::spawn(thread_name, compact);
        let thread =
            spawned.map_err(StateError::io("start a thread to compact", "the state database"))?;
        let mut compactions = self.compactions.lock();
        compactions.retain(|thread| !thread.is_finished());
        compactions.push(thread);
        Ok(())
    }

    /// Cancels all compactions permanently; the database does not flush afterwards either. Call it
    /// before the process ends if a thread may still have the database open: `RocksDB`'s background
    /// work must not outlive its globals.
    pub fn cancel_compactions(&self) {
        self.writer.close();
        self.search_indexes.close();
        self.db().cancel_all_background_work(true);
        let threads = std::mem::take(&mut *self.compactions.lock());
        for thread in threads {
            thread.join();
        }
    }
}
