//! The Raft log of a node: entries, votes and committed log ids of all its groups in one store.
//!
//! Invariants:
//!
//! 1. A write is reported as durable only after an fsync that covers it has returned. If a write or
//!    fsync fails, the process ends: the kernel may have dropped the page, so a retry could report
//!    bytes that are not on disk.
//! 2. All writes of all groups pass through one queue to one thread ([`writer`]), in the order in
//!    which they were made. Therefore a vote is durable only after everything queued before it.
//! 3. Reads are limited to the range of indexes in memory ([`tail`]), whatever the files still
//!    contain. A truncated or purged entry is invisible as soon as the call returns.
//! 4. The indexes of a log are contiguous. A write that would leave a hole is rejected, and a hole
//!    that is found on disk is damage.
//! 5. The watermark file ([`watermark`]) records, outside the segments, how much of the log has
//!    been acknowledged. A log that ends before its watermark has lost acknowledged writes and is
//!    not opened, because the replica must not vote or answer with its old id.
//! 6. Each entry's record contains the hash of the record before it ([`record`]). The hash is
//!    checked whenever both records are read: at startup, for replication and for apply. A record
//!    that is intact but is not the one that was written last is damage, too.
//!
//! Deliberately absent: repair. The other replicas refill a replica whose log is damaged.

mod compat;
mod crash_point;
mod directory;
mod error;
mod group_log;
mod group_state;
pub mod keys;
mod latest_vote;
mod options;
mod queue;
mod reader;
mod record;
mod recovery;
mod segments;
mod size_index;
mod stats;
mod stopped;
mod store;
mod tail;
mod watermark;
mod writer;

#[cfg(test)]
mod test_support;

pub use directory::edit_rows;
pub use error::{DamagedRow, EngineError, LogError};
pub use group_log::GroupLog;
pub use latest_vote::{LatestVote, VoteWrite};
pub use options::LogOptions;
pub use reader::GroupLogReader;
pub use record::RecordError;
pub use stats::{FSYNC_BUCKETS_US, LogStats};
pub use stopped::{LogSummary, StoppedLog};
pub use store::LogStore;
pub use watermark::WatermarkFault;
