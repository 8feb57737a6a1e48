//! Records the changes of scrolls, and keeps their earlier versions within a budget.
//!
//! Each change is appended to its tenant's journal, with the replaced text if that is small. The
//! replaced version gets a row, unless readers can find it through the journal; see
//! [`Change::replaced_ms`]. When the history drops a change from the journal, the change gets a row
//! of its own, which stays as long as the version that it made. So the latest change of a scroll is
//! always stored, and clients that read the changes in order miss no scroll.
//!
//! The history drops the versions that were replaced first. Revisions of a tenant have no gaps, so
//! the next version to drop is that of the change after [`ChangeTotals::history_start`]. A large
//! text stays in its parts and is never copied: the next text gets parts of its own.
//!
//! All rows follow from each operation alone, however entries are batched. Those of a command are
//! held back until it succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::keys;
use ranch_proto::schema::Command;
use ranch_proto::value::{PART_BYTES, parts_of};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::state::batch::ApplyBatch;
use crate::state::change_log::{ChangeLog, Stored};
use crate::state::error::StateError;
use crate::state::shard::change_rows::{
    ChangeKind, ChangeRow, DeletionRow, VersionRow, VersionText,
};
use crate::state::shard::component::Component;
use crate::state::shard::journal_rows::{Record, TEXT_BYTES_MAX};
use crate::state::shard::journal_writer::JournalWriter;
use crate::state::shard::scrolls::ScrollMeta;
use crate::state::shard::totals_rows::ChangeTotals;
use crate::state::store::StateStore;
use crate::state::view::{View, part_at};

/// Number of deletions that a tenant's feed remembers.
pub(crate) const DELETIONS_KEPT: u64 = 4_096;
/// How long the history keeps a version after it was replaced, by the shard's age.
pub const HISTORY_MS: u64 = 7 * 24 * 3_600_000;
/// Time after which expired versions are dropped, so that most writes drop none.
const HISTORY_SLACK_MS: u64 = 3_600_000;
/// Share of a tenant's quota that its history may take.
pub const HISTORY_QUOTA_DIVISOR: u64 = 10;
/// Minimum budget of a tenant without a quota, in bytes.
pub const HISTORY_BYTES_MIN: u64 = 64 << 20;
/// Bytes that a version counts beside its text, for its rows.
pub const VERSION_COST: u64 = 128;
/// Changes whose versions one command may drop, beside two for each of its operations. It bounds
/// the time that a command takes after the budget has shrunk.
const DROPPED_MAX: usize = 1_024;
/// The same for a command that frees disk space. It takes up to a few tenths of a second.
const DROPPED_TO_FREE_SPACE_MAX: usize = 32_768;
/// A command may exceed its limit up to this many changes, until it has freed [`EXTRA_BYTES_MAX`].
/// Each trim writes a row for each scroll that it meets, so small versions are cheaper in bulk.
const EXTRA_DROPPED_MAX: usize = 4_096;
const EXTRA_BYTES_MAX: u64 = 4 << 20;
/// On average, one in so many small versions that are overwritten gets a row. To find a version,
/// a reader looks up about as many records of the journal.
const VERSIONS_PER_ROW: u64 = 8;

/// The text of a version that is replaced.
pub(super) enum OldText {
    Whole(Bytes),
    /// In parts. Those from the given offset on are not stored yet.
    InParts(Option<(u64, Bytes)>),
    /// The new text begins with it.
    Beginning,
}

/// A change of a scroll by an operation.
pub(super) struct Change {
    /// Key of the scroll's header.
    pub(super) scroll: Arc<[u8]>,
    pub(super) kind: ChangeKind,
    pub(super) revision: u64,
    pub(super) stamp_ms: u64,
    /// Bytes of the scroll after the change.
    pub(super) length: u32,
    /// The version that the history is to keep.
    pub(super) old: Option<(ScrollMeta, OldText)>,
    /// A version that a restored scroll replaces. It is not kept.
    pub(super) discarded: Option<ScrollMeta>,
    /// Number of the deletion.
    pub(super) deletion: Option<u64>,
}

impl Change {
    /// Bytes of the replaced text that are stored for the history alone.
    fn kept_bytes(&self) -> u32 {
        match &self.old {
            // At most SCROLL_MAX.
            Some((old, OldText::Whole(_) | OldText::InParts(_))) => old.length as u32,
            Some((_, OldText::Beginning)) | None => 0,
        }
    }

    /// The replaced text, if the journal keeps it.
    fn journal_text(&self) -> Option<&[u8]> {
        match &self.old {
            Some((_, OldText::Whole(text))) if text.len() <= TEXT_BYTES_MAX => Some(text),
            _ => None,
        }
    }

    /// When the replaced version was written, if it needs no row: the journal has its text, and the
    /// next version leads to it. Some get a row anyway, so that chains are short. The choice
    /// depends on the time too, so no pattern of writes avoids it.
    fn replaced_ms(&self) -> Option<u64> {
        let (old, _) = self.old.as_ref()?;
        let hash = xxh3_64_with_seed(&self.revision.to_be_bytes(), self.stamp_ms);
        let needs_row = self.kind == ChangeKind::Delete
            || self.journal_text().is_none()
            || hash.is_multiple_of(VERSIONS_PER_ROW);
        (!needs_row).then_some(old.modified_ms)
    }

    /// Bytes that the replaced version counts in the history.
    pub(super) fn cost(&self) -> u64 {
        if self.old.is_some() { version_cost(self.kept_bytes()) } else { 0 }
    }
}

/// What a tenant's history may keep.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    bytes: u64,
    /// The shard's age.
    age_ms: u64,
    /// Maximum changes whose versions the current command drops.
    dropped_max: usize,
}

impl Budget {
    /// Drops all versions and the whole journal, however long that takes.
    pub(super) const NONE: Self = Self { bytes: 0, age_ms: u64::MAX, dropped_max: usize::MAX };

    /// The budget after a command, for a tenant that stores this many bytes.
    pub(super) fn new(command: &Command, storage_bytes: u64, age_ms: u64) -> Self {
        if command.drop_history {
            return Self { bytes: 0, age_ms, dropped_max: DROPPED_TO_FREE_SPACE_MAX };
        }
        let bytes = command.quota_bytes.map_or_else(
            || storage_bytes.max(HISTORY_BYTES_MIN),
            |quota| quota / HISTORY_QUOTA_DIVISOR,
        );
        Self { bytes, age_ms, dropped_max: DROPPED_MAX + 2 * command.ops.len() }
    }

    pub(super) fn is_exceeded(self, totals: &ChangeTotals) -> bool {
        let oldest = totals.history_since_ms.saturating_add(HISTORY_MS + HISTORY_SLACK_MS);
        totals.history_bytes > self.bytes || (totals.history_since_ms > 0 && oldest < self.age_ms)
    }

    /// Whether a command that has dropped so many changes and bytes may drop another one.
    fn allows_more(self, changes: usize, bytes: u64) -> bool {
        changes < self.dropped_max || (changes < EXTRA_DROPPED_MAX && bytes < EXTRA_BYTES_MAX)
    }

    /// Whether to drop a version that was replaced at `stamp_ms`. Once the budget is exceeded, a
    /// sixteenth of it is freed, so that most writes drop nothing.
    fn drops(self, stamp_ms: u64, totals: &ChangeTotals, exceeded: bool) -> bool {
        stamp_ms.saturating_add(HISTORY_MS) < self.age_ms
            || (exceeded && totals.history_bytes > self.bytes - self.bytes / 16)
    }
}

/// The cost of a version that stores its own text of this size, in bytes.
fn version_cost(kept_bytes: u32) -> u64 {
    VERSION_COST + u64::from(kept_bytes)
}

/// Writes the rows of changes and earlier versions.
pub(super) struct History {
    store: Arc<StateStore>,
    group: GroupId,
    /// Changes of the current command.
    changes: Vec<Change>,
    journal: JournalWriter,
    key: Vec<u8>,
    row: Vec<u8>,
}

impl History {
    pub(super) fn new(store: &Arc<StateStore>, group: GroupId) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            changes: Vec::new(),
            journal: JournalWriter::new(group),
            key: Vec::with_capacity(128),
            row: Vec::new(),
        }
    }

    /// Adds a change of the current command.
    pub(super) fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Whether the current command has changed nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Forgets the changes of the current command, because it was refused.
    pub(super) fn roll_back(&mut self) {
        self.changes.clear();
    }

    /// Writes the rows of the current command's changes. Those up to `history_start` come from a
    /// backup.
    pub(super) fn write(&mut self, name: &str, history_start: u64, batch: &mut ApplyBatch) {
        for change in std::mem::take(&mut self.changes) {
            if let Some(before) = change.discarded {
                self.discard(name, &change, before, batch);
            }
            let mut since = 0;
            let mut replaced = 0;
            let replaced_ms = change.replaced_ms();
            if let Some((old, text)) = &change.old {
                if replaced_ms.is_none() {
                    self.write_version(&change, old, text, batch);
                }
                (replaced, since) = (old.revision, old.since);
            }
            // After the group and kind, the tenant and the byte that ends it.
            let scroll = &change.scroll[5 + name.len() + 1..];
            let (revision, stamp_ms) = (change.revision, change.stamp_ms);
            let (kind, kept_bytes) = (change.kind, change.kept_bytes());
            ChangeRow { kind, stamp_ms, replaced, kept_bytes, since, scroll }.encode(&mut self.row);
            if revision > history_start {
                let text = change.journal_text().unwrap_or_default();
                let length = Some(change.length);
                let record = Record { revision, change: &self.row, text, length, replaced_ms };
                self.journal.append(name, record);
            } else {
                keys::change_into(&mut self.key, self.group, name, revision);
                batch.put(&self.key, &self.row);
            }
            if let Some(number) = change.deletion {
                DeletionRow { revision, stamp_ms, replaced, scroll }.encode(&mut self.row);
                batch.put(keys::deletion(self.group, name, number), &self.row);
                if let Some(oldest) = number.checked_sub(DELETIONS_KEPT) {
                    batch.delete(keys::deletion(self.group, name, oldest));
                }
            }
        }
    }

    fn write_version(
        &mut self,
        change: &Change,
        meta: &ScrollMeta,
        text: &OldText,
        batch: &mut ApplyBatch,
    ) {
        if let OldText::InParts(Some((offset, text))) = text {
            for (part, bytes) in (part_at(*offset)..).zip(text.chunks(PART_BYTES)) {
                keys::body_part_into(&mut self.key, &change.scroll, meta.since, part);
                batch.put(&self.key, bytes);
            }
        }
        let text = match text {
            OldText::Whole(_) if change.journal_text().is_some() => VersionText::InJournal,
            OldText::Whole(text) => VersionText::Whole(text),
            OldText::InParts(_) => VersionText::InParts(meta.since),
            OldText::Beginning => VersionText::Beginning,
        };
        // At most SCROLL_MAX.
        let length = meta.length as u32;
        let version =
            VersionRow { modified_ms: meta.modified_ms, length, until: change.revision, text };
        version.encode(&mut self.row);
        keys::version_into(&mut self.key, &change.scroll, meta.revision);
        batch.put(&self.key, &self.row);
    }

    /// Deletes the rows that only a discarded version uses.
    fn discard(&mut self, name: &str, change: &Change, before: ScrollMeta, batch: &mut ApplyBatch) {
        for part in 0..parts_of(before.length) {
            keys::body_part_into(&mut self.key, &change.scroll, before.since, part);
            batch.delete(&self.key);
        }
        keys::change_into(&mut self.key, self.group, name, before.revision);
        batch.delete(&self.key);
    }

    /// Drops the oldest versions of a tenant that is at this revision, until it is within its
    /// budget, or the budget allows no more for the current command.
    pub(super) fn trim(
        &mut self,
        name: &str,
        revision: u64,
        totals: &mut ChangeTotals,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let start = totals.journal_start();
        let mut trimming = Trimming {
            group: self.group,
            name,
            budget,
            bytes_before: totals.history_bytes,
            dropped: 0,
            totals,
            deleted_rows: Vec::new(),
            still_needed: BTreeMap::new(),
        };
        let view = View::Latest(&self.store);
        let log = ChangeLog::new(&view, self.group, name);
        let visit = |record: Record<'_>, stored| trimming.visit(record, stored);
        let mut continues = log.for_each(start, start, revision, visit)?;
        let mut pending = self.journal.pending(name);
        while continues && let Some(record) = Record::take(&mut pending)? {
            continues = trimming.visit(record, Stored::InJournal)?;
        }
        trimming.finish(batch);
        if continues {
            totals.history_since_ms = 0;
        }
        self.journal.remove(name, start, totals.history_start, &self.store, batch)
    }
}

impl Component for History {
    fn forget_tenant(&mut self, tenant: &str) {
        self.journal.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.journal.finish_batch(batch)
    }
}

/// Drops versions in the order of the changes that replaced them.
struct Trimming<'a> {
    group: GroupId,
    name: &'a str,
    budget: Budget,
    /// Bytes of the history at the beginning.
    bytes_before: u64,
    /// Changes dropped so far.
    dropped: usize,
    totals: &'a mut ChangeTotals,
    /// Keys of the rows to delete.
    deleted_rows: Vec<Vec<u8>>,
    /// By revision: the changes that leave the journal although their versions stay.
    still_needed: BTreeMap<u64, Vec<u8>>,
}

impl Trimming<'_> {
    /// Drops the version that a change replaced, and the change that had made it. Returns false if
    /// they stay.
    fn visit(&mut self, record: Record<'_>, stored: Stored) -> Result<bool, StateError> {
        let row = ChangeRow::decode(record.change)?;
        let exceeded = self.bytes_before > self.budget.bytes;
        let freed = self.bytes_before - self.totals.history_bytes;
        if !self.budget.allows_more(self.dropped, freed)
            || !self.budget.drops(row.stamp_ms, self.totals, exceeded)
        {
            self.totals.history_since_ms = row.stamp_ms;
            return Ok(false);
        }
        self.dropped += 1;
        self.totals.history_start = record.revision;
        if row.replaced > 0 {
            if record.replaced_ms.is_none() {
                self.delete_version(&row);
            }
            if self.still_needed.remove(&row.replaced).is_none() {
                self.delete_change(row.replaced);
            }
            self.totals.history_bytes -= version_cost(row.kept_bytes);
        }
        match (row.kind, stored) {
            (ChangeKind::Delete, Stored::InOwnRow) => self.delete_change(record.revision),
            (ChangeKind::Write | ChangeKind::Append, Stored::InJournal) => {
                self.still_needed.insert(record.revision, record.change.to_vec());
            }
            _ => {}
        }
        Ok(true)
    }

    /// Deletes the rows of the version that a change replaced.
    fn delete_version(&mut self, row: &ChangeRow<'_>) {
        let mut scroll = Vec::with_capacity(64);
        keys::header_of_part_into(&mut scroll, self.group, self.name, row.scroll);
        self.deleted_rows.push(keys::version(&scroll, row.replaced));
        let parts = 0..parts_of(row.kept_bytes.into());
        self.deleted_rows.extend(parts.map(|part| keys::body_part(&scroll, row.since, part)));
    }

    fn delete_change(&mut self, revision: u64) {
        self.deleted_rows.push(keys::change(self.group, self.name, revision));
    }

    /// Adds the changes of rows to the batch, in the order of their keys, which is faster.
    fn finish(mut self, batch: &mut ApplyBatch) {
        self.deleted_rows.sort_unstable();
        for key in self.deleted_rows {
            batch.delete(key);
        }
        for (revision, change) in self.still_needed {
            batch.put(keys::change(self.group, self.name, revision), change);
        }
    }
}
