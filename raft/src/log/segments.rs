//! Segment files as the engine of the log, from cluster version 3 on.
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
pub(super) mod read_only;
mod replay;

#[cfg(test)]
mod tests;

use std::ops::Bound::{Excluded, Included};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, RwLock};
use ranch_proto::schema::MetricFamily;
use ranch_store::DiskSpace;
use ranch_store::rocks::metrics::{self, BACKGROUND_ERRORS, BLOB_BYTES, BLOB_GARBAGE, KEYS};

use self::appender::Appender;
use self::file::{SegmentId, ValueReader};
use self::frame::{Batch, Operation};
use self::index::Index;
use super::engine::{EngineError, EngineWriter, LogEngine, Row, Visit};
use super::options::LogOptions;

/// The open segments of a directory. Locks are taken in the order of the fields.
pub(super) struct Segments {
    dir: PathBuf,
    /// Maximum bytes that the cleaner moves in one run. It runs once per second.
    moved_bytes_max: u64,
    /// The retired segments that no durable frame excludes yet. The cleaner holds this lock while
    /// it runs.
    cleaning: Mutex<Vec<SegmentId>>,
    /// Held by readers, so that the cleaner can wait for them before it reuses or removes a file.
    reading: RwLock<()>,
    appender: Mutex<Appender>,
    index: RwLock<Index>,
    /// A write has failed, so that the end of the log is unknown.
    has_failed: AtomicBool,
    /// [`Appender::allocated_bytes`], for callers that must not wait for an fsync.
    allocated_bytes: AtomicU64,
}

/// The writing side of [`Segments`].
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
            dir: dir.to_owned(),
            moved_bytes_max: options.compaction_bytes_per_s,
            cleaning: Mutex::default(),
            reading: RwLock::default(),
            allocated_bytes: AtomicU64::new(appender.allocated_bytes()),
            appender: Mutex::new(appender),
            index: RwLock::new(index),
            has_failed: AtomicBool::new(false),
        })
    }

    pub(super) fn writer(self: &Arc<Self>) -> SegmentWriter {
        SegmentWriter { segments: Arc::clone(self), batch: Batch::default() }
    }

    /// Makes a batch durable, then visible. Returns its sequence number.
    fn write(&self, appender: &mut Appender, batch: &Batch) -> Result<u64, EngineError> {
        if self.has_failed.load(Relaxed) {
            return Err(EngineError::Failed { detail: "an earlier write has failed".to_owned() });
        }
        let frame = self.index.read().next_frame(batch);
        let result = appender.append(&frame).map_err(EngineError::from);
        self.allocated_bytes.store(appender.allocated_bytes(), Relaxed);
        let at = result.inspect_err(|error| {
            self.has_failed.store(!matches!(error, EngineError::NoSpace { .. }), Relaxed);
        })?;
        self.index.write().apply(at, &frame)?;
        Ok(frame.sequence)
    }
}

impl LogEngine for Segments {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.last(key, &[key, &[0]].concat())?.map(|(_, value)| value))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), EngineError> {
        let _reading = self.reading.read();
        let mut reader = ValueReader::new(&self.dir);
        let mut next = self.index.read().rows(Included(from), to).next();
        while let Some((key, location)) = next
            && visit(&key, reader.read(location)?)
        {
            next = self.index.read().rows(Excluded(&key), to).next();
        }
        Ok(())
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, EngineError> {
        let _reading = self.reading.read();
        let last = self.index.read().rows(Included(from), to).next_back();
        let Some((key, location)) = last else { return Ok(None) };
        Ok(Some((key, ValueReader::new(&self.dir).read(location)?.to_vec())))
    }

    fn sequence(&self) -> u64 {
        self.index.read().sequence()
    }

    fn collect_garbage(&self, disk: DiskSpace) -> Result<(), EngineError> {
        cleaner::run(self, disk)
    }

    fn erase_deleted(&self, disk: DiskSpace) -> Result<(), EngineError> {
        cleaner::replace_all(self, disk)
    }

    fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes.load(Relaxed)
    }

    fn background_errors(&self) -> u64 {
        self.has_failed.load(Relaxed).into()
    }

    /// Reports the log under the metric names of `RocksDB`, which dashboards and alerts use. The
    /// bytes of segments are reported as those of blob files.
    fn metrics(&self) -> Vec<MetricFamily> {
        let index = self.index.read();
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

impl EngineWriter for SegmentWriter {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.batch.push(Operation::Put { key, value });
    }

    fn delete(&mut self, key: &[u8]) {
        self.batch.push(Operation::Delete { key });
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.batch.push(Operation::DeleteRange { from, to });
    }

    fn size(&self) -> usize {
        self.batch.bytes().len()
    }

    fn commit(&mut self) -> Result<u64, EngineError> {
        let written = self.segments.write(&mut self.segments.appender.lock(), &self.batch);
        if !matches!(written, Err(EngineError::NoSpace { .. })) {
            self.batch.clear();
        }
        written
    }
}
