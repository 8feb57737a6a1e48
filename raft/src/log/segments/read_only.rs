//! The segments of a stopped node, read without changing any file.

use std::ops::Bound::Included;
use std::path::{Path, PathBuf};

use ranch_proto::schema::MetricFamily;
use ranch_store::DiskSpace;

use super::file::ValueReader;
use super::index::Index;
use super::replay;
use crate::log::engine::{EngineError, LogEngine, Row, Visit};

pub(in crate::log) struct ReadOnlySegments {
    dir: PathBuf,
    index: Index,
}

impl ReadOnlySegments {
    pub(in crate::log) fn open(dir: &Path) -> Result<Self, EngineError> {
        Ok(Self { dir: dir.to_owned(), index: replay::read(dir)?.index })
    }
}

impl LogEngine for ReadOnlySegments {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.last(key, &[key, &[0]].concat())?.map(|(_, value)| value))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), EngineError> {
        let mut reader = ValueReader::new(&self.dir);
        for (key, location) in self.index.rows(Included(from), to) {
            if !visit(&key, reader.read(location)?) {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, EngineError> {
        let last = self.index.rows(Included(from), to).next_back();
        let Some((key, location)) = last else { return Ok(None) };
        Ok(Some((key, ValueReader::new(&self.dir).read(location)?.to_vec())))
    }

    fn sequence(&self) -> u64 {
        self.index.sequence()
    }

    fn collect_garbage(&self, _disk: DiskSpace) -> Result<(), EngineError> {
        Ok(())
    }

    fn erase_deleted(&self, _disk: DiskSpace) -> Result<(), EngineError> {
        Ok(())
    }

    fn allocated_bytes(&self) -> u64 {
        0
    }

    fn background_errors(&self) -> u64 {
        0
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        Vec::new()
    }
}
