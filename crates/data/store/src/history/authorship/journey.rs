//! Moves a scroll back although others have edited it since the author moved it.
//!
//! The undo deletes the scroll, and writes its text to the original address without the author's
//! edits. Both addresses find the same journey, also after the undo has changed one of them. So the
//! edits of others are neither lost nor doubled.
//!
//! A journey passes no other address at which the scroll was edited. The undo would leave no trace
//! there, so a later one would bring that version back.

use ranch_proto::schema::{Cause, ChangeDetails, FolderMove, Obstacle};

use super::{Authorship, Contribution, Undo, Work, is_cancelled};
use crate::error::StateError;
use crate::history::lineage::is_return;
use crate::history::past::{Address, Version};

/// Maximum moves of a journey.
const MOVES_MAX: usize = 8;

/// The author's moves of a scroll that somebody else has edited after the last one.
pub(super) struct Journey {
    /// The header key of the last address, and the scroll's last version there.
    pub(super) end: Vec<u8>,
    version: Version,
    /// The revision at which it has arrived there.
    arrival: u64,
    /// The header key of the original address, and the revision of its version that has moved away.
    pub(super) home: Vec<u8>,
    pub(super) left: u64,
    /// The first and the last folder, if the scroll has moved with them.
    pub(super) folders: Option<FolderMove>,
}

/// A change that is no edit, and that no restore has cancelled.
#[derive(Default)]
struct Event {
    revision: u64,
    details: ChangeDetails,
    /// Whether the author has moved a scroll to the address, or away from it.
    is_arrival: bool,
    is_departure: bool,
    /// Whether somebody else's edit follows.
    is_edited: bool,
    /// The last later return: its revision, and the revision of the version that moved away.
    returned: Option<(u64, u64)>,
}

impl Authorship<'_> {
    /// The undo at an address of a journey.
    pub(super) fn of_journey(
        &self,
        at: &Address<'_>,
        journey: &Journey,
        read_bytes: &mut u64,
    ) -> Result<Contribution, StateError> {
        if at.key != journey.home {
            // The deletion cancels the whole stay, even if the scroll was away in between.
            let carried = Some((at.key.to_vec(), journey.arrival - 1));
            let undone = Some(Undo { carried, ..Undo::default() });
            return Ok(Contribution { undone, ..Contribution::default() });
        }
        let (end, last) = (self.address(&journey.end)?, journey.version);
        let mut work = Work { returns_to: Some(journey.left), ..Work::default() };
        self.follow(&end, last.info().revision, &mut work)?;
        let mut found = self.contribution(&end, &work, Some(last), read_bytes)?;
        let mut undo = found.undone.take().unwrap_or_default();
        let mut version = undo.version.unwrap_or(last);
        if self.past.is_lost(end.key, version)? {
            (undo, version, found.obstacle) = (<_>::default(), last, Some(Obstacle::ChangedLater));
        }
        undo.version = Some(version);
        undo.expires_ms = Some(undo.expires_ms.unwrap_or(self.deadline(undo.version)?));
        undo.carried = Some((journey.end.clone(), journey.left));
        self.adapt_new_links(journey, &mut undo)?;
        Ok(Contribution { undone: Some(undo), ..found })
    }

    /// The journey that passes an address, if the undo can take all of it back.
    pub(super) fn journey(&self, at: &Address<'_>) -> Result<Option<Journey>, StateError> {
        let (past, Some((end, version))) = (self.past, self.last_stop(at)?) else {
            return Ok(None);
        };
        let (mut home, mut left, mut moves) = (end.clone(), version.info().revision, Vec::new());
        while let event = self.last_event(&self.address(&home)?, left)?
            && let Some(origin) = event.details.origin.as_ref().filter(|_| event.is_arrival)
            && event.is_edited == moves.is_empty()
        {
            let source = past.changes.header_key(&origin.phext, &origin.coordinate);
            if moves.len() == MOVES_MAX || !past.is_in_scope(&source)? {
                return Ok(None);
            }
            left = origin.revision;
            moves.push((std::mem::replace(&mut home, source.clone()), source, event));
        }
        if !moves.iter().any(|(target, source, _)| target == at.key || source == at.key)
            // A numeric coordinate cannot take a file.
            || (past.coordinate(&home)?.is_numeric() && !past.coordinate(&end)?.is_numeric())
            || !self.is_selected(&self.address(&home)?)?
            || !self.is_selected(&self.address(&end)?)?
            || self.has_returned_further(&self.address(&home)?)?
        {
            return Ok(None);
        }
        for (target, source, arrival) in &moves {
            let (target, source) = (self.address(target)?, self.address(source)?);
            let (mut earlier, last) = (Work::default(), self.last_event(&source, u64::MAX)?);
            self.add_runs(&target, arrival.revision - 1, false, &mut earlier)?;
            let was_unused = earlier.runs.is_empty()
                && past.exact_version_at(&target, arrival.revision - 1)?.is_none();
            let is_vacant = source.header.is_none() && last.revision == arrival.revision + 1;
            let has_returned =
                last.returned.is_some_and(|it| it.0 > version.info().revision && it.1 == left);
            if !was_unused || !(is_vacant || has_returned) {
                return Ok(None);
            }
        }
        let folders = |event: Option<&(_, _, Event)>| event?.2.details.folder_move.clone();
        let folders = folders(moves.last()).zip(folders(moves.first()));
        let folders = folders.map(|(first, last)| FolderMove { from: first.from, to: last.to });
        Ok(Some(Journey { end, version, arrival: moves[0].2.revision, home, left, folders }))
    }

    /// The header key to which the author's moves lead from an address, and its last version.
    fn last_stop(&self, at: &Address<'_>) -> Result<Option<(Vec<u8>, Version)>, StateError> {
        let mut key = at.key.to_vec();
        for _ in 0..=MOVES_MAX {
            let stop = self.address(&key)?;
            let version = match (stop.header, stop.newest) {
                _ if !self.past.is_in_scope(&key)? => None,
                (Some(header), _) => Some(Version::Current(header)),
                (None, newest) => {
                    let Event { revision, details, is_departure, .. } =
                        self.last_event(&stop, u64::MAX)?;
                    if is_departure && let Some((target, _)) = self.other_end(revision, &details)? {
                        key = target;
                        continue;
                    }
                    // An earlier step of the undo may have deleted the scroll.
                    let arrival =
                        newest.map(|it| self.last_event(&stop, it.revision)).transpose()?;
                    newest
                        .filter(|_| arrival.is_some_and(|it| it.revision > revision))
                        .map(Version::Earlier)
                }
            };
            let version = version.filter(|it| Some(it.info().revision) <= self.returns_edits_until);
            return Ok(version.map(|version| (key, version)));
        }
        Ok(None)
    }

    /// The last event at an address up to a revision. Its revision is 0 if the period has none.
    fn last_event(&self, at: &Address<'_>, last: u64) -> Result<Event, StateError> {
        let (past, mut event, mut restored) = (self.past, Event::default(), None::<u64>);
        let from = past.revision_for(at.key, self.period.0)?;
        past.for_each_change(at, (from, last), |revision, is_deletion| {
            if is_cancelled(&mut restored, revision, is_deletion) {
                return Ok(true);
            }
            let details = past.changes.details(revision)?.unwrap_or_default();
            let is_own = self.is_own(at, revision, &details)?;
            match details.cause() {
                Cause::Restore if is_return(&details) => {
                    event.returned.get_or_insert((revision, details.reverts_to));
                    (event.is_edited, restored) = (true, Some(details.reverts_to));
                    return Ok(true);
                }
                Cause::Restore if details.undone.is_none() => {
                    restored = Some(details.reverts_to);
                    return Ok(true);
                }
                Cause::Restore | Cause::Unspecified if !is_deletion => {
                    event.is_edited |= !is_own;
                    return Ok(true);
                }
                Cause::Move if is_own => {
                    (event.is_arrival, event.is_departure) = (!is_deletion, is_deletion);
                }
                _ => {}
            }
            (event.revision, event.details) = (revision, details);
            Ok(false)
        })?;
        Ok(event)
    }
}
