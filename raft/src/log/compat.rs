//! The log in `RocksDB`, which clusters below version 3 use, and its conversion to segments.

pub(super) mod conversion;
pub(super) mod rocks_engine;
