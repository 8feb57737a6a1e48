//! Turns the events of watch streams into updates of a directory. No I/O.
//!
//! A process that is too far behind gets a new copy in pages, with the changes that happen
//! meanwhile between them. So a partial copy always matches one epoch up to its cursor, and any
//! node that remembers the changes since that epoch can continue it. Nobody acts on a partial copy.

use bytes::Bytes;

use super::Directory;
use super::order::SHARD;
use crate::schema::{PartialCopy, Record, WatchEvent, WatchRequest};

/// What a directory has to do.
#[derive(Debug)]
pub enum Update {
    /// Apply these records, and take this epoch.
    Change { epoch: u64, records: Vec<Record> },
    /// Take the records and the epoch of this complete copy.
    Copy(Box<Directory>),
}

/// The unfinished updates of one directory. It outlives the streams.
#[derive(Debug, Default)]
pub struct WatchReceiver {
    /// The partial copy with its cursor.
    partial: Option<(Directory, Bytes)>,
    /// The first records of a change that takes several events.
    continued: Vec<Record>,
}

impl WatchReceiver {
    /// Prepares for a new stream, and completes its request.
    #[must_use]
    pub fn begin(&mut self, request: WatchRequest) -> WatchRequest {
        self.continued.clear();
        self.partial.take_if(|(copy, _)| copy.epoch <= request.epoch);
        let partial = self.partial.as_ref();
        let resume =
            partial.map(|(copy, at)| PartialCopy { epoch: copy.epoch, cursor: at.clone() });
        WatchRequest { resume, ..request }
    }

    /// Takes the records out of an event. A new copy shares equal records with `current`, so that
    /// it needs little further memory.
    pub fn receive(&mut self, event: &mut WatchEvent, current: &Directory) -> Option<Update> {
        let page = event.page.clone();
        if page.as_ref().is_some_and(|page| page.is_first) {
            *self = Self { partial: Some(<_>::default()), continued: Vec::new() };
        }
        self.continued.append(&mut event.records);
        if event.is_continued {
            return None;
        }
        let (epoch, records) = (event.epoch, std::mem::take(&mut self.continued));
        let Some(page) = page else {
            if records.is_empty() {
                return None;
            }
            // This node can bring the directory up to date without a copy.
            self.partial = None;
            return Some(Update::Change { epoch, records });
        };
        let (copy, cursor) = self.partial.as_mut()?;
        for record in records {
            copy.apply_sharing(record, Some(current));
        }
        (copy.epoch, *cursor) = (epoch, page.cursor);
        self.partial.take_if(|_| page.is_last).map(|(copy, _)| Update::Copy(Box::new(copy)))
    }

    /// The copy that is being received.
    #[must_use]
    pub fn partial(&self) -> Option<&Directory> {
        self.partial.as_ref().map(|(copy, _)| copy)
    }

    /// The partial copy, once it has the cluster's record, all nodes and all shards.
    #[must_use]
    pub fn layout(&self) -> Option<&Directory> {
        let (copy, cursor) = self.partial.as_ref()?;
        (*cursor.first()? > SHARD).then_some(copy)
    }
}
