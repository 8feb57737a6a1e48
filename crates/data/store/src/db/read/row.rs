//! The value of a row that was looked up.

use std::ops::Deref;

use rocksdb::DBPinnableSlice;

use crate::db::caches::row_cache::CachedRow;

pub(crate) enum Row<'a> {
    Cached(CachedRow),
    Stored(DBPinnableSlice<'a>),
}

impl Deref for Row<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Cached(row) => row,
            Self::Stored(row) => row,
        }
    }
}
