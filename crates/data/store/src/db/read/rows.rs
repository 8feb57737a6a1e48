//! The only iterator over the state database. Each of its steps charges a meter.

use rocksdb::{DB, DBRawIteratorWithThreadMode};

use crate::db::read::meter::Meter;
use crate::db::read::rows_read;
use crate::error::StateError;

/// A position among the rows of a view. It has no row before the first seek.
pub(crate) struct Rows<'a> {
    raw: DBRawIteratorWithThreadMode<'a, DB>,
    meter: &'a Meter,
}

impl<'a> Rows<'a> {
    pub(super) fn new(raw: DBRawIteratorWithThreadMode<'a, DB>, meter: &'a Meter) -> Self {
        Self { raw, meter }
    }

    pub(crate) fn seek_to_first(&mut self) {
        self.raw.seek_to_first();
        self.charge();
    }

    /// Moves to the first row at or after a key.
    pub(crate) fn seek(&mut self, key: impl AsRef<[u8]>) {
        self.raw.seek(key);
        self.charge();
    }

    /// Moves to the last row at or before a key.
    pub(crate) fn seek_for_prev(&mut self, key: impl AsRef<[u8]>) {
        self.raw.seek_for_prev(key);
        self.charge();
    }

    pub(crate) fn next(&mut self) {
        self.raw.next();
        self.charge();
    }

    /// Key and value of the current row; `None` at the end, and after an error.
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.raw.item()
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.raw.key()
    }

    pub(crate) fn status(&self) -> Result<(), rocksdb::Error> {
        self.raw.status()
    }

    /// Calls `visit` with each row, in order, until it returns false.
    pub(crate) fn for_each(
        mut self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.raw.seek_to_first();
        while let Some((key, value)) = self.charge() {
            if !visit(key, value)? {
                return Ok(());
            }
            self.raw.next();
        }
        self.status().map_err(StateError::engine("read rows"))
    }

    /// As [`Rows::for_each`], from the last row to the first.
    pub(super) fn for_each_reverse(
        mut self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        self.raw.seek_to_last();
        while let Some((key, value)) = self.charge() {
            if !visit(key, value)? {
                return Ok(());
            }
            self.raw.prev();
        }
        self.status().map_err(StateError::engine("read rows"))
    }

    /// Charges the last step, and returns the row that it has reached.
    fn charge(&self) -> Option<(&[u8], &[u8])> {
        self.meter.charge_rows(1);
        let (key, value) = self.raw.item()?;
        self.meter.charge_bytes((key.len() + value.len()) as u64);
        rows_read::count(key, Some(value));
        Some((key, value))
    }
}
