//! Records the changes of scrolls, and keeps their earlier versions within a budget.
//!
//! Each change is appended to its tenant's journal, with the replaced text if that is small. The
//! replaced version gets a row, unless readers can find it through the journal; see
//! [`Change::replaced_ms`]. When the history drops a change from the journal, the change gets a row
//! of its own, which stays as long as the version that it made. So the latest change of a scroll is
//! always stored, and clients that read the changes in order miss no scroll.
//!
//! The history drops the versions that were replaced first. The next version to drop is the one
//! replaced by the first change after [`ChangeTotals::history_start`], which may follow a gap. A
//! text with rows of its own stays there and is never copied: the next text gets new rows. A text
//! that is too large for the budget is dropped immediately, without evicting other versions, and a
//! marker takes its place; see [`super::dropped_texts`].
//!
//! All rows follow from each operation alone, however entries are batched. The rows of a command
//! are held back until the command succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::keys;
use ranch_proto::limit::Limit;
use ranch_proto::value::{TextRows, parts_of};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::db::batch::ApplyBatch;
use crate::db::component::Component;
use crate::db::meter::ROW_WORK;
use crate::db::store::StateStore;
use crate::db::totals_rows::ChangeTotals;
use crate::db::view::View;
use crate::error::StateError;
use crate::history::budget::{Budget, TrimCost};
use crate::history::change_log::{ChangeLog, Stored};
use crate::history::change_rows::{
    ChangeKind, ChangeRow, DeletionRow, Details, VersionRow, VersionText,
};
use crate::history::dropped_texts::{self, SharedVersions};
use crate::history::journal_rows::{Record, TEXT_BYTES_MAX};
use crate::history::journal_writer::JournalWriter;
use crate::scrolls::batch_scrolls::{OldText, ScrollMeta};
use crate::scrolls::row_writer::NewText;
use crate::scrolls::stored_text::StoredText;

/// Number of deletions that a tenant's feed remembers.
const DELETIONS_KEPT: u64 = 4_096;
/// On average, one of this many overwritten small versions gets a row. To find a version, a reader
/// looks up about this many records of the journal.
const VERSIONS_PER_ROW: u64 = 8;
/// Work of a trim apart from its changes: it seeks the journal, and rewrites a page.
const TRIM_WORK: u64 = 64 * ROW_WORK;
/// Work of reading a record of the journal, without its bytes.
const RECORD_WORK: u64 = ROW_WORK / 4;

pub(crate) fn deletions_kept() -> u64 {
    Limit::Deletions.of(DELETIONS_KEPT)
}

/// A change of a scroll by an operation.
pub(crate) struct Change {
    /// Key of the scroll's header.
    pub(crate) scroll: Arc<[u8]>,
    pub(crate) kind: ChangeKind,
    pub(crate) revision: u64,
    pub(crate) stamp_ms: u64,
    /// Bytes of the scroll after the change.
    pub(crate) length: u32,
    /// The version that the history is to keep.
    pub(crate) old: Option<(ScrollMeta, OldText)>,
    /// Bytes that are charged for the old version in addition to its text.
    pub(crate) overhead: u16,
    /// The bytes that the change adds to the rows of a long text.
    pub(crate) added: Option<NewText>,
    /// A version that a restored scroll replaces, and whether its text has rows of its own. It is
    /// not kept.
    pub(crate) discarded: Option<(ScrollMeta, bool)>,
    /// Number of the deletion.
    pub(crate) deletion: Option<u64>,
    /// See [`Details`].
    pub(crate) details: Vec<u8>,
}

impl Change {
    /// Bytes of the replaced text that are stored for the history alone.
    fn kept_bytes(&self) -> u32 {
        match &self.old {
            // The cast is safe, because a length is at most SCROLL_MAX.
            Some((old, OldText::Whole(_) | OldText::InParts(_))) => old.length as u32,
            Some((_, OldText::Dropped(kept_bytes))) => *kept_bytes,
            Some((_, OldText::Shared | OldText::Beginning)) | None => 0,
        }
    }

    /// The rows that are deleted with the replaced version.
    fn kept_rows(&self) -> Option<TextRows> {
        match &self.old {
            Some((old, OldText::InParts(_) | OldText::Dropped(_))) => Some(old.rows()),
            _ => None,
        }
    }

    /// The replaced text, if the journal keeps it.
    fn journal_text(&self) -> Option<&[u8]> {
        match &self.old {
            Some((_, OldText::Whole(text))) if text.len() <= TEXT_BYTES_MAX => Some(text),
            _ => None,
        }
    }

    /// When the replaced version was written, if it needs no row: the journal has its text, and
    /// readers reach it from the next version. Some versions get a row anyway, to keep chains
    /// short. The choice also depends on the time, so that no pattern of writes can cause long
    /// chains.
    fn replaced_ms(&self) -> Option<u64> {
        let (old, _) = self.old.as_ref()?;
        let hash = xxh3_64_with_seed(&self.revision.to_be_bytes(), self.stamp_ms);
        let needs_row = self.kind == ChangeKind::Delete
            || old.is_file
            || self.journal_text().is_none()
            || hash.is_multiple_of(VERSIONS_PER_ROW);
        (!needs_row).then_some(old.modified_ms)
    }

    /// Bytes that the replaced version counts in the history.
    pub(crate) fn cost(&self) -> u64 {
        if self.old.is_some() { u64::from(self.overhead) + u64::from(self.kept_bytes()) } else { 0 }
    }
}

/// Writes the rows of changes and earlier versions.
pub(crate) struct History {
    store: Arc<StateStore>,
    group: GroupId,
    /// Changes of the current command.
    changes: Vec<Change>,
    journal: JournalWriter,
    shared: SharedVersions,
    key: Vec<u8>,
    row: Vec<u8>,
}

impl History {
    pub(crate) fn new(store: &Arc<StateStore>, group: GroupId) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            changes: Vec::new(),
            journal: JournalWriter::new(group),
            shared: SharedVersions::default(),
            key: Vec::with_capacity(128),
            row: Vec::new(),
        }
    }

    /// Adds a change of the current command.
    pub(crate) fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Whether the current command has changed nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Forgets the changes of the current command, because it was refused.
    pub(crate) fn roll_back(&mut self) {
        self.changes.clear();
    }

    /// Writes the rows of the current command's changes. Changes with revisions up to the start of
    /// the history come from a backup. Returns the bytes of the keys that it has deleted.
    pub(crate) fn write(
        &mut self,
        name: &str,
        totals: &mut ChangeTotals,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<usize, StateError> {
        let mut deleted_bytes = 0;
        for mut change in std::mem::take(&mut self.changes) {
            if let Some(before) = change.discarded {
                self.discard(name, &change, before, batch);
            }
            if let Some(added) = &change.added {
                added.write(&change.scroll, batch);
            }
            if budget.cannot_keep(change.cost(), totals) && budget.allows_writing(deleted_bytes) {
                deleted_bytes += self.drop_text(&mut change, totals, budget, batch)?;
            }
            let mut replaced = 0;
            let replaced_ms = change.replaced_ms();
            if let Some((old, text)) = &change.old {
                if replaced_ms.is_none() {
                    self.write_version(&change, old, text, batch);
                }
                replaced = old.revision;
            }
            // Skip the group and the kind (5 bytes), the tenant, and its terminator.
            let scroll = &change.scroll[5 + name.len() + 1..];
            let (revision, stamp_ms) = (change.revision, change.stamp_ms);
            let (kind, kept_bytes) = (change.kind, change.kept_bytes());
            let (overhead, rows) = (change.overhead, change.kept_rows());
            let details = Details(&change.details);
            let row =
                ChangeRow { kind, stamp_ms, replaced, kept_bytes, overhead, rows, details, scroll };
            row.encode(&mut self.row);
            if revision > totals.history_start {
                let text = change.journal_text().unwrap_or_default();
                let length = Some(change.length);
                let record = Record { revision, change: &self.row, text, length, replaced_ms };
                self.journal.append(name, record);
            } else {
                keys::change_into(&mut self.key, self.group, name, revision);
                batch.put(&self.key, &self.row);
            }
            if let Some(number) = change.deletion {
                DeletionRow { revision, stamp_ms, replaced, details, scroll }.encode(&mut self.row);
                batch.put(keys::deletion(self.group, name, number), &self.row);
                if let Some(oldest) = number.checked_sub(deletions_kept()) {
                    batch.delete(keys::deletion(self.group, name, oldest));
                }
            }
        }
        Ok(deleted_bytes)
    }

    /// Deletes the text that a change replaces, if it has rows of its own. Returns the bytes of
    /// their keys.
    fn drop_text(
        &self,
        change: &mut Change,
        totals: &mut ChangeTotals,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<usize, StateError> {
        let Some((old, text @ OldText::InParts(None))) = &mut change.old else { return Ok(0) };
        totals.history_bytes -= old.length;
        let (room, start) = (budget.prefix_room(totals), totals.history_start);
        let kept_bytes = self.shared.longest(&self.store, (&change.scroll, old), room, start)?;
        totals.history_bytes += u64::from(kept_bytes);
        *text = OldText::Dropped(kept_bytes);
        Ok(dropped_texts::drop_text(old.text(&change.scroll), kept_bytes, batch))
    }

    fn write_version(
        &mut self,
        change: &Change,
        meta: &ScrollMeta,
        text: &OldText,
        batch: &mut ApplyBatch,
    ) {
        if let OldText::InParts(Some((offset, text))) = text {
            NewText { rows: meta.rows(), offset: *offset, bytes: text.clone() }
                .write(&change.scroll, batch);
        }
        if let OldText::Shared = text {
            self.shared.add(&change.scroll, meta, change.revision);
        }
        let text = match text {
            OldText::Whole(_) if change.journal_text().is_some() => VersionText::InJournal,
            OldText::Whole(text) => VersionText::Whole(text),
            OldText::InParts(_) | OldText::Shared | OldText::Dropped(_) => {
                VersionText::InParts(meta.rows())
            }
            OldText::Beginning => VersionText::Beginning,
        };
        // The cast is safe, because a length is at most SCROLL_MAX.
        let length = meta.length as u32;
        let ScrollMeta { modified_ms, is_file, .. } = *meta;
        let version = VersionRow { modified_ms, length, until: change.revision, text, is_file };
        version.encode(&mut self.row);
        keys::version_into(&mut self.key, &change.scroll, meta.revision);
        batch.put(&self.key, &self.row);
    }

    /// Deletes the rows that only a discarded version uses.
    fn discard(
        &mut self,
        name: &str,
        change: &Change,
        (before, has_rows): (ScrollMeta, bool),
        batch: &mut ApplyBatch,
    ) {
        if has_rows || parts_of(before.length) > 0 {
            before.text(&change.scroll).keys().for_each(|key| batch.delete(key));
        }
        keys::change_into(&mut self.key, self.group, name, before.revision);
        batch.delete(&self.key);
    }

    /// Drops the oldest versions of a tenant that is at this revision, until it is within its
    /// budget, or the budget allows no more for the current command. Returns its cost, and the
    /// time of the last dropped change.
    pub(crate) fn trim(
        &mut self,
        name: &str,
        revision: u64,
        totals: &mut ChangeTotals,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<(TrimCost, Option<u64>), StateError> {
        let start = totals.journal_start();
        let mut trimming = Trimming {
            group: self.group,
            name,
            budget,
            bytes_before: totals.history_bytes,
            cost: TrimCost { work: TRIM_WORK, ..TrimCost::default() },
            last_ms: None,
            totals,
            deleted_rows: Vec::new(),
            still_needed: BTreeMap::new(),
        };
        let view = View::latest(&self.store);
        let log = ChangeLog::new(&view, self.group, name);
        let visit = |record: Record<'_>, stored| trimming.visit(record, stored);
        let mut continues = log.for_each(start, start, revision, visit)?;
        let mut pending = self.journal.pending(name);
        while continues && let Some(record) = Record::take(&mut pending)? {
            continues = trimming.visit(record, Stored::InJournal)?;
        }
        let trimmed = (trimming.cost, trimming.last_ms);
        trimming.finish(batch);
        if continues {
            totals.history_since_ms = 0;
        }
        self.journal.remove(name, start, totals.history_start, &self.store, batch)?;
        Ok(trimmed)
    }
}

impl Component for History {
    fn forget_tenant(&mut self, tenant: &str) {
        self.journal.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.shared.clear();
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
    cost: TrimCost,
    /// Time of the last dropped change.
    last_ms: Option<u64>,
    totals: &'a mut ChangeTotals,
    /// Keys of the rows to delete.
    deleted_rows: Vec<Vec<u8>>,
    /// By revision: the changes that leave the journal although their versions stay.
    still_needed: BTreeMap<u64, Vec<u8>>,
}

impl Trimming<'_> {
    /// Drops the version that a change replaced, and the change that had created that version.
    /// Returns false if both must be kept.
    fn visit(&mut self, record: Record<'_>, stored: Stored) -> Result<bool, StateError> {
        let row = ChangeRow::decode(record.change)?;
        let freed = self.bytes_before - self.totals.history_bytes;
        if !self.budget.allows_more(self.cost, freed, self.totals)
            || !self.budget.drops(row.stamp_ms, self.totals, self.bytes_before)
        {
            self.totals.history_since_ms = row.stamp_ms;
            return Ok(false);
        }
        self.cost.changes += 1;
        self.cost.work += RECORD_WORK + (record.change.len() + record.text.len()) as u64;
        self.last_ms = Some(row.stamp_ms);
        self.totals.history_start = record.revision;
        if row.replaced > 0 {
            if record.replaced_ms.is_none() {
                self.delete_version(&row);
            }
            if self.still_needed.remove(&row.replaced).is_none() {
                self.delete_change(row.replaced);
            }
            self.totals.history_bytes -= row.cost();
        }
        match (row.kind, stored) {
            (ChangeKind::Delete, Stored::InOwnRow) => self.delete_change(record.revision),
            (ChangeKind::Write | ChangeKind::Append, Stored::InJournal) => {
                self.count_row(record.change.len());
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
        self.delete(keys::version(&scroll, row.replaced));
        let Some(rows) = row.rows else { return };
        let marker = keys::dropped_text(&scroll, rows.since);
        if row.kept_bytes == 0 {
            self.delete(marker);
        } else {
            // The text may be the rest of a dropped one. The key is not counted, because a trim
            // must end where it does on nodes of cluster version 4.
            self.cost.work += ROW_WORK;
            self.deleted_rows.push(marker);
        }
        StoredText::new(&scroll, rows, row.kept_bytes).keys().for_each(|key| self.delete(key));
    }

    fn delete_change(&mut self, revision: u64) {
        self.delete(keys::change(self.group, self.name, revision));
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.count_row(key.len());
        self.deleted_rows.push(key);
    }

    fn count_row(&mut self, bytes: usize) {
        self.cost.written_bytes += bytes;
        self.cost.work += ROW_WORK + bytes as u64;
    }

    /// Adds the collected puts and deletions to the batch. Key order makes this faster.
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
