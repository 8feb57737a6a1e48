//! `RocksDB` as the engine of the log, below cluster version 3.
//!
//! Write-ahead files are recycled, because overwriting existing blocks saves fdatasync a change of
//! the inode. This requires point-in-time recovery, which stops at the first record that is not
//! intact. The watermark shows whether acknowledged writes follow that record.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::MetricFamily;
use ranch_store::rocks;
use ranch_store::rocks::blob_gc::{BlobGc, DiskSpace};
use ranch_store::rocks::damage::is_read_failure;
use ranch_store::rocks::metrics::{self, BACKGROUND_ERRORS};
use rocksdb::{
    BlockBasedOptions, Cache, CompactOptions, DB, DBCompressionType, DBRecoveryMode, ErrorKind,
    Options, ReadOptions, WriteBatch, WriteOptions,
};

use crate::log::engine::{EngineError, EngineWriter, LogEngine, Row, Visit};
use crate::log::options::LogOptions;

/// Entries that are not in memory are read rarely and sequentially, so a small cache is enough.
const BLOCK_CACHE_BYTES: usize = 8 << 20;
const BLOCK_BYTES: usize = 16 << 10;
/// Maximum number of write buffers. If all but one wait to be flushed, writes are stalled.
const WRITE_BUFFERS: i32 = 8;
/// Flushes after which a compaction begins. Only compactions delete the files of purged entries.
const FLUSHES_PER_COMPACTION: i32 = 2;
const TABLE_BYTES: u64 = 64 << 20;
/// Minimum time between two compactions of purged entries while disk space is scarce.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(3);
/// Number of write-ahead files that are kept for reuse.
const RECYCLED_FILES: usize = 2;
/// Bytes by which a write-ahead file grows. By default, even an empty log occupies a whole file.
const ALLOCATION_BYTES: u64 = 4 << 20;

/// The reading side of an open database.
pub(in crate::log) struct RocksEngine {
    db: Arc<DB>,
    blob_gc: BlobGc,
    /// Whether rows were deleted since the last compaction by [`Self::compact_deleted`]. Initially
    /// `true`, because an earlier process may have deleted some.
    has_deleted: Arc<AtomicBool>,
    last_compaction: Mutex<Option<Instant>>,
}

/// The writing side of an open database.
pub(in crate::log) struct RocksWriter {
    db: Arc<DB>,
    batch: WriteBatch,
    write_options: WriteOptions,
    /// Whether the batch deletes rows.
    batch_deletes: bool,
    has_deleted: Arc<AtomicBool>,
}

impl RocksEngine {
    /// Opens or creates the database in `path`.
    ///
    /// # Errors
    /// [`EngineError::Locked`] when another process has it open.
    pub(in crate::log) fn open(
        path: &Path,
        options: &LogOptions,
    ) -> Result<(Self, RocksWriter), EngineError> {
        let db = Arc::new(rocks::open(&database_options(options), path).map_err(classify)?);
        let mut write_options = WriteOptions::new();
        write_options.set_sync(true);
        let has_deleted = Arc::new(AtomicBool::new(true));
        let writer = RocksWriter {
            db: Arc::clone(&db),
            batch: WriteBatch::new(),
            write_options,
            batch_deletes: false,
            has_deleted: Arc::clone(&has_deleted),
        };
        let blob_gc = BlobGc::new(options.blobs());
        Ok((Self { db, blob_gc, has_deleted, last_compaction: Mutex::default() }, writer))
    }

    /// Opens the database in `path` without changing any file.
    pub(in crate::log) fn open_read_only(path: &Path) -> Result<Self, EngineError> {
        let options = LogOptions::default();
        let db = DB::open_for_read_only(&database_options(&options), path, false);
        Ok(Self {
            db: Arc::new(db.map_err(classify)?),
            blob_gc: BlobGc::new(options.blobs()),
            has_deleted: Arc::default(),
            last_compaction: Mutex::default(),
        })
    }

    /// Compacts the database to reclaim the space of deleted rows, which otherwise happens only
    /// after further writes. This writes little, since large entries in blob files are not
    /// rewritten.
    fn compact_deleted(&self) {
        let mut last = self.last_compaction.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= COMPACTION_INTERVAL);
        if is_due && self.has_deleted.swap(false, Relaxed) {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            self.db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
            *last = Some(Instant::now());
        }
    }
}

fn database_options(options: &LogOptions) -> Options {
    let mut o = rocks::options(options.compaction_bytes_per_s);
    o.create_if_missing(true);
    o.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    o.set_recycle_log_file_num(RECYCLED_FILES);
    // With a single column family, this option only limits how much space is preallocated.
    o.set_max_total_wal_size(ALLOCATION_BYTES);
    o.set_compression_type(DBCompressionType::None);
    o.set_write_buffer_size(options.write_buffer_bytes);
    o.set_max_write_buffer_number(WRITE_BUFFERS);
    o.set_level_zero_file_num_compaction_trigger(FLUSHES_PER_COMPACTION);
    o.set_target_file_size_base(TABLE_BYTES);
    // Only one thread writes, so concurrent memtable writes would be pure overhead.
    o.set_allow_concurrent_memtable_write(false);
    o.set_enable_write_thread_adaptive_yield(false);
    o.set_avoid_unnecessary_blocking_io(true);
    o.set_max_log_file_size(1 << 20);
    options.blobs().set(&mut o);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    table.set_block_size(BLOCK_BYTES);
    o.set_block_based_table_factory(&table);
    o
}

#[allow(clippy::needless_pass_by_value)] // so that it can be passed to `map_err`
fn classify(error: rocksdb::Error) -> EngineError {
    let kind = error.kind();
    let is_read_failure = is_read_failure(&error);
    let detail = error.into_string();
    match kind {
        // RocksDB has no separate error kind for a locked database, but names the lock file.
        ErrorKind::IOError if detail.contains("/LOCK") && detail.contains("lock ") => {
            EngineError::Locked { detail }
        }
        _ if is_read_failure => EngineError::Corrupt { detail },
        _ => EngineError::Failed { detail },
    }
}

fn bounded(from: &[u8], to: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options.fill_cache(false);
    options
}

impl LogEngine for RocksEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.db.get(key).map_err(classify)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), EngineError> {
        let mut rows = self.db.raw_iterator_opt(bounded(from, to));
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if !visit(key, value) {
                return Ok(());
            }
            rows.next();
        }
        rows.status().map_err(classify)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, EngineError> {
        let mut rows = self.db.raw_iterator_opt(bounded(from, to));
        rows.seek_to_last();
        let last = rows.item().map(|(key, value)| (key.to_vec(), value.to_vec()));
        rows.status().map_err(classify)?;
        Ok(last)
    }

    fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    fn collect_garbage(&self, disk: DiskSpace) -> Result<(), EngineError> {
        if disk.scarce {
            self.compact_deleted();
        }
        self.blob_gc.adjust(&self.db, disk).map_err(classify)
    }

    /// Reused write-ahead files keep their old bytes. The conversion to segments removes them.
    fn erase_deleted(&self, _disk: DiskSpace) -> Result<(), EngineError> {
        Ok(())
    }

    fn allocated_bytes(&self) -> u64 {
        0
    }

    fn background_errors(&self) -> u64 {
        self.db.property_int_value(BACKGROUND_ERRORS).ok().flatten().unwrap_or(0)
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        metrics::families("log", &self.db)
    }
}

impl EngineWriter for RocksWriter {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.batch.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.batch.delete(key);
        self.batch_deletes = true;
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.batch.delete_range(from, to);
        self.batch_deletes = true;
    }

    fn size(&self) -> usize {
        self.batch.size_in_bytes()
    }

    fn commit(&mut self) -> Result<u64, EngineError> {
        let batch = std::mem::take(&mut self.batch);
        fail::fail_point!("log_fsync_fails", |_| {
            Err(EngineError::Failed { detail: "a failure injected by a test".to_owned() })
        });
        let deletes = std::mem::take(&mut self.batch_deletes);
        self.db.write_opt(batch, &self.write_options).map_err(classify)?;
        if deletes {
            self.has_deleted.store(true, Relaxed);
        }
        Ok(self.db.latest_sequence_number())
    }
}
