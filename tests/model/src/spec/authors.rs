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
        let states = |run: &[&Change]| {
            let ends = [run.first()?.revision - 1, run.last()?.revision];
            Some(ends.map(|revision| tenant.version_at(place, revision)))
        };
        let changes = self.in_effect(author, place);
        let mut runs = changes.rsplit(|change| !author.has_made(change)).map(states);
        let undone = runs.next().flatten();
        let earlier: Vec<_> = runs.flatten().collect();
        let shown = if differ(undone.unwrap_or_default())? { undone } else { None };
        if shown.is_some() && self.has_stranded_move(author, place, &mut BTreeSet::new()) {
            return Ok(Work { shown, undone: None, kept: Some("moved-here") });
        }
        let result = undone.map_or(tenant.current(place), |[before, _]| before);
        if differ([earlier.last().map_or(result, |oldest| oldest[0]), result])? {
            for run in earlier {
                if differ(run)? {
                    let reason = if shown.is_some() { "changed-between" } else { "changed-later" };
                    return Ok(Work { shown: shown.or(Some(run)), undone, kept: Some(reason) });
                }
            }
        }
        Ok(Work { shown, undone, kept: None })
    }

    /// The changes that have led to a place's current state, oldest first. Somebody else's bulk
    /// restore returns to an earlier list.
    fn in_effect(&self, author: &Author<'_>, place: &Place) -> Vec<&'a Change> {
        let mut lists: Vec<(&Change, Vec<&Change>)> = Vec::new();
        for change in self.tenant.changes_of(place) {
            let is_return = change.cause == Some("restore") && !author.has_made(change);
            let previous = lists.iter().rfind(|(it, _)| {
                !is_return || change.reverts_to == it.content.as_ref().map(|_| it.revision)
            });
            let mut list = previous.map(|(_, list)| list.clone()).unwrap_or_default();
            list.extend((!is_return).then_some(change));
            lists.push((change, list));
        }
        lists.pop().map(|(_, list)| list).unwrap_or_default()
    }

    /// Whether an undo would remove a moved scroll without bringing back its source.
    fn has_stranded_move(
        &self,
        author: &Author<'_>,
        place: &Place,
        seen: &mut BTreeSet<Place>,
    ) -> bool {
        let last = self.in_effect(author, place).into_iter().rev();
        let moves = last.take_while(|it| author.has_made(it)).filter(|it| it.cause == Some("move"));
        moves.filter_map(|it| Some((it.revision, it.origin?))).any(|(revision, origin)| {
            let source = &self.tenant.change(origin).place;
            let changes = self.in_effect(author, source).into_iter().rev();
            let mut staying = changes.skip_while(|it| author.has_made(it));
            !author.selected.contains(&source)
                || revision == author.period.1
                || staying.any(|it| author.has_made(it) && it.revision > revision)
                || (seen.insert(source.clone()) && self.has_stranded_move(author, source, seen))
        })
    }
}
