//! The changes of one key: "Undo what one key did" in `docs/how-to/folders.md`.

use std::collections::BTreeSet;

use super::expiry::Deadline;
use super::keys::Key;
use super::links::OPENING;
use super::{Call, Change, Stop, Tenant};
use crate::op::{Place, Revision, Selection};
use crate::shape::Certainty;

pub(super) struct Author<'a> {
    tenant: &'a Tenant,
    /// The key that asks.
    key: &'a Key,
    /// The key and its descendants.
    keys: Vec<usize>,
    /// After the first revision, and up to the second.
    period: (Revision, Revision),
    selected: Vec<&'a Place>,
}

/// The versions before and after some changes.
type States<'a> = [Option<&'a Change>; 2];

/// What an author has done at a place.
pub(super) struct Work<'a> {
    pub(super) shown: Option<States<'a>>,
    pub(super) undone: Option<States<'a>>,
    /// The reason why some of it cannot be undone.
    pub(super) kept: Option<&'static str>,
    /// The move by somebody else that the undo reaches across.
    pub(super) moved_at: Option<Revision>,
    /// The deadline that the scroll gets, and its text if that is merged.
    pub(super) deadline: Option<Deadline>,
    pub(super) merged: Option<Merged>,
}

/// A text, and the changes that are merged out of it.
pub(super) type Merged = (String, Vec<Revision>);

/// A change that is in effect, and the version that it has brought from another place.
type Entry<'a> = (&'a Change, Option<Revision>);

/// A step in the history of a scroll.
#[derive(Clone, Copy)]
enum Event<'a> {
    Own(&'a Change),
    /// Somebody else has moved the scroll, in this revision.
    Moved(Revision),
    /// Somebody else has written to it.
    Edited,
    Other,
}

impl Author<'_> {
    pub(super) fn has_key_of(&self, change: &Change) -> bool {
        change.key.is_some_and(|key| self.keys.contains(&key))
    }

    /// Whether an undo lists the scrolls that it leaves to expire. It may always, because the
    /// product also counts refused touches, and keeps only a few keys apart.
    pub(super) fn lists_expiring(&self) -> Certainty {
        let mut touches = self.keys.iter().filter_map(|key| self.tenant.dooming_touches.get(key));
        Certainty::yes_or(touches.any(|it| *it > self.period.0), Certainty::Maybe)
    }

    /// Whether a change is the target of the author's move, which somebody else has edited since.
    fn has_moved_before_edit(&self, change: &Change) -> bool {
        let later =
            self.tenant.changes_of(&change.place).filter(|it| it.revision > change.revision);
        let mut edits = later
            .filter(|it| it.content.is_some() && (it.cause.is_none() || !it.undone.is_empty()));
        change.cause == Some("move")
            && change.content.is_some()
            && self.has_made(change)
            && edits.any(|it| !self.has_made(it))
    }

    /// Whether a change is the target of a move before the period, whose source was restored in it.
    fn has_moved_before_return(&self, change: &Change) -> bool {
        let (tenant, at) = (self.tenant, self.period.0);
        let is_move = change.cause == Some("move") && change.revision <= at;
        change.origin.filter(|_| is_move && self.has_key_of(change)).is_some_and(|left| {
            let mut changes = tenant.changes_of(&tenant.change(left).place);
            changes.any(|it| it.revision > at && it.reverts_to.is_some_and(|to| to <= left))
        })
    }

    fn has_made(&self, change: &Change) -> bool {
        let (at, until) = self.period;
        let is_own = |it: &Change| self.has_key_of(it) && (at + 1..=until).contains(&it.revision);
        if change.cause != Some("expiry") {
            return is_own(change);
        }
        // It belongs to the change that has brought its deadline, even before a move.
        let tenant = self.tenant;
        let deadline = |it: &Change| tenant.replaced_by(it).and_then(|it| it.deadline);
        let mut version = tenant.replaced_by(change);
        while let Some(now) = version.filter(|it| it.revision > at && self.key.may_read(&it.place))
        {
            version = if deadline(now) == deadline(change) {
                tenant.replaced_by(now)
            } else if now.cause == Some("move") {
                now.origin.map(|it| tenant.change(it))
            } else {
                return is_own(now);
            };
        }
        false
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
        let (tenant, keys) = (self.tenant, self.tenant.family(key));
        id.ok_or(Stop::Unspecified("the key has no id"))?;
        let author = Author { tenant, key: self.key, keys, period, selected };
        if tenant.changes.iter().any(|it| author.has_moved_before_edit(it)) {
            return Err(Stop::Unspecified("an edited scroll may move back"));
        }
        if tenant.changes.iter().any(|it| author.has_moved_before_return(it)) {
            return Err(Stop::Unspecified("a scroll may have moved back further"));
        }
        Ok(author)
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
        let unchanged =
            events.iter().take_while(|it| !matches!(it, Event::Edited | Event::Other)).count();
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
        let earlier: Vec<_> = runs(closed).filter_map(|run| self.states(run)).collect();
        let result = undone.map_or(tenant.current(place), |[before, _]| before);
        let shown = if differ(undone.unwrap_or_default())? { undone } else { None };
        let deadline = result.and_then(|it| it.deadline);
        let mut work = Work { shown, undone, kept: None, moved_at, deadline, merged: None };
        if shown.is_some() && self.has_stranded_move(author, place, &mut BTreeSet::new()) {
            let has_arrived =
                own_changes(open).any(|it| it.cause == Some("move") && it.content.is_some());
            let kept = Some(if has_arrived { "moved-here" } else { "changed-later" });
            return Ok(Work { undone: None, kept, ..work });
        }
        let edited = closed.split(|it| matches!(it, Event::Other)).next().unwrap_or_default();
        let is_plain = |run: &&[Event<'_>]| own_changes(run).all(|it| it.cause != Some("move"));
        let edited: Vec<_> = runs(edited).take_while(is_plain).collect();
        for [before, after] in edited.iter().filter_map(|run| self.states(run)) {
            let deadlines = [work.deadline, after.and_then(|it| it.deadline)];
            if work.deadline.is_some() && self.are_equal(deadlines)? {
                work.deadline = before.and_then(|it| it.deadline);
                work.undone.get_or_insert([result; 2]);
            }
        }
        if !differ([earlier.last().map_or(result, |oldest| oldest[0]), result])? {
            return Ok(work);
        }
        let merged_runs =
            result.map_or(Ok(0), |it| self.merge_out(place, it, open, &edited, &mut work))?;
        let is_partial = shown.is_some() || work.merged.is_some();
        for (index, run) in earlier.into_iter().enumerate() {
            if differ(run)? {
                work.shown.get_or_insert(run);
                if index >= merged_runs {
                    work.kept = Some(if is_partial { "changed-between" } else { "changed-later" });
                    break;
                }
            }
        }
        Ok(work)
    }

    /// Removes the author's earlier edits from the version that an undo leaves.
    /// Returns the number of runs before the first conflict.
    fn merge_out(
        &self,
        place: &Place,
        result: &'a Change,
        open: &[Event<'a>],
        edited: &[&[Event<'a>]],
        work: &mut Work<'a>,
    ) -> Result<usize, Stop> {
        let (mut text, mut count) = (self.mergeable(Some(result))?, 0);
        let mut undone: Vec<_> = own_changes(open).map(|it| it.revision).collect();
        for run in edited {
            let [before, after] = self.states(run).unwrap_or_default();
            let texts = self.mergeable(before)?.zip(self.mergeable(after)?);
            let Some((now, (before, after))) = text.as_deref().zip(texts) else { break };
            let Some(merged) = without(now, &before, &after)? else { break };
            (text, count) = (Some(merged), count + 1);
            undone.extend(own_changes(run).map(|it| it.revision));
        }
        let now = self.tenant.current(place);
        if text == self.mergeable(Some(result))? {
            return Ok(count);
        }
        if text == self.mergeable(now)? && work.deadline == now.and_then(|it| it.deadline) {
            work.undone = None;
        } else {
            work.undone.get_or_insert([Some(result); 2]);
            work.merged = text.map(|text| (text, undone));
        }
        Ok(count)
    }

    /// The text of a version, unless it is a file or is lost.
    fn mergeable(&self, version: Option<&Change>) -> Result<Option<String>, Stop> {
        let Some(version) = version.filter(|it| it.media_type().is_none()) else { return Ok(None) };
        match self.tenant.is_intact(version) {
            Certainty::Maybe => Err(Stop::Unspecified("a text may be lost")),
            Certainty::No => Ok(None),
            Certainty::Yes => Ok(version.content.as_ref().map(|it| it.as_text().to_owned())),
        }
    }

    /// The versions before and after the author's changes among some events.
    fn states(&self, events: &[Event<'a>]) -> Option<States<'a>> {
        let (first, last) = (own_changes(events).last()?, own_changes(events).next()?);
        Some([self.tenant.replaced_by(first), self.tenant.version_at(&last.place, last.revision)])
    }

    /// The history of the scroll at a place, newest first, and then that of the place's earlier
    /// scrolls.
    fn events(&self, author: &Author<'_>, place: &Place) -> Vec<Event<'a>> {
        let mut events = self.events_until(author, place, Revision::MAX, true, Vec::new());
        if let Some(&Event::Moved(revision)) =
            events.iter().find(|it| matches!(it, Event::Moved(_)))
        {
            events.push(Event::Other);
            events.extend(self.events_until(author, place, revision - 1, false, Vec::new()));
        }
        events
    }

    fn events_until(
        &self,
        author: &Author<'_>,
        place: &Place,
        until: Revision,
        follows_moves: bool,
        mut undone: Vec<Revision>,
    ) -> Vec<Event<'a>> {
        let (tenant, mut events) = (self.tenant, Vec::new());
        for (change, origin) in self.in_effect(author, place, until) {
            if undone.contains(&change.revision) {
                events.push(Event::Edited);
                continue;
            }
            if author.has_made(change) {
                events.push(Event::Own(change));
                continue;
            }
            undone.extend(&change.undone);
            let origin = origin.filter(|_| follows_moves).map(|it| tenant.change(it));
            if let Some(origin) = origin.filter(|it| self.key.may_read(&it.place)) {
                events.push(Event::Moved(change.revision));
                events.extend(self.events_until(
                    author,
                    &origin.place,
                    origin.revision,
                    true,
                    undone,
                ));
                break;
            }
            let is_write = change.content.is_some() && change.cause.is_none();
            events.push(if is_write || !change.undone.is_empty() {
                Event::Edited
            } else {
                Event::Other
            });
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
            let is_return = change.cause == Some("restore")
                && change.undone.is_empty()
                && !author.has_made(change);
            let previous = lists.iter().rfind(|(it, _)| {
                !is_return || change.reverts_to == it.content.as_ref().map(|_| it.revision)
            });
            let mut list = previous.map_or_default(|(_, list)| list.clone());
            if !is_return {
                list.push((change, change.origin.filter(|_| change.cause == Some("move"))));
            } else if let Some(moved) = list.last_mut().filter(|_| change.origin.is_some()) {
                moved.1 = change.origin;
            }
            lists.push((change, list));
        }
        let list = lists.pop().map_or_default(|(_, list)| list);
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
        let others = |place| changes(place).map(|it| it.0).filter(|it| !author.has_made(it));
        let last = changes(place).take_while(|(it, _)| author.has_made(it));
        last.filter_map(|(it, _)| self.other_end(it)).any(|end| {
            !(author.selected.contains(&&end.place) || self.is_stopover(author, &end.place))
                || end.revision <= author.period.0
                || (others(&end.place).any(|it| it.revision >= end.revision)
                    && !others(&end.place).any(|it| it.undone.contains(&end.revision)))
                || (seen.insert(end.place.clone())
                    && self.has_stranded_move(author, &end.place, seen))
        })
    }
}

fn own_changes<'a>(events: &[Event<'a>]) -> impl Iterator<Item = &'a Change> {
    events.iter().filter_map(|it| if let Event::Own(change) = it { Some(*change) } else { None })
}

/// The author's consecutive changes.
fn runs<'e, 'a>(events: &'e [Event<'a>]) -> impl Iterator<Item = &'e [Event<'a>]> {
    events.split(|it| !matches!(it, Event::Own(_))).filter(|run| !run.is_empty())
}

/// A text without the edit from `before` to `after`; `None` for a conflict. Of all merges, this
/// specifies those of unrelated texts, and of edits that others have only put numbered lines above.
fn without(now: &str, before: &str, after: &str) -> Result<Option<String>, Stop> {
    let shares_line = |one: &str, other: &str| one.lines().any(|a| other.lines().any(|b| a == b));
    let both_have_links = [now, after].iter().all(|text| text.contains(OPENING));
    if !both_have_links
        && !shares_line(now, before)
        && !shares_line(now, after)
        && !shares_line(before, after)
    {
        return Ok(None);
    }
    let is_numbered = |top: &&str| {
        top.split_inclusive('\n').all(|it| it.ends_with('\n') && it.trim().parse::<u64>().is_ok())
    };
    let added = now.strip_suffix(after).filter(is_numbered);
    let has_room = after.strip_suffix(before).as_ref().is_some_and(is_numbered)
        || (before.lines().next() == after.lines().next() && after.starts_with(before));
    let merged = match added {
        _ if [now, before, after].iter().any(|text| text.len() > 4_000) => None,
        _ if before == after || before == now => Some(now.to_owned()),
        Some(top) if top.is_empty() || has_room => Some(format!("{top}{before}")),
        _ => None,
    };
    merged.map(Some).ok_or(Stop::Unspecified("the merge is not a simple one"))
}
