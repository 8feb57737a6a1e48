//! Limits the stored text that one log entry loads, and so the memory and the time to apply it.
//!
//! Writes, appends and deletions load no text over [`INLINE_MAX`] bytes. The remaining loads are
//! counted: short texts, reads, staged commands, rows that the history drops, and long texts that
//! an earlier cluster version left in body rows, which are moved when a command first touches them.
//! Once an entry has reached its limit, its further commands are postponed, except for small
//! writes. The leader proposes them again. Moved texts are not reverted, so each attempt makes
//! progress.
//!
//! The count follows from the entry and the rows, never from what a batch has in memory. So all
//! replicas postpone the same commands.

use ranch_proto::limit::Limit;
use ranch_proto::schema::{Cause, Command, Op, op::Kind};
use ranch_proto::sizes::INLINE_MAX;

use super::ScrollExecutor;
use crate::db::read::lookups::ITERATED_MIN;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys;
use crate::shard::is_storable_phext;

/// Bytes that an entry may load before it postpones commands.
pub const ENTRY_LOAD_BYTES_MAX: u64 = 8 << 20;
/// Maximum operations whose scrolls are loaded together.
pub(super) const PRELOADED_MAX: usize = 256;

impl ScrollExecutor {
    /// Counts bytes that the current entry has loaded.
    pub(in crate::shard) fn count_load(&mut self, bytes: u64) {
        self.entry_bytes += bytes;
    }

    /// Whether the current entry has reached its limit.
    pub(in crate::shard) fn is_entry_full(&self) -> bool {
        self.format().limits_loads()
            && self.entry_bytes >= Limit::EntryLoadBytes.of(ENTRY_LOAD_BYTES_MAX)
    }

    /// Finds the scrolls of a command, and moves their long texts out of body rows. Returns false
    /// if the command must be postponed.
    pub(in crate::shard) fn prepare(
        &mut self,
        command: &Command,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        if self.format().is_too_old_for(&command.ops) || self.clocks.lacks_time(command) {
            return Ok(false);
        }
        if !self.format().limits_loads() {
            return Ok(true);
        }
        let tenant = command.tenant.as_str();
        if self.is_entry_full() {
            return match &command.ops[..] {
                [op] => self.is_small_write(tenant, op),
                ops => Ok(ops.is_empty()),
            };
        }
        let mut inline_bytes = 0;
        for (at, op) in command.ops.iter().enumerate() {
            if at.is_multiple_of(PRELOADED_MAX) {
                // The targets and the sources of a move alternate, and are far from each other.
                let series = if op.cause() == Cause::Move { 2 } else { 1 };
                for first in at..at + series {
                    let ops = command.ops[first..].iter().take(PRELOADED_MAX).step_by(series);
                    self.preload(tenant, ops, true)?;
                }
            }
            if !is_storable_phext(&op.phext) {
                continue;
            }
            if self.is_entry_full() {
                return Ok(false);
            }
            let own = self.find(tenant, &op.phext, &op.coordinate, true)?;
            for slot in std::iter::once(own).chain(self.find_legacy(tenant, op, true)?) {
                let moved_bytes = self.scrolls.move_to_rows(slot, batch);
                if moved_bytes > 0 {
                    // A later step of a job asks the database whether the text has rows to share.
                    batch.close();
                }
                self.entry_bytes += moved_bytes;
                let scroll = self.scrolls.meta(slot).filter(|_| !self.scrolls.is_in_rows(slot));
                inline_bytes += scroll.map_or(0, |scroll| scroll.length);
            }
            if inline_bytes >= ENTRY_LOAD_BYTES_MAX {
                batch.acquire_permit(self.store.large_commands());
            }
        }
        // Count these bytes last, because an atomic command needs all of its short texts at once.
        self.entry_bytes += inline_bytes;
        Ok(true)
    }

    /// Loads the scrolls of many operations together, unless a body row may have a long text.
    pub(super) fn preload<'a>(
        &mut self,
        tenant: &str,
        ops: impl ExactSizeIterator<Item = &'a Op>,
        with_text: bool,
    ) -> Result<(), StateError> {
        // Names are counted since the cluster version that gave long texts rows of their own.
        if ops.len() < ITERATED_MIN || (with_text && !self.tenants.usage(tenant)?.counts_names(1)) {
            return Ok(());
        }
        let ops = ops.filter(|op| is_storable_phext(&op.phext));
        let keys = ops.map(|op| keys::header(self.group, tenant, &op.phext, &op.coordinate));
        self.scrolls.preload(&self.store, keys, with_text)
    }

    /// Whether an operation loads at most one short text.
    fn is_small_write(&mut self, tenant: &str, op: &Op) -> Result<bool, StateError> {
        if op.kind() == Kind::Read || !is_storable_phext(&op.phext) {
            return Ok(false);
        }
        let own = self.find(tenant, &op.phext, &op.coordinate, false)?;
        let legacy = self.find_legacy(tenant, op, false)?;
        let mut scrolls = std::iter::once(own).chain(legacy).filter_map(|it| self.scrolls.meta(it));
        Ok(scrolls.all(|scroll| scroll.length <= INLINE_MAX))
    }
}
