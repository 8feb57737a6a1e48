//! The database's files: compaction, erasure, free space and integrity.

pub(super) mod base_level;
mod blob_files;
pub(super) mod compaction_trigger;
pub(crate) mod deleted_rows;
pub(crate) mod erasure;
pub(crate) mod file_check;
pub(crate) mod last_marks;
pub(crate) mod range_compaction;
pub(super) mod reclaim;
