//! The latest request ids of a group with their answers, so that a retry is not applied again.
//!
//! Each log entry has a row with the ids and answers of its commands. Entries leave oldest first,
//! when the group's state machine says so. The state in memory always matches the rows.
//!
//! ```text
//! row = 0x01, stamp_ms u64 in a shard, then per command: id [16] answer        big-endian
//! ```

use std::collections::{HashMap, VecDeque};

use ranch_proto::ids::{GroupId, RequestId};

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys;

/// Number of maps among which the ids are divided. A map moves all its ids when it grows, and a
/// busy shard has 350,000.
const MAPS: usize = 32;

const VERSION: u8 = 1;

/// An index that no entry has. The state machine may use its row for something else.
pub(crate) const SPARE_INDEX: u64 = u64::MAX;

/// What a kind of group remembers of a command.
pub(crate) trait Answer: Sized {
    /// Whether a row has the stamp of its entry.
    const HAS_STAMP: bool;

    fn encode(&self, row: &mut Vec<u8>);

    /// Decodes an answer from the start of `row`, and moves `row` past it.
    fn decode(row: &mut &[u8]) -> Option<Self>;

    fn size(&self) -> Size;
}

/// What commands count towards the limits of their state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) ops: usize,
    pub(crate) bytes: usize,
}

impl Size {
    const fn add(&mut self, other: Self) {
        self.ops += other.ops;
        self.bytes += other.bytes;
    }
}

/// A log entry with remembered commands.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    /// 0 after a restart, unless [`Answer::HAS_STAMP`].
    pub(crate) stamp_ms: u64,
    pub(crate) size: Size,
    pub(crate) ids: Box<[RequestId]>,
}

#[derive(Debug)]
pub(crate) struct RequestIds<A> {
    group: GroupId,
    answers: [HashMap<RequestId, A>; MAPS],
    entries: VecDeque<Entry>,
    size: Size,
    /// Request ids of the current entry.
    current: Vec<RequestId>,
    /// Buffer for encoding.
    row: Vec<u8>,
}

impl<A: Answer> RequestIds<A> {
    pub(crate) fn load(store: &StateStore, group: GroupId) -> Result<Self, StateError> {
        let mut loaded = Self {
            group,
            answers: <_>::default(),
            entries: VecDeque::new(),
            size: Size::default(),
            current: Vec::new(),
            row: Vec::new(),
        };
        store.for_each(keys::kind_bounds(group, keys::dedup_kind(group)), |key, row| {
            let index = keys::read_index(key)
                .map_err(|source| StateError::Key { what: "dedup", source })?;
            if index != SPARE_INDEX {
                loaded.load_row(index, row).ok_or(StateError::Row { what: "dedup" })?;
            }
            Ok(true)
        })?;
        Ok(loaded)
    }

    fn load_row(&mut self, index: u64, row: &[u8]) -> Option<()> {
        let (&VERSION, row) = row.split_first()? else { return None };
        let (stamp, mut row) = if A::HAS_STAMP { row.split_first_chunk()? } else { (&[0; 8], row) };
        let mut size = Size::default();
        while !row.is_empty() {
            let (id, rest) = row.split_first_chunk()?;
            row = rest;
            let answer = A::decode(&mut row)?;
            size.add(answer.size());
            self.remember(RequestId(*id), answer);
        }
        self.push_current(index, u64::from_be_bytes(*stamp), size);
        Some(())
    }

    /// The first answer to a command, if it is remembered.
    pub(crate) fn find(&self, id: &RequestId) -> Option<&A> {
        self.answers[map_of(id)].get(id)
    }

    /// Remembers a command of the current entry.
    pub(crate) fn remember(&mut self, id: RequestId, answer: A) {
        self.current.push(id);
        self.answers[map_of(&id)].insert(id, answer);
    }

    /// Writes the row of the current entry, if it has remembered a command.
    pub(crate) fn store_entry(&mut self, index: u64, stamp_ms: u64, batch: &mut ApplyBatch) {
        if self.current.is_empty() {
            return;
        }
        self.row.clear();
        self.row.push(VERSION);
        if A::HAS_STAMP {
            self.row.extend_from_slice(&stamp_ms.to_be_bytes());
        }
        let mut size = Size::default();
        for id in &self.current {
            // Every id is found, because `remember` has added all of them.
            let Some(answer) = self.answers[map_of(id)].get(id) else { continue };
            self.row.extend_from_slice(&id.0);
            answer.encode(&mut self.row);
            size.add(answer.size());
        }
        batch.put(keys::dedup(self.group, index), &self.row);
        self.push_current(index, stamp_ms, size);
    }

    fn push_current(&mut self, index: u64, stamp_ms: u64, size: Size) {
        self.entries.push_back(Entry { index, stamp_ms, size, ids: self.current[..].into() });
        self.current.clear();
        self.size.add(size);
    }

    /// The remembered entries, oldest first.
    pub(crate) const fn entries(&self) -> &VecDeque<Entry> {
        &self.entries
    }

    /// The size of all remembered entries.
    pub(crate) const fn size(&self) -> Size {
        self.size
    }

    pub(crate) fn forget_oldest(&mut self, batch: &mut ApplyBatch) {
        let Some(Entry { index, size, ids, .. }) = self.entries.pop_front() else { return };
        batch.delete(keys::dedup(self.group, index));
        for id in &ids {
            self.answers[map_of(id)].remove(id);
        }
        self.size.ops -= size.ops;
        self.size.bytes -= size.bytes;
    }
}

/// Request ids are random, so any of their bytes spreads them evenly.
fn map_of(id: &RequestId) -> usize {
    usize::from(id.0[15]) % MAPS
}
