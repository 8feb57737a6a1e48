//! The rows of scrolls and the totals of their tenants, as an apply batch changes them.

pub(crate) mod batch_scrolls;
pub(crate) mod contents;
pub(crate) mod expiry_schedule;
pub(crate) mod move_sources;
pub(crate) mod open_jobs;
pub(crate) mod row_writer;
pub(crate) mod shard_timer;
pub(crate) mod shard_totals;
pub(crate) mod stored_text;
pub(crate) mod tenant_clock;
pub(crate) mod totals_table;
pub(crate) mod vector_rows;
