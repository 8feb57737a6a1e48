//! Finds what an author has done to a scroll, and how much of it can be undone without touching
//! anybody else's work. Differences and restores both use this, so a preview agrees with its undo.
//!
//! A bulk restore cancels the changes that it has undone, and is no obstacle. So an undo decides
//! the same before and after its own steps, and can be repeated for a longer period.
//!
//! Changes follow their scroll when somebody else moves it. The author's own moves link addresses,
//! and an undo takes back all linked addresses or none. So no scroll is lost or doubled.
//!
//! Edits that others have followed with their own are [merged](merging) out of the text. Such a
//! restore cancels only the changes that it names, and otherwise counts as an edit. A scroll that
//! others have edited after the author's move [returns](journey) with these edits.

mod journey;
mod links;
mod merging;
mod returned;

use std::collections::BTreeMap;

use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{Cause, ChangeDetails, MergedText, Obstacle, Origin, Undone};

use super::change_rows::{ChangeKind, ChangeRow};
use super::lineage;
use super::past::{Address, Past, Version};
use crate::error::StateError;

/// Selects changes by their key, revision and address.
pub(crate) struct Authorship<'a> {
    pub(crate) past: &'a Past<'a>,
    pub(crate) key_ids: &'a [String],
    /// After the first revision, and up to the second.
    pub(crate) period: (u64, u64),
    /// Empty for all phexts.
    pub(crate) phext: &'a str,
    pub(crate) pattern: &'a Pattern,
    /// Whether an undo can restore a version from an earlier address.
    pub(crate) follows_moves: bool,
    /// Whether an undo reverses expiries, and merges texts.
    pub(crate) undoes_completely: bool,
    /// An edited scroll moves back unless it has changed after this revision, as it may in an
    /// earlier step of the undo. With `None`, it never does.
    pub(crate) returns_edits_until: Option<u64>,
}

/// Whether one of these keys, or a descendant, has made a change.
pub(super) fn is_made_by(details: &ChangeDetails, key_ids: &[String]) -> bool {
    let ancestors = details.ancestors.iter().flat_map(|it| &it.key_ids);
    ancestors.chain([&details.key_id]).any(|id| key_ids.contains(id))
}

/// Whether a later restore has cancelled a change. `restored` is the version that it has brought
/// back, or 0 for the scroll's previous absence, until the changes reach that state.
fn is_cancelled(restored: &mut Option<u64>, revision: u64, is_deletion: bool) -> bool {
    restored.take_if(|it| if *it == 0 { is_deletion } else { revision <= *it });
    restored.is_some()
}

/// A scroll before and after some changes.
type States = [Option<Version>; 2];

/// What the author has done to one scroll.
#[derive(Default)]
pub(crate) struct Contribution {
    /// The latest consecutive changes that have altered the contents.
    pub(crate) shown: Option<States>,
    pub(crate) undone: Option<Undo>,
    pub(crate) obstacle: Option<Obstacle>,
}

/// The state to which an undo returns a scroll.
#[derive(Default)]
pub(crate) struct Undo {
    pub(crate) version: Option<Version>,
    /// For a version from before a move: its header key, and the move to the present address. For
    /// one from the end of a journey: its header key, and the version that had moved away. For
    /// the deletion at that end: the revision to whose state it returns.
    pub(crate) carried: Option<(Vec<u8>, u64)>,
    /// These replace the version's deadline and text, if they contain the author's earlier changes.
    pub(crate) expires_ms: Option<u64>,
    pub(crate) merged: Option<MergedText>,
}

/// The author's consecutive changes at one address.
struct Run {
    scroll: Vec<u8>,
    first: u64,
    last: u64,
    stage: Stage,
    has_move: bool,
}

/// What others have done since a run.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Untouched,
    Moved,
    /// They have written to the same scroll.
    Edited,
    Changed,
}

/// The author's part in the history of an address.
#[derive(Default)]
struct Work {
    /// Newest first.
    runs: Vec<Run>,
    /// The stage of the next run.
    stage: Stage,
    /// No change of the address up to this revision can be undone.
    barrier: u64,
    /// The revision at which somebody else has moved the scroll to the address.
    moved_at: Option<u64>,
    /// The other ends of the moves that nothing has followed: their header keys, each with its
    /// first such revision.
    links: BTreeMap<Vec<u8>, u64>,
    /// Whether one of these moves has led here.
    has_arrived: bool,
    /// The changes that later merges have cancelled.
    undone: Undone,
    /// The scroll returns to this version's address, so the later moves count like edits.
    returns_to: Option<u64>,
}

impl Authorship<'_> {
    /// Adds the bytes that it has compared to `read_bytes`.
    pub(crate) fn of(
        &self,
        at: &Address<'_>,
        read_bytes: &mut u64,
    ) -> Result<Contribution, StateError> {
        let work = self.work(at)?;
        let found = self.contribution(at, &work, at.header.map(Version::Current), read_bytes)?;
        let may_return =
            self.returns_edits_until.is_some() && work.runs.iter().any(|it| it.has_move);
        let journey = if may_return { self.journey(at)? } else { None };
        let Some(journey) = journey else { return Ok(found) };
        let returned = self.of_journey(at, &journey, read_bytes)?;
        Ok(Contribution { shown: found.shown.or(returned.shown), ..returned })
    }

    /// The undo of the `work` that has led to the version `last`.
    fn contribution(
        &self,
        at: &Address<'_>,
        work: &Work,
        last: Option<Version>,
        read_bytes: &mut u64,
    ) -> Result<Contribution, StateError> {
        let past = self.past;
        let (open, closed) = work.runs.split_at(self.undone_runs(at, &work.runs)?);
        let mut differ = |keys: [&[u8]; 2], states| past.differ(keys, states, read_bytes);
        let mut found = Contribution::default();
        let (mut key, mut remaining) = (at.key, last);
        if let (Some(oldest), Some(newest)) = (open.last(), open.first()) {
            let states = self.states(at, oldest, newest)?;
            (key, remaining) = (oldest.scroll.as_slice(), states[0]);
            if differ([key, &newest.scroll], states)? {
                found.shown = Some(states);
                if !self.undoes_both_ends(at, work)? {
                    let obstacle =
                        if work.has_arrived { Obstacle::MovedHere } else { Obstacle::ChangedLater };
                    return Ok(Contribution { obstacle: Some(obstacle), ..found });
                }
            }
            let moved_at = work.moved_at.filter(|_| oldest.stage == Stage::Moved);
            let carried = moved_at.map(|revision| (key.to_vec(), revision));
            found.undone = Some(Undo { version: remaining, carried, ..Undo::default() });
        }
        let Some(oldest) = closed.last() else { return Ok(found) };
        let editable = remaining.filter(|_| self.undoes_completely);
        let is_edited = |run: &&Run| run.stage < Stage::Changed && !run.has_move;
        let edited = &closed[..closed.iter().take_while(is_edited).count()];
        if let Some(version) = editable {
            self.undo_deadlines(at, edited, version, &mut found.undone)?;
        }
        if !differ([&oldest.scroll, key], [self.states(at, oldest, oldest)?[0], remaining])? {
            return Ok(found);
        }
        let merged_runs = match editable {
            Some(version) => self.merge(at, [open, edited], (key, version), &mut found.undone)?,
            None => 0,
        };
        let is_partial =
            found.shown.is_some() || found.undone.as_ref().is_some_and(|it| it.merged.is_some());
        for (index, run) in closed.iter().enumerate() {
            let states = self.states(at, run, run)?;
            if past.differ([run.scroll.as_slice(); 2], states, read_bytes)? {
                found.shown.get_or_insert(states);
                if index >= merged_runs {
                    let obstacle =
                        if is_partial { Obstacle::ChangedBetween } else { Obstacle::ChangedLater };
                    return Ok(Contribution { obstacle: Some(obstacle), ..found });
                }
            }
        }
        Ok(found)
    }

    /// The number of runs that an undo takes back. It neither deletes a scroll that somebody else
    /// has moved, nor moves it back.
    fn undone_runs(&self, at: &Address<'_>, runs: &[Run]) -> Result<usize, StateError> {
        let [here, all] =
            [Stage::Moved, Stage::Edited].map(|stage| runs.partition_point(|it| it.stage < stage));
        let carried = &runs[here..all];
        let is_carried = self.follows_moves && !carried.iter().any(|run| run.has_move);
        let Some(oldest) = carried.last().filter(|_| is_carried) else { return Ok(here) };
        let takes_files = !self.past.coordinate(at.key)?.is_numeric();
        let [before, _] = self.states(at, oldest, oldest)?;
        Ok(if before.is_some_and(|it| takes_files || !it.is_file()) { all } else { here })
    }

    /// The scroll before one run, and after another one.
    fn states(&self, at: &Address<'_>, oldest: &Run, newest: &Run) -> Result<States, StateError> {
        let state = |run: &Run, revision| {
            let other = (run.scroll != at.key).then(|| self.address(&run.scroll)).transpose()?;
            self.past.exact_version_at(other.as_ref().unwrap_or(at), revision)
        };
        Ok([state(oldest, oldest.first - 1)?, state(newest, newest.last)?])
    }

    /// Whether the undo takes back both ends of every move that is linked to an address.
    fn undoes_both_ends(&self, at: &Address<'_>, work: &Work) -> Result<bool, StateError> {
        let mut barriers = BTreeMap::from([(at.key.to_vec(), (work.barrier, work.undone.clone()))]);
        let mut pending: Vec<_> = work.links.clone().into_iter().collect();
        if self.has_returned_further(at)? {
            return Ok(false);
        }
        while let Some((key, end)) = pending.pop() {
            if !barriers.contains_key(&key) {
                let other = self.address(&key)?;
                if !self.past.is_in_scope(&key)? || self.has_returned_further(&other)? {
                    return Ok(false);
                }
                let work = self.work(&other)?;
                if !self.is_selected(&other)? && !self.is_stopover(&other, &work)? {
                    return Ok(false);
                }
                barriers.insert(key.clone(), (work.barrier, work.undone));
                pending.extend(work.links);
            }
            // An earlier step of this undo may have taken this end back, as a part of a merge.
            let (barrier, undone) = &barriers[&key];
            if *barrier >= end && !merging::includes(undone, end) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the author has moved a scroll to a free address, which is free again. An undo has
    /// nothing to do there, so its pattern need not select the address.
    fn is_stopover(&self, at: &Address<'_>, work: &Work) -> Result<bool, StateError> {
        let last = work.runs.first().filter(|run| run.stage == Stage::Untouched);
        let Some(run) = last.filter(|_| at.header.is_none()) else { return Ok(false) };
        let first = self.past.changes.details(run.first)?.unwrap_or_default();
        Ok(first.cause() == Cause::Move && self.states(at, run, run)?[0].is_none())
    }

    /// Follows the scroll at an address back through the moves of others, and then examines the
    /// address's earlier scrolls.
    fn work(&self, at: &Address<'_>) -> Result<Work, StateError> {
        let barrier = self.past.revision_for(at.key, self.period.0)?;
        let mut work = Work { barrier, ..Work::default() };
        self.follow(at, u64::MAX, &mut work)?;
        if let Some(moved_at) = work.moved_at {
            work.stage = Stage::Changed;
            let undone = std::mem::take(&mut work.undone);
            self.add_runs(at, moved_at - 1, false, &mut work)?;
            work.undone = undone;
        }
        Ok(work)
    }

    /// Adds the changes of the scroll that was at an address at the revision `last`.
    fn follow(&self, at: &Address<'_>, last: u64, work: &mut Work) -> Result<(), StateError> {
        let mut origin = self.add_runs(at, last, true, work)?;
        while let Some((key, revision)) = origin {
            origin = self.add_runs(&self.address(&key)?, revision, true, work)?;
        }
        Ok(())
    }

    /// Adds the changes at an address up to the revision `last`. If it `stops_at_origin`, it
    /// returns the header key and the revision of a version that others have moved there.
    fn add_runs(
        &self,
        at: &Address<'_>,
        last: u64,
        stops_at_origin: bool,
        work: &mut Work,
    ) -> Result<Option<(Vec<u8>, u64)>, StateError> {
        let (past, mut is_in_run, mut found) = (self.past, false, None);
        let mut restored = None::<u64>;
        // The version from before the restored one's move, if the restore has gone further back.
        let mut carried = None::<Box<Origin>>;
        let from = past.revision_for(at.key, self.period.0)?;
        past.for_each_change(at, (from, last), |revision, is_deletion| {
            if is_cancelled(&mut restored, revision, is_deletion) {
                return Ok(true);
            }
            if merging::includes(&work.undone, revision) {
                // The versions after this change still contain it, so no run may span it.
                is_in_run = false;
                return Ok(true);
            }
            let details = past.changes.details(revision)?.unwrap_or_default();
            let (carried_origin, is_move) = (carried.take(), details.cause() == Cause::Move);
            let is_taken_back =
                is_move && stops_at_origin && work.returns_to.is_some_and(|it| revision > it);
            if !is_taken_back && self.is_own(at, revision, &details)? {
                if is_move && work.stage == Stage::Untouched {
                    // An end that the history lacks is behind every barrier.
                    let end = self.other_end(revision, &details)?;
                    let (key, end) = end.unwrap_or_else(|| (at.key.to_vec(), 0));
                    work.links.entry(key).and_modify(|it| *it = end.min(*it)).or_insert(end);
                    work.has_arrived |= !is_deletion;
                }
                work.add(at.key, revision, is_move, std::mem::replace(&mut is_in_run, true));
                return Ok(true);
            }
            let is_return = lineage::is_return(&details);
            let is_edit = is_return
                || is_taken_back
                || details.undone.is_some()
                || (!is_deletion && details.cause() == Cause::Unspecified);
            if let Some(undone) = &details.undone {
                work.undone.runs.extend(&undone.runs);
            } else if !is_edit
                && details.cause() == Cause::Restore
                && (is_deletion || details.reverts_to > 0)
            {
                // Before cluster version 6, a restore did not record its version.
                (restored, carried) = (Some(details.reverts_to), details.origin);
                return Ok(true);
            }
            is_in_run = false;
            if work.stage == Stage::Untouched {
                work.barrier = revision;
            }
            let end = if is_move { self.other_end(revision, &details)? } else { None };
            let origin = carried_origin
                .or(details.origin)
                .filter(|_| (is_move || is_return) && stops_at_origin);
            if let Some(origin) = origin {
                let key = past.changes.header_key(&origin.phext, &origin.coordinate);
                if past.is_in_scope(&key)? {
                    if is_edit {
                        work.stage = work.stage.max(Stage::Edited);
                    } else {
                        work.stage = work.stage.max(Stage::Moved);
                        work.moved_at.get_or_insert(revision);
                    }
                    let returns_to = is_return.then_some(details.reverts_to);
                    work.returns_to = returns_to.into_iter().chain(work.returns_to).min();
                    found = Some((key, origin.revision));
                    return Ok(false);
                }
            }
            work.stage = work.stage.max(if is_edit { Stage::Edited } else { Stage::Changed });
            // The changes before a move count at its target.
            let Some((target, _)) = end.filter(|_| is_deletion) else { return Ok(true) };
            Ok(!self.is_selected(&self.address(&target)?)?)
        })?;
        Ok(found)
    }

    /// Whether the author has made a change. An expiry belongs to the change that has brought its
    /// deadline, even if the scroll was moved since.
    fn is_own(
        &self,
        at: &Address<'_>,
        revision: u64,
        details: &ChangeDetails,
    ) -> Result<bool, StateError> {
        let past = self.past;
        let has_made = |revision: u64, it: &ChangeDetails| {
            revision <= self.period.1 && is_made_by(it, self.key_ids)
        };
        let mut is_own = has_made(revision, details);
        let is_expiry = self.undoes_completely && details.cause() == Cause::Expiry;
        let mut next = is_expiry.then(|| (at.key.to_vec(), revision - 1));
        while let Some((key, last)) = next.take() {
            if !past.is_in_scope(&key)? {
                break;
            }
            let from = past.revision_for(&key, self.period.0)?;
            past.for_each_change(&self.address(&key)?, (from, last), |revision, _| {
                let earlier = past.changes.details(revision)?.unwrap_or_default();
                if earlier.replaced_expires_ms == details.replaced_expires_ms {
                    return Ok(true);
                }
                next = past.origin(revision, Cause::Move)?.map(|it| (it.scroll, it.revision));
                is_own = next.is_none() && has_made(revision, &earlier);
                Ok(false)
            })?;
        }
        Ok(is_own)
    }

    /// The header key and the revision of a move's other change. A move writes its target, and
    /// deletes its source in the next revision.
    fn other_end(
        &self,
        revision: u64,
        details: &ChangeDetails,
    ) -> Result<Option<(Vec<u8>, u64)>, StateError> {
        let changes = self.past.changes;
        if let Some(origin) = &details.origin {
            return Ok(Some((changes.header_key(&origin.phext, &origin.coordinate), revision + 1)));
        }
        let Some((change, _)) = changes.load(revision - 1)? else { return Ok(None) };
        let change = ChangeRow::decode(&change)?;
        let is_target = change.kind == ChangeKind::Write
            && change.details.decode()?.is_some_and(|it| it.cause() == Cause::Move);
        Ok(is_target.then(|| (self.past.key_of_part(change.scroll), revision - 1)))
    }

    fn address<'k>(&self, key: &'k [u8]) -> Result<Address<'k>, StateError> {
        let versions = self.past.versions(key);
        let header = versions.current()?;
        let newest = if header.is_none() { versions.last_before(u64::MAX)? } else { None };
        Ok(Address { key, header, newest })
    }

    fn is_selected(&self, at: &Address<'_>) -> Result<bool, StateError> {
        let is_in_phext = self.phext.is_empty() || self.past.split(at.key)?.0 == self.phext;
        Ok(is_in_phext && self.past.matches(self.pattern, at)?)
    }
}

impl Work {
    /// Adds a change that precedes all others, to the last run if it `continues` that.
    fn add(&mut self, scroll: &[u8], revision: u64, has_move: bool, continues: bool) {
        if let Some(run) = self.runs.last_mut().filter(|_| continues) {
            (run.first, run.has_move) = (revision, run.has_move || has_move);
        } else {
            let (scroll, stage) = (scroll.to_vec(), self.stage);
            self.runs.push(Run { scroll, first: revision, last: revision, stage, has_move });
        }
    }
}

impl Past<'_> {
    /// Visits a scroll's changes after one revision and up to another one, newest first, until
    /// `visit` returns false. It gets the revision, and whether the change is a deletion.
    pub(crate) fn for_each_change(
        &self,
        at: &Address<'_>,
        (from, last): (u64, u64),
        mut visit: impl FnMut(u64, bool) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        let current = at.header.map(|now| now.revision);
        if current.or(at.newest.map(|it| it.until)).is_none_or(|newest| newest <= from) {
            return Ok(());
        }
        let mut newer = current.filter(|revision| *revision <= last);
        if let Some(current) = newer
            && !visit(current, false)?
        {
            return Ok(());
        }
        self.versions(at.key).for_each_before(last.saturating_add(1), |version| {
            let is_deleted = newer.replace(version.revision) != Some(version.until);
            if is_deleted
                && (from + 1..=last).contains(&version.until)
                && !visit(version.until, true)?
            {
                return Ok(false);
            }
            Ok(version.revision > from && visit(version.revision, false)?)
        })
    }
}
