//! The window of request ids: a command whose id is in it gets its first answer again and is not
//! applied.
//!
//! Each log entry has a row with the ids and outcomes of its commands. Entries leave the window one
//! by one, depending on their stamps and on the memory that the window takes, so all replicas have
//! the same window. The state in memory always matches the rows.
//!
//! No window is long enough for every retry, so the window also records the last entry that it has
//! forgotten. A command names an entry that had been applied before the router first sent it
//! (`Command::sent_after`), so all copies of the command are applied by later entries. If one of
//! these entries may be forgotten, the command is refused. So a command applies at most once,
//! however late its copies arrive, and clocks only decide how long it can be retried.

use std::collections::{HashMap, VecDeque};

use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::limit::Limit;
use ranch_proto::versions::Feature;

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Kind};
use crate::shard::outcome::Outcome;

/// How long a request id is remembered, by the stamps of entries.
pub const DEDUP_WINDOW_MS: u64 = 60_000;
/// Maximum operations whose outcomes a shard remembers below cluster version 3.
pub const DEDUP_OPS_MAX: usize = 100_000;
/// Maximum memory of a shard's request ids and outcomes, in bytes: enough for a minute of 5,000
/// writes a second, or for 200 of the largest batches.
const DEDUP_BYTES_MAX: usize = 32 << 20;
/// Minimum operations to remember, however old they are. After a clock has jumped ahead, current
/// retries still find their first answers.
const OPS_MIN: usize = 4_096;
/// Memory of a request id and the outcome of a single operation, in bytes.
const COMMAND_BYTES: usize = 96;
/// Number of request ids after which an entry forgets no further ones for their age. The first
/// entry after a pause would otherwise forget the whole window. An entry adds at most a quarter of
/// this number.
const FORGOTTEN_IDS_MAX: usize = 1_024;
/// Number of maps among which the ids are divided. A map moves all its ids when it grows, and a
/// full window has 350,000.
const MAPS: usize = 32;

const VERSION: u8 = 1;

/// The index in the key of the row with the last forgotten entry. It sorts after all entries.
const FORGOTTEN_KEY: u64 = u64::MAX;

/// The request ids of recent commands, with their outcomes.
pub(crate) struct DedupWindow {
    group: GroupId,
    seen: Outcomes,
    entries: VecDeque<Entry>,
    ops: usize,
    bytes: usize,
    /// The last entry that has left the window; `None` below cluster version 3.
    forgotten: Option<u64>,
    forgotten_changed: bool,
    /// Request ids of the current entry.
    current: Vec<RequestId>,
    /// Buffer for encoding.
    row: Vec<u8>,
}

/// The outcomes of commands by their request ids, which are random.
#[derive(Debug, Default, PartialEq)]
struct Outcomes([HashMap<RequestId, Outcome>; MAPS]);

impl Outcomes {
    fn map_of(id: &RequestId) -> usize {
        usize::from(id.0[15]) % MAPS
    }

    fn get(&self, id: &RequestId) -> Option<&Outcome> {
        self.0[Self::map_of(id)].get(id)
    }

    fn insert(&mut self, id: RequestId, outcome: Outcome) {
        self.0[Self::map_of(&id)].insert(id, outcome);
    }

    fn remove(&mut self, id: &RequestId) {
        self.0[Self::map_of(id)].remove(id);
    }
}

struct Entry {
    index: u64,
    stamp_ms: u64,
    ops: usize,
    bytes: usize,
    ids: Box<[RequestId]>,
}

impl DedupWindow {
    /// Reads the window from its rows.
    pub(super) fn load(store: &StateStore, group: GroupId) -> Result<Self, StateError> {
        let mut window = Self {
            group,
            seen: Outcomes::default(),
            entries: VecDeque::new(),
            ops: 0,
            bytes: 0,
            forgotten: None,
            forgotten_changed: false,
            current: Vec::new(),
            row: Vec::new(),
        };
        store.for_each(keys::kind_bounds(group, Kind::Dedup), |key, row| {
            let index = keys::read_index(key)
                .map_err(|source| StateError::Key { what: "dedup", source })?;
            let loaded = if index == FORGOTTEN_KEY {
                decode_forgotten(row).map(|index| window.forgotten = Some(index))
            } else {
                window.load_row(index, row)
            };
            loaded.ok_or(StateError::Row { what: "dedup" })?;
            Ok(true)
        })?;
        Ok(window)
    }

    fn load_row(&mut self, index: u64, row: &[u8]) -> Option<()> {
        let (&VERSION, row) = row.split_first()? else { return None };
        let (stamp, mut row) = row.split_first_chunk()?;
        let mut ids = Vec::new();
        let (mut ops, mut bytes) = (0, 0);
        while !row.is_empty() {
            let (id, rest) = row.split_first_chunk()?;
            row = rest;
            let outcome = Outcome::decode(&mut row)?;
            ops += outcome.ops().len();
            bytes += COMMAND_BYTES + outcome.heap_bytes();
            ids.push(RequestId(*id));
            self.seen.insert(RequestId(*id), outcome);
        }
        let stamp_ms = u64::from_be_bytes(*stamp);
        self.push(Entry { index, stamp_ms, ops, bytes, ids: ids.into() });
        Some(())
    }

    fn push(&mut self, entry: Entry) {
        self.ops += entry.ops;
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
    }

    /// Whether a command that was first sent after the entry `sent_after` may have been applied and
    /// forgotten. `index` is the index of the current entry. `sent_after` is always below `index`,
    /// unless the group was restarted from older data.
    pub(super) fn may_have_forgotten(&self, sent_after: u64, index: u64) -> bool {
        sent_after < self.forgotten.unwrap_or(0) || sent_after >= index
    }

    /// The first outcome of a command, if it is in the window.
    pub(super) fn find(&self, id: &RequestId) -> Option<&Outcome> {
        self.seen.get(id)
    }

    /// Remembers a command of the current entry.
    pub(super) fn remember(&mut self, id: RequestId, outcome: Outcome) {
        self.current.push(id);
        self.seen.insert(id, outcome);
    }

    /// Starts to refuse commands by their age from the entry `index` on, which has this format.
    /// Entries forgotten before were not recorded, but they all precede the entries in the window.
    pub(super) fn begin_refusing(&mut self, index: u64, format: Format) {
        if self.forgotten.is_some() || !format.has(Feature::CommandAge) {
            return;
        }
        let first_remembered = match self.entries.front() {
            _ if !format.has(Feature::RememberedCommandAge) => index,
            // A window that has forgotten an entry keeps at least this many operations.
            Some(first) if self.ops >= OPS_MIN => first.index,
            _ => 0,
        };
        self.forgotten = Some(first_remembered.saturating_sub(1));
        self.forgotten_changed = true;
    }

    /// Writes the row of the current entry, and forgets the oldest entries.
    pub(super) fn end_entry(
        &mut self,
        index: u64,
        format: Format,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) {
        if !self.current.is_empty() {
            self.store_entry(index, stamp_ms, batch);
        }
        let bytes_max = Limit::RequestIdBytes.of(DEDUP_BYTES_MAX);
        let is_short = format.has(Feature::ShortCleanups);
        let mut ids_left = if is_short { FORGOTTEN_IDS_MAX } else { usize::MAX };
        while let Some(first) = self.entries.front() {
            let old = ids_left > 0 && first.stamp_ms.saturating_add(DEDUP_WINDOW_MS) < stamp_ms;
            let spare = self.ops - first.ops >= OPS_MIN;
            let full = match self.forgotten {
                None => self.ops > DEDUP_OPS_MAX,
                // The newest entry stays, however large, because its commands may be retried at
                // once.
                Some(_) => self.bytes > bytes_max && self.entries.len() > 1,
            };
            if !(full || (old && spare)) {
                break;
            }
            batch.delete(keys::dedup(self.group, first.index));
            for id in &first.ids {
                self.seen.remove(id);
            }
            if let Some(forgotten) = &mut self.forgotten {
                *forgotten = first.index.max(*forgotten);
                self.forgotten_changed = true;
            }
            ids_left = ids_left.saturating_sub(first.ids.len());
            self.ops -= first.ops;
            self.bytes -= first.bytes;
            self.entries.pop_front();
        }
    }

    fn store_entry(&mut self, index: u64, stamp_ms: u64, batch: &mut ApplyBatch) {
        self.row.clear();
        self.row.push(VERSION);
        self.row.extend_from_slice(&stamp_ms.to_be_bytes());
        let (mut ops, mut bytes) = (0, 0);
        for id in &self.current {
            // Every id is found, because `remember` has added all of them.
            let Some(outcome) = self.seen.get(id) else { continue };
            self.row.extend_from_slice(&id.0);
            outcome.encode(&mut self.row);
            ops += outcome.ops().len();
            bytes += COMMAND_BYTES + outcome.heap_bytes();
        }
        batch.put(keys::dedup(self.group, index), &self.row);
        let ids = self.current.as_slice().into();
        self.current.clear();
        self.push(Entry { index, stamp_ms, ops, bytes, ids });
    }
}

impl Component for DedupWindow {
    /// The window belongs to the group. Its request ids are hashed together with tenant ids, and
    /// expire soon.
    fn forget_tenant(&mut self, _tenant: &str) {}

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        if let (true, Some(index)) = (std::mem::take(&mut self.forgotten_changed), self.forgotten) {
            batch.put(keys::dedup(self.group, FORGOTTEN_KEY), encode_forgotten(index));
        }
        Ok(())
    }
}

/// `version u8 | index u64`, big-endian.
fn encode_forgotten(index: u64) -> [u8; 9] {
    let mut row = [VERSION; 9];
    row[1..].copy_from_slice(&index.to_be_bytes());
    row
}

fn decode_forgotten(row: &[u8]) -> Option<u64> {
    let (&VERSION, index) = row.split_first()? else { return None };
    index.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::OpResult;

    use super::*;
    use crate::db::options::StateOptions;

    const GROUP: GroupId = GroupId(1);

    fn add(window: &mut DedupWindow, index: u64, ops: usize, batch: &mut ApplyBatch) {
        let id = RequestId(u128::from(index).to_be_bytes());
        window.remember(id, Outcome::of(&vec![OpResult::default(); ops]));
        window.end_entry(index, Format::of_version(1), index, batch);
    }

    #[test]
    fn below_version_3_the_window_is_bounded_by_operations() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let mut window = DedupWindow::load(&store, GROUP).unwrap();
        let mut batch = ApplyBatch::default();
        for index in 1..16 {
            add(&mut window, index, 10_000, &mut batch);
        }
        assert_eq!((window.ops, window.entries.len()), (DEDUP_OPS_MAX, 10));
        // One more operation makes the oldest entry leave the window.
        add(&mut window, 16, 1, &mut batch);
        assert_eq!((window.ops, window.entries.len()), (90_001, 10));
        batch.write(&store, GROUP, &crate::db::apply::applied::nothing_applied()).unwrap();
        let loaded = DedupWindow::load(&store, GROUP).unwrap();
        assert_eq!((loaded.ops, loaded.entries.len()), (window.ops, window.entries.len()));
        assert_eq!(loaded.seen, window.seen);
        let pairs = loaded.entries.iter().zip(&window.entries);
        for (loaded, kept) in pairs {
            assert_eq!((loaded.index, loaded.stamp_ms), (kept.index, kept.stamp_ms));
            assert_eq!(loaded.ids, kept.ids);
        }
    }

    #[test]
    fn from_version_3_on_the_window_is_bounded_by_memory_and_records_what_it_forgot() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let mut window = DedupWindow::load(&store, GROUP).unwrap();
        let mut batch = ApplyBatch::default();
        window.begin_refusing(5, Format::of_version(3));
        assert!(window.may_have_forgotten(3, 5), "earlier entries count as forgotten");
        assert!(!window.may_have_forgotten(4, 5));
        assert!(window.may_have_forgotten(5, 5), "no command is sent after the current entry");
        let ops = 10_000;
        let each = COMMAND_BYTES + ops * size_of::<super::super::outcome::OpOutcome>();
        let fit = (DEDUP_BYTES_MAX / each) as u64;
        assert!(fit > 100, "the window holds many of the largest batches");
        for index in 5..5 + fit {
            add(&mut window, index, ops, &mut batch);
        }
        assert!(!window.may_have_forgotten(4, 5 + fit), "all entries are in the window");
        add(&mut window, 5 + fit, ops, &mut batch);
        assert!(window.may_have_forgotten(4, 6 + fit), "entry 5 has left the window");
        assert!(!window.may_have_forgotten(5, 6 + fit));
        window.finish_batch(&mut batch).unwrap();
        batch.write(&store, GROUP, &crate::db::apply::applied::nothing_applied()).unwrap();
        let loaded = DedupWindow::load(&store, GROUP).unwrap();
        assert_eq!((loaded.forgotten, loaded.bytes), (Some(5), window.bytes));
        assert_eq!(loaded.seen, window.seen);
    }

    /// R7: commands in flight can be retried while the cluster version rises.
    #[test]
    fn version_4_refuses_only_commands_from_before_the_window() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let forgotten_after = |ops_per_entry| {
            let mut window = DedupWindow::load(&store, GROUP).unwrap();
            for index in 3..16 {
                add(&mut window, index, ops_per_entry, &mut ApplyBatch::default());
            }
            window.begin_refusing(20, Format::of_version(4));
            window.forgotten
        };
        assert_eq!(forgotten_after(1), Some(0));
        assert_eq!(forgotten_after(10_000), Some(5), "the window has the entries 6 to 15");
    }

    #[test]
    fn the_last_forgotten_entry_matches_the_golden_bytes() {
        assert_eq!(encode_forgotten(0x0102), [1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(decode_forgotten(&encode_forgotten(0x0102)), Some(0x0102));
        assert_eq!(decode_forgotten(&[2; 9]), None);
    }
}
