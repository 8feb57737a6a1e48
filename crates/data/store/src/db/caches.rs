//! Data that a node derives from rows and can drop at any time.

pub(crate) mod block_sums;
pub(crate) mod packed_rows;
pub(crate) mod rankings;
pub(crate) mod row_cache;
pub(crate) mod search_index_cache;
mod search_index_space;
pub(crate) mod vector_copies;
