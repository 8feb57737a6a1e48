//! Writes to the state database and leaves the worker thread of the runtime before a long wait.
//!
//! A write waits behind large ones, and for seconds while `RocksDB` stalls writes because flushes
//! or compactions are behind. If the other tasks of its thread waited too, the node would send no
//! heartbeats and lose its leaderships.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};

use crate::state::batch::SLOW_BYTES;
use crate::state::run_blocking::run_blocking;

/// Writes without a write-ahead log.
pub(super) struct Writer {
    waiting: WriteOptions,
    failing_if_stalled: WriteOptions,
    /// Number of large writes in progress.
    large_writes: AtomicUsize,
}

impl Writer {
    pub(super) fn new() -> Self {
        let [waiting, failing_if_stalled] = [false, true].map(|no_slowdown| {
            let mut options = WriteOptions::default();
            options.disable_wal(true);
            options.set_no_slowdown(no_slowdown);
            options
        });
        Self { waiting, failing_if_stalled, large_writes: AtomicUsize::new(0) }
    }

    pub(super) fn write(&self, db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let is_large = batch.size_in_bytes() >= SLOW_BYTES;
        if !is_large && self.large_writes.load(Relaxed) == 0 {
            // A write consumes its batch even if it fails.
            match db.write_opt(WriteBatch::from_data(batch.data()), &self.failing_if_stalled) {
                Err(error) if error.kind() == ErrorKind::Incomplete => {}
                result => return result,
            }
        }
        self.large_writes.fetch_add(is_large.into(), Relaxed);
        let result = run_blocking(|| db.write_opt(batch, &self.waiting));
        self.large_writes.fetch_sub(is_large.into(), Relaxed);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{StateOptions, StateStore};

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
