//! Reads rows, and meters the work.

pub(crate) mod lookups;
pub(crate) mod meter;
pub(crate) mod row;
pub(crate) mod rows;
pub(crate) mod rows_read;
pub(crate) mod view;
