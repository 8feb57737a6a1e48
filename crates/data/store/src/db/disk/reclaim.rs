//! Reclaims the disk space of deleted and replaced rows; see docs/decisions/017.
//!
//! A compaction drops such rows from the tables, which turns their large values into garbage in
//! blob files. `RocksDB` deletes a blob file once it is all garbage. To free a file sooner, the
//! collector writes its live values again, and compacts their keys. The same steps merge small
//! files and [erase](super::erasure) values. Nothing here is durable: an interrupted round only
//! leaves more garbage.

mod policy;
mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

use ranch_disk::DiskSpace;
use ranch_disk::rocks::metrics::{BLOB_BYTES, BLOB_GARBAGE};
use ranch_platform::host;

pub(in crate::db) use self::policy::Urgency;
use self::rewrite::RewrittenKeys;
use crate::db::disk::blob_files::{self, BlobFile};
use crate::db::disk::deleted_rows::DeletedRows;
use crate::db::options::StateOptions;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::Bounds;

/// Bytes written between two ticks from which the database is busy.
const BUSY_BYTES: u64 = 2 << 20;
/// Ticks for which it then stays busy.
const BUSY_TICKS: u64 = 5;
/// Ticks after which files that could not be freed are tried again.
const RETRY_TICKS: u64 = 120;
/// Blob files that may be listed per tick on average. A listing holds `RocksDB`'s main lock.
const LISTED_PER_TICK: u64 = 500;

/// The collector's memory. Its lock makes rounds and erasures run one at a time.
#[derive(Default)]
pub(in crate::db) struct Collector {
    /// Bytes that a round must free while nothing is urgent.
    gain_bytes: u64,
    /// Size below which blob files are merged, in bytes.
    small_bytes: u64,
    tick: u64,
    busy_until: u64,
    /// Ranges that wait for a compaction, and the sequence number that it must cover.
    waiting: (Vec<Bounds>, u64),
    rewritten: RewrittenKeys,
    /// Files that were tried recently. One unreadable file must not hold up the others.
    tried: HashSet<u64>,
    /// Files that are small only because their values compress well. Merging would recreate them.
    dense: HashSet<u64>,
    /// The number of files, the garbage and the urgency at the last listing.
    listed: Option<(u64, u64, Urgency)>,
}

impl StateStore {
    /// Frees disk space if that is worth its cost. `is_full` says that the node rejects writes.
    /// The caller repeats this every second, and immediately after it has returned true. Each call
    /// is a *tick*. Blocks on the disk, possibly for a long time.
    pub fn reclaim(&self, disk: DiskSpace, is_full: bool) -> Result<bool, StateError> {
        // File sizes differ between runs of a simulation, so it reclaims only on small disks.
        if !host::files_take_space() || !self.can_flush() {
            return Ok(false);
        }
        let Some(mut collector) = self.collector.try_lock() else { return Ok(false) };
        let urgency = collector.begin_tick(self.writer.take_written_bytes(), disk, is_full);
        if collector.waiting.0.is_empty() {
            collector.waiting = self.take_deleted(urgency, urgency.gain_min(collector.gain_bytes));
        }
        let has_more = collector.compact(self)? && collector.collect(self, disk, urgency)?;
        let (ranges, sequence) = &collector.waiting;
        self.awaited_sequence
            .store(if is_full && !ranges.is_empty() { *sequence } else { 0 }, Relaxed);
        Ok(has_more)
    }

    /// Whether deleted rows wait for a compaction that a full disk would begin.
    pub fn has_space_to_reclaim(&self) -> bool {
        let bytes_min = Urgency::Full.gain_min(self.options.blob_file_bytes / 4);
        self.deleted.lock().is_worth(bytes_min) || self.awaited_sequence.load(Relaxed) > 0
    }

    /// For a long reader that begins now: returns a check whether it keeps a full disk from being
    /// freed.
    pub fn blocks_reclaim(&self) -> impl Fn() -> bool {
        let began = self.db().latest_sequence_number();
        move || began < self.awaited_sequence.load(Relaxed)
    }

    /// Cancels all compactions permanently; the database does not flush afterwards either. Call it
    /// before the process ends if a thread may still have the database open: `RocksDB`'s background
    /// work must not outlive its globals.
    pub fn cancel_compactions(&self) {
        self.writer.close();
        self.search_indexes.close();
        self.db().cancel_all_background_work(true);
        // Waits for a running round.
        drop(self.collector.lock());
    }
}

impl Collector {
    pub(in crate::db) fn new(options: StateOptions) -> Self {
        let flushed_bytes = options.blob_file_bytes.min(options.write_buffer_bytes as u64);
        let (gain_bytes, small_bytes) = (options.blob_file_bytes / 4, flushed_bytes / 4);
        Self { gain_bytes, small_bytes, ..Self::default() }
    }

    fn begin_tick(&mut self, written_bytes: u64, disk: DiskSpace, is_full: bool) -> Urgency {
        self.tick += 1;
        if written_bytes >= BUSY_BYTES {
            self.busy_until = self.tick + BUSY_TICKS;
        }
        if self.tick.is_multiple_of(RETRY_TICKS) {
            (self.tried, self.listed) = (HashSet::new(), None);
        }
        if is_full {
            Urgency::Full
        } else if disk.scarce {
            Urgency::Scarce
        } else if self.tick < self.busy_until {
            Urgency::Busy
        } else {
            Urgency::Idle
        }
    }

    /// Frees the blob files that are most worth it. Returns whether there may be more to do.
    fn collect(
        &mut self,
        store: &StateStore,
        disk: DiskSpace,
        urgency: Urgency,
    ) -> Result<bool, StateError> {
        let count = store.property("rocksdb.num-blob-files");
        let listed = Some((count, store.property(BLOB_GARBAGE), urgency));
        let is_due = self.tick.is_multiple_of(1 + count / LISTED_PER_TICK) && self.listed != listed;
        if !(is_due || self.listed.is_none() || urgency == Urgency::Full) {
            return Ok(false);
        }
        self.listed = listed;
        let mut files = blob_files::list(store.db())?;
        self.dense.retain(|number| files.binary_search_by_key(number, |it| it.number).is_ok());
        files.retain(|file| !self.tried.contains(&file.number));
        let is_small =
            |it: &BlobFile| it.bytes < self.small_bytes && !self.dense.contains(&it.number);
        let chosen = policy::choose(files, urgency, is_small);
        let gain = |files: &[BlobFile]| policy::gain(files, self.gain_bytes, is_small);
        let round = self.fitting(store, &chosen, disk);
        // If only one small file fits, its copy would be chosen again, for ever.
        let frees_nothing = round.len() < 2 && round.iter().all(|file| file.garbage_bytes == 0);
        if frees_nothing || gain(&chosen) < urgency.gain_min(self.gain_bytes) {
            return Ok(false);
        }
        let (cost_max, dense) = (gain(round) * urgency.cost_max(), self.dense.len());
        let ranges = self.survey(store, round)?;
        if self.dense.len() == dense {
            let cost: u64 = ranges.iter().map(|range| store.table_bytes(range)).sum();
            if cost > cost_max || !self.rewrite(store, round, ranges)? {
                return Ok(false);
            }
        }
        self.listed = None;
        self.compact(store)
    }

    /// Frees as many of the files as one round can. Returns false if it must be repeated later.
    pub(in crate::db) fn free(
        &mut self,
        store: &StateStore,
        files: &[BlobFile],
        disk: DiskSpace,
    ) -> Result<bool, StateError> {
        if !self.compact(store)? {
            return Ok(false);
        }
        let round = self.fitting(store, files, disk);
        let ranges = self.survey(store, round)?;
        Ok(self.rewrite(store, round, ranges)? && self.compact(store)?)
    }

    /// The files for one round. Rounds grow with the database, like their compaction cost.
    fn fitting<'a>(
        &self,
        store: &StateStore,
        files: &'a [BlobFile],
        disk: DiskSpace,
    ) -> &'a [BlobFile] {
        let tables = store.property("rocksdb.live-sst-files-size");
        let round_bytes = (self.gain_bytes * 8).max(store.property(BLOB_BYTES) / 64).max(tables);
        policy::fitting(files, round_bytes, disk.work_bytes())
    }

    /// Returns the key ranges of the files, and notes the dense files.
    fn survey(
        &mut self,
        store: &StateStore,
        files: &[BlobFile],
    ) -> Result<Vec<Bounds>, StateError> {
        let mut rows = DeletedRows::default();
        for file in files {
            let mut bytes = 0;
            let read = file.for_each(store.db(), |record| {
                rows.add(record.key, Some(0));
                bytes += record.length();
                Ok(true)
            });
            read.inspect_err(|_| self.tried.extend([file.number]))?;
            if file.bytes < self.small_bytes && bytes >= self.small_bytes {
                self.dense.insert(file.number);
            }
        }
        Ok(rows.into_ranges())
    }

    /// Rewrites the files' live values, and queues the compaction of their `ranges`. Returns false
    /// if it was interrupted.
    fn rewrite(
        &mut self,
        store: &StateStore,
        files: &[BlobFile],
        ranges: Vec<Bounds>,
    ) -> Result<bool, StateError> {
        let newest = blob_files::list(store.db())?.last().map_or(0, |file| file.number);
        let mut outcome = Ok(true);
        for file in files {
            outcome = rewrite::rewrite_file(store, *file, newest, &mut self.rewritten);
            self.tried.extend((!matches!(outcome, Ok(false))).then_some(file.number));
            if !matches!(outcome, Ok(true)) {
                break;
            }
        }
        self.waiting = (ranges, store.db().latest_sequence_number());
        tracing::debug!(files = files.len(), ?outcome, "rewrote blob files");
        // Short reads that began before the last rewrite end during the flush.
        if store.can_flush() {
            store.flush()?;
        }
        outcome
    }

    /// Compacts the waiting ranges. No further file is rewritten until this returns true, because
    /// that would only fill the disk.
    fn compact(&mut self, store: &StateStore) -> Result<bool, StateError> {
        let is_done = store.compact_ranges(&self.waiting.0, self.waiting.1)?;
        if is_done {
            self.waiting.0.clear();
        }
        Ok(is_done)
    }
}
