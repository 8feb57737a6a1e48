//! The interface between the log and its engines: segment files, and `RocksDB` below cluster
//! version 3.
//!
//! An engine is an ordered map from keys to values. It has a sequence number that grows with every
//! change and is as durable as the change. Any thread can read. Only the log writer, which owns the
//! single [`EngineWriter`], can change it.

use std::io;
use std::sync::Arc;

use ranch_proto::schema::MetricFamily;
use ranch_store::DiskSpace;

/// A failure of the database, by its consequence for the log.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Another process has opened the database.
    #[error("locked: {detail}")]
    Locked { detail: String },
    /// Files of the database are damaged or missing.
    #[error("{detail}")]
    Corrupt { detail: String },
    /// The disk had no space for a write, and no fsync has failed.
    #[error("{detail}")]
    NoSpace { detail: String },
    /// Reading or writing failed.
    #[error("{detail}")]
    Failed { detail: String },
}

impl EngineError {
    pub(super) fn corrupt(detail: impl Into<String>) -> Self {
        Self::Corrupt { detail: detail.into() }
    }
}

/// Both sides of an open engine.
pub(super) struct Engine {
    pub(super) reader: Arc<dyn LogEngine>,
    pub(super) writer: Box<dyn EngineWriter>,
}

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Called with each key and value of a scan. Returning `false` ends the scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// The reading side of a log database.
pub trait LogEngine: Send + Sync + 'static {
    /// The value of a key.
    ///
    /// # Errors
    /// When the database cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError>;

    /// Visits the keys in `from..to` in order. It may see batches that are committed meanwhile.
    ///
    /// # Errors
    /// When the database cannot be read.
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), EngineError>;

    /// The last key in `from..to` and its value.
    ///
    /// # Errors
    /// When the database cannot be read.
    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, EngineError>;

    /// Sequence number of the newest change.
    fn sequence(&self) -> u64;

    /// Frees the space of deleted rows, depending on their amount and the free disk space.
    ///
    /// # Errors
    /// When files cannot be read or changed.
    fn collect_garbage(&self, disk: DiskSpace) -> Result<(), EngineError>;

    /// Removes the bytes of all deleted rows from the files, if the engine can do that.
    ///
    /// # Errors
    /// When files cannot be read or changed, or the disk has too little space.
    fn erase_deleted(&self, disk: DiskSpace) -> Result<(), EngineError>;

    /// Bytes that can be written in space that the log already occupies.
    fn allocated_bytes(&self) -> u64;

    /// Number of failed writes in the background since the database was opened.
    fn background_errors(&self) -> u64;

    /// Metrics of the database.
    fn metrics(&self) -> Vec<MetricFamily>;
}

/// The writing side of a log database. It collects a batch and commits it atomically.
pub trait EngineWriter: Send + 'static {
    /// Adds a key and value to the batch.
    fn put(&mut self, key: &[u8], value: &[u8]);

    /// Adds the deletion of a key to the batch.
    fn delete(&mut self, key: &[u8]);

    /// Adds the deletion of all keys in `from..to` to the batch.
    fn delete_range(&mut self, from: &[u8], to: &[u8]);

    /// Bytes of the batch so far.
    fn size(&self) -> usize;

    /// Writes the batch atomically, syncs it, and returns the database's sequence number.
    /// Afterwards the batch is empty.
    ///
    /// # Errors
    /// When the batch may not be durable. The caller may retry only after
    /// [`EngineError::NoSpace`], which keeps the batch.
    fn commit(&mut self) -> Result<u64, EngineError>;
}

impl From<io::Error> for EngineError {
    fn from(error: io::Error) -> Self {
        let detail = error.to_string();
        match error.kind() {
            io::ErrorKind::StorageFull => Self::NoSpace { detail },
            _ => Self::Failed { detail },
        }
    }
}

impl From<EngineError> for io::Error {
    fn from(error: EngineError) -> Self {
        Self::other(error)
    }
}
