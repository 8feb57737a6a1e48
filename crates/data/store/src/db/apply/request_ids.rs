//! The latest request ids of a group with their answers, so that a retry is not applied again.
//!
//! Each log entry has a row with the ids and answers of its commands. Entries leave oldest first,
//! when the group's state machine says so.
//!
//! The answers stay in the rows. Memory only has an index of 8 bytes for each id, and about 5 bytes
//! for each entry. So a new id rarely costs a read, and a retry costs one.
//!
//! ```text
//! row = 0x01, stamp_ms u64 in a shard, then per command: id [16] answer        big-endian
//! ```

use std::collections::VecDeque;
use std::sync::Arc;

use ranch_proto::ids::{GroupId, RequestId};
use xxhash_rust::xxh3::xxh3_64;

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys;

/// Number of lists among which the ids are divided. A busy shard has 350,000 ids. Each new id is
/// compared with its whole list.
const LISTS: usize = 4_096;
/// Maximum ids by which a list grows. With doubling, rare peaks would enlarge all lists over days.
const GROWTH_MAX: usize = 16;
/// Bits of an id's hash that its list stores. With full lists, one of 200,000 new ids costs a read.
const HASH_BITS: u32 = 24;
const HASH_MASK: u64 = (1 << HASH_BITS) - 1;

const MALFORMED: StateError = StateError::Row { what: "dedup" };

const VERSION: u8 = 1;

/// An index that no entry has. The state machine may use its row for something else.
pub(crate) const SPARE_INDEX: u64 = u64::MAX;

/// What a kind of group remembers of a command.
pub(crate) trait Answer: Clone {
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    /// 0 after a restart, unless [`Answer::HAS_STAMP`].
    pub(crate) stamp_ms: u64,
    pub(crate) ids: usize,
    pub(crate) size: Size,
}

/// The remembered entries, in the order of the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries {
    oldest: Option<Entry>,
    /// The fields of all other entries, as varints. An index or stamp is stored as the difference
    /// from its predecessor.
    later: VecDeque<u8>,
    /// Meaningless without an oldest entry.
    newest: Entry,
    len: usize,
}

impl Entries {
    pub(crate) const fn oldest(&self) -> Option<Entry> {
        self.oldest
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    fn push(&mut self, entry: Entry) {
        let previous = std::mem::replace(&mut self.newest, entry);
        self.len += 1;
        if self.oldest.is_none() {
            self.oldest = Some(entry);
            return;
        }
        let Entry { index, stamp_ms, ids, size: Size { ops, bytes } } = entry;
        let (gap, pause_ms) = (index - previous.index, stamp_ms.wrapping_sub(previous.stamp_ms));
        for mut number in [gap, pause_ms, ids as u64, ops as u64, bytes as u64] {
            while number >= 0x80 {
                self.later.push_back(number as u8 | 0x80);
                number >>= 7;
            }
            self.later.push_back(number as u8);
        }
    }

    fn pop(&mut self) -> Option<Entry> {
        let oldest = self.oldest.take()?;
        self.len -= 1;
        if self.len > 0 {
            let [gap, pause_ms, ids, ops, bytes] = std::array::from_fn(|_| self.pop_number());
            self.oldest = Some(Entry {
                index: oldest.index + gap,
                stamp_ms: oldest.stamp_ms.wrapping_add(pause_ms),
                ids: ids as usize,
                size: Size { ops: ops as usize, bytes: bytes as usize },
            });
        }
        Some(oldest)
    }

    fn pop_number(&mut self) -> u64 {
        let (mut number, mut shift) = (0, 0);
        while let Some(byte) = self.later.pop_front() {
            number |= u64::from(byte & 0x7f) << shift;
            shift += 7;
            if byte < 0x80 {
                break;
            }
        }
        number
    }

    /// The index of the entry that a list's item names, unless that entry is forgotten. An item
    /// has only the low 40 bits of the index, so it is read as a distance from the newest entry.
    fn index_of(&self, item: u64) -> Option<u64> {
        let distance = (self.newest.index << HASH_BITS).wrapping_sub(item & !HASH_MASK);
        let (index, oldest) = (self.newest.index.checked_sub(distance >> HASH_BITS)?, self.oldest?);
        (index >= oldest.index).then_some(index)
    }
}

pub(crate) struct RequestIds<A> {
    store: Arc<StateStore>,
    group: GroupId,
    /// An item for each id, oldest first: the index of its entry, followed by [`HASH_BITS`] of its
    /// hash. Forgotten items leave a list when it gets a new one. Empty until the first id.
    lists: Vec<VecDeque<u64>>,
    entries: Entries,
    size: Size,
    /// The commands of the current entry.
    current: Vec<(RequestId, A)>,
    /// The rows of the current batch, with their indexes.
    unwritten: Vec<(u64, Vec<u8>)>,
}

impl<A: Answer> RequestIds<A> {
    pub(crate) fn load(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        let mut loaded = Self {
            store: Arc::clone(store),
            group,
            lists: Vec::new(),
            entries: Entries::default(),
            size: Size::default(),
            current: Vec::new(),
            unwritten: Vec::new(),
        };
        store.for_each(keys::kind_bounds(group, keys::dedup_kind(group)), |key, row| {
            let index = keys::read_index(key)
                .map_err(|source| StateError::Key { what: "dedup", source })?;
            if index != SPARE_INDEX {
                let stamp_ms = decode_row(row, |id, answer| loaded.remember(id, answer));
                loaded.push_current(index, stamp_ms.ok_or(MALFORMED)?);
            }
            Ok(true)
        })?;
        Ok(loaded)
    }

    /// The first answer to a command, if it is remembered. Fails if its row is missing or damaged.
    pub(crate) fn find(&self, id: &RequestId) -> Result<Option<A>, StateError> {
        if let Some((_, answer)) = self.current.iter().rfind(|(other, _)| other == id) {
            return Ok(Some(answer.clone()));
        }
        let (list, hash) = list_and_hash(id);
        let Some(items) = self.lists.get(list) else { return Ok(None) };
        let alike = items.iter().rev().filter(|item| **item & HASH_MASK == hash);
        for index in alike.filter_map(|item| self.entries.index_of(*item)) {
            if let Some(answer) = self.find_in_row(index, id)? {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    fn find_in_row(&self, index: u64, id: &RequestId) -> Result<Option<A>, StateError> {
        let stored;
        let row = if let Some((_, row)) = self.unwritten.iter().find(|(at, _)| *at == index) {
            row.as_slice()
        } else {
            stored = self.store.get(&keys::dedup(self.group, index))?;
            stored.as_deref().ok_or(MALFORMED)?
        };
        let mut found = None;
        let compare = |other, answer| {
            if other == *id {
                found = Some(answer);
            }
        };
        decode_row(row, compare).ok_or(MALFORMED)?;
        Ok(found)
    }

    /// Remembers a command of the current entry.
    pub(crate) fn remember(&mut self, id: RequestId, answer: A) {
        self.current.push((id, answer));
    }

    /// Writes the row of the current entry, if it has remembered a command.
    pub(crate) fn store_entry(&mut self, index: u64, stamp_ms: u64, batch: &mut ApplyBatch) {
        /// Enough for the head of a row, and for a command with one operation, in bytes.
        const COMMAND_BYTES: usize = 48;

        if self.current.is_empty() {
            return;
        }
        let mut row = Vec::with_capacity(self.current.len() * COMMAND_BYTES);
        row.push(VERSION);
        if A::HAS_STAMP {
            row.extend_from_slice(&stamp_ms.to_be_bytes());
        }
        for (id, answer) in &self.current {
            row.extend_from_slice(&id.0);
            answer.encode(&mut row);
        }
        batch.put(keys::dedup(self.group, index), &row);
        self.unwritten.push((index, row));
        self.push_current(index, stamp_ms);
    }

    /// Drops the copies of the batch's rows. The batch must be written before the next lookup.
    pub(crate) fn finish_batch(&mut self) {
        self.unwritten.clear();
    }

    fn push_current(&mut self, index: u64, stamp_ms: u64) {
        let mut size = Size::default();
        for (_, answer) in &self.current {
            size.add(answer.size());
        }
        self.size.add(size);
        self.entries.push(Entry { index, stamp_ms, ids: self.current.len(), size });
        self.lists.resize_with(LISTS, VecDeque::new);
        for (id, _) in self.current.drain(..) {
            let (list, hash) = list_and_hash(&id);
            let items = &mut self.lists[list];
            while items.pop_front_if(|item| self.entries.index_of(*item).is_none()).is_some() {}
            if items.len() == items.capacity() {
                items.reserve_exact(items.len().clamp(4, GROWTH_MAX));
            }
            items.push_back(index << HASH_BITS | hash);
        }
    }

    pub(crate) const fn entries(&self) -> &Entries {
        &self.entries
    }

    /// The size of all remembered entries.
    pub(crate) const fn size(&self) -> Size {
        self.size
    }

    pub(crate) fn forget_oldest(&mut self, batch: &mut ApplyBatch) {
        let Some(Entry { index, size, .. }) = self.entries.pop() else { return };
        batch.delete(keys::dedup(self.group, index));
        self.size.ops -= size.ops;
        self.size.bytes -= size.bytes;
    }

    /// The memory that the ids and their entries occupy between batches, in bytes.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        let of_list = |list: &VecDeque<u64>| size_of_val(list) + list.capacity() * size_of::<u64>();
        self.lists.iter().map(of_list).sum::<usize>() + self.entries.later.capacity()
    }
}

/// Passes on the commands of a row, and returns its stamp.
fn decode_row<A: Answer>(row: &[u8], mut each: impl FnMut(RequestId, A)) -> Option<u64> {
    let (&VERSION, row) = row.split_first()? else { return None };
    let (stamp, mut row) = if A::HAS_STAMP { row.split_first_chunk()? } else { (&[0; 8], row) };
    while !row.is_empty() {
        let (id, rest) = row.split_first_chunk()?;
        row = rest;
        each(RequestId(*id), A::decode(&mut row)?);
    }
    Some(u64::from_be_bytes(*stamp))
}

fn list_and_hash(id: &RequestId) -> (usize, u64) {
    let hash = xxh3_64(&id.0);
    ((hash >> HASH_BITS) as usize % LISTS, hash & HASH_MASK)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use ranch_proto::schema::OpResult;

    use super::*;
    use crate::db::apply::applied::nothing_applied;
    use crate::db::options::StateOptions;
    use crate::shard::outcome::Outcome;

    #[test]
    fn entries_leave_as_they_came() {
        let entry = |(index, stamp_ms, ops)| Entry {
            index,
            stamp_ms,
            ids: 200,
            size: Size { ops, bytes: ops * 16 },
        };
        let all = [(1, 900, 0), (2, 1 << 41, 128), (1 << 50, 7, 10_000)].map(entry);
        let mut entries = Entries::default();
        for entry in all {
            entries.push(entry);
        }
        assert_eq!(std::iter::from_fn(|| entries.pop()).collect::<Vec<_>>(), all);
    }

    /// R3: the index only decides which rows are read. The log index passes 40 bits in between.
    #[test]
    fn ids_with_the_same_hash_keep_their_own_answers_until_they_are_forgotten() {
        let mut seen = HashMap::new();
        let mut all = (0..10_000_000_u128).map(|number| RequestId(number.to_be_bytes()));
        let twins = all.find_map(|id| Some([seen.insert(list_and_hash(&id), id)?, id])).unwrap();
        let answers =
            [1, 2].map(|revision| Outcome::of(&[OpResult { revision, ..OpResult::default() }]));
        let (dir, group) = (tempfile::tempdir().unwrap(), GroupId(1));
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let (mut ids, mut batch) =
            (RequestIds::load(&store, group).unwrap(), ApplyBatch::default());
        let found = |ids: &RequestIds<Outcome>| twins.map(|id| ids.find(&id).unwrap());
        let [first, second] = answers.clone().map(Some);

        ids.remember(twins[0], answers[0].clone());
        assert_eq!(found(&ids), [first.clone(), None], "in the current entry");
        ids.store_entry((1 << 40) - 1, 0, &mut batch);
        assert_eq!(found(&ids), [first.clone(), None], "in the current batch");
        ids.remember(twins[1], answers[1].clone());
        ids.store_entry(1 << 40, 0, &mut batch);
        ids.finish_batch();
        batch.write(&store, group, &nothing_applied()).unwrap();
        assert_eq!(found(&ids), [first, second.clone()], "in the database");
        assert_eq!(found(&RequestIds::load(&store, group).unwrap()), found(&ids));
        ids.forget_oldest(&mut ApplyBatch::default());
        assert_eq!(found(&ids), [None, second], "the deletion is not written yet");

        let mut damage = ApplyBatch::default();
        damage.delete(keys::dedup(group, 1 << 40));
        damage.write(&store, group, &nothing_applied()).unwrap();
        assert!(ids.find(&twins[1]).is_err(), "a lost row must not make its id new");
    }
}
