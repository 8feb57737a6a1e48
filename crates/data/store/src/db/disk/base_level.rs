//! Adapts the size of the base level to the load, and to the files that are merged into it.
//!
//! Flushed files are small if the same scrolls are overwritten, or if the texts are in blob files.
//! Rewriting a large base level would then be most of the work of compactions. But with a small
//! base level, new rows pass through more levels, which makes storing new scrolls about 10 %
//! slower.
//!
//! Under sustained load, the write buffers and the base level are large, so that more overwrites
//! stay in memory, and each compaction merges more flushed files. These files last only seconds, so
//! they are not compressed. When the load ends, the postponed compactions run. Otherwise the next
//! erasure would have to pay for them.

use std::sync::atomic::Ordering::Relaxed;

use crate::db::store::StateStore;
use crate::error::StateError;

/// Maximum size of the base level, with which a database is opened. With `RocksDB`'s default of
/// 256 MiB, rewriting it took a fifth of the processor time under load.
pub(crate) const BASE_LEVEL_BYTES: u64 = 48 << 20;
/// Maximum size of the base level while flushed files are small.
const SMALL_BASE_LEVEL_BYTES: u64 = 16 << 20;
/// Maximum size of the base level on a tight disk.
const TIGHT_BASE_LEVEL_BYTES: u64 = 8 << 20;
/// Maximum size of the base level under sustained load.
const LARGE_BASE_LEVEL_BYTES: u64 = 128 << 20;
/// Size of the blocks of a write buffer, which is `RocksDB`'s default. glibc returns them to the
/// kernel after each flush.
const RETURNED_BLOCK_BYTES: usize = 1 << 20;
/// The same for a buffer that has doubled under sustained load. glibc reuses blocks of this size,
/// which saves a page fault for every two writes.
const REUSED_BLOCK_BYTES: usize = 512 << 10;
/// Rows written between two adjustments, which are a second apart, from which a database is busy.
const BUSY_ROWS: u64 = 2_000;
/// Number of quiet adjustments that end a period of load.
const QUIET_ADJUSTMENTS: u8 = 4;
/// A size of the base level that is far below any table.
const TINY_BASE_LEVEL_BYTES: u64 = 10;
/// Size of a file of the base level. Files grow with further levels. They are small because a
/// compaction of a narrow key range, as in an erasure, rewrites each file that overlaps it.
pub(crate) const BASE_FILE_BYTES: u64 = 4 << 20;
/// Number of small files in level 0 from which the base level shrinks. Shrinking it costs a
/// compaction.
const SMALL_FILES_MIN: u64 = 8;
/// Average size up to which flushed files count as small, in MiB.
const SMALL_FILE_MIB: u64 = 2;
/// Average size from which flushed files count as large, in MiB. Between the two thresholds, the
/// base level keeps its size.
const LARGE_FILE_MIB: u64 = 4;

/// The current settings, and what they are based on.
#[derive(Default)]
pub(in crate::db) struct BaseLevel {
    size: Size,
    has_small_flushes: bool,
    /// The database's sequence number at the last adjustment. It counts written rows.
    sequence: Option<u64>,
    /// Adjustments left until the period of load ends.
    busy_for: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Size {
    Tight,
    Small,
    #[default]
    Normal,
    Large,
}

impl Size {
    fn bytes(self) -> u64 {
        match self {
            Self::Tight => TIGHT_BASE_LEVEL_BYTES,
            Self::Small => SMALL_BASE_LEVEL_BYTES,
            Self::Normal => BASE_LEVEL_BYTES,
            Self::Large => LARGE_BASE_LEVEL_BYTES,
        }
    }

    /// The compression of flushed files, and of all other levels.
    fn compression(self) -> &'static str {
        match self {
            Self::Tight | Self::Small | Self::Normal => "kLZ4Compression:kLZ4Compression",
            Self::Large => "kNoCompression:kLZ4Compression",
        }
    }
}

impl StateStore {
    /// Resizes the base level. It has its normal size unless disk space `is_ample` or `is_tight`.
    pub(crate) fn adjust_base_level(
        &self,
        is_ample: bool,
        is_tight: bool,
    ) -> Result<(), StateError> {
        let Some((files, mib)) = self.flushed_files() else { return Ok(()) };
        let Some(mut level) = self.base_level.try_lock() else { return Ok(()) };
        let sequence = self.db().latest_sequence_number();
        let is_busy = level.sequence.replace(sequence).is_some_and(|at| sequence >= at + BUSY_ROWS);
        level.busy_for = if is_busy { QUIET_ADJUSTMENTS } else { level.busy_for.saturating_sub(1) };
        level.has_small_flushes = has_small_flushes(files, mib).unwrap_or(level.has_small_flushes);
        let size = match (is_ample, level.has_small_flushes, level.busy_for) {
            (true, true, _) => Size::Small,
            (true, false, 1..) => Size::Large,
            _ if is_tight => Size::Tight,
            _ => Size::Normal,
        };
        // Shrinking the write buffers can start a flush.
        if size != level.size && (level.size != Size::Large || self.can_flush()) {
            self.set_base_level(size.bytes())?;
            let buffer_bytes = match size {
                Size::Tight | Size::Small | Size::Normal => self.options.write_buffer_bytes,
                Size::Large => self.options.write_buffer_bytes_max(),
            };
            // Only a node with memory to spare can afford the blocks that glibc keeps.
            let is_enlarged = buffer_bytes >= 2 * self.options.write_buffer_bytes;
            let block_bytes = if is_enlarged { REUSED_BLOCK_BYTES } else { RETURNED_BLOCK_BYTES };
            let block_bytes = block_bytes.min(buffer_bytes / 8);
            let set = self.db().set_options(&[
                ("compression_per_level", size.compression()),
                ("write_buffer_size", &buffer_bytes.to_string()),
                ("arena_block_size", &block_bytes.to_string()),
            ]);
            set.map_err(StateError::engine("change its flushes"))?;
            level.size = size;
            // The active buffer cannot grow, because its bloom filter has a fixed size.
            if buffer_bytes as u64 > self.write_buffer_bytes.load(Relaxed) {
                self.flush()?;
            }
            self.write_buffer_bytes.store(buffer_bytes as u64, Relaxed);
        }
        Ok(())
    }

    /// Runs `ingest` while the base level is so small that there are empty levels above all tables.
    ///
    /// `RocksDB` ingests no table between level 0 and the base level. Many tables in level 0 would
    /// stall all writes, and be copied in one compaction. From other levels they sink one by one.
    pub(in crate::db) fn with_all_levels(
        &self,
        ingest: impl FnOnce() -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let level = self.base_level.lock();
        self.set_base_level(TINY_BASE_LEVEL_BYTES)?;
        ingest().and(self.set_base_level(level.size.bytes()))
    }

    fn set_base_level(&self, bytes: u64) -> Result<(), StateError> {
        let set = self.db().set_options(&[("max_bytes_for_level_base", &bytes.to_string())]);
        set.map_err(StateError::engine("change its base level"))
    }

    /// Number of the files in level 0, and their total size in MiB.
    fn flushed_files(&self) -> Option<(u64, u64)> {
        // A table with a row for each level: its number, files and size.
        let levels = self.db().property_value("rocksdb.levelstats").ok()??;
        let row = levels.lines().find_map(|row| row.trim_start().strip_prefix("0 "))?;
        let mut numbers = row.split_whitespace().map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    }
}

/// Whether `files` flushed files with a total of `mib` count as small; `None` if that is undecided.
fn has_small_flushes(files: u64, mib: u64) -> Option<bool> {
    if files >= SMALL_FILES_MIN && mib <= files * SMALL_FILE_MIB {
        return Some(true);
    }
    (files > 0 && mib >= files * LARGE_FILE_MIB).then_some(false)
}

#[cfg(test)]
mod tests {
    use ranch_disk::DiskSpace;

    use rocksdb::{WaitForCompactOptions, WriteBatch};
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;
    use crate::db::options::StateOptions;

    /// Flushes rows of 4 KiB that do not compress, and waits for the compactions that follow.
    fn flush(store: &StateStore, keys: impl Iterator<Item = u32>) {
        let mut batch = WriteBatch::default();
        for key in keys {
            let word = |number| xxh3_64_with_seed(&key.to_be_bytes(), number).to_be_bytes();
            batch.put(key.to_be_bytes(), (0..512).flat_map(word).collect::<Vec<_>>());
        }
        store.write(batch).unwrap();
        store.flush().unwrap();
        store.adjust_compactions(DiskSpace::default()).unwrap();
        store.db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
    }

    /// Names of the files in a level.
    fn files(store: &StateStore, level: i32) -> Vec<String> {
        let files = store.db().live_files().unwrap().into_iter();
        files.filter(|file| file.level == level).map(|file| file.name).collect()
    }

    #[test]
    fn small_flushes_do_not_rewrite_old_rows_and_large_ones_are_merged_together() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        for first in [0, 3_000] {
            flush(&store, first..first + 3_000);
        }
        store.db().compact_range(None::<&[u8]>, None::<&[u8]>);
        let old = files(&store, 6);
        assert!(!old.is_empty());
        for _ in 0..12 {
            flush(&store, (0..6_000).step_by(50));
        }
        assert!(files(&store, 0).is_empty(), "they have been compacted");
        assert_eq!(files(&store, 6), old);
        for _ in 0..3 {
            flush(&store, (0..6_000).step_by(3));
        }
        assert_eq!(files(&store, 0).len(), 3, "they would have filled a small base level");
    }

    #[test]
    fn a_busy_database_postpones_compaction_and_compression_until_it_is_quiet() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let adjust = || store.adjust_compactions(DiskSpace::default()).unwrap();
        let table_bytes = || {
            store.db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            store.property("rocksdb.live-sst-files-size")
        };
        adjust();
        for _ in 0..6 {
            let mut batch = WriteBatch::default();
            (0..BUSY_ROWS).for_each(|key| batch.put(key.to_be_bytes(), [b'a'; 5_000]));
            store.write(batch).unwrap();
            adjust();
            store.flush().unwrap();
        }
        for _ in 0..QUIET_ADJUSTMENTS {
            assert!(table_bytes() > BASE_LEVEL_BYTES);
            adjust();
        }
        assert!(table_bytes() < 1 << 20);
    }

    #[test]
    fn write_buffers_grow_only_under_load_and_with_ample_disk_space() {
        for (is_busy, scarce, grows) in
            [(true, false, true), (false, false, false), (true, true, false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let (write_buffer_bytes, busy_write_buffer_bytes) = (1 << 20, 64 << 20);
            let options =
                StateOptions { write_buffer_bytes, busy_write_buffer_bytes, ..Default::default() };
            let store = StateStore::open(dir.path(), options).unwrap();
            let write = |rows| (0..rows).for_each(|_| store.db().put(b"key", [1; 999]).unwrap());
            for rows in [0, if is_busy { BUSY_ROWS } else { 1 }] {
                write(rows);
                store.adjust_compactions(DiskSpace { scarce, ..DiskSpace::default() }).unwrap();
            }
            write(8_000);
            assert_eq!(store.unflushed_bytes() > 7_990_000, grows, "{is_busy} {scarce}");
        }
    }

    #[test]
    fn few_or_medium_files_change_nothing() {
        for (files, mib) in [(0, 0), (7, 0), (8, 17), (8, 31), (1, 3)] {
            assert_eq!(has_small_flushes(files, mib), None, "{files} files, {mib} MiB");
        }
        assert_eq!(has_small_flushes(8, 16), Some(true));
        assert_eq!(has_small_flushes(1, 4), Some(false));
    }
}
