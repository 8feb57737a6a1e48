//! Decides after how many flushes a compaction begins, and notices when compactions fall behind.
//!
//! Each compaction rewrites the whole base level, including the rows that have not changed. Fewer
//! compactions save processor time, but replaced and deleted rows keep their space for longer.
//!
//! `RocksDB` begins a compaction whether or not its output fits. So on a tight disk, compactions
//! begin earlier and are smaller.

use std::sync::atomic::Ordering::Relaxed;

use ranch_disk::DiskSpace;

use crate::db::store::StateStore;
use crate::error::StateError;

/// Number of flushes after which a compaction begins: `RocksDB`'s default, with which a database is
/// opened.
const FLUSHES: &str = "4";
/// Number of flushes after which a compaction begins while more than [`AMPLE_BYTES`] are free.
/// Large files begin a compaction earlier.
const AMPLE_FLUSHES: &str = "12";
const AMPLE_BYTES: u64 = 2 << 30;
/// Number of flushes after which a compaction begins while [`USUAL_BYTES`] would not fit.
const TIGHT_FLUSHES: &str = "2";
/// Bytes that a usual compaction may write: four write buffers, and the base level.
const USUAL_BYTES: u64 = 128 << 20;
/// Number of uncompacted files from which bulk writes wait. `RocksDB` slows down all writes at 20.
const UNCOMPACTED_FILES_MAX: u64 = 18;
/// Full write buffers from which bulk writes wait. `RocksDB` stops all writes at the third.
const FULL_BUFFERS_MAX: u64 = 2;

impl StateStore {
    /// Compacts less often while disk space is ample, and adapts the size of the base level. The
    /// caller repeats this every second. Blocks on the disk when something changes.
    ///
    /// # Errors
    /// When the database rejects the options.
    pub fn adjust_compactions(&self, disk: DiskSpace) -> Result<(), StateError> {
        let is_ample = !disk.scarce && disk.free_bytes > AMPLE_BYTES;
        let was_tight = self.is_disk_tight.load(Relaxed);
        // A compaction's own output must not switch the settings back and forth.
        let is_tight = disk.work_bytes() < USUAL_BYTES + u64::from(was_tight) * USUAL_BYTES / 2;
        if (self.compacts_rarely.load(Relaxed), was_tight) != (is_ample, is_tight) {
            let flushes = match (is_ample, is_tight) {
                (true, _) => AMPLE_FLUSHES,
                (false, false) => FLUSHES,
                (false, true) => TIGHT_FLUSHES,
            };
            let set = self.db().set_options(&[("level0_file_num_compaction_trigger", flushes)]);
            set.and(self.limit_compactions(is_tight))
                .map_err(StateError::engine("change its compactions"))?;
            self.is_disk_tight.store(is_tight, Relaxed);
            self.compacts_rarely.store(is_ample, Relaxed);
        }
        self.adjust_base_level(is_ample, is_tight)
    }

    /// Whether flushes or compactions are so far behind that `RocksDB` would soon stall writes.
    pub fn is_stall_near(&self) -> bool {
        let value = |name: &str| self.db().property_int_value(name).ok().flatten().unwrap_or(0);
        // On a nearly full disk, compactions may depend on deletions, so deletions must not be
        // delayed until compactions catch up.
        // A simulation has no compactions to wait for.
        let awaits_compactions =
            self.compacts_rarely.load(Relaxed) && ranch_platform::host::simulator().is_none();
        value("rocksdb.num-immutable-mem-table") >= FULL_BUFFERS_MAX
            || (awaits_compactions && value("rocksdb.num-files-at-level0") >= UNCOMPACTED_FILES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::WaitForCompactOptions;

    use super::*;
    use crate::db::options::StateOptions;

    #[test]
    fn a_stall_is_near_while_compactions_are_behind() {
        let dir = tempfile::tempdir().unwrap();
        let options = StateOptions { auto_compaction: false, ..StateOptions::default() };
        let store = StateStore::open(dir.path(), options).unwrap();
        store.adjust_compactions(DiskSpace::default()).unwrap();
        for _ in 0..UNCOMPACTED_FILES_MAX {
            assert!(!store.is_stall_near());
            store.db().put(b"key", b"text").unwrap();
            store.flush().unwrap();
        }
        assert!(store.is_stall_near());
    }

    #[test]
    fn a_tight_disk_compacts_after_two_flushes() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        store.adjust_compactions(DiskSpace { free_bytes: 100 << 20, scarce: false }).unwrap();
        for _ in 0..2 {
            store.db().put(b"first", b"text").unwrap();
            store.db().put(b"last", b"text").unwrap();
            store.flush().unwrap();
        }
        store.db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        assert_eq!(store.db().live_files().unwrap().len(), 1);
    }

    #[test]
    fn postponed_compactions_run_when_space_gets_scarce() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let files = || {
            store.db().wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            store.db().live_files().unwrap().len()
        };
        store.adjust_compactions(DiskSpace::default()).unwrap();
        for _ in 0..8 {
            // Writes two rows, because `RocksDB` would move non-overlapping files without merging
            // them.
            store.db().put(b"first", b"text").unwrap();
            store.db().put(b"last", b"text").unwrap();
            store.flush().unwrap();
        }
        assert_eq!(files(), 8);
        store.adjust_compactions(DiskSpace { scarce: true, ..DiskSpace::default() }).unwrap();
        assert_eq!(files(), 1);
    }
}
