//! State and helpers for large contents, which several requests or commands carry.

pub(crate) mod checksum_cache;
pub(crate) mod cutting;
pub(crate) mod upload_digests;
pub(crate) mod upload_writers;
