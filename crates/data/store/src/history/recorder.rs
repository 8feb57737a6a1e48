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
//! marker takes its place; see [`super::dropped_texts`]. A full history
//! [evicts](super::eviction) large versions in the same way. Only
//! [protected deletions](super::protection) outlive their records in the journal.
//!
//! All rows follow from each operation alone, however entries are batched. The rows of a command
//! are held back until the command succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::Cause;
use ranch_proto::sizes::parts_of;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::compat::shares::Share;
use crate::db::apply::component::Component;
use crate::db::read::meter::ROW_WORK;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::budget::{Budget, Order, TrimCost};
use crate::history::change_log::{ChangeLog, Stored};
use crate::history::change_rows::{
    ChangeKind, ChangeRow, DeletionRow, Details, VersionRow, VersionText,
};
use crate::history::dropped_texts::SharedVersions;
use crate::history::journal_rows::{Record, TEXT_BYTES_MAX};
use crate::history::journal_writer::JournalWriter;
use crate::history::kept_texts::KeptTexts;
use crate::history::protection::{Deletion, Protection};
use crate::history::undo_accounts::{RecentChanges, WholeShare};
use crate::history::version_index::{IndexEntry, IndexedVersion, is_large};
use crate::keys::{self, ContentsKeys};
use crate::scrolls::batch_scrolls::{OldText, ScrollMeta};
use crate::scrolls::contents::Contents;
use crate::scrolls::contents::rows::{ContentsRow, MISCOUNTED};
use crate::scrolls::row_writer::NewText;
use crate::scrolls::stored_text::StoredText;
use crate::value::TextRows;

/// Number of deletions that a tenant's feed remembers.
const DELETIONS_KEPT: u64 = 4_096;
/// On average, one of this many overwritten small versions gets a row. To find a version, a reader
/// looks up about this many records of the journal.
const VERSIONS_PER_ROW: u64 = 8;
/// Changes for which the buffer keeps its memory, so that a small command allocates none.
const REUSED_CHANGES: usize = 4;
/// Work of a trim apart from its changes: it seeks the journal, and rewrites a page.
const TRIM_WORK: u64 = 64 * ROW_WORK;
/// Work of finding a version in the index, without its rows.
const INDEX_WORK: u64 = 16 * ROW_WORK;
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
    /// The number of the existing contents that the scroll now holds; 0 if there are none.
    pub(crate) adopted: u64,
    pub(crate) cause: Cause,
    /// The [account](super::undo_accounts) that pays for the replaced version; 0 if none does.
    pub(crate) account: u64,
    /// Bytes by which contents have changed the size of the history. [`History::write`] sets it.
    pub(crate) contents_growth: i64,
    /// A version that a restored scroll replaces, and whether its text has rows of its own. It is
    /// not kept.
    pub(crate) discarded: Option<(ScrollMeta, bool)>,
    /// Number of the deletion.
    pub(crate) deletion: Option<u64>,
    /// Present for a deletion that the history may protect.
    pub(crate) protected: Option<Deletion>,
    /// See [`Details`].
    pub(crate) details: Vec<u8>,
}

impl Change {
    /// Bytes of the replaced text that belong to this change.
    pub(super) fn kept_bytes(&self) -> u32 {
        match &self.old {
            // The cast is safe, because a length is at most FILE_BYTES_MAX.
            Some((old, OldText::Whole(_) | OldText::InParts(_))) => old.length as u32,
            Some((_, OldText::Dropped(kept_bytes))) => *kept_bytes,
            Some((_, OldText::Shared | OldText::Beginning | OldText::Thinned)) | None => 0,
        }
    }

    /// The rows that are deleted with the replaced version.
    pub(super) fn kept_rows(&self) -> Option<TextRows> {
        match &self.old {
            Some((old, OldText::InParts(_) | OldText::Dropped(_))) => Some(old.rows()),
            _ => None,
        }
    }

    /// The replaced text, if the journal keeps it.
    fn journal_text(&self) -> Option<&[u8]> {
        match &self.old {
            _ if self.protected.is_some() => None,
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

    /// Bytes that the replaced version counts in the history, without its contents.
    pub(crate) fn cost(&self) -> u64 {
        let kept_bytes = self.kept_bytes();
        let own_bytes = self.kept_rows().map_or(kept_bytes, |rows| rows.own_bytes(kept_bytes));
        if self.old.is_some() { u64::from(self.overhead) + u64::from(own_bytes) } else { 0 }
    }

    fn cost_with_contents(&self) -> u64 {
        self.cost().saturating_add_signed(self.contents_growth)
    }

    /// Protects the deleted version, unless it exceeds the limit by itself. Returns whether it has.
    fn protect(&mut self, texts: &mut KeptTexts<'_>, budget: Budget) -> Result<bool, StateError> {
        let (Some(deletion), Some((old, _))) = (self.protected, &self.old) else {
            return Ok(false);
        };
        if budget.order() != Order::Protection
            || self.cost_with_contents() > budget.protected_bytes_max()
        {
            self.protected = None;
            return texts.break_operation(deletion.operation).map(|()| false);
        }
        let (_, scroll) = ContentsKeys::split(&self.scroll).map_err(|_| MISCOUNTED)?;
        let (length, revision) = (self.kept_bytes(), old.revision);
        let version = match self.kept_rows() {
            Some(rows) => IndexedVersion::new(scroll, rows, length, revision),
            None => IndexedVersion {
                scroll: scroll.to_vec(),
                length,
                revision,
                ..IndexedVersion::default()
            },
        };
        let protection = Protection {
            version,
            until: self.revision,
            deleted_ms: self.stamp_ms,
            overhead: self.overhead.into(),
            operation: deletion.operation,
            ..Protection::default()
        };
        texts.protect(protection, deletion, budget).map(|()| true)
    }

    /// Whether the replaced version exceeds the budget by itself. The history has `bytes`.
    fn is_too_large(&self, budget: Budget, bytes: u64) -> bool {
        let cost = self.cost_with_contents();
        // A large version may share most of its parts, so it must exceed the budget clearly.
        let may_share = self.contents_growth > 0 && is_large(self.kept_bytes());
        budget.cannot_keep(cost, if may_share { bytes - bytes / 16 } else { bytes })
    }

    /// Stores the bytes that the change adds, and updates the counts of contents. New holders come
    /// first, so that no count falls to zero in between.
    fn store_text(&mut self, contents: &mut Contents<'_>) -> Result<(), StateError> {
        let balance = contents.totals.history_balance();
        if self.adopted > 0 {
            contents.hold(self.adopted)?;
        }
        if let Some((before, has_rows)) = self.discarded {
            self.discard(before, has_rows, contents)?;
        }
        match &self.added {
            Some(NewText { rows, offset: 0, bytes }) if rows.contents > 0 => {
                contents.store(rows.contents, bytes.clone())?;
            }
            Some(added) => added.write(&self.scroll, contents.batch),
            None => {}
        }
        if let Some(rows) = self.kept_rows().filter(|rows| rows.contents > 0) {
            contents.keep_as_version(rows.contents, self.revision)?;
        }
        self.contents_growth = contents.totals.history_balance() - balance;
        Ok(())
    }

    /// Deletes the rows that only a discarded version uses.
    fn discard(
        &self,
        before: ScrollMeta,
        has_rows: bool,
        contents: &mut Contents<'_>,
    ) -> Result<(), StateError> {
        if has_rows || parts_of(before.length) > 0 {
            for key in before.text(&self.scroll).keys() {
                if !contents.leave_to_lists(&key)? {
                    contents.batch.delete(key);
                }
            }
        }
        let keys = contents.keys;
        contents.batch.delete(keys::change(keys.group, keys.tenant, before.revision));
        if before.contents > 0 { contents.release(before.contents) } else { Ok(()) }
    }

    /// Adds the replaced version to the index, unless a scroll has the same contents. `target`
    /// is the number of the contents that a move has made of it, or 0.
    fn index(
        &self,
        scroll: &[u8],
        target: u64,
        order: Order,
        contents: &mut Contents<'_>,
    ) -> Result<(), StateError> {
        let (length, Some((old, text))) = (self.kept_bytes(), &self.old) else { return Ok(()) };
        let is_indexed = is_large(length) || (order >= Order::Shares && length > 0 && target == 0);
        let Some(rows) = self.kept_rows().filter(|_| is_indexed) else { return Ok(()) };
        let stored = StoredText::new(&self.scroll, rows, length);
        if contents.has_scroll_with(stored)? {
            return Ok(());
        }
        let revision = if matches!(text, OldText::Dropped(_)) { 0 } else { old.revision };
        let version = IndexedVersion::new(scroll, rows, length, revision);
        if target > 0 {
            let bytes =
                if order == Order::Protection { contents.unshared_bytes(stored)? } else { 0 };
            let version =
                IndexedVersion { unshared_bytes: (bytes > 0).then_some(bytes), ..version };
            return contents.index_moved_version(version, self.revision, target);
        }
        let has_own_queue = self.kind == ChangeKind::Delete && order != Order::Protection;
        let deleted_ms = has_own_queue.then_some(self.stamp_ms);
        contents.index_version(IndexedVersion { deleted_ms, ..version }, self.revision, order)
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
    recent: RecentChanges,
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
            recent: RecentChanges::default(),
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
        texts: &mut KeptTexts<'_>,
        budget: Budget,
        whole_share: WholeShare,
    ) -> Result<usize, StateError> {
        let (name, mut changes) = (texts.contents.keys.tenant, std::mem::take(&mut self.changes));
        // The size of the history is right only after the counts of all changes.
        for change in &mut changes {
            change.store_text(&mut texts.contents)?;
        }
        let (mut deleted_bytes, mut adopted, mut forgotten) = (0, 0, Vec::new());
        for mut change in changes.drain(..) {
            // A move writes its target before it deletes its source, whose bytes the target keeps.
            adopted = if change.adopted > 0 { change.adopted } else { adopted };
            let is_moved = change.kind == ChangeKind::Delete && change.cause == Cause::Move;
            let target = if is_moved { std::mem::take(&mut adopted) } else { 0 };
            deleted_bytes += self.recent.prepare(&self.store, &mut change, texts, whole_share)?;
            let budget = if change.account > 0 { budget.without_limit() } else { budget };
            let is_protected = change.protect(texts, budget)?;
            if target == 0
                && !is_protected
                && change.is_too_large(texts.fitted(budget), texts.bytes(budget))
                && budget.allows_writing(deleted_bytes)
                && let Some((old, text @ OldText::InParts(None))) = &mut change.old
            {
                let revisions = (old.revision, change.revision);
                let dropped = self.drop_text(old.text(&change.scroll), revisions, texts, budget)?;
                *text = OldText::Dropped(dropped.kept_bytes);
                deleted_bytes += dropped.key_bytes;
            }
            // Skip the group and the kind (5 bytes), the tenant, and its terminator.
            let scroll = &change.scroll[5 + name.len() + 1..];
            if budget.uses_index() && !is_protected && change.account == 0 {
                change.index(scroll, target, budget.order(), &mut texts.contents)?;
            }
            let batch = &mut *texts.contents.batch;
            let mut replaced = 0;
            let replaced_ms = change.replaced_ms();
            if let Some((old, text)) = &change.old {
                if replaced_ms.is_none() {
                    self.write_version(&change, old, text, batch);
                }
                replaced = old.revision;
            }
            let (revision, stamp_ms) = (change.revision, change.stamp_ms);
            let (kind, kept_bytes) = (change.kind, change.kept_bytes());
            let (overhead, rows) = (change.overhead, change.kept_rows());
            let details = Details(&change.details);
            let row =
                ChangeRow { kind, stamp_ms, replaced, kept_bytes, overhead, rows, details, scroll };
            row.encode(&mut self.row);
            if revision > texts.totals.history_start {
                let text = change.journal_text().unwrap_or_default();
                let length = Some(change.length);
                let record = Record { revision, change: &self.row, text, length, replaced_ms };
                self.journal.append(name, record);
                if change.account > 0 {
                    self.recent.add(&change, &self.row);
                }
            } else {
                keys::change_into(&mut self.key, self.group, name, revision);
                batch.put(&self.key, &self.row);
            }
            if let Some(number) = change.deletion {
                DeletionRow { revision, stamp_ms, replaced, details, scroll }.encode(&mut self.row);
                batch.put(keys::deletion(self.group, name, number), &self.row);
                forgotten.extend(number.checked_sub(deletions_kept()));
            }
            if change.account > 0 && revision > texts.totals.history_start {
                texts.count_charge(&row, 1)?;
            }
        }
        // Between the new rows, each would make the write buffer search for its position.
        for number in forgotten {
            texts.contents.batch.delete(keys::deletion(self.group, name, number));
        }
        if let Some(protected) = &mut texts.contents.totals.protected {
            protected.reserve = budget.reserve();
        }
        changes.shrink_to(REUSED_CHANGES);
        self.changes = changes;
        Ok(deleted_bytes)
    }

    /// Drops the first version of a queue, and returns the work.
    pub(crate) fn drop_indexed(
        &self,
        entry: IndexEntry,
        texts: &mut KeptTexts<'_>,
        budget: Budget,
    ) -> Result<u64, StateError> {
        texts.contents.dequeue(&entry)?;
        let IndexEntry { version, until, .. } = entry;
        let scroll = &texts.contents.keys.header(&version.scroll);
        let text = StoredText::new(scroll, version.text_rows()?, version.length);
        // The last version with these contents will drop them for all.
        let row = text.whole_contents().map(|number| texts.contents.row(number)).transpose()?;
        let is_needed = |row: &ContentsRow| is_large(text.length) && outlives(row, until, budget);
        if row.is_some_and(|row| row.scrolls > 0 || is_needed(&row)) {
            return Ok(INDEX_WORK);
        }
        host::reached("the history drops a version before older ones");
        let revision = if is_large(version.length) { version.revision } else { 0 };
        let dropped = self.drop_text(text, (revision, until), texts, budget)?;
        let rest = IndexedVersion {
            length: dropped.kept_bytes,
            revision: 0,
            unshared_bytes: None,
            ..version
        };
        texts.contents.index_version(rest, until, budget.order())?;
        Ok(INDEX_WORK + dropped.rows * ROW_WORK)
    }

    /// Drops the text of the version that was current from `revision` to `until`, except for the
    /// shorter versions that fit. With the revision 0, none of them stays.
    fn drop_text(
        &self,
        text: StoredText<'_>,
        (revision, until): (u64, u64),
        texts: &mut KeptTexts<'_>,
        budget: Budget,
    ) -> Result<DroppedText, StateError> {
        let contents = text.contents(&*texts.contents.rows)?;
        let is_held = contents.as_ref().is_some_and(|row| row.scrolls > 0);
        let other_bytes = texts.bytes(budget).saturating_sub(text.length.into());
        let room = texts.fitted(budget).prefix_room(other_bytes);
        let room = room.saturating_add(if is_held { text.rows.written.into() } else { 0 });
        let (kept_bytes, examined) = match revision {
            0 => (0, 0),
            _ => self.shared.longest(
                &self.store,
                (text, revision),
                room,
                texts.totals.history_start,
            )?,
        };
        let deleted = texts.shorten(text, kept_bytes)?;
        let mut dropped_until = if budget.uses_index() { until } else { 0 };
        // Other versions of large contents, such as the sources of moves, must not keep them.
        let is_last = kept_bytes == 0 && !is_held && is_large(text.rows.written);
        if let Some(row) = contents.filter(|row| is_last && !outlives(row, until, budget)) {
            if row.versions > 1 {
                texts.contents.drop_versions(text.rows.contents)?;
                dropped_until = dropped_until.max(row.replaced_at);
            }
            texts.contents.rank_moved_version(row.source_until, budget.order())?;
        }
        let totals = &mut *texts.contents.totals;
        totals.dropped_until = totals.dropped_until.max(dropped_until);
        let key_bytes = deleted.iter().map(Vec::len).sum();
        Ok(DroppedText { kept_bytes, key_bytes, rows: examined + deleted.len() as u64 })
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
            OldText::Thinned => VersionText::Erased,
        };
        // The cast is safe, because a length is at most FILE_BYTES_MAX.
        let length = meta.length as u32;
        let ScrollMeta { modified_ms, is_file, .. } = *meta;
        let version = VersionRow { modified_ms, length, until: change.revision, text, is_file };
        version.encode(&mut self.row);
        keys::version_into(&mut self.key, &change.scroll, meta.revision);
        batch.put(&self.key, &self.row);
    }

    /// Drops the oldest versions of a tenant that is at this revision, until it is within its
    /// budget, or the budget allows no more for the current command. Returns its cost, and the
    /// time of the last dropped change. With a `share`, it also stops at a version to spare.
    pub(crate) fn trim(
        &mut self,
        revision: u64,
        texts: &mut KeptTexts<'_>,
        budget: Budget,
        share: Option<Share>,
    ) -> Result<(TrimCost, Option<u64>), StateError> {
        let (name, start) = (texts.contents.keys.tenant, texts.totals.journal_start());
        let mut trimming = Trimming {
            budget: texts.fitted(budget),
            share,
            bytes_before: texts.bytes(budget),
            cost: TrimCost { work: TRIM_WORK, ..TrimCost::default() },
            last_ms: None,
            texts,
            deleted_rows: Vec::new(),
            still_needed: BTreeMap::new(),
        };
        let view = View::latest(&self.store);
        let log = ChangeLog::new(&view, self.group, name);
        let visit = |record: Record<'_>, stored| trimming.visit(record, stored);
        let mut continues = log.for_each(start, start, revision, visit)?;
        for mut pending in self.journal.pending(name) {
            while continues && let Some(record) = Record::take(&mut pending)? {
                continues = trimming.visit(record, Stored::InJournal)?;
            }
        }
        let trimmed = (trimming.cost, trimming.last_ms);
        trimming.finish();
        if continues {
            texts.totals.history_since_ms = 0;
        }
        let last = texts.totals.history_start;
        self.journal.remove(name, start, last, &self.store, texts.contents.batch)?;
        Ok(trimmed)
    }
}

impl Component for History {
    fn forget_tenant(&mut self, tenant: &str) {
        self.journal.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.shared.clear();
        self.recent.clear();
        self.journal.finish_batch(batch)
    }
}

/// Whether a version that was replaced after `until` keeps these contents. A file that was restored
/// and deleted again is as recent as its last deletion.
fn outlives(contents: &ContentsRow, until: u64, budget: Budget) -> bool {
    budget.order() >= Order::Shares && contents.versions > 1 && contents.replaced_at > until
}

/// What the dropping of a text has done.
struct DroppedText {
    kept_bytes: u32,
    /// Bytes of the deleted keys.
    key_bytes: usize,
    /// Number of the rows that it has examined or deleted.
    rows: u64,
}

/// Drops versions in the order of the changes that replaced them.
struct Trimming<'a, 'b> {
    budget: Budget,
    share: Option<Share>,
    /// Bytes of the history at the beginning.
    bytes_before: u64,
    cost: TrimCost,
    /// Time of the last dropped change.
    last_ms: Option<u64>,
    texts: &'a mut KeptTexts<'b>,
    /// Keys of the rows to delete.
    deleted_rows: Vec<Vec<u8>>,
    /// By revision: the changes that leave the journal although their versions stay.
    still_needed: BTreeMap<u64, Vec<u8>>,
}

impl Trimming<'_, '_> {
    /// Drops the version that a change replaced, and the change that had created that version.
    /// Returns false if both must be kept.
    fn visit(&mut self, record: Record<'_>, stored: Stored) -> Result<bool, StateError> {
        let row = ChangeRow::decode(record.change)?;
        let bytes = self.texts.bytes(self.budget);
        let is_spared = self.share.is_some_and(|share| self.texts.spares(&row, self.budget, share));
        let is_due = self.budget.has_expired(row.stamp_ms)
            || (self.budget.needs_room(bytes, self.bytes_before) && !is_spared);
        if !self.budget.allows_more(self.cost, self.bytes_before.saturating_sub(bytes), bytes)
            || !is_due
        {
            self.texts.totals.history_since_ms = row.stamp_ms;
            return Ok(false);
        }
        self.cost.changes += 1;
        self.cost.work += RECORD_WORK + (record.change.len() + record.text.len()) as u64;
        self.last_ms = Some(row.stamp_ms);
        self.texts.totals.history_start = record.revision;
        self.texts.count_charge(&row, -1)?;
        if row.kind == ChangeKind::Delete {
            if self.texts.protection(record.revision)?.is_some() {
                self.count_row(record.change.len());
                self.still_needed.insert(record.revision, record.change.to_vec());
                return Ok(true);
            }
            if let Some(protected) = &mut self.texts.contents.totals.protected {
                protected.forget(record.revision, row.stamp_ms);
            }
        }
        if row.replaced > 0 {
            if record.replaced_ms.is_none() {
                self.delete_version(&row, record.revision)?;
            }
            if self.still_needed.remove(&row.replaced).is_none() {
                self.delete_change(row.replaced);
            }
            // A long text has been subtracted with its rows.
            let cost = if row.rows.is_some() { row.overhead.into() } else { row.cost() };
            self.texts.totals.history_bytes -= cost;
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

    /// Deletes the rows of the version that the change with this revision replaced.
    fn delete_version(&mut self, row: &ChangeRow<'_>, revision: u64) -> Result<(), StateError> {
        let scroll = &self.texts.contents.keys.header(row.scroll);
        self.delete(keys::version(scroll, row.replaced));
        let Some(rows) = row.rows else { return Ok(()) };
        let text = self.texts.take_text(scroll, (rows, row.kept_bytes), revision)?;
        let marker = keys::dropped_text(scroll, rows.since);
        if row.kept_bytes == 0 {
            self.count_row(marker.len());
        } else {
            // The text may be the rest of a dropped one. The key is not counted, because a trim
            // must end where it does on nodes of cluster version 4.
            self.cost.work += ROW_WORK;
        }
        let Contents { rows: pending, batch, .. } = &mut self.texts.contents;
        pending.delete(marker, batch);
        let unused = self.texts.release(text, 0)?;
        // Contents and lent rows have counts to read and write instead.
        let counts = text.keys().count() - unused.len() + usize::from(rows.contents > 0);
        self.cost.work += 2 * counts as u64 * ROW_WORK;
        for key in unused {
            self.delete(key);
        }
        Ok(())
    }

    fn delete_change(&mut self, revision: u64) {
        let keys = self.texts.contents.keys;
        self.delete(keys::change(keys.group, keys.tenant, revision));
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
    fn finish(mut self) {
        let Contents { keys, batch, .. } = &mut self.texts.contents;
        self.deleted_rows.sort_unstable();
        for key in self.deleted_rows {
            batch.delete(key);
        }
        for (revision, change) in self.still_needed {
            batch.put(keys::change(keys.group, keys.tenant, revision), change);
        }
    }
}
