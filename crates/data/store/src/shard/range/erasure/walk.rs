//! Finds the versions that an erasure covers, and the places where their texts stay.
//!
//! The walk is a depth-first search of the [trees of versions](crate::history::lineage). Its stack
//! is part of the stored progress, so it can pause after any visit. It erases:
//!
//! - the whole tree of the last scroll at the named address;
//! - all other versions at that address, and their ancestors;
//! - what moves and appends have made of these versions, because that contains the same text.
//!
//! A recursive erasure does this for each address of its [`Folder`], and reports none of them
//! as kept.
//!
//! The journal's start cuts the trees, so the report also names the protected deletions before it.
//!
//! Addresses outside the scope of the key are dead ends, so no result depends on them.

use std::collections::BTreeSet;

use bytes::Bytes;
use ranch_proto::job::step_work;
use ranch_proto::schema::erasure::kept::Reason;
use ranch_proto::schema::erasure::visit::Kind;
use ranch_proto::schema::erasure::{Copied, Erased, Kept, Visit};
use ranch_proto::schema::{Cause, Erasure};

use super::folder::Folder;
use super::{Found, copied};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::earlier_versions::EarlierVersion;
use crate::history::erase_versions::Eraser;
use crate::history::lineage::{Continuation, CopySearch, VersionId};
use crate::history::past::{Past, Version};
use crate::shard::range::progress::Step;

/// Maximum length of each list in the report.
const REPORTED_MAX: usize = 100;
/// Maximum visits on the stack, which grows only where a tree branches. Visits that erase nothing
/// may fill half of it.
const PENDING_MAX: usize = 256;
/// Maximum addresses at which one step erases. Each may have many vectors.
pub(super) const STEP_ADDRESSES_MAX: usize = 16;
/// Maximum protected deletions that the last step examines.
const UNTRACED_MAX: usize = 1_000;
/// Maximum searches for copies of versions outside a folder. Each may read the whole journal.
const SEARCHES_MAX: u32 = 1_000;
/// The [`Visit::from`] of the search that lists all [copied](super::copied) versions.
const ALL_COPIES: u64 = u64::MAX;

/// The first visits for the versions before a revision. `named` is the key of a header.
pub(super) fn begin(past: &Past<'_>, named: &[u8], before: u64) -> Result<Vec<Visit>, StateError> {
    let versions = past.versions(named);
    let newest = match versions.current()?.filter(|header| header.revision < before) {
        Some(header) => Some(header.revision),
        None => versions.last_before(before)?.map(|version| version.revision),
    };
    let mut pending = Vec::new();
    if let Some(newest) = newest
        && past.is_in_scope(named)?
    {
        let id = |revision| VersionId { scroll: named.to_vec(), revision };
        pending.push(visit_of(past, Kind::Address, &id(newest + 1), 0));
        pending.push(visit_of(past, Kind::Scroll, &id(newest), 0));
    }
    Ok(pending)
}

fn visit_of(past: &Past<'_>, kind: Kind, id: &VersionId, from: u64) -> Visit {
    let scroll = Bytes::copy_from_slice(past.scroll_part(&id.scroll));
    Visit { kind: kind.into(), scroll, revision: id.revision, from, ..Visit::default() }
}

/// One step of a walk.
pub(super) struct Walk<'a, 'f> {
    step: &'a Step<'a>,
    past: &'a Past<'a>,
    /// Key of the header at the named address.
    named: Vec<u8>,
    /// The further addresses of a recursive erasure.
    folder: Option<&'a mut Folder<'f>>,
    /// The tenant's revision when the erasure began. Later changes are ignored, so the walk ends.
    began: u64,
    erasure: &'a mut Erasure,
    /// The count of the meter at which the step ends.
    work_max: u64,
    eraser: Eraser,
    scrolls: BTreeSet<Vec<u8>>,
    pub(super) may_list_copied: bool,
}

/// A visited version.
struct At<'a> {
    visit: &'a Visit,
    id: VersionId,
    version: Version,
}

impl<'a, 'f> Walk<'a, 'f> {
    pub(super) fn new(
        step: &'a Step<'a>,
        named: Vec<u8>,
        folder: Option<&'a mut Folder<'f>>,
        began: u64,
        erasure: &'a mut Erasure,
    ) -> Self {
        let (past, eraser, scrolls) = (step.past, Eraser::default(), BTreeSet::new());
        let work_max = past.view.meter().work() + step_work();
        Self {
            step,
            past,
            named,
            folder,
            began,
            erasure,
            work_max,
            eraser,
            scrolls,
            may_list_copied: false,
        }
    }

    /// Makes the next visits, at least one.
    pub(super) fn advance(mut self, batch: &mut ApplyBatch) -> Result<Found, StateError> {
        for _ in 0..self.step.op.limit {
            while self.erasure.pending.is_empty()
                && let Some(next) = self.folder.as_deref_mut().and_then(Folder::take)
            {
                self.erasure.pending = begin(self.past, &next, self.began + 1)?;
                self.named = next;
            }
            let Some(visit) = self.erasure.pending.pop() else { break };
            if !erases(visit.kind()) && self.erasure.kept.len() == REPORTED_MAX {
                // Each copy needs a search of its own, whose result the report has no room for.
                self.erasure.is_incomplete = true;
            } else if visit.kind() == Kind::Search {
                self.search(visit)?;
            } else if let Some(at) = self.locate(&visit)? {
                self.visit(&at, batch)?;
            }
            if self.past.view.meter().work() >= self.work_max
                || self.eraser.is_full()
                || self.scrolls.len() == STEP_ADDRESSES_MAX
            {
                break;
            }
        }
        let is_last =
            self.erasure.pending.is_empty() && self.folder.as_deref().is_none_or(Folder::has_ended);
        if is_last {
            self.keep_untraced()?;
        }
        Ok(Found { eraser: self.eraser, scrolls: self.scrolls, is_last })
    }

    fn is_in_folder(&self, scroll: &[u8]) -> Result<bool, StateError> {
        self.folder.as_deref().map_or(Ok(false), |folder| folder.contains(scroll))
    }

    /// Reports the deleted versions that a forgotten move may link to the erased ones.
    fn keep_untraced(&mut self) -> Result<(), StateError> {
        let past = self.past;
        let deleted = past.deleted_before_journal(UNTRACED_MAX)?;
        for id in &deleted {
            if !self.erasure.is_incomplete
                && past.is_in_scope(&id.scroll)?
                && let Some(version) = past.find_version(id)?
            {
                self.keep_other(id, version)?;
            }
        }
        self.erasure.is_incomplete |= deleted.len() == UNTRACED_MAX;
        Ok(())
    }

    fn locate<'v>(&self, visit: &'v Visit) -> Result<Option<At<'v>>, StateError> {
        let past = self.past;
        let mut id =
            VersionId { scroll: past.key_of_part(&visit.scroll), revision: visit.revision };
        let version = if visit.kind() == Kind::Address {
            past.versions(&id.scroll).last_before(id.revision)?.map(Version::Earlier)
        } else if let Some(version) = past.find_version(&id)? {
            Some(version)
        } else if visit.kind() == Kind::Scroll && visit.from < id.revision {
            // The history has dropped the version since the last step, but maybe not its children.
            id.revision = past.versions(&id.scroll).first_from(id.revision)?.unwrap_or(0);
            past.find_version(&id)?
        } else {
            None
        };
        Ok(version.map(|version| {
            let id = VersionId { revision: version.info().revision, ..id };
            At { visit, id, version }
        }))
    }

    /// Visits are made in the reverse order of their pushes. The visit that continues a long chain
    /// is pushed first, which keeps the stack small.
    fn visit(&mut self, at: &At<'_>, batch: &mut ApplyBatch) -> Result<(), StateError> {
        let (kind, is_named) = (at.visit.kind(), at.id.scroll == self.named);
        if kind == Kind::Address {
            self.erasure.pending.push(visit_of(self.past, kind, &at.id, 0));
        }
        let is_from_parent = (1..at.id.revision).contains(&at.visit.from);
        if matches!(kind, Kind::Scroll | Kind::Address | Kind::Ancestor) && !is_from_parent {
            self.push_parent(at)?;
        }
        let earlier = self.earlier(at.version);
        let is_handed_on = match earlier {
            Some(version) => self.push_children(at, version)?,
            None => false,
        };
        match earlier {
            _ if !erases(kind) => {
                if !is_handed_on && earlier.is_none_or(|it| !self.eraser.has_erased(it)) {
                    self.keep(&at.id, Reason::Copy)?;
                }
            }
            Some(version) => self.erase(&at.id, version, batch)?,
            None if is_named => {}
            None => self.keep(&at.id, Reason::Current)?,
        }
        // Only a visit of the kind `Text` shows that a current version has an erased text.
        if kind == Kind::Scroll && earlier.is_none() {
            return Ok(());
        }
        // A visit of the kind `Address` follows for each version at the named address.
        if kind != Kind::Source && (kind == Kind::Address || !is_named) {
            self.push_copies(at, earlier)?;
        }
        Ok(())
    }

    /// The version, if it had been replaced or deleted when the erasure began.
    fn earlier(&self, version: Version) -> Option<EarlierVersion> {
        match version {
            Version::Earlier(version) if version.until <= self.began => Some(version),
            _ => None,
        }
    }

    fn push_parent(&mut self, at: &At<'_>) -> Result<(), StateError> {
        let (past, VersionId { scroll, revision }) = (self.past, &at.id);
        let kind = if at.visit.kind() == Kind::Scroll { Kind::Scroll } else { Kind::Ancestor };
        if let Some(origin) = past.moved_from(&at.id)? {
            self.push(at, kind, &origin)?;
        }
        if at.visit.kind() != Kind::Address
            && let Some(previous) = past.versions(scroll).last_before(*revision)?
        {
            let id = |revision| VersionId { scroll: scroll.clone(), revision };
            let parent = if past.continuation(scroll, previous, *revision)?.is_some() {
                Some(previous.revision)
            } else {
                self.keep_other(&id(previous.revision), Version::Earlier(previous))?;
                past.reverts_to(*revision)?
            };
            if let Some(parent) = parent {
                self.push(at, kind, &id(parent))?;
            }
        }
        Ok(())
    }

    /// Returns whether a child has taken over the text, by a move or an append.
    fn push_children(&mut self, at: &At<'_>, version: EarlierVersion) -> Result<bool, StateError> {
        let (past, kind) = (self.past, at.visit.kind());
        let same_text =
            if matches!(kind, Kind::Address | Kind::Ancestor) { Kind::Text } else { kind };
        let mut is_handed_on = false;
        if kind != Kind::Address
            && at.visit.from != version.until
            && let Some(next) = past.successor(&at.id.scroll, version)?
        {
            let id = VersionId { scroll: at.id.scroll.clone(), revision: next.info().revision };
            let how = past.continuation(&id.scroll, version, id.revision)?;
            // A client may have written the deleted text again.
            let may_have_text =
                self.earlier(next).is_some() || (how.is_none() && next.length() == version.length);
            if how == Some(Continuation::Append) || (how.is_some() && kind == Kind::Scroll) {
                is_handed_on = self.push(at, same_text, &id)?;
            } else if how == Some(Continuation::Restore) {
                self.push(at, Kind::Copy, &id)?;
            } else if erases(kind) && may_have_text {
                self.keep_other(&id, next)?;
            }
        }
        if let Some(target) = past.move_target(version)? {
            is_handed_on |= self.push(at, same_text, &target)?;
        }
        Ok(is_handed_on)
    }

    /// Looks for the copies of a version, and for the original of an erased copy.
    fn push_copies(
        &mut self,
        at: &At<'_>,
        earlier: Option<EarlierVersion>,
    ) -> Result<(), StateError> {
        let (revision, until) = (at.id.revision, earlier.map_or(self.began + 1, |it| it.until));
        // The first search has found the copies of the folder's own versions.
        if until > revision + 1
            && !self.is_in_folder(&at.id.scroll)?
            && self.may_be_copied(revision, until)
        {
            if self.erasure.searches < SEARCHES_MAX {
                self.erasure.searches += u32::from(self.folder.is_some());
                let kind = Kind::Search.into();
                self.push_visit(Visit {
                    kind,
                    revision,
                    from: revision,
                    until,
                    ..Visit::default()
                });
            } else {
                self.erasure.is_incomplete = true;
            }
        }
        if erases(at.visit.kind())
            && let Some(original) = self.past.origin(revision, Cause::Copy)?
        {
            self.push(at, Kind::Source, &original)?;
        }
        Ok(())
    }

    /// Whether a version needs a search for its copies up to `until`. Begins the list of copied
    /// versions once the searches have cost as much as that list will, or approach their limit.
    fn may_be_copied(&mut self, revision: u64, until: u64) -> bool {
        let Erasure { copied, searches, searched, pending, .. } = &mut *self.erasure;
        if self.may_list_copied && copied.is_none() {
            let is_due = *searched >= self.began || *searches >= SEARCHES_MAX / 2;
            *searched += until - revision;
            // The list must not take the last place on the stack from another search.
            if is_due && pending.len() < PENDING_MAX / 4 {
                *copied = Some(Copied::default());
                let (kind, until) = (Kind::Search.into(), self.began + 1);
                pending.push(Visit { kind, from: ALL_COPIES, until, ..Visit::default() });
            }
        }
        copied.as_ref().is_none_or(|copied| copied::may_contain(copied, revision))
    }

    fn list_copied(&mut self, visit: Visit) -> Result<(), StateError> {
        let period = (visit.revision, visit.until);
        let found = self.past.next_copy(|_| Ok(true), period, self.work_max)?;
        let list = self.erasure.copied.get_or_insert_default();
        let revision = match found {
            CopySearch::Found { original, copy } => {
                copied::add(list, original);
                copy.revision
            }
            CopySearch::Paused(revision) => revision,
            CopySearch::Done => {
                list.is_complete = true;
                return Ok(());
            }
        };
        self.erasure.pending.push(Visit { revision, ..visit });
        Ok(())
    }

    fn search(&mut self, visit: Visit) -> Result<(), StateError> {
        if visit.from == ALL_COPIES {
            return self.list_copied(visit);
        }
        let past = self.past;
        let is_wanted = |it: &VersionId| match visit.from {
            0 => self.is_in_folder(&it.scroll),
            original => Ok(it.revision == original),
        };
        match past.next_copy(is_wanted, (visit.revision, visit.until), self.work_max)? {
            CopySearch::Found { original, copy } => {
                self.erasure.pending.push(Visit { revision: copy.revision, ..visit });
                if copy.scroll != self.named && past.is_in_scope(&copy.scroll)? {
                    self.push_visit(visit_of(past, Kind::Copy, &copy, original));
                }
            }
            CopySearch::Paused(revision) => self.erasure.pending.push(Visit { revision, ..visit }),
            CopySearch::Done => {}
        }
        Ok(())
    }

    /// Plans the visit of a neighbour. Returns false if the neighbour does not exist for this walk.
    fn push(&mut self, at: &At<'_>, kind: Kind, id: &VersionId) -> Result<bool, StateError> {
        if id.revision > self.began || !self.past.is_in_scope(&id.scroll)? {
            return Ok(false);
        }
        if id.revision != at.visit.from && (kind == Kind::Scroll || id.scroll != self.named) {
            self.push_visit(visit_of(self.past, kind, id, at.id.revision));
        }
        Ok(true)
    }

    fn push_visit(&mut self, visit: Visit) {
        let (length, erases) = (self.erasure.pending.len(), erases(visit.kind()));
        if length < if erases { PENDING_MAX } else { PENDING_MAX / 2 } {
            self.erasure.pending.push(visit);
        } else {
            self.erasure.is_incomplete = true;
            self.erasure.has_skipped |= erases;
        }
    }

    fn erase(
        &mut self,
        id: &VersionId,
        version: EarlierVersion,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if self.eraser.has_erased(version) {
            // The deletion has left the text's vectors, and its bytes in the files.
            if self.step.op.discards_texts && self.is_in_folder(&id.scroll)? {
                self.scrolls.insert(id.scroll.clone());
            }
            return Ok(());
        }
        let (phext, coordinate) = self.past.split(&id.scroll)?;
        if !self.past.view.meter().is_in_scope(self.step.writable, phext, coordinate) {
            return self.keep(id, Reason::ReadOnly);
        }
        self.eraser.erase(&id.scroll, version, batch);
        self.scrolls.insert(id.scroll.clone());
        let is_in_folder = self.is_in_folder(&id.scroll)?;
        let Erasure { erased, kept, is_incomplete, .. } = &mut *self.erasure;
        kept.retain(|kept| kept.revision != id.revision);
        let known = erased.iter().position(|it| it.phext == phext && it.coordinate == coordinate);
        if let Some(index) = known {
            erased[index].versions += 1;
        } else if erased.len() < REPORTED_MAX {
            let (phext, coordinate) = (phext.to_owned(), Bytes::copy_from_slice(coordinate));
            erased.push(Erased { phext, coordinate, versions: 1 });
        } else if !is_in_folder {
            *is_incomplete = true;
        }
        Ok(())
    }

    /// Reports a version at which the walk ends, although its address has erased versions.
    fn keep_other(&mut self, id: &VersionId, version: Version) -> Result<(), StateError> {
        let is_erased = matches!(version, Version::Earlier(it) if self.eraser.has_erased(it));
        if is_erased || id.scroll == self.named {
            return Ok(());
        }
        self.keep(id, Reason::OtherVersions)
    }

    /// Reports a version that stays, unless a later visit erases it.
    fn keep(&mut self, id: &VersionId, reason: Reason) -> Result<(), StateError> {
        if self.is_in_folder(&id.scroll)? {
            return Ok(());
        }
        let (phext, coordinate) = self.past.split(&id.scroll)?;
        let Erasure { kept, is_incomplete, .. } = &mut *self.erasure;
        let is_same =
            |it: &Kept| it.phext == phext && it.coordinate == coordinate && it.reason() == reason;
        if let Some(index) = kept.iter().position(is_same) {
            if kept[index].revision != id.revision {
                kept[index].revision = 0;
            }
        } else if kept.len() < REPORTED_MAX {
            let (phext, coordinate) = (phext.to_owned(), Bytes::copy_from_slice(coordinate));
            kept.push(Kept { phext, coordinate, reason: reason.into(), revision: id.revision });
        } else {
            *is_incomplete = true;
        }
        Ok(())
    }
}

fn erases(kind: Kind) -> bool {
    matches!(kind, Kind::Scroll | Kind::Address | Kind::Ancestor | Kind::Text)
}
