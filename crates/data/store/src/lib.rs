//! State machines: the result of applying the committed logs of all groups, in one database per
//! node.
//!
//! Invariants, and where they are kept:
//! 1. Applying is deterministic: the same entries make the same rows on every replica, however they
//!    are batched. No clock, no randomness; time comes with the entry (`state_machine.rs`).
//! 2. All changes of a batch and its applied log id are one write (`db/write/batch.rs`). This
//!    database has no write-ahead log, because the Raft log serves as one. So the Raft log may be
//!    purged only up to what is durable here (`db/apply/progress.rs`).
//! 3. Answers are sent only after the write.
//! 4. A snapshot is installed completely or not at all, whenever the process dies (`snapshot.rs`).
//! 5. All replicas have the same rows at the same index, and leaders check this
//!    (`snapshot/hash.rs`).
//!
//! Deliberately absent: leaders, quorums and proposals. Callers decide before they read how fresh
//! the answer must be.
//!
//! # Layers
//!
//! Each module imports only those before it in this list, and `compat`.
//!
//! - `keys` and `value` encode keys and scroll rows.
//! - `format` decides which rules apply to an entry, by its cluster version.
//! - `db` has the database: options, batches, views, inboxes and disk space.
//! - `scrolls` has the rows of scrolls and parts, and the tenants' totals.
//! - `history` has the journal of changes, and earlier versions.
//! - `shard` executes the commands of tenants.
//! - `meta` stores the cluster metadata, whose changes `ranch-meta` plans.
//! - `read` answers reads and searches, and exports tenants for backups.
//! - `snapshot` compares replicas, and transfers their difference.

pub mod background;
mod compat;
mod db;
mod error;
mod format;
mod history;
mod inspect;
pub mod keys;
mod meta;
mod read;
mod scrolls;
mod shard;
mod snapshot;
mod state_machine;
pub mod value;

pub use compat::change_backfill::PREPARED_SCROLLS_MAX;
pub use db::apply::machine::ApplyResult;
pub use db::apply::progress::Progress;
pub use db::disk::erasure::Erasure;
pub use db::options::StateOptions;
pub use db::store::StateStore;
pub use db::totals::totals_rows::HISTORY_MS;
pub use db::write::changed_keys::MoveBacklog;
pub use db::write::writer::DatabaseStatus;
pub use error::{ReadError, SnapshotFault, StateError};
pub use history::budget::{HISTORY_BYTES_MIN, HISTORY_QUOTA_DIVISOR};
pub use history::change_rows::VERSION_COST;
pub use history::change_waiters::Waiter;
pub use history::clock::{CLOCK_JUMP_MS, CLOCK_TOLERANCE_MS};
pub use inspect::{decode_pinned_until_ms, decode_usage};
pub use meta::{FeedPosition, MetaFeed, MetaPreview};
pub use ranch_search::{
    DIMENSIONS_MAX, MeaningSearch, ModelInput, PASSAGE_BYTES_MAX, Vector, estimate_tokens, halves,
    pieces,
};
pub use read::expired_history::LeaderTime;
pub use read::expiry::{DueTenant, ShardExpiry};
pub use read::export::{ExportPiece, ShardExport, StoredScroll};
pub use read::reader::ShardReader;
pub use read::search::wrong_dimensions;
pub use read::vectors::{
    Embedded, ShardVectors, VectorLag, VectorOptions, VectorPass, VectorRules, VectorStep,
};
pub use scrolls::open_jobs::{OpenJob, OpenJobs};
pub use scrolls::tenant_clock::EXPIRY_GRACE_MS;
pub use shard::{
    DEDUP_OPS_MAX, DEDUP_WINDOW_MS, ENTRY_LOAD_BYTES_MAX, Footprint, IDEMPOTENCY_MS, JobAction,
    JobPlanner, OperationId, READ_BYTES_MAX, STAGED_MS, STAGED_TENANT_MAX, STEP_MAX_MS,
    ShardOperations, dedup_id, is_postponed, moving_error,
};
pub use snapshot::{
    Audit, HashAt, KindHash, MovePass, MovePiece, SNAPSHOT_QUERIES_MAX, SnapshotHandle,
    SnapshotLink, SnapshotServer, StateHash, TenantSource, audit, hash_at, hash_slice_at,
    hash_tenant_rows, pull_snapshot,
};
pub use state_machine::StateMachine;
