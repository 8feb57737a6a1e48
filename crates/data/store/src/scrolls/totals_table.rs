//! Rows of totals in memory: read once, changed often, written once in a batch.
//!
//! A cached row always equals the stored row, also after a deletion. Otherwise, a replica that has
//! restarted would apply entries differently.

use std::collections::HashMap;

use crate::db::store::StateStore;
use crate::db::totals::totals_rows::{PhextRow, UsageRow};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::Bounds;

/// Maximum rows kept between batches. Beyond this number, all are dropped and read again when
/// needed.
const ROWS_MAX: usize = 4_096;

/// A row of totals.
pub(crate) trait TotalsRow: Copy + Default + PartialEq {
    fn encode(&self) -> Vec<u8>;
    fn decode(row: &[u8]) -> Result<Self, StateError>;
    /// Whether the row is deleted rather than stored.
    fn is_empty(&self) -> bool;
}

impl TotalsRow for UsageRow {
    fn encode(&self) -> Vec<u8> {
        UsageRow::encode(self)
    }

    fn decode(row: &[u8]) -> Result<Self, StateError> {
        UsageRow::decode(row)
    }

    fn is_empty(&self) -> bool {
        self.revision == 0 && self.generation == 0 && !self.contents.is_used()
    }
}

impl TotalsRow for PhextRow {
    fn encode(&self) -> Vec<u8> {
        PhextRow::encode(self)
    }

    fn decode(row: &[u8]) -> Result<Self, StateError> {
        PhextRow::decode(row)
    }

    fn is_empty(&self) -> bool {
        self.scrolls == 0
    }
}

/// Rows of one kind, as the current batch has left them.
pub(crate) struct TotalsTable<T> {
    slot_of: HashMap<Box<[u8]>, usize>,
    slots: Vec<Slot<T>>,
    /// Slots that the current batch has set.
    dirty: Vec<usize>,
    /// Slots of the rows that the last batch changed.
    changed: Vec<usize>,
}

struct Slot<T> {
    key: Box<[u8]>,
    row: T,
    /// The row in the database.
    stored: T,
    dirty: bool,
}

impl<T> Default for TotalsTable<T> {
    fn default() -> Self {
        Self { slot_of: HashMap::new(), slots: Vec::new(), dirty: Vec::new(), changed: Vec::new() }
    }
}

impl<T: TotalsRow> TotalsTable<T> {
    /// The slot of the row under `key`, valid until [`TotalsTable::end_batch`].
    pub(crate) fn find(&mut self, store: &StateStore, key: &[u8]) -> Result<usize, StateError> {
        if let Some(&slot) = self.slot_of.get(key) {
            return Ok(slot);
        }
        let stored = store.get(key)?.map_or_else(|| Ok(T::default()), |row| T::decode(&row))?;
        let slot = self.slots.len();
        self.slots.push(Slot { key: key.into(), row: stored, stored, dirty: false });
        self.slot_of.insert(key.into(), slot);
        Ok(slot)
    }

    pub(crate) fn get(&self, slot: usize) -> T {
        self.slots[slot].row
    }

    /// Sets a row. An empty row is reset to the default, as on a replica that reads it from the
    /// database.
    pub(crate) fn set(&mut self, slot: usize, row: T) {
        let current = &mut self.slots[slot];
        current.row = if row.is_empty() { T::default() } else { row };
        if !current.dirty {
            current.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// Forgets the rows with keys in `bounds`, because the current batch deletes them.
    pub(crate) fn forget_range(&mut self, (low, high): &Bounds) {
        for slot in &mut self.slots {
            if (low.as_slice()..high).contains(&&*slot.key) {
                (slot.row, slot.stored) = (T::default(), T::default());
            }
        }
    }

    /// Reads the rows with keys in `bounds` from the database again when they are needed.
    pub(crate) fn evict_range(&mut self, (low, high): &Bounds) {
        self.slot_of.retain(|key, _| !(low.as_slice()..high).contains(&&**key));
    }

    /// Adds the changed rows to the batch. `on_change` receives each key, and its row before and
    /// after.
    pub(crate) fn finish_batch(
        &mut self,
        batch: &mut ApplyBatch,
        mut on_change: impl FnMut(&[u8], &T, &T),
    ) {
        self.changed.clear();
        for at in self.dirty.drain(..) {
            let slot = &mut self.slots[at];
            slot.dirty = false;
            if slot.row == slot.stored {
                continue;
            }
            if slot.row.is_empty() {
                batch.delete(&slot.key);
            } else {
                batch.put(&slot.key, slot.row.encode());
            }
            on_change(&slot.key, &slot.stored, &slot.row);
            slot.stored = slot.row;
            self.changed.push(at);
        }
    }

    /// Keys of the rows that the last batch changed.
    pub(crate) fn changed_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.changed.iter().map(|&slot| &*self.slots[slot].key)
    }

    /// Frees memory after a batch has been written.
    pub(crate) fn end_batch(&mut self) {
        self.changed.clear();
        if self.slots.len() > ROWS_MAX {
            self.slot_of.clear();
            self.slots.clear();
        }
    }
}
