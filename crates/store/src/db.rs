//! The state database of a node: opening it, write batches, views, progress, and disk space.

pub(crate) mod applied;
pub(crate) mod apply_barrier;
mod apply_times;
mod base_level;
pub(crate) mod batch;
pub(crate) mod block_sums;
pub(crate) mod changed_keys;
mod compaction_trigger;
pub(crate) mod component;
pub(crate) mod contents_totals;
#[cfg(feature = "failpoints")]
mod corrupt_row;
pub(crate) mod deleted_rows;
pub(crate) mod disk_space;
pub(crate) mod erasure;
pub(crate) mod file_check;
pub(crate) mod large_command_permit;
pub(crate) mod lookups;
pub(crate) mod machine;
pub(crate) mod meter;
pub(crate) mod options;
pub(crate) mod packed_rows;
pub(crate) mod pending_rows;
pub(crate) mod progress;
mod range_compaction;
mod reclaim;
pub(crate) mod rows;
pub(crate) mod rows_read;
pub(crate) mod run_blocking;
pub(crate) mod search_index_cache;
mod search_index_space;
pub(crate) mod stage;
pub(crate) mod store;
pub(crate) mod totals_rows;
pub(crate) mod vector_copies;
pub(crate) mod view;
pub(crate) mod writer;
