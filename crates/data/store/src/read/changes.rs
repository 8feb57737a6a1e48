//! Pages of changes: the latest of each scroll after a revision, in order.
//!
//! The changes are read in order. A page is read as of a revision (`as_of`), and includes a change
//! if it was its scroll's latest at that revision. `as_of` can be earlier than the tenant's last
//! revision, so that a slow client reaches a consistent state while the tenant keeps changing. A
//! page with `latest_until` is filled backwards, and then reversed.
//!
//! Deletions that the history covers are among the changes. The latest deletions also have rows of
//! their own, which are merged in where the history does not reach. See [`super::shard`] for how
//! all of these are written.

mod by_scrolls;

use std::collections::{HashMap, HashSet};
use std::iter::Peekable;
use std::vec::IntoIter;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{self, Change, ChangeDetails, ChangesReply, ListChanges};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::WHOLE_MAX;

use crate::compat::change_backfill;
use crate::db::read::meter::ROW_WORK;
use crate::db::read::view::View;
use crate::db::totals::totals_rows::{ChangeTotals, UsageRow};
use crate::error::{ReadError, StateError};
use crate::history::change_log::ChangeLog;
use crate::history::change_rows::{ChangeKind, ChangeRow, DeletionRow};
use crate::history::earlier_versions::EarlierVersions;
use crate::history::journal_rows::Record;
use crate::history::recorder::deletions_kept;
use crate::keys::{self, Kind};
use crate::read::appended_texts::AppendedTexts;
use crate::read::reader::usage_row;
use crate::read::scan::hash_bytes;
use crate::read::scroll_history::Versions;
use crate::value::ScrollHeader;

/// Maximum changes on a page.
const PAGE_CHANGES: usize = 10_000;
/// Maximum bytes on a page. A single larger change has a page of its own.
const PAGE_BYTES: usize = 1 << 20;
/// Overhead of a change in an answer, in bytes.
const CHANGE_BYTES: usize = 32;
/// The work of passing a change without looking up its scroll, in the meter's unit.
const SKIP_WORK: u64 = ROW_WORK / 8;

/// Whether all scrolls of a shard have change rows.
pub(crate) fn is_prepared(view: &View<'_>, group: GroupId) -> Result<bool, StateError> {
    match view.get(&keys::changes_state(group))? {
        Some(row) => change_backfill::is_prepared(&row),
        // A shard without a clock row is new, and needs no backfill.
        None => Ok(view.get(&keys::clock(group))?.is_none()),
    }
}

/// A deletion of a scroll.
struct Deletion {
    revision: u64,
    stamp_ms: u64,
    replaced: u64,
    details: Option<ChangeDetails>,
    scroll: Vec<u8>,
}

/// The rows of a tenant's latest deletions, which are numbered in order.
struct Deletions<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenant: &'a str,
    totals: ChangeTotals,
}

/// A page under construction.
struct Page<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenant: &'a str,
    changes: &'a ChangeLog<'a>,
    appended: AppendedTexts,
    list: &'a ListChanges,
    scope: &'a Scope,
    pattern: Option<Pattern>,
    usage: UsageRow,
    /// The history has all versions that were replaced after this revision.
    history_start: u64,
    /// The client needs the deletions after this revision.
    deletions_after: u64,
    /// The revision of each scroll's last deletion, as far as deletions have rows.
    last_deletions: HashMap<&'a [u8], u64>,
    /// Number of the rows that `last_deletions` comes from.
    deletion_rows: u64,
    /// Results of [`Page::revision_of`] that were looked up in the history.
    earlier_revisions: HashMap<Vec<u8>, Option<u64>>,
    /// If the page is filled backwards: the scrolls whose latest change it has passed.
    passed: Option<HashSet<Vec<u8>>>,
    limit: usize,
    bytes: usize,
    /// Number of changes that were read, but are replaced or not requested.
    unlisted: usize,
    reply: ChangesReply,
}

/// Reads one page from a snapshot. The tenant and phext are valid.
pub(crate) fn page(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    list: &ListChanges,
    stale: bool,
    scope: &Scope,
) -> Result<ChangesReply, ReadError> {
    let pattern = Pattern::from_wire(&list.pattern)?;
    let usage = usage_row(view, group, tenant)?;
    let totals = usage.change_totals();
    let deletions = Deletions { view, group, tenant, totals };
    let in_history = totals.feed_start().max(list.after.saturating_add(1))..=usage.revision;
    let reply = ChangesReply {
        complete_to: list.after,
        revision: usage.revision,
        generation: usage.generation,
        as_of: if in_history.contains(&list.as_of) { list.as_of } else { usage.revision },
        resumable_from: deletions.resumable_from()?,
        ..ChangesReply::default()
    };
    let too_old = || ChangesReply { too_old: true, ..reply.clone() };
    if list.after > 0 && list.generation != 0 && list.generation != usage.generation {
        return Ok(too_old());
    }
    if list.after > 0 && list.after.max(list.deletions_after) > usage.revision {
        return if stale { Err(ReadError::Behind) } else { Ok(too_old()) };
    }
    if list.after < totals.since && !is_prepared(view, group)? {
        return Err(ReadError::NotPrepared);
    }
    let deletions_after = match (list.after, list.deletions_after) {
        (0, 0) => u64::MAX,
        // A client that began at revision 0 has no scroll that was deleted before the feed began.
        (0, after) => after.max(totals.since),
        (reached, after) => after.max(reached),
    };
    if !deletions.are_known_after(deletions_after)? {
        return Ok(too_old());
    }
    let deletions = deletions.between(deletions_after, reply.as_of)?;
    // Each page reads the deletions again, and a caller may read several pages from one view.
    view.meter().reset_to(0);
    let (limit, limit_max) = (list.limit as usize, Limit::PageChanges.of(PAGE_CHANGES));
    let page = Page {
        view,
        group,
        tenant,
        changes: &ChangeLog::new(view, group, tenant),
        appended: AppendedTexts::default(),
        list,
        scope,
        pattern: (pattern != Pattern::ALL).then_some(pattern),
        usage,
        history_start: totals.feed_start(),
        deletions_after,
        last_deletions: deletions.iter().map(|next| (&next.scroll[..], next.revision)).collect(),
        deletion_rows: deletions.len() as u64,
        earlier_revisions: HashMap::new(),
        limit: if limit == 0 { limit_max } else { limit.min(limit_max) },
        bytes: 0,
        unlisted: 0,
        passed: (list.latest_until > 0).then(HashSet::new),
        reply,
    };
    let mut reply = page.fill(&deletions)?;
    if list.marks_unfinished && !reply.changes.is_empty() {
        mark_unfinished(&ChangeLog::new(view, group, tenant), &mut reply)?;
    }
    Ok(reply)
}

/// Marks the changes whose command or job continues after the page.
fn mark_unfinished(log: &ChangeLog<'_>, reply: &mut ChangesReply) -> Result<(), StateError> {
    if reply.complete_to < reply.revision {
        // The changes of a command have one time, unless others lie between them.
        let next_ms = log.get(reply.complete_to + 1)?.map(|(_, stamp_ms)| stamp_ms);
        let open_ms = next_ms.or(reply.changes.last().map(|last| last.modified_ms));
        let last_other = reply.changes.iter().rposition(|it| Some(it.modified_ms) != open_ms);
        match last_other.map(|at| reply.changes.split_off(at + 1)).as_deref() {
            // The next page may have room for the whole command.
            Some([first, ..]) => reply.complete_to = first.revision - 1,
            Some([]) => {}
            None => reply.changes.iter_mut().for_each(|change| change.is_unfinished = true),
        }
    }
    if let Some(job) = log.job_at(reply.complete_to)? {
        for change in &mut reply.changes {
            change.is_unfinished |= job.has_made(change.revision);
        }
    }
    Ok(())
}

impl Deletions<'_> {
    /// Number of the oldest deletion that has a row.
    fn oldest(&self) -> u64 {
        self.totals.deletions.saturating_sub(deletions_kept())
    }

    fn revision(&self, number: u64) -> Result<u64, StateError> {
        let row = self.view.get(&keys::deletion(self.group, self.tenant, number))?;
        let row = row.ok_or(StateError::Row { what: "deletion" })?;
        Ok(DeletionRow::decode(&row)?.revision)
    }

    /// The first revision after which all deletions are recorded, and these deletions use at most
    /// half of the deletion rows.
    fn resumable_from(&self) -> Result<u64, StateError> {
        match self.totals.deletions.checked_sub(deletions_kept() / 2 + 1) {
            Some(number) => Ok(self.revision(number)?.max(self.totals.since)),
            None => Ok(self.totals.since),
        }
    }

    /// Whether the history or these rows have all deletions after a revision.
    fn are_known_after(&self, revision: u64) -> Result<bool, StateError> {
        if revision >= self.totals.feed_start() {
            return Ok(true);
        }
        if revision < self.totals.since {
            return Ok(false);
        }
        Ok(self.oldest() == 0 || self.revision(self.oldest())? <= revision + 1)
    }

    /// The deletions after one revision and up to another one, in order.
    fn between(&self, after: u64, last: u64) -> Result<Vec<Deletion>, StateError> {
        let mut found = Vec::new();
        let (mut low, mut high) = (self.oldest(), self.totals.deletions);
        if after >= last || low == high || self.revision(high - 1)? <= after {
            return Ok(found);
        }
        while low < high {
            let middle = low.midpoint(high);
            if self.revision(middle)? <= after { low = middle + 1 } else { high = middle }
        }
        self.view.for_each(keys::deletions_from(self.group, self.tenant, low), |_, row| {
            let DeletionRow { revision, stamp_ms, replaced, details, scroll } =
                DeletionRow::decode(row)?;
            if revision <= last {
                let (details, scroll) = (details.decode()?, scroll.to_vec());
                found.push(Deletion { revision, stamp_ms, replaced, details, scroll });
            }
            Ok(revision < last)
        })?;
        Ok(found)
    }
}

impl Page<'_> {
    fn fill(mut self, deletions: &[Deletion]) -> Result<ChangesReply, StateError> {
        let (after, as_of, is_reversed) =
            (self.list.after, self.reply.as_of, self.passed.is_some());
        let last = if is_reversed { as_of.min(self.list.latest_until) } else { as_of };
        let before_history = |next: &&Deletion| next.revision <= self.history_start.min(last);
        let mut deletions = self.in_order(deletions.iter().take_while(before_history)).peekable();
        let (log, start) = (self.changes, self.usage.change_totals().journal_start());
        let (mut has_room, mut next_try, mut remaining) = (true, self.first_try_at()?, None);
        let visit = |record: Record<'_>, _| {
            if record.revision > last {
                return Ok(false);
            }
            has_room = self.add_with_deletions(record, &mut deletions)?;
            if has_room && self.unlisted >= next_try {
                let unread = if is_reversed {
                    (after, record.revision - 1)
                } else {
                    (record.revision, last)
                };
                remaining = self.revisions_by_scrolls(unread)?;
                // Back off, so that all failed tries together take about as long as the page
                // itself.
                next_try *= 4;
            }
            Ok(has_room && remaining.is_none())
        };
        if is_reversed {
            log.for_each_reverse(after, start, last, visit)?;
        } else {
            log.for_each(after, start, last, visit)?;
        }
        let mut remaining = self.in_order(remaining.into_iter().flatten());
        while has_room && let Some(revision) = remaining.next() {
            if let Some((change, length)) = log.load(revision)? {
                let record = Record { revision, change: &change, length, ..Record::default() };
                has_room = self.add_with_deletions(record, &mut deletions)?;
            }
        }
        while has_room && let Some(deletion) = deletions.next() {
            has_room = self.add_deletion(deletion)?;
        }
        if is_reversed {
            self.reply.omitted_until = if has_room { 0 } else { self.reply.complete_to - 1 };
            self.reply.changes.reverse();
        }
        if has_room || is_reversed {
            self.reply.complete_to = last;
        }
        Ok(self.reply)
    }

    /// Brings ascending items into the order in which the page is filled.
    fn in_order<T>(&self, items: impl Iterator<Item = T>) -> IntoIter<T> {
        let mut items: Vec<T> = items.collect();
        if self.passed.is_some() {
            items.reverse();
        }
        items.into_iter()
    }

    /// Adds the deletions up to a change, and then the change. Returns false if the page ends.
    fn add_with_deletions(
        &mut self,
        record: Record<'_>,
        deletions: &mut Peekable<IntoIter<&Deletion>>,
    ) -> Result<bool, StateError> {
        let due =
            if self.passed.is_some() { record.revision..=u64::MAX } else { 0..=record.revision };
        while let Some(deletion) = deletions.next_if(|next| due.contains(&next.revision)) {
            if !self.add_deletion(deletion)? {
                return Ok(false);
            }
        }
        self.add(record)
    }

    /// The revision that a scroll had at `as_of`, given its current header; `None` if it did not
    /// exist then.
    fn revision_of(
        &mut self,
        scroll: &[u8],
        header: Option<&ScrollHeader>,
    ) -> Result<Option<u64>, StateError> {
        let as_of = self.reply.as_of;
        let current = header.map(|header| header.revision).filter(|revision| *revision <= as_of);
        if current.is_some() || as_of == self.usage.revision {
            return Ok(current);
        }
        if let Some(known) = self.earlier_revisions.get(scroll) {
            return Ok(*known);
        }
        let key = self.scroll_key(scroll);
        let version = EarlierVersions::new(self.changes, &key).last_before(as_of + 1)?;
        let found = version.filter(|version| version.until > as_of).map(|version| version.revision);
        self.earlier_revisions.insert(scroll.to_vec(), found);
        Ok(found)
    }

    /// Whether the client needs a deletion to reach the state at `as_of`.
    fn needs_deletion(&mut self, scroll: &[u8], revision: u64) -> Result<bool, StateError> {
        let is_repeated = self.last_deletions.get(scroll).is_some_and(|last| *last > revision);
        if revision <= self.deletions_after || is_repeated {
            return Ok(false);
        }
        let header = self.header(scroll)?;
        Ok(self.revision_of(scroll, header.as_ref())?.is_none())
    }

    fn scroll_key(&self, scroll: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        keys::header_of_part_into(&mut key, self.group, self.tenant, scroll);
        key
    }

    fn header(&self, scroll: &[u8]) -> Result<Option<ScrollHeader>, StateError> {
        self.view.header(&self.scroll_key(scroll))
    }

    /// Adds a change if the request selects it. Returns false if the page ends before this change.
    fn add(&mut self, record: Record<'_>) -> Result<bool, StateError> {
        if self.is_full() {
            return Ok(false);
        }
        let (revision, row) = (record.revision, ChangeRow::decode(record.change)?);
        if row.kind == ChangeKind::Delete && revision <= self.usage.change_totals().journal_start()
        {
            // The rows of the latest deletions list a protected deletion.
            return Ok(self.pass(revision));
        }
        if let Some(passed) = &mut self.passed {
            if passed.contains(row.scroll) {
                self.view.meter().charge_bytes(SKIP_WORK);
                (self.unlisted, self.reply.complete_to) = (self.unlisted + 1, revision);
                return Ok(true);
            }
            passed.insert(row.scroll.to_vec());
        }
        let in_history = self.list.every && revision > self.history_start;
        let shared = if row.kind == ChangeKind::Delete { row.replaced } else { revision };
        let Some(mut change) = self.matching(row.scroll, shared)? else {
            self.unlisted += 1;
            return Ok(self.pass(revision));
        };
        change.revision = revision;
        change.kind = wire_kind(row.kind).into();
        change.modified_ms = row.stamp_ms;
        change.details = row.details.decode()?;
        if row.kind == ChangeKind::Delete {
            let is_listed = in_history || self.needs_deletion(row.scroll, revision)?;
            return Ok(if is_listed { self.push(change) } else { self.pass(revision) });
        }
        let with_text = self.list.texts && change.media_type().is_none();
        let header = self.header(row.scroll)?;
        if let Some(header) = header.as_ref().filter(|header| header.revision == revision) {
            change.length = header.length.into();
            (change.hash, change.expires) = (hash_bytes(header.hash), header.expires_ms > 0);
            if with_text {
                change.text = self.text(row.scroll)?;
            }
            return Ok(self.push(change));
        }
        let is_replaced = self.revision_of(row.scroll, header.as_ref())? != Some(revision);
        if is_replaced && !in_history {
            self.unlisted += 1;
            return Ok(self.pass(revision));
        }
        let (length, text) = match record.length {
            Some(length) if !with_text => (length, None),
            _ => {
                let scroll = self.scroll_key(row.scroll);
                let versions = Versions::new(self.changes, &scroll);
                versions.text_at(revision, with_text, &mut self.appended)?
            }
        };
        if with_text && text.is_none() && u64::from(length) <= WHOLE_MAX {
            // The history had no room for this text, so a later version must take its place. If
            // this version was the current one at `as_of`, the next page is read as of the last
            // revision.
            if !is_replaced {
                self.reply.as_of = self.usage.revision;
            }
            return Ok(self.pass(revision) && is_replaced);
        }
        (change.length, change.text) = (length.into(), text);
        let has_room = self.push(change);
        if has_room && is_replaced && self.reply.first_replaced == 0 {
            host::reached("a page of changes has a replaced write");
            self.reply.first_replaced = revision;
        }
        Ok(has_room)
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
        if !self.needs_deletion(&deletion.scroll, deletion.revision)? {
            return Ok(self.pass(deletion.revision));
        }
        Ok(self.push(Change {
            revision: deletion.revision,
            kind: schema::ChangeKind::ChangeDelete.into(),
            modified_ms: deletion.stamp_ms,
            details: deletion.details.clone(),
            ..change
        }))
    }

    /// A change of this scroll without its details, if the request selects the scroll. `revision`
    /// identifies the version concerned.
    fn matching(&self, scroll: &[u8], revision: u64) -> Result<Option<Change>, StateError> {
        let malformed = |source| StateError::Key { what: "scroll", source };
        let (phext, coordinate) = keys::split_scroll_part(scroll).map_err(malformed)?;
        let is_other_phext = !self.list.phext.is_empty() && self.list.phext != phext;
        if is_other_phext || !self.view.meter().is_in_scope(self.scope, phext, coordinate) {
            return Ok(None);
        }
        if let Some(pattern) = &self.pattern {
            self.view.meter().charge_match(pattern, coordinate);
            let at = Coordinate::from_key(coordinate).map_err(malformed)?;
            if !self.usage.is_selected(pattern, &at, revision) {
                return Ok(None);
            }
        }
        let coordinate = Bytes::copy_from_slice(coordinate);
        Ok(Some(Change { phext: phext.to_owned(), coordinate, ..Change::default() }))
    }

    fn is_full(&self) -> bool {
        let is_spent = self.reply.complete_to > self.list.after && self.view.meter().is_spent();
        is_spent || self.reply.changes.len() == self.limit
    }

    /// Counts a row that is not on the page.
    fn pass(&mut self, revision: u64) -> bool {
        self.view.meter().charge_rows(1);
        self.reply.complete_to = revision;
        true
    }

    /// Adds a change, unless the page has too little room.
    fn push(&mut self, change: Change) -> bool {
        let text = change.text.as_ref().map_or(0, Bytes::len);
        let details = change.details.as_ref().map_or(0, prost::Message::encoded_len);
        let names = change.phext.len() + change.coordinate.len();
        let bytes = self.bytes + text + names + details + change.hash.len() + CHANGE_BYTES;
        if bytes > Limit::PageBytes.of(PAGE_BYTES) && !self.reply.changes.is_empty() {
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
