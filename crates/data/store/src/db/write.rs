//! Collects changed rows in batches, and writes them.

pub(crate) mod batch;
pub(crate) mod changed_keys;
pub(crate) mod pending_rows;
pub(crate) mod row_changes;
pub(crate) mod writer;
