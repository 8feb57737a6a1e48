//! Finds the scrolls of operations and reads their texts. Nothing here changes what clients see.

use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Cause, Op, op::Kind};
use ranch_proto::sizes::{CHUNK_BYTES, INLINE_MAX};

use super::entry_load::{ENTRY_LOAD_BYTES_MAX, EntryLoad};
use crate::compat::shared_paths::{find_legacy, find_shared};
use crate::db::apply::component::Component;
use crate::db::read::lookups::ITERATED_MIN;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::format::Format;
use crate::keys;
use crate::scrolls::batch_scrolls::BatchScrolls;
use crate::shard::is_storable_phext;

/// Maximum operations whose scrolls are loaded together.
const PRELOADED_MAX: usize = 256;

/// The slots of the scrolls that the path of an operation leads to.
pub(super) struct PathSlots {
    /// The path's own scroll, which may not exist.
    pub(super) own: usize,
    /// The scroll that the path shares with others, if its own does not exist.
    pub(super) shared: Option<usize>,
}

impl PathSlots {
    /// The scroll that clients see at the path.
    pub(super) fn visible(&self) -> usize {
        self.shared.unwrap_or(self.own)
    }
}

/// Loads scrolls into the current batch, and counts them in the current entry's load.
pub(crate) struct ScrollLoader {
    store: Arc<StateStore>,
    group: GroupId,
    pub(crate) scrolls: BatchScrolls,
    pub(super) load: EntryLoad,
    /// Buffer for the key of the last row that was looked up.
    key: Vec<u8>,
}

impl ScrollLoader {
    pub(super) fn new(store: &Arc<StateStore>, group: GroupId) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            scrolls: BatchScrolls::default(),
            load: EntryLoad::default(),
            key: Vec::with_capacity(128),
        }
    }

    pub(super) fn begin_entry(&mut self, format: Format) {
        (self.scrolls.format, self.load) = (format, EntryLoad::new(format));
    }

    /// The slot of the scroll at a coordinate.
    pub(crate) fn find(
        &mut self,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
        with_text: bool,
    ) -> Result<usize, StateError> {
        keys::header_into(&mut self.key, self.group, tenant, phext, coordinate);
        self.scrolls.find(&self.store, &mut self.key, with_text)
    }

    /// Finds the scroll of an operation.
    pub(super) fn locate(
        &mut self,
        tenant: &str,
        usage: &UsageRow,
        op: &Op,
        with_text: bool,
    ) -> Result<PathSlots, StateError> {
        let own = self.find(tenant, &op.phext, &op.coordinate, with_text)?;
        let exists = self.scrolls.meta(own).is_some();
        let shared = if exists { None } else { find_shared(self, tenant, usage, op, with_text)? };
        Ok(PathSlots { own, shared })
    }

    /// The whole text of a scroll, which counts towards the entry's load.
    pub(super) fn read(
        &mut self,
        rows: &PendingRows,
        slot: usize,
    ) -> Result<Option<Bytes>, StateError> {
        self.load.add(self.scrolls.meta(slot).map_or(0, |scroll| scroll.length));
        self.scrolls.text(rows, slot)
    }

    /// What an operation must put between the text of a scroll and its own. The text's last line
    /// break decides between LF and CRLF, if it is within the last [`INLINE_MAX`] bytes.
    pub(super) fn line_break(
        &mut self,
        rows: &PendingRows,
        op: &Op,
        slot: usize,
    ) -> Result<&'static [u8], StateError> {
        let is_wanted = op.new_line && op.kind() == Kind::Append;
        if !is_wanted || self.scrolls.meta(slot).is_none_or(|scroll| scroll.is_file) {
            return Ok(b"");
        }
        if self.scrolls.is_in_rows(slot) {
            self.load.add(CHUNK_BYTES as u64);
        }
        if matches!(self.scrolls.end_of_text(rows, slot, 1)?[..], [] | [b'\n']) {
            return Ok(b"");
        }
        let end = self.scrolls.end_of_text(rows, slot, INLINE_MAX)?;
        let last_break = end.iter().rposition(|byte| *byte == b'\n');
        Ok(if last_break.is_some_and(|at| end[..at].ends_with(b"\r")) { b"\r\n" } else { b"\n" })
    }

    /// Finds the scrolls of a command, and moves their long texts out of body rows. Returns false
    /// if the command must be postponed.
    pub(super) fn prepare(
        &mut self,
        command: &Command,
        usage: &UsageRow,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        if !self.scrolls.format.limits_loads() {
            return Ok(true);
        }
        let tenant = command.tenant.as_str();
        if self.load.is_full() {
            return match command.ops() {
                [op] => self.is_small_write(tenant, usage, op),
                ops => Ok(ops.is_empty()),
            };
        }
        let mut inline_bytes = 0;
        for (at, op) in command.ops().iter().enumerate() {
            if at.is_multiple_of(PRELOADED_MAX) {
                // The targets and the sources of a move alternate, and are far from each other.
                let series = if op.cause() == Cause::Move { 2 } else { 1 };
                for first in at..at + series {
                    let ops = command.ops()[first..].iter().take(PRELOADED_MAX).step_by(series);
                    self.preload(tenant, usage, ops, true)?;
                }
            }
            if !is_storable_phext(&op.phext) {
                continue;
            }
            if self.load.is_full() {
                return Ok(false);
            }
            let own = self.find(tenant, &op.phext, &op.coordinate, true)?;
            for slot in std::iter::once(own).chain(find_legacy(self, tenant, usage, op, true)?) {
                let moved_bytes = self.scrolls.move_to_rows(slot, batch);
                if moved_bytes > 0 {
                    // A later step of a job asks the database whether the text has rows to share.
                    batch.close();
                }
                self.load.add(moved_bytes);
                let scroll = self.scrolls.meta(slot).filter(|_| !self.scrolls.is_in_rows(slot));
                inline_bytes += scroll.map_or(0, |scroll| scroll.length);
            }
            self.make_room(inline_bytes, batch);
        }
        // Count these bytes last, because an atomic command needs all of its short texts at once.
        self.load.add(inline_bytes);
        Ok(true)
    }

    /// Waits for the node's permit if a command holds this many bytes of short texts in memory.
    pub(super) fn make_room(&self, bytes: u64, batch: &mut ApplyBatch) {
        if bytes >= ENTRY_LOAD_BYTES_MAX {
            batch.acquire_permit(self.store.large_commands());
        }
    }

    /// Loads what the check of a command needs. Without a history, writes need no old texts.
    pub(super) fn preload_for_check(
        &mut self,
        command: &Command,
        usage: &UsageRow,
    ) -> Result<(), StateError> {
        for ops in command.ops().chunks(PRELOADED_MAX) {
            let with_text = ops.iter().any(|op| !matches!(op.kind(), Kind::Write | Kind::Delete));
            self.preload(&command.tenant, usage, ops.iter(), with_text)?;
        }
        Ok(())
    }

    /// Loads the scrolls of many operations together, unless a body row may have a long text.
    fn preload<'a>(
        &mut self,
        tenant: &str,
        usage: &UsageRow,
        ops: impl ExactSizeIterator<Item = &'a Op>,
        with_text: bool,
    ) -> Result<(), StateError> {
        // Names are counted since the cluster version that gave long texts rows of their own.
        if ops.len() < ITERATED_MIN || (with_text && !usage.counts_names(1)) {
            return Ok(());
        }
        let ops = ops.filter(|op| is_storable_phext(&op.phext));
        let keys = ops.map(|op| keys::header(self.group, tenant, &op.phext, &op.coordinate));
        self.scrolls.preload(&self.store, keys, with_text)
    }

    /// Whether an operation loads at most one short text.
    fn is_small_write(
        &mut self,
        tenant: &str,
        usage: &UsageRow,
        op: &Op,
    ) -> Result<bool, StateError> {
        if op.kind() == Kind::Read || !is_storable_phext(&op.phext) {
            return Ok(false);
        }
        let own = self.find(tenant, &op.phext, &op.coordinate, false)?;
        let legacy = find_legacy(self, tenant, usage, op, false)?;
        let mut scrolls = std::iter::once(own).chain(legacy).filter_map(|it| self.scrolls.meta(it));
        Ok(scrolls.all(|scroll| scroll.length <= INLINE_MAX))
    }
}

impl Component for ScrollLoader {
    fn forget_tenant(&mut self, tenant: &str) {
        self.scrolls.forget_range(&keys::tenant_bounds(keys::Kind::Header, self.group, tenant));
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.scrolls.finish_batch(&self.store, batch)
    }
}
