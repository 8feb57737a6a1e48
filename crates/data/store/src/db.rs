//! The state database of a node: opening it, write batches, views, progress, and disk space.

pub(crate) mod apply;
pub(crate) mod caches;
#[cfg(feature = "failpoints")]
mod corrupt_row;
pub(crate) mod disk;
pub(crate) mod inbox;
pub(crate) mod options;
pub(crate) mod read;
pub(crate) mod store;
pub(crate) mod totals;
pub(crate) mod write;
