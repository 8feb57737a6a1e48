//! State machines: the result of applying the committed logs of all groups, in one database per
//! node.
//!
//! Invariants, and where they are kept:
//! 1. Applying is deterministic: the same entries make the same rows on every replica, however they
//!    are batched. No clock, no randomness; time comes with the entry ([`machine`]).
//! 2. All changes of a batch and its applied log id are one write ([`batch`]). This database has no
//!    write-ahead log, because the Raft log serves as one. So the Raft log may be purged only up to
//!    what is durable here ([`progress`]).
//! 3. Answers are sent only after the write.
//! 4. A snapshot is installed completely or not at all, whenever the process dies ([`snapshot`]).
//! 5. All replicas have the same rows at the same index, and leaders check this ([`hash`]).
//!
//! Deliberately absent: leaders, quorums and proposals. Callers decide before they read how fresh
//! the answer must be.

mod appended_texts;
mod apply_barrier;
mod base_level;
mod batch;
mod change_log;
mod changes;
mod compaction_trigger;
#[cfg(feature = "failpoints")]
mod corrupt_row;
mod earlier_versions;
mod erasure;
mod error;
mod expired_history;
mod export;
mod hash;
mod large_command_permit;
mod machine;
mod meta;
mod options;
mod progress;
mod reader;
mod reclaim;
mod run_blocking;
mod scan;
mod scroll_counts;
mod search;
mod shard;
mod shard_totals;
mod snapshot;
mod store;
mod stored_text;
mod usage_page;
mod versions;
mod view;
mod waiters;
mod writer;

pub use erasure::Erasure;
pub use error::StateError;
pub use export::{ExportPiece, ShardExport};
pub use hash::{HashAt, KindHash, StateHash, hash_at};
pub use machine::StateMachine;
pub use meta::MetaFeed;
pub use options::StateOptions;
pub use progress::Progress;
pub use reader::{ReadError, ShardReader};
pub(crate) use shard::dedup_id;
pub use shard::is_postponed;
pub use shard::{
    CLOCK_JUMP_MS, DEDUP_OPS_MAX, DEDUP_WINDOW_MS, ENTRY_LOAD_BYTES_MAX, HISTORY_BYTES_MIN,
    HISTORY_MS, HISTORY_QUOTA_DIVISOR, IDEMPOTENCY_MS, PREPARED_SCROLLS_MAX, READ_BYTES_MAX,
    STAGED_MS, STAGED_TENANT_MAX, STEP_MAX_MS, VERSION_COST,
};
pub use snapshot::{
    SnapshotBuilder, SnapshotFault, SnapshotHandle, SnapshotPiece, SnapshotSink, SnapshotSource,
    SnapshotStage,
};
pub use store::StateStore;
pub use writer::DatabaseStatus;

use ranch_proto::versions::SupportedVersions;

/// Refuses entries with a version that this binary does not know. It is the cluster version that
/// the leader knew when it proposed the entry.
fn check_entry(index: u64, version: u32) -> Result<(), StateError> {
    let known = SupportedVersions::ours().formats;
    if known.contains(version) {
        return Ok(());
    }
    Err(StateError::UnknownEntryVersion { index, found: version, known })
}
