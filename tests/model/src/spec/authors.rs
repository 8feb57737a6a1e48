//! The changes of one key: "Undo what one key did" in `docs/how-to/folders.md`.

use std::collections::BTreeSet;

use super::{Call, Change, Stop};
use crate::op::{Place, Revision, Selection};
use crate::shape::Certainty;

pub(super) struct Author<'a> {
    key: usize,
    /// After the first revision, and up to the second.
    period: (Revision, Revision),
    selected: Vec<&'a Place>,
}

/// The versions before and after some changes.
type States<'a> = [Option<&'a Change>; 2];

/// What an author has done at a place.
#[derive(Clone, Copy)]
pub(super) struct Work<'a> {
    pub(super) shown: Option<States<'a>>,
    pub(super) undone: Option<States<'a>>,
    /// The reason why some of it cannot be undone.
    pub(super) kept: Option<&'static str>,
    /// The move by somebody else that the undo reaches across.
    pub(super) moved_at: Option<Revision>,
}

/// A change that is in effect, and the version that it has brought from another place.
type Entry<'a> = (&'a Change, Option<Revision>);

/// A step in the history of a scroll.
#[derive(Clone, Copy)]
enum Event<'a> {
    Own(&'a Change),
    /// Somebody else has moved the scroll, in this revision.
    Moved(Revision),
    Other,
}

impl Author<'_> {
    fn has_made(&self, change: &Change) -> bool {
        let (at, until) = self.period;
        change.key == Some(self.key) && at < change.revision && change.revision <= until
    }
}

impl<'a> Call<'a> {
    pub(super) fn author(
        &self,
        key: usize,
        selection: &Selection,
        period: (Revision, Revision),
    ) -> Result<Author<'a>, Stop> {
        let selected = self.select(selection)?;
        let kinds: BTreeSet<_> = selected.iter().map(|place| place.address.is_path()).collect();
        if kinds.len() > 1 && selection.pattern != "*" {
            return Err(Stop::Unspecified("an author's changes may be of both kinds"));
        }
        let id = self.tenant.key(key).and_then(|key| key.id.as_ref());
        id.map(|_| Author { key, period, selected }).ok_or(Stop::Unspecified("the key has no id"))
    }

    pub(super) fn work_of(&self, author: &Author<'_>, place: &Place) -> Result<Work<'a>, Stop> {
        let tenant = self.tenant;
        let differ = |[before, after]: States<'_>| match self.differ(before, after) {
            Certainty::Maybe => Err(Stop::Unspecified("a lost text may be the same")),
            certain => Ok(certain == Certainty::Yes),
        };
        let events = self.events(author, place);
        let is_own = |it: &Event<'_>| matches!(it, Event::Own(_));
        let at_place = events.iter().take_while(|it| is_own(it)).count();
        let unchanged = events.iter().take_while(|it| !matches!(it, Event::Other)).count();
        // An undo neither deletes a scroll that somebody else has moved, nor moves it back.
        let carried = &events[at_place..unchanged];
        let is_carried = own_changes(carried).all(|it| it.cause != Some("move"))
            && self.states(carried).and_then(|[before, _]| before).is_some_and(|before| {
                before.media_type().is_none() || place.address.numbers().is_none()
            });
        let (open, closed) = events.split_at(if is_carried { unchanged } else { at_place });
        let moved_at = match carried.first() {
            Some(Event::Moved(revision)) if is_carried => Some(*revision),
            _ => None,
        };
        let undone = self.states(open);
        let earlier: Vec<_> =
            closed.split(|it| !is_own(it)).filter_map(|run| self.states(run)).collect();
        let shown = if differ(undone.unwrap_or_default())? { undone } else { None };
        let work = Work { shown, undone, kept: None, moved_at };
        if shown.is_some() && self.has_stranded_move(author, place, &mut BTreeSet::new()) {
            let has_arrived =
                own_changes(open).any(|it| it.cause == Some("move") && it.content.is_some());
            let kept = Some(if has_arrived { "moved-here" } else { "changed-later" });
            return Ok(Work { undone: None, kept, ..work });
        }
        let result = undone.map_or(tenant.current(place), |[before, _]| before);
        if differ([earlier.last().map_or(result, |oldest| oldest[0]), result])? {
            for run in earlier {
                if differ(run)? {
                    let reason = if shown.is_some() { "changed-between" } else { "changed-later" };
                    return Ok(Work { shown: shown.or(Some(run)), kept: Some(reason), ..work });
                }
            }
        }
        Ok(work)
    }

    /// The versions before and after the author's changes among some events.
    fn states(&self, events: &[Event<'a>]) -> Option<States<'a>> {
        let (first, last) = (own_changes(events).last()?, own_changes(events).next()?);
        Some([self.tenant.replaced_by(first), self.tenant.version_at(&last.place, last.revision)])
    }

    /// The history of the scroll at a place, newest first, and then that of the place's earlier
    /// scrolls.
    fn events(&self, author: &Author<'_>, place: &Place) -> Vec<Event<'a>> {
        let mut events = self.events_until(author, place, Revision::MAX, true);
        if let Some(&Event::Moved(revision)) =
            events.iter().find(|it| matches!(it, Event::Moved(_)))
        {
            events.push(Event::Other);
            events.extend(self.events_until(author, place, revision - 1, false));
        }
        events
    }

    fn events_until(
        &self,
        author: &Author<'_>,
        place: &Place,
        until: Revision,
        follows_moves: bool,
    ) -> Vec<Event<'a>> {
        let (tenant, mut events) = (self.tenant, Vec::new());
        for (change, origin) in self.in_effect(author, place, until) {
            if author.has_made(change) {
                events.push(Event::Own(change));
                continue;
            }
            let origin = origin.filter(|_| follows_moves).map(|it| tenant.change(it));
            if let Some(origin) = origin.filter(|it| self.key.may_read(&it.place)) {
                events.push(Event::Moved(change.revision));
                events.extend(self.events_until(author, &origin.place, origin.revision, true));
                break;
            }
            events.push(Event::Other);
            // The earlier changes count at the move's target.
            let target = self.other_end(change).filter(|_| change.content.is_none());
            if target.is_some_and(|target| author.selected.contains(&&target.place)) {
                break;
            }
        }
        events
    }

    /// The changes since the start of the period that have led to a place's state at `until`,
    /// newest first. Somebody else's bulk restore returns to an earlier list.
    fn in_effect(&self, author: &Author<'_>, place: &Place, until: Revision) -> Vec<Entry<'a>> {
        let mut lists: Vec<(&Change, Vec<Entry<'a>>)> = Vec::new();
        for change in self.tenant.changes_of(place).filter(|it| it.revision <= until) {
            let is_return = change.cause == Some("restore") && !author.has_made(change);
            let previous = lists.iter().rfind(|(it, _)| {
                !is_return || change.reverts_to == it.content.as_ref().map(|_| it.revision)
            });
            let mut list = previous.map(|(_, list)| list.clone()).unwrap_or_default();
            if !is_return {
                list.push((change, change.origin.filter(|_| change.cause == Some("move"))));
            } else if let Some(moved) = list.last_mut().filter(|_| change.origin.is_some()) {
                moved.1 = change.origin;
            }
            lists.push((change, list));
        }
        let list = lists.pop().map(|(_, list)| list).unwrap_or_default();
        list.into_iter().rev().filter(|(it, _)| it.revision > author.period.0).collect()
    }

    /// A move writes its target, and then deletes its source.
    fn other_end(&self, change: &Change) -> Option<&'a Change> {
        let other =
            if change.content.is_some() { change.revision + 1 } else { change.revision - 1 };
        (change.cause == Some("move")).then(|| self.tenant.change(other))
    }

    /// Whether the author has moved a scroll to a free place, which is free again.
    fn is_stopover(&self, author: &Author<'_>, place: &Place) -> bool {
        let changes = self.in_effect(author, place, Revision::MAX).into_iter();
        let first = changes.take_while(|(it, _)| author.has_made(it)).last();
        self.key.may_read(place)
            && self.tenant.current(place).is_none()
            && first.is_some_and(|(it, _)| {
                it.cause == Some("move") && self.tenant.replaced_by(it).is_none()
            })
    }

    /// Whether an undo would take back only one end of a move, here or at a connected place.
    fn has_stranded_move(
        &self,
        author: &Author<'_>,
        place: &Place,
        seen: &mut BTreeSet<Place>,
    ) -> bool {
        let changes = |place| self.in_effect(author, place, Revision::MAX).into_iter();
        let last = changes(place).take_while(|(it, _)| author.has_made(it));
        last.filter_map(|(it, _)| self.other_end(it)).any(|end| {
            !(author.selected.contains(&&end.place) || self.is_stopover(author, &end.place))
                || end.revision <= author.period.0
                || changes(&end.place)
                    .any(|it| !author.has_made(it.0) && it.0.revision >= end.revision)
                || (seen.insert(end.place.clone())
                    && self.has_stranded_move(author, &end.place, seen))
        })
    }
}

fn own_changes<'a>(events: &[Event<'a>]) -> impl Iterator<Item = &'a Change> {
    events.iter().filter_map(|it| if let Event::Own(change) = it { Some(*change) } else { None })
}
