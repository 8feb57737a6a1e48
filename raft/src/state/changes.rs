//! Pages of changes: the latest of each scroll after a revision, in order.
//!
//! The changes are read in order. A change counts if its scroll still has that revision.
//! Deletions have rows of their own, which are merged in. See [`super::shard`] for how all of these
//! are written.

use std::collections::HashMap;

use bytes::Bytes;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::keys::{self, Kind};
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{self, Change, ChangesReply, ListChanges};
use ranch_proto::value::ScrollHeader;

use crate::state::appended_texts::AppendedTexts;
use crate::state::change_log::ChangeLog;
use crate::state::error::StateError;
use crate::state::reader::{ReadError, usage_row};
use crate::state::shard::{
    self, ChangeKind, ChangeRow, ChangeTotals, DELETIONS_KEPT, DeletionRow, Record, UsageRow,
};
use crate::state::versions::Versions;
use crate::state::view::View;

/// Maximum changes on a page.
const PAGE_CHANGES: usize = 10_000;
/// Maximum bytes on a page. A single larger change has a page of its own.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum rows that a page reads, also if few of them match.
const PAGE_ROWS: usize = 20_000;
/// Bytes of text that take as long to read as a row.
const ROW_TEXT_BYTES: usize = 1 << 10;
/// Overhead of a change in an answer, in bytes.
const CHANGE_BYTES: usize = 32;

/// Whether all scrolls of a shard have change rows.
pub(crate) fn is_prepared(view: &View<'_>, group: GroupId) -> Result<bool, StateError> {
    match view.get(&keys::changes_state(group))? {
        Some(row) => shard::is_prepared(&row),
        // Every shard that has applied an entry has a clock.
        None => Ok(view.get(&keys::clock(group))?.is_none()),
    }
}

/// A deletion of a scroll.
struct Deletion {
    revision: u64,
    stamp_ms: u64,
    replaced: u64,
    scroll: Vec<u8>,
}

/// A page under construction.
struct Page<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenant: &'a str,
    changes: &'a ChangeLog<'a>,
    appended: AppendedTexts,
    list: &'a ListChanges,
    pattern: Option<Pattern>,
    usage: UsageRow,
    /// The history has all versions that were replaced after this revision.
    history_start: u64,
    limit: usize,
    bytes: usize,
    rows: usize,
    reply: ChangesReply,
}

/// Reads one page from a snapshot. The tenant and phext are valid.
pub(crate) fn page(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    list: &ListChanges,
    stale: bool,
) -> Result<ChangesReply, ReadError> {
    let pattern = Pattern::parse(&list.pattern)?;
    let usage = usage_row(view, group, tenant)?;
    let changes = usage.change_totals();
    let reply = ChangesReply {
        complete_to: list.after,
        revision: usage.revision,
        generation: usage.generation,
        ..ChangesReply::default()
    };
    let too_old = || ChangesReply { too_old: true, ..reply.clone() };
    if list.after > 0 && list.generation != 0 && list.generation != usage.generation {
        return Ok(too_old());
    }
    if list.after > usage.revision {
        return if stale { Err(ReadError::Behind) } else { Ok(too_old()) };
    }
    if list.after < changes.since && !is_prepared(view, group)? {
        return Err(ReadError::NotPrepared);
    }
    let deletions_after = list.after.max(list.deletions_after);
    let deletions = if deletions_after == 0 {
        Vec::new()
    } else {
        // A client at revision 0 has no scroll from before the feed began.
        let first = if list.after == 0 { changes.since } else { 0 };
        match deletions(view, group, tenant, &changes, deletions_after.max(first))? {
            Some(deletions) => deletions,
            None => return Ok(too_old()),
        }
    };
    let limit = list.limit as usize;
    let page = Page {
        view,
        group,
        tenant,
        changes: &ChangeLog::new(view, group, tenant),
        appended: AppendedTexts::default(),
        list,
        pattern: (pattern != Pattern::ALL).then_some(pattern),
        usage,
        history_start: changes.history_start,
        limit: if limit == 0 { PAGE_CHANGES } else { limit.min(PAGE_CHANGES) },
        bytes: 0,
        rows: 0,
        reply,
    };
    Ok(page.fill(deletions)?)
}

/// The deletions after a revision, in order; `None` if some of them may be missing.
fn deletions(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    changes: &ChangeTotals,
    after: u64,
) -> Result<Option<Vec<Deletion>>, StateError> {
    if after < changes.since {
        return Ok(None);
    }
    let oldest = changes.deletions.saturating_sub(DELETIONS_KEPT);
    let revision = |number| -> Result<u64, StateError> {
        let row = view.get(&keys::deletion(group, tenant, number))?;
        let row = row.ok_or(StateError::Row { what: "deletion" })?;
        Ok(DeletionRow::decode(&row)?.revision)
    };
    // The first deletion after the revision.
    let (mut low, mut high) = (oldest, changes.deletions);
    if high > low && revision(high - 1)? <= after {
        low = high;
    }
    while low < high {
        let middle = low.midpoint(high);
        if revision(middle)? <= after { low = middle + 1 } else { high = middle }
    }
    if oldest > 0 && low == oldest && revision(oldest)? > after + 1 {
        return Ok(None);
    }
    let mut found = Vec::new();
    if low < changes.deletions {
        view.for_each(keys::deletions_from(group, tenant, low), |_, row| {
            let DeletionRow { revision, stamp_ms, replaced, scroll } = DeletionRow::decode(row)?;
            found.push(Deletion { revision, stamp_ms, replaced, scroll: scroll.to_vec() });
            Ok(true)
        })?;
    }
    Ok(Some(found))
}

impl Page<'_> {
    fn fill(mut self, deletions: Vec<Deletion>) -> Result<ChangesReply, StateError> {
        let deletions = self.latest(deletions)?;
        let mut deletions = deletions.into_iter().peekable();
        let log = self.changes;
        let (start, last) = (self.usage.change_totals().journal_start(), self.usage.revision);
        let mut ended = !log.for_each(self.list.after, start, last, |record, _| {
            while let Some(deletion) = deletions.next_if(|next| next.revision <= record.revision) {
                if !self.add_deletion(&deletion)? {
                    return Ok(false);
                }
            }
            let lookups = log.take_loaded_bytes() + self.appended.take_cost_bytes();
            self.rows += (record.text.len() + lookups) / ROW_TEXT_BYTES;
            self.add(record)
        })?;
        while !ended && let Some(deletion) = deletions.next() {
            ended = !self.add_deletion(&deletion)?;
        }
        if !ended {
            self.reply.complete_to = self.usage.revision;
        }
        Ok(self.reply)
    }

    /// Those deletions that are the latest change of their scroll. If every change is asked for,
    /// those that the history does not have.
    fn latest(&self, deletions: Vec<Deletion>) -> Result<Vec<Deletion>, StateError> {
        let last: HashMap<Vec<u8>, u64> =
            deletions.iter().map(|next| (next.scroll.clone(), next.revision)).collect();
        let mut latest = Vec::new();
        for deletion in deletions {
            let is_latest = last.get(&deletion.scroll) == Some(&deletion.revision);
            let in_history = self.list.every && deletion.revision > self.history_start;
            if is_latest && !in_history && self.header(&deletion.scroll)?.is_none() {
                latest.push(deletion);
            }
        }
        Ok(latest)
    }

    fn scroll_key(&self, scroll: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        keys::header_of_part_into(&mut key, self.group, self.tenant, scroll);
        key
    }

    fn header(&self, scroll: &[u8]) -> Result<Option<ScrollHeader>, StateError> {
        let Some(row) = self.view.get(&self.scroll_key(scroll))? else { return Ok(None) };
        let (header, _) = ScrollHeader::decode(&row)
            .map_err(|source| StateError::Value { what: "header", source })?;
        Ok(Some(header))
    }

    /// Adds a change if it is asked for. Returns false if the page ends before it.
    fn add(&mut self, record: Record<'_>) -> Result<bool, StateError> {
        if self.is_full() {
            return Ok(false);
        }
        let (revision, row) = (record.revision, ChangeRow::decode(record.change)?);
        let in_history = self.list.every && revision > self.history_start;
        let shared = if row.kind == ChangeKind::Delete { row.replaced } else { revision };
        let Some(mut change) = self.matching(row.scroll, shared)? else {
            return Ok(self.pass(revision));
        };
        change.revision = revision;
        change.kind = wire_kind(row.kind).into();
        change.modified_ms = row.stamp_ms;
        if row.kind == ChangeKind::Delete {
            return Ok(if in_history { self.push(change) } else { self.pass(revision) });
        }
        let current = self.header(row.scroll)?.filter(|header| header.revision == revision);
        if let Some(header) = current {
            change.length = header.length.into();
            if self.list.texts {
                change.text = self.text(row.scroll)?;
            }
            return Ok(self.push(change));
        }
        if !in_history {
            return Ok(self.pass(revision));
        }
        let (length, text) = match record.length {
            Some(length) if !self.list.texts => (length, None),
            _ => {
                let scroll = self.scroll_key(row.scroll);
                let versions = Versions::new(self.changes, &scroll);
                versions.text_at(revision, self.list.texts, &mut self.appended)?
            }
        };
        (change.length, change.text) = (length.into(), text);
        Ok(self.push(change))
    }

    /// The text of a scroll, unless it is in parts.
    fn text(&self, scroll: &[u8]) -> Result<Option<Bytes>, StateError> {
        let mut key = self.scroll_key(scroll);
        keys::set_kind(&mut key, Kind::Body);
        self.view.small_text(&key)
    }

    fn add_deletion(&mut self, deletion: &Deletion) -> Result<bool, StateError> {
        if self.is_full() {
            return Ok(false);
        }
        let Some(change) = self.matching(&deletion.scroll, deletion.replaced)? else {
            return Ok(self.pass(deletion.revision));
        };
        Ok(self.push(Change {
            revision: deletion.revision,
            kind: schema::ChangeKind::ChangeDelete.into(),
            modified_ms: deletion.stamp_ms,
            ..change
        }))
    }

    /// A change of this scroll without its details, if the scroll is asked for. `revision` is that
    /// of the version concerned.
    fn matching(&self, scroll: &[u8], revision: u64) -> Result<Option<Change>, StateError> {
        let malformed = |source| StateError::Key { what: "scroll", source };
        let (phext, coordinate) = keys::split_scroll_part(scroll).map_err(malformed)?;
        if !self.list.phext.is_empty() && self.list.phext != phext {
            return Ok(None);
        }
        if let Some(pattern) = &self.pattern {
            let at = Coordinate::from_key(coordinate).map_err(malformed)?;
            let shared = || self.usage.is_shared(revision) && pattern.matches_legacy(&at);
            if !pattern.matches(&at) && !shared() {
                return Ok(None);
            }
        }
        let coordinate = Bytes::copy_from_slice(coordinate);
        Ok(Some(Change { phext: phext.to_owned(), coordinate, ..Change::default() }))
    }

    fn is_full(&self) -> bool {
        self.rows >= PAGE_ROWS || self.reply.changes.len() == self.limit
    }

    /// Counts a row that is not on the page.
    fn pass(&mut self, revision: u64) -> bool {
        self.rows += 1;
        self.reply.complete_to = revision;
        true
    }

    /// Adds a change, unless the page has too little room.
    fn push(&mut self, change: Change) -> bool {
        let text = change.text.as_ref().map_or(0, Bytes::len);
        let bytes = self.bytes + text + change.phext.len() + change.coordinate.len() + CHANGE_BYTES;
        if bytes > PAGE_BYTES && !self.reply.changes.is_empty() {
            return false;
        }
        self.bytes = bytes;
        let revision = change.revision;
        self.reply.changes.push(change);
        self.pass(revision)
    }
}

pub(crate) fn wire_kind(kind: ChangeKind) -> schema::ChangeKind {
    match kind {
        ChangeKind::Write => schema::ChangeKind::ChangeWrite,
        ChangeKind::Append => schema::ChangeKind::ChangeAppend,
        ChangeKind::Delete => schema::ChangeKind::ChangeDelete,
    }
}
