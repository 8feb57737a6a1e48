//! Segment files, which store the [`rows`] of the log.
//!
//! Each batch is one [`frame`], which the [`appender`] writes to the newest segment. An [`index`]
//! in memory records where the value of each key is; [`replay`] builds it at startup. The
//! [`cleaner`] retires the oldest segments, whose files are then overwritten by new ones.
//!
//! Invariants:
//!
//! 1. A block with a durable frame is not written again until its segment is retired, so a torn
//!    write cannot damage an earlier frame.
//! 2. Segments are retired oldest first, so a deletion outlives the rows that it deleted.
//! 3. Each frame names the oldest segment of the log. A file is reused or removed only after a
//!    durable frame has excluded it, so any other missing file is damage.

mod appender;
mod cleaner;
mod file;
mod frame;
mod index;
mod replay;
pub(super) mod rows;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use ranch_disk::DiskSpace;
use ranch_disk::rocks::metrics::{self, BACKGROUND_ERRORS, BLOB_BYTES, BLOB_GARBAGE, KEYS};
use ranch_proto::schema::MetricFamily;

use self::appender::Appender;
use self::file::SegmentId;
use self::frame::{Batch, Operation};
use self::index::Index;
use self::rows::Rows;
use super::error::EngineError;
use super::options::LogOptions;

/// The open segments of a directory. Locks are taken in this order: `cleaning`, `rows.reading`,
/// `appender`, `rows.index`.
pub(super) struct Segments {
    pub(super) rows: Rows,
    /// Maximum bytes that the cleaner moves in one run. It runs once per second.
    moved_bytes_max: u64,
    /// The retired segments that no durable frame excludes yet. The cleaner holds this lock while
    /// it runs.
    cleaning: Mutex<Vec<SegmentId>>,
    appender: Mutex<Appender>,
    /// Why a write has failed. The end of the log is unknown then, so all later writes fail, too.
    failure: OnceLock<String>,
    /// [`Appender::allocated_bytes`], for callers that must not wait for an fsync.
    allocated_bytes: AtomicU64,
}

/// Collects a batch, and commits it atomically. Only the log writer has one.
pub(super) struct SegmentWriter {
    segments: Arc<Segments>,
    batch: Batch,
}

impl Segments {
    /// Begins a log in an empty directory. Its first batch follows `sequence`, and it can be opened
    /// once it has that batch.
    pub(super) fn create(
        dir: &Path,
        options: &LogOptions,
        sequence: u64,
    ) -> Result<Arc<Self>, EngineError> {
        let appender = Appender::create(dir, options.segment_bytes)?;
        Ok(Self::new(dir, options, appender, Index::after(sequence)))
    }

    /// Opens the log in `dir`, which reads all of it.
    pub(super) fn open(dir: &Path, options: &LogOptions) -> Result<Arc<Self>, EngineError> {
        let log = replay::read(dir)?;
        let mut appender = Appender::resume(dir, options.segment_bytes, log.end)?;
        appender.add_spares(log.retired);
        Ok(Self::new(dir, options, appender, log.index))
    }

    fn new(dir: &Path, options: &LogOptions, appender: Appender, index: Index) -> Arc<Self> {
        Arc::new(Self {
            rows: Rows::new(dir, index),
            moved_bytes_max: options.compaction_bytes_per_s,
            cleaning: Mutex::default(),
            allocated_bytes: AtomicU64::new(appender.allocated_bytes()),
            appender: Mutex::new(appender),
            failure: OnceLock::new(),
        })
    }

    pub(super) fn writer(self: &Arc<Self>) -> SegmentWriter {
        SegmentWriter { segments: Arc::clone(self), batch: Batch::default() }
    }

    /// Makes a batch durable, then visible. Returns its sequence number.
    fn write(&self, appender: &mut Appender, batch: &Batch) -> Result<u64, EngineError> {
        if let Some(detail) = self.failure.get() {
            return Err(EngineError::Failed { detail: detail.clone() });
        }
        let frame = self.rows.index.read().next_frame(batch);
        let result = appender.append(&frame).map_err(EngineError::from);
        self.allocated_bytes.store(appender.allocated_bytes(), Relaxed);
        let at = result.inspect_err(|error| {
            if !matches!(error, EngineError::NoSpace { .. }) {
                self.failure.get_or_init(|| error.to_string());
            }
        })?;
        self.rows.index.write().apply(at, &frame)?;
        Ok(frame.sequence)
    }

    /// Frees the space of deleted rows, depending on their amount and the free disk space.
    pub(super) fn collect_garbage(&self, disk: DiskSpace) -> Result<(), EngineError> {
        cleaner::run(self, disk)
    }

    /// Removes the bytes of all deleted rows from the files.
    pub(super) fn erase_deleted(&self, disk: DiskSpace) -> Result<(), EngineError> {
        cleaner::replace_all(self, disk)
    }

    /// Bytes that can be written in space that the log already occupies.
    pub(super) fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes.load(Relaxed)
    }

    pub(super) fn background_errors(&self) -> u64 {
        self.failure.get().is_some().into()
    }

    /// Reports the log under the metric names of `RocksDB`, which dashboards and alerts use. The
    /// bytes of segments are reported as those of blob files.
    pub(super) fn metrics(&self) -> Vec<MetricFamily> {
        let index = self.rows.index.read();
        let usage = index.usage();
        metrics::families_of("log", |property| match property {
            KEYS => Some(index.row_count()),
            BLOB_BYTES => Some(usage.written),
            BLOB_GARBAGE => Some(usage.garbage()),
            BACKGROUND_ERRORS => Some(self.background_errors()),
            _ => Some(0),
        })
    }
}

impl SegmentWriter {
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.batch.push(Operation::Put { key, value });
    }

    pub(super) fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.batch.push(Operation::DeleteRange { from, to });
    }

    /// Bytes of the batch so far.
    pub(super) fn size(&self) -> usize {
        self.batch.bytes().len()
    }

    /// Writes and syncs the batch, and returns its sequence number. After an error, the batch may
    /// not be durable. The caller may retry only after [`EngineError::NoSpace`], which keeps it.
    pub(super) fn commit(&mut self) -> Result<u64, EngineError> {
        let written = self.segments.write(&mut self.segments.appender.lock(), &self.batch);
        if !matches!(written, Err(EngineError::NoSpace { .. })) {
            self.batch.clear();
        }
        written
    }
}
