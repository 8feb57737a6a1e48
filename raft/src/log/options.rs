//! Options of the log store.

use ranch_disk::rocks;
use ranch_proto::limit::Limit;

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
    /// Maximum bytes per second that the cleaner of segments writes.
    pub compaction_bytes_per_s: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            batch_bytes_max: 4 << 20,
            queue_bytes_max: 32 << 20,
            cache_bytes_max: Limit::LogCacheBytes.of(16 << 20),
            read_bytes_max: 1 << 20,
            segment_bytes: Limit::SegmentBytes.of(4 << 20),
            compaction_bytes_per_s: rocks::WRITE_BYTES_PER_S,
        }
    }
}
