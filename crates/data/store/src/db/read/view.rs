//! The rows that a reader sees: the latest ones, or those of a database snapshot.
//!
//! Each lookup and each step of an iterator charges the meter of the view.

use ranch_proto::sizes::PIECE_BYTES;
use rocksdb::{DB, ReadOptions, SnapshotWithThreadMode};

use crate::db::read::meter::Meter;
use crate::db::read::row::Row;
use crate::db::read::rows::Rows;
use crate::db::read::rows_read;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Bounds, Kind};
use crate::value::{self, BodyRow, ScrollHeader};

pub(crate) struct View<'a> {
    source: Source<'a>,
    meter: Meter,
}

enum Source<'a> {
    Latest(&'a StateStore),
    Snapshot(SnapshotWithThreadMode<'a, DB>),
    Files(&'a DB),
}

impl<'a> View<'a> {
    /// The latest rows. Enough where one row has the whole answer. The meter is never spent.
    pub(crate) fn latest(store: &'a StateStore) -> Self {
        Self { source: Source::Latest(store), meter: Meter::unlimited() }
    }

    /// The rows as they are now, for reads whose rows must agree. The meter lasts for one page.
    pub(crate) fn snapshot(store: &'a StateStore) -> Self {
        Self { source: Source::Snapshot(store.db().snapshot()), meter: Meter::for_page() }
    }

    /// The rows of a read-only database. The meter is never spent.
    pub(crate) fn of_files(files: &'a DB) -> Self {
        Self { source: Source::Files(files), meter: Meter::unlimited() }
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.meter
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Row<'_>>, StateError> {
        let row = match &self.source {
            Source::Latest(store) => store.get(key)?,
            Source::Snapshot(rows) => rows
                .get_pinned(key)
                .inspect(|row| rows_read::count(key, row.as_deref()))
                .map_err(StateError::engine("read a row"))?
                .map(Row::Stored),
            Source::Files(db) => {
                db.get_pinned(key).map_err(StateError::engine("read a row"))?.map(Row::Stored)
            }
        };
        self.meter.charge_rows(1);
        self.meter.charge_bytes((key.len() + row.as_deref().map_or(0, <[u8]>::len)) as u64);
        Ok(row)
    }

    /// The header in the row with this key.
    pub(crate) fn header(&self, key: &[u8]) -> Result<Option<ScrollHeader>, StateError> {
        self.get(key)?.map(|row| decode_header(&row)).transpose()
    }

    /// Calls `visit` with each row of `bounds`, in order, until it returns false.
    pub(crate) fn for_each(
        &self,
        bounds: Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.rows_with(StateStore::range(bounds)).for_each(visit)
    }

    /// As [`View::for_each`], from the last row to the first.
    pub(crate) fn for_each_reverse(
        &self,
        bounds: Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.rows_with(StateStore::range(bounds)).for_each_reverse(visit)
    }

    /// As [`View::for_each`], but does not fill the block cache. For long scans.
    pub(crate) fn for_each_uncached(
        &self,
        bounds: Bounds,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.rows(bounds).for_each(visit)
    }

    /// An iterator over the rows of `bounds` that does not fill the block cache.
    pub(crate) fn rows(&self, bounds: Bounds) -> Rows<'_> {
        let mut options = StateStore::range(bounds);
        options.fill_cache(false);
        self.rows_with(options)
    }

    pub(crate) fn rows_with(&self, options: ReadOptions) -> Rows<'_> {
        let raw = match &self.source {
            Source::Latest(store) => store.db().raw_iterator_opt(options),
            Source::Snapshot(rows) => rows.raw_iterator_opt(options),
            Source::Files(db) => db.raw_iterator_opt(options),
        };
        Rows::new(raw, &self.meter)
    }
}

pub(crate) fn decode_header(row: &[u8]) -> Result<ScrollHeader, StateError> {
    let malformed = |source| StateError::Value { what: "header", source };
    Ok(ScrollHeader::decode(row).map_err(malformed)?.0)
}

pub(crate) fn decode_body(row: &[u8]) -> Result<BodyRow<'_>, StateError> {
    value::decode_body_row(row).map_err(|source| StateError::Value { what: "body", source })
}

/// The key of a scroll's body, given the key of its header.
pub(crate) fn body_key(header_key: &[u8]) -> Vec<u8> {
    let mut key = header_key.to_vec();
    keys::set_kind(&mut key, Kind::Body);
    key
}

/// The part of a text that contains the byte at `offset`.
pub(crate) fn part_at(offset: u64) -> u32 {
    (offset / PIECE_BYTES as u64) as u32
}
