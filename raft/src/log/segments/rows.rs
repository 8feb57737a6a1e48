//! The rows of a log: an ordered map from keys to values, which any thread can read.

use std::ops::Bound::{Excluded, Included};
use std::path::{Path, PathBuf};

use parking_lot::RwLock;

use super::file::ValueReader;
use super::index::Index;
use super::replay;
use crate::log::error::EngineError;

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

pub(in crate::log) struct Rows {
    pub(super) dir: PathBuf,
    /// Held by readers, so that the cleaner can wait for them before it reuses or removes a file.
    pub(super) reading: RwLock<()>,
    pub(super) index: RwLock<Index>,
}

impl Rows {
    pub(super) fn new(dir: &Path, index: Index) -> Self {
        Self { dir: dir.to_owned(), reading: RwLock::default(), index: RwLock::new(index) }
    }

    /// Reads the segments in `dir` without changing any file.
    pub(in crate::log) fn open_read_only(dir: &Path) -> Result<Self, EngineError> {
        Ok(Self::new(dir, replay::read(dir)?.index))
    }

    pub(in crate::log) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.last(key, &[key, &[0]].concat())?.map(|(_, value)| value))
    }

    /// Calls `visit` with the keys in `from..to` and their values, in order, until it returns
    /// false. It may see batches that are committed meanwhile.
    pub(in crate::log) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), EngineError> {
        let _reading = self.reading.read();
        let mut reader = ValueReader::new(&self.dir);
        let mut next = self.index.read().rows(Included(from), to).next();
        while let Some((key, location)) = next
            && visit(&key, reader.read(location)?)
        {
            next = self.index.read().rows(Excluded(&key), to).next();
        }
        Ok(())
    }

    /// The lengths of the values in `from..to`, in order. Reads no file.
    pub(in crate::log) fn lengths(&self, from: &[u8], to: &[u8]) -> Vec<u32> {
        self.index.read().rows(Included(from), to).map(|(_, location)| location.length).collect()
    }

    /// The last row in `from..to`.
    pub(in crate::log) fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, EngineError> {
        let _reading = self.reading.read();
        let last = self.index.read().rows(Included(from), to).next_back();
        let Some((key, location)) = last else { return Ok(None) };
        Ok(Some((key, ValueReader::new(&self.dir).read(location)?.to_vec())))
    }

    /// Sequence number of the newest batch. It is as durable as the batch.
    pub(in crate::log) fn sequence(&self) -> u64 {
        self.index.read().sequence()
    }
}
