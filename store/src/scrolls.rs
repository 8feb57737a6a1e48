//! The rows of scrolls and the totals of their tenants, as an apply batch changes them.

pub(crate) mod batch_scrolls;
pub(crate) mod row_writer;
pub(crate) mod shard_totals;
pub(crate) mod stored_text;
pub(crate) mod totals_table;
