//! The window of request ids: a command whose id is in it gets its first answer again and is not
//! applied.
//!
//! Entries leave the window one by one, depending on their stamps and on the window's size, so all
//! replicas have the same window, whatever memory their nodes have.
//!
//! No window is long enough for every retry, so the window also records the last entry that it has
//! forgotten. A command names an entry that had been applied before the router first sent it
//! (`Retry::sent_after`), so all copies of the command are applied by later entries. If one of
//! these entries may be forgotten, the command is refused. So a command applies at most once,
//! however late its copies arrive, and clocks only decide how long it can be retried.

use std::sync::Arc;

use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::limit::Limit;

use crate::db::apply::component::Component;
use crate::db::apply::request_ids::{RequestIds, SPARE_INDEX, Size};
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::keys;
use crate::shard::outcome::Outcome;

/// How long a request id is remembered, by the stamps of entries.
pub const DEDUP_WINDOW_MS: u64 = 60_000;
/// Maximum operations whose outcomes a shard remembers below cluster version 3.
pub const DEDUP_OPS_MAX: usize = 100_000;
/// Maximum size of a shard's request ids and outcomes, in bytes: enough for a minute of 5,000
/// writes a second, or for 200 of the largest batches. They then occupy less than 8 MiB of memory,
/// which a node's budget relies on (`ranch_config::memory`).
const DEDUP_BYTES_MAX: usize = 32 << 20;
/// Minimum operations to remember, however old they are. After a clock has jumped ahead, current
/// retries still find their first answers.
const OPS_MIN: usize = 4_096;
/// Number of request ids after which an entry forgets no further ones for their age. The first
/// entry after a pause would otherwise forget the whole window. An entry adds at most a quarter of
/// this number.
const FORGOTTEN_IDS_MAX: usize = 1_024;

const VERSION: u8 = 1;

/// The request ids of recent commands, with their outcomes.
pub(crate) struct DedupWindow {
    group: GroupId,
    ids: RequestIds<Outcome>,
    /// The last entry that has left the window; `None` below cluster version 3.
    forgotten: Option<u64>,
    forgotten_changed: bool,
}

impl DedupWindow {
    /// Reads the window from its rows.
    pub(super) fn load(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        let row = store.get(&keys::dedup(group, SPARE_INDEX))?;
        let forgotten =
            row.map(|it| decode_forgotten(&it).ok_or(StateError::Row { what: "dedup" }));
        let (ids, forgotten) = (RequestIds::load(store, group)?, forgotten.transpose()?);
        Ok(Self { group, ids, forgotten, forgotten_changed: false })
    }

    /// Whether a command that was first sent after the entry `sent_after` may have been applied and
    /// forgotten. `index` is the index of the current entry. `sent_after` is always below `index`,
    /// unless the group was restarted from older data.
    pub(super) fn may_have_forgotten(&self, sent_after: u64, index: u64) -> bool {
        sent_after < self.forgotten.unwrap_or(0) || sent_after >= index
    }

    /// The first outcome of a command, if it is in the window.
    pub(super) fn find(&self, id: &RequestId) -> Result<Option<Outcome>, StateError> {
        self.ids.find(id)
    }

    /// Remembers a command of the current entry.
    pub(super) fn remember(&mut self, id: RequestId, outcome: Outcome) {
        self.ids.remember(id, outcome);
    }

    /// Starts to refuse commands by their age from the entry `index` on, which has this format.
    /// Entries forgotten before were not recorded, but they all precede the entries in the window.
    pub(super) fn begin_refusing(&mut self, index: u64, format: Format) {
        if self.forgotten.is_none() {
            // A window that has forgotten an entry keeps at least this many operations.
            let first = self.ids.entries().oldest().filter(|_| self.ids.size().ops >= OPS_MIN);
            self.forgotten = format.counts_as_forgotten(index, first.map_or(0, |it| it.index));
            self.forgotten_changed = self.forgotten.is_some();
        }
    }

    /// Writes the row of the current entry, and forgets the oldest entries.
    pub(super) fn end_entry(
        &mut self,
        index: u64,
        format: Format,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) {
        self.ids.store_entry(index, stamp_ms, batch);
        let bytes_max = Limit::RequestIdBytes.of(DEDUP_BYTES_MAX);
        let is_short = format.limits_cleanups();
        let mut ids_left = if is_short { FORGOTTEN_IDS_MAX } else { usize::MAX };
        while let Some(first) = self.ids.entries().oldest() {
            let Size { ops, bytes } = self.ids.size();
            let old = ids_left > 0 && first.stamp_ms.saturating_add(DEDUP_WINDOW_MS) < stamp_ms;
            let spare = ops - first.size.ops >= OPS_MIN;
            let full = match self.forgotten {
                None => ops > DEDUP_OPS_MAX,
                // The newest entry stays, however large, because its commands may be retried
                // immediately.
                Some(_) => bytes > bytes_max && self.ids.entries().len() > 1,
            };
            if !(full || (old && spare)) {
                break;
            }
            if let Some(forgotten) = &mut self.forgotten {
                *forgotten = first.index.max(*forgotten);
                self.forgotten_changed = true;
            }
            ids_left = ids_left.saturating_sub(first.ids);
            self.ids.forget_oldest(batch);
        }
    }
}

impl Component for DedupWindow {
    /// The window belongs to the group. Its request ids are hashed together with tenant ids, and
    /// expire soon.
    fn forget_tenant(&mut self, _tenant: &str) {}

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.ids.finish_batch();
        if let (true, Some(index)) = (std::mem::take(&mut self.forgotten_changed), self.forgotten) {
            batch.put(keys::dedup(self.group, SPARE_INDEX), encode_forgotten(index));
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
    use crate::db::apply::request_ids::Answer as _;
    use crate::db::options::StateOptions;

    const GROUP: GroupId = GroupId(1);

    fn add(window: &mut DedupWindow, index: u64, ops: usize, batch: &mut ApplyBatch) {
        let id = RequestId(u128::from(index).to_be_bytes());
        window.remember(id, Outcome::of(&vec![OpResult::default(); ops]));
        window.end_entry(index, Format::of_version(1), index, batch);
    }

    fn assert_same(loaded: &DedupWindow, kept: &DedupWindow) {
        assert_eq!(
            (loaded.ids.size(), loaded.ids.entries()),
            (kept.ids.size(), kept.ids.entries())
        );
        for id in (0..1_000_u128).map(|index| RequestId(index.to_be_bytes())) {
            assert_eq!(loaded.find(&id).unwrap(), kept.find(&id).unwrap());
        }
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
        assert_eq!((window.ids.size().ops, window.ids.entries().len()), (DEDUP_OPS_MAX, 10));
        // One more operation makes the oldest entry leave the window.
        add(&mut window, 16, 1, &mut batch);
        assert_eq!((window.ids.size().ops, window.ids.entries().len()), (90_001, 10));
        batch.write(&store, GROUP, &crate::db::apply::applied::nothing_applied()).unwrap();
        let loaded = DedupWindow::load(&store, GROUP).unwrap();
        assert_same(&loaded, &window);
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
        let each = Outcome::of(&vec![OpResult::default(); ops]).size().bytes;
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
        assert_eq!(loaded.forgotten, Some(5));
        assert_same(&loaded, &window);
    }

    /// R14: the most memory is needed if each entry has one command.
    #[test]
    fn a_full_window_fits_into_the_memory_that_a_node_reserves_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(dir.path(), StateOptions::default()).unwrap();
        let (mut window, format) =
            (DedupWindow::load(&store, GROUP).unwrap(), Format::of_version(3));
        window.begin_refusing(1, format);
        for round in 0..800_u64 {
            let mut batch = ApplyBatch::default();
            for index in round * 1_000 + 1..=(round + 1) * 1_000 {
                let id = RequestId(u128::from(index).to_be_bytes());
                window.remember(id, Outcome::of(&[OpResult::default()]));
                window.end_entry(index, format, index / 10, &mut batch);
            }
            window.finish_batch(&mut batch).unwrap();
        }
        assert!(window.ids.entries().len() > 349_000, "the window is not full");
        assert!(window.ids.memory_bytes() < 7 << 20, "{} bytes", window.ids.memory_bytes());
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
