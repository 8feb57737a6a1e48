//! Options of the log store.

use ranch_proto::limit::Limit;
use ranch_store::rocks;
use ranch_store::rocks::blob_gc::BlobOptions;

/// Minimum size of an entry in a blob file. Compactions would rewrite such an entry about five
/// times before it is purged. Smaller entries are hardly larger than their keys.
const BLOB_MIN_BYTES: u64 = 512;
/// Fraction of garbage at which blob files are collected. It is high because entries are purged
/// soon: then the oldest files contain nothing but garbage, and are deleted without being
/// collected. Only groups with few writes keep files that are mostly garbage.
const GARBAGE_RATIO: f64 = 0.75;

/// Limits of the log store. All sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// Maximum bytes written with one fsync. A single append is never split, and the limit is
    /// higher while the disk is slow.
    pub batch_bytes_max: usize,
    /// Maximum bytes waiting for the log writer. Above it, new appends wait.
    pub queue_bytes_max: usize,
    /// Maximum bytes of the newest entries of all groups in memory, for replication and apply.
    /// Entries that are not yet durable stay in memory even above it.
    pub cache_bytes_max: usize,
    /// Maximum bytes of entries in one read for replication, which returns at least one entry.
    pub read_bytes_max: usize,
    /// Size from which a segment file is full.
    pub segment_bytes: u64,
    /// Size of one of `RocksDB`'s write buffers, and roughly that of one write-ahead file. Up to
    /// eight buffers are in memory while the disk is slow.
    pub write_buffer_bytes: usize,
    /// Maximum bytes per second that flushes, compactions or the cleaner of segments write.
    pub compaction_bytes_per_s: u64,
}

impl LogOptions {
    /// Options of the blob files. Each flush writes one.
    pub(crate) fn blobs(&self) -> BlobOptions {
        BlobOptions {
            min_bytes: BLOB_MIN_BYTES,
            file_bytes: self.write_buffer_bytes as u64,
            garbage_ratio: GARBAGE_RATIO,
        }
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            batch_bytes_max: 4 << 20,
            queue_bytes_max: 32 << 20,
            cache_bytes_max: Limit::LogCacheBytes.of(16 << 20),
            read_bytes_max: 1 << 20,
            segment_bytes: Limit::SegmentBytes.of(4 << 20),
            write_buffer_bytes: 8 << 20,
            compaction_bytes_per_s: rocks::WRITE_BYTES_PER_S,
        }
    }
}
