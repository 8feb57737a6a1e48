//! A change of one scroll: where its new text goes, and what the history keeps of the old one.

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::parts::part_bytes_min;
use ranch_proto::schema::{Cause, Op, op::Kind};
use ranch_proto::sizes::SCROLL_COST;

use crate::compat::{budgets, tails};
use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::totals::totals_rows::{ChangeTotals, UsageRow};
use crate::error::StateError;
use crate::format::Format;
use crate::history::change_rows::{ChangeKind, Details, VERSION_COST};
use crate::history::lineage::may_replace_scroll;
use crate::history::protection::Deletion;
use crate::history::recorder::Change;
use crate::scrolls::batch_scrolls::{BatchScrolls, OldText, ScrollMeta, UploadedText};
use crate::scrolls::row_writer::NewText;

/// A change of one scroll by one operation.
pub(super) struct ScrollChange {
    pub(super) slot: usize,
    /// The scroll before the change; `None` if there was none.
    pub(super) before: Option<ScrollMeta>,
    /// The scroll after the change; if it is deleted, the revision and time of the deletion.
    pub(super) after: ScrollMeta,
    pub(super) text: TextChange,
}

pub(super) enum TextChange {
    Delete,
    Replace(Bytes),
    Append(Bytes),
    /// An append after which the text is too long for the body row. Holds the whole new text.
    Outgrow(Bytes),
    /// Replaces the text by one whose rows are stored already.
    Adopt(UploadedText),
    /// A new revision of the same text, which has rows of its own.
    Keep,
}

impl ScrollChange {
    /// Decides where the new text is stored.
    pub(super) fn place(&mut self, op: &Op, scrolls: &BatchScrolls, contents: &mut ContentsTotals) {
        (self.after.since, self.after.appended) = self.place_text(scrolls);
        self.after.contents = self.place_contents(op, scrolls.format, contents);
    }

    /// [`ScrollMeta::since`] and [`ScrollMeta::appended`] after a change. A text that grows stays
    /// where it is. Any other text gets new rows, because the history keeps the rows of the old
    /// text.
    fn place_text(&self, scrolls: &BatchScrolls) -> (u64, u64) {
        let Self { slot, before, after, ref text } = *self;
        if let TextChange::Adopt(text) = text {
            return (if text.rows.contents > 0 { after.revision } else { text.rows.since }, 0);
        }
        let grown = before.filter(|_| matches!(text, TextChange::Append(_) | TextChange::Keep));
        match grown {
            Some(before) if scrolls.is_in_rows(slot) => {
                (before.since, before.appended + after.length - before.length)
            }
            _ if scrolls.format.needs_rows(after.length) => (after.revision, 0),
            _ => (tails::since(scrolls.format, grown, &after), 0),
        }
    }

    /// [`ScrollMeta::contents`] after a change. A text that can have several parts gets new ones.
    fn place_contents(&self, op: &Op, format: Format, contents: &mut ContentsTotals) -> u64 {
        let length = self.after.length;
        // A late restore repeats a revision, whose own rows may be lent by now.
        let may_repeat = op.restored.is_some() && contents.last_number > 0;
        match &self.text {
            TextChange::Adopt(text) => text.rows.contents,
            TextChange::Append(_) | TextChange::Keep => self.before.map_or(0, |it| it.contents),
            _ if !format.needs_rows(length) || !format.has_parts() => 0,
            _ if length <= part_bytes_min() as u64 && !may_repeat => 0,
            _ => contents.take_number(),
        }
    }

    /// The change for the history, with the version that it replaces, which it counts in `usage`.
    /// The names of the scroll count `name_cost` bytes.
    pub(super) fn record(
        &self,
        command: &Command,
        mark: u64,
        op: &Op,
        scrolls: &mut BatchScrolls,
        usage: &mut UsageRow,
        name_cost: u64,
    ) -> Result<Change, StateError> {
        let Self { slot, before, after, ref text } = *self;
        let revision = usage.revision;
        let totals = usage.changes.get_or_insert_with(|| ChangeTotals::starting_after(revision));
        let kind = match text {
            TextChange::Delete => ChangeKind::Delete,
            TextChange::Append(_) | TextChange::Outgrow(_) if before.is_some() => {
                ChangeKind::Append
            }
            TextChange::Adopt(_)
                if op.kind() == Kind::Append && before.is_some_and(|it| !it.is_file) =>
            {
                ChangeKind::Append
            }
            _ => ChangeKind::Write,
        };
        // A deleted scroll is charged no more than the live scroll was, so that the history has
        // room for all scrolls.
        let is_like_scroll = kind == ChangeKind::Delete;
        let overhead = name_cost + if is_like_scroll { SCROLL_COST } else { VERSION_COST };
        let is_in_rows = scrolls.is_in_rows(slot);
        let added = match text {
            TextChange::Append(bytes) if is_in_rows => Some(bytes),
            TextChange::Replace(bytes) | TextChange::Outgrow(bytes) => {
                scrolls.format.needs_rows(after.length).then_some(bytes)
            }
            _ => None,
        };
        let expires_ms = before.map_or(0, |before| before.expires_ms);
        let mut change = Change {
            scroll: scrolls.key(slot),
            kind,
            revision: after.revision,
            stamp_ms: after.modified_ms,
            // The cast is safe, because a length is at most FILE_BYTES_MAX.
            length: after.length as u32,
            old: None,
            // The cast is safe, because names have less than 2 KiB.
            overhead: overhead as u16,
            added: added.map(|bytes| NewText {
                rows: after.rows(),
                offset: after.length - bytes.len() as u64,
                bytes: bytes.clone(),
            }),
            adopted: if let TextChange::Adopt(text) = text { text.rows.contents } else { 0 },
            cause: op.cause(),
            account: command.undo_account(),
            contents_growth: 0,
            discarded: None,
            deletion: None,
            protected: None,
            details: Details::encode(&command.author, mark, op, after.attributes, expires_ms),
        };
        budgets::adapt_change(scrolls.format, &mut change);
        if op.restored.is_some() {
            // The changes before the backup are unknown. Revisions come in any order.
            *totals = ChangeTotals::starting_after(revision.max(after.revision));
            change.discarded = before.map(|before| (before, is_in_rows));
            return Ok(change);
        }
        if let Some(before) = before {
            // A short version must not depend on a long text, which may be too large to keep.
            let needs_copy = scrolls.format.keeps_prefixes()
                && !is_in_rows
                && scrolls.format.needs_rows(after.length);
            let old = match text {
                _ if needs_copy => scrolls.old_text(slot, None)?,
                TextChange::Delete | TextChange::Adopt(_) => scrolls.old_text(slot, None)?,
                // Nor may it depend on a text that can be thinned out.
                TextChange::Replace(_) if change.account > 0 => scrolls.old_text(slot, None)?,
                // Nor on another scroll's text, which can be erased without it.
                TextChange::Replace(_)
                    if scrolls.format.separates_texts() && may_replace_scroll(op) =>
                {
                    scrolls.old_text(slot, None)?
                }
                TextChange::Replace(new) => scrolls.old_text(slot, Some(new))?,
                _ if is_in_rows => OldText::Shared,
                _ => OldText::Beginning,
            };
            let is_discarded = op.discards_text && matches!(old, OldText::Whole(_));
            change.old = Some((before, if is_discarded { OldText::Thinned } else { old }));
        }
        if kind == ChangeKind::Delete {
            change.deletion = Some(totals.deletions);
            totals.deletions += 1;
            let is_asked = matches!(op.cause(), Cause::Unspecified | Cause::Restore);
            change.protected =
                before.filter(|_| is_asked && !op.discards_text).map(|before| Deletion {
                    age_ms: after.modified_ms.saturating_sub(before.created_ms),
                    operation: mark,
                    is_plain: op.cause() == Cause::Unspecified,
                });
        }
        totals.history_bytes += change.cost();
        if totals.history_since_ms == 0 {
            totals.history_since_ms = change.stamp_ms;
            if let Some(sizes) = &mut usage.sizes {
                sizes.history_start_ms = usage.last_write_ms;
            }
        }
        Ok(change)
    }
}
