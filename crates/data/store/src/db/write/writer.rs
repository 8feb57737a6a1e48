//! Writes to the state database. Before a long wait, the runtime's other tasks move to another
//! thread.
//!
//! A write waits behind large writes, and for seconds while `RocksDB` stalls writes because flushes
//! or compactions are behind. If the other tasks of its thread waited too, the node would send no
//! heartbeats and lose its leaderships.
//!
//! After a flush has found no disk space, `RocksDB` rejects writes. It checks the disk every five
//! seconds, and resumes when a write buffer fits. Until then, writes wait here.
//!
//! Every write and every ingestion goes through this module, so that the garbage collector can make
//! all other changes wait while it rewrites rows, and so that the [`RowCache`] misses no change.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use ranch_platform::host;
use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};

use crate::db::apply::run_blocking::run_blocking;
use crate::db::caches::row_cache::RowCache;
use crate::db::write::batch::SLOW_WRITE_BYTES;
use crate::db::write::row_changes::{RowChange, row_changes};

/// Time between two attempts to write while the database waits for disk space.
const NO_SPACE_PAUSE: Duration = Duration::from_millis(50);
/// Time for which a change waits for a rewrite before other tasks move to another thread.
const SHORT_WAIT: Duration = Duration::from_millis(1);
/// Maximum size of a batch that is copied so that it can be repeated, in bytes.
const COPIED_BYTES_MAX: usize = 8 << 20;

/// Whether the state database accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseStatus {
    /// The database accepts writes, possibly with a delay.
    Running,
    /// The disk is full. The database resumes by itself when there is free space.
    AwaitsSpace,
    /// The database must be reopened.
    Failed,
}

/// Writes without a write-ahead log.
pub(crate) struct Writer {
    waiting: WriteOptions,
    failing_if_stalled: WriteOptions,
    /// Number of large writes in progress.
    large_writes: AtomicUsize,
    /// Writes no longer wait for disk space.
    is_closing: AtomicBool,
    /// Changes of rows share this lock, and a rewrite holds it alone.
    order: RwLock<()>,
    written_bytes: AtomicU64,
    pub(in crate::db) rows: RowCache,
}

/// While this exists, no row changes.
pub(in crate::db) struct Exclusive<'a> {
    writer: &'a Writer,
    guard: RwLockWriteGuard<'a, ()>,
}

impl Exclusive<'_> {
    /// Writes rows with the values that they have, and then lets the waiting changes proceed.
    pub(in crate::db) fn write(self, db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let written = db.write_opt(batch, &self.writer.waiting);
        RwLockWriteGuard::unlock_fair(self.guard);
        written
    }
}

impl Writer {
    pub(crate) fn new(row_cache_bytes: usize) -> Self {
        let [waiting, failing_if_stalled] = [false, true].map(|no_slowdown| {
            let mut options = WriteOptions::default();
            options.disable_wal(true);
            options.set_no_slowdown(no_slowdown);
            options
        });
        Self {
            waiting,
            failing_if_stalled,
            large_writes: AtomicUsize::new(0),
            is_closing: AtomicBool::new(false),
            order: RwLock::new(()),
            written_bytes: AtomicU64::new(0),
            rows: RowCache::new(row_cache_bytes),
        }
    }

    pub(crate) fn close(&self) {
        self.is_closing.store(true, Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Relaxed)
    }

    pub(crate) fn status(&self, db: &DB) -> DatabaseStatus {
        match db.write_opt(WriteBatch::default(), &self.failing_if_stalled) {
            Err(error) if is_no_space(&error) => DatabaseStatus::AwaitsSpace,
            Err(error) if error.kind() != ErrorKind::Incomplete => DatabaseStatus::Failed,
            Ok(()) | Err(_) => DatabaseStatus::Running,
        }
    }

    /// Runs an ingestion, which may change any row. It must not call [`Writer::write`].
    pub(crate) fn ingest<E>(&self, ingest: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let _shared = self.between_rewrites();
        let change = self.rows.begin_change([RowChange::Unknown].into_iter());
        let result = ingest();
        change.end(result.is_ok());
        result
    }

    fn between_rewrites(&self) -> RwLockReadGuard<'_, ()> {
        self.order.try_read_for(SHORT_WAIT).unwrap_or_else(|| run_blocking(|| self.order.read()))
    }

    pub(in crate::db) fn exclusive(&self) -> Exclusive<'_> {
        Exclusive { writer: self, guard: self.order.write() }
    }

    /// Bytes written since the last call, without rewrites.
    pub(in crate::db) fn take_written_bytes(&self) -> u64 {
        self.written_bytes.swap(0, Relaxed)
    }

    pub(crate) fn write(&self, db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        self.written_bytes.fetch_add(batch.size_in_bytes() as u64, Relaxed);
        let _shared = self.between_rewrites();
        let change = self.rows.begin_change(row_changes(&batch));
        let result = self.write_shared(db, batch);
        change.end(result.is_ok());
        result
    }

    fn write_shared(&self, db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let is_large = batch.size_in_bytes() >= SLOW_WRITE_BYTES;
        if !is_large && self.large_writes.load(Relaxed) == 0 {
            // Write a copy, because a write consumes its batch even if it fails.
            match db.write_opt(WriteBatch::from_data(batch.data()), &self.failing_if_stalled) {
                Err(error) if error.kind() == ErrorKind::Incomplete || is_no_space(&error) => {}
                result => return result,
            }
        }
        self.large_writes.fetch_add(is_large.into(), Relaxed);
        let result = run_blocking(|| self.write_waiting(db, batch));
        self.large_writes.fetch_sub(is_large.into(), Relaxed);
        result
    }

    fn write_waiting(&self, db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let is_copied = batch.size_in_bytes() <= COPIED_BYTES_MAX;
        loop {
            // Copying a large batch would cost too much memory, so an empty batch is retried
            // instead, until the database accepts writes.
            let attempt =
                if is_copied { WriteBatch::from_data(batch.data()) } else { WriteBatch::default() };
            match db.write_opt(attempt, &self.waiting) {
                Err(error) if is_no_space(&error) && !self.is_closing() => {
                    host::sleep(NO_SPACE_PAUSE);
                }
                Ok(()) if !is_copied => return db.write_opt(batch, &self.waiting),
                result => return result,
            }
        }
    }
}

/// The Rust bindings have no error kind for a full disk.
fn is_no_space(error: &rocksdb::Error) -> bool {
    error.kind() == ErrorKind::IOError && error.as_ref().contains("No space left on device")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::options::StateOptions;
    use crate::db::store::StateStore;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_writes_are_stalled() {
        let dir = tempfile::tempdir().unwrap();
        let (write_buffer_bytes, compaction_bytes_per_s) = (256 << 10, 512 << 10);
        let options =
            StateOptions { write_buffer_bytes, compaction_bytes_per_s, ..StateOptions::default() };
        let store = StateStore::open(dir.path(), options).unwrap();
        let random = |number: u32| xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes()).to_be_bytes();
        let value: Vec<u8> = (0..4_096).flat_map(random).collect();
        let writes = tokio::spawn(async move {
            let other = tokio::spawn(async {});
            for key in 0..50 {
                let mut batch = WriteBatch::default();
                batch.put([key], &value);
                store.write(batch).unwrap();
                assert!(store.get(&[key]).unwrap().is_some());
            }
            other.is_finished()
        });
        assert!(writes.await.unwrap());
    }
}
