//! Which versions an erasure removes: "Erase the history of a scroll" in
//! `docs/explanation/history.md`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Answer, Call, Change, Stop};
use crate::op::{Place, Revision, Selection};
use crate::shape::{Certainty, Order, Shape, fields};

/// Versions that the product examines to find out which scroll a restore continues.
const REVERTED_MAX: usize = 16;
/// Entries at which each list of the report is truncated.
const REPORTED_MAX: usize = 100;

/// The relatives of a version that are erased with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    WholeScroll,
    /// The earlier versions of its scroll, and for each of them the [`Reach::SameText`].
    Earlier,
    /// What moves and appends have made of it.
    SameText,
}

/// An entry of a list in the report, with its place and whether it must occur.
type Entry<'a> = (&'a Place, Certainty, Shape);

/// A report with this list. Only a full list may omit entries. The report must then say that it is
/// incomplete, unless the request has named all their places.
fn report_with(list: &'static str, entries: &[Entry<'_>], named: &[&Place]) -> Shape {
    let omitting = |may_omit: &dyn Fn(&Place) -> bool| {
        let entries = entries.iter().map(|(place, occurs, entry)| {
            let most = if may_omit(place) { Certainty::Maybe } else { Certainty::Yes };
            (most.min(*occurs), entry.clone())
        });
        Shape::Fields(vec![(list, Shape::Set(entries.collect(), Order::Any))])
    };
    let full = || Shape::Fields(vec![(list, Shape::Length(REPORTED_MAX))]);
    Shape::OneOf(vec![
        omitting(&|_| false),
        full().and(omitting(&|place| named.contains(&place))),
        full().and(omitting(&|_| true)).and(fields! { "complete": false }),
    ])
}

impl<'a> Call<'a> {
    /// A path that also selects other scrolls is refused.
    pub(super) fn erase_one(&mut self, named: &Place) -> Answer {
        let (tenant, address) = (self.tenant, &named.address);
        if address.is_path() {
            let pattern = if self.op.is_respelled {
                format!("./{}", address.name())
            } else {
                address.spelled()
            };
            let selected = self.select(&Selection { phext: Some(named.phext), pattern })?;
            for other in selected.into_iter().filter(|it| *it != named) {
                let last = tenant.changes_of(other).next_back();
                self.may_refuse_if(true, 409);
                self.refuse_if(last.is_some_and(|it| tenant.lists(it) == Certainty::Yes), 409);
            }
        }
        self.stop_if(!self.key.may_write(named), 403)?;
        self.erase(&[named])
    }

    /// Erases each selected address that the history still knows.
    pub(super) fn erase_all(&mut self, selection: &Selection) -> Answer {
        let (tenant, places) = (self.tenant, self.select(selection)?);
        let is_known = |place: &Place| {
            let mut versions = tenant.changes_of(place).filter(|it| it.content.is_some());
            versions.any(|it| tenant.stores(it) == Certainty::Yes)
        };
        let known: Vec<_> = places.iter().copied().filter(|it| is_known(it)).collect();
        let refusals = |places: &[&Place]| {
            let has = |is_path| places.iter().any(|it| it.address.is_path() == is_path);
            let is_mixed = has(true) && has(false) && selection.pattern != "*";
            [(places.iter().any(|it| !self.key.may_write(it)), 403), (is_mixed, 409)]
        };
        for ((must, status), (may, _)) in refusals(&known).into_iter().zip(refusals(&places)) {
            self.may_refuse_if(may, status);
            self.refuse_if(must, status);
        }
        // The pattern may be entirely outside the scope.
        self.may_refuse_if(known.is_empty() && self.key.is_scoped(), 403);
        self.may_refuse_if(known.is_empty(), 404);
        self.stop_if(places.is_empty(), 404)?;
        self.erase(&places)
    }

    fn erase(&mut self, named: &[&Place]) -> Answer {
        let (tenant, mut earlier) = (self.tenant, Vec::new());
        for place in named {
            earlier.extend(self.reached_by_erasure(place)?);
        }
        earlier.retain(|it| tenant.successor(it).is_some());
        earlier.sort_unstable_by_key(|it| it.revision);
        earlier.dedup_by_key(|it| it.revision);
        // For each place, the least and the greatest number of erased versions.
        let mut counts: BTreeMap<&Place, (u64, u64)> = BTreeMap::new();
        for version in earlier.iter().filter(|it| self.key.may_write(&it.place)) {
            let (least, most) = counts.entry(&version.place).or_default();
            *least += u64::from(tenant.lists(version) == Certainty::Yes);
            *most += u64::from(tenant.lists(version) > Certainty::No);
            self.effect.erased.push(version.revision);
        }
        self.effect.is_accepted = true;
        let (least, most) = counts.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        let erased = counts.into_iter().map(|(place, (least, most))| {
            let versions = Shape::Between(least.max(1), most);
            let entry =
                fields! { "p": place.phext, "coordinate": &place.address, "versions": versions };
            (place, Certainty::yes_or(least > 0, Certainty::Maybe), entry)
        });
        Ok(fields! {
            "done": true,
            "scrolls": Shape::Between(least, most),
            "erasure": report_with("erased", &erased.collect::<Vec<_>>(), named),
            "erasure": report_with("kept", &self.kept_by_erasure(named, &earlier), named),
        })
    }

    /// The report must name the current copies of the versions, and those of the versions that the
    /// key may not erase. It may name other places that the key can read.
    fn kept_by_erasure(&self, named: &[&Place], versions: &[&Change]) -> Vec<Entry<'a>> {
        let (tenant, mut entries) = (self.tenant, Vec::new());
        let stored = || versions.iter().filter(|it| tenant.stores(it) == Certainty::Yes);
        for place in tenant.places().filter(|it| !named.contains(it) && self.key.may_read(it)) {
            let now = tenant.current(place);
            let is_made_by = |cause| {
                let origin = now.filter(|now| now.cause == Some(cause)).and_then(|now| now.origin);
                stored().any(|it| Some(it.revision) == origin)
            };
            let is_read_only = !self.key.may_write(place)
                && stored().any(|it| it.place == *place && tenant.lists(it) == Certainty::Yes);
            for (reason, is_required) in [
                ("copy", is_made_by("copy")),
                ("current", is_made_by("move")),
                ("read-only", is_read_only),
                ("other-versions", false),
            ] {
                let entry =
                    fields! { "p": place.phext, "coordinate": &place.address, "reason": reason };
                entries.push((place, Certainty::yes_or(is_required, Certainty::Maybe), entry));
            }
        }
        entries
    }

    /// The versions that the key may read and that belong to the erasure, including current ones.
    fn reached_by_erasure(&self, named: &Place) -> Result<Vec<&'a Change>, Stop> {
        let tenant = self.tenant;
        let own = tenant.changes_of(named).filter(|it| it.content.is_some());
        let mut pending: Vec<_> = own.map(|version| (version, Reach::Earlier)).collect();
        pending.extend(pending.last().map(|(newest, _)| (*newest, Reach::WholeScroll)));
        let (mut visited, mut reached) = (BTreeSet::new(), BTreeSet::<Revision>::new());
        while let Some((version, reach)) = pending.pop() {
            if tenant.stores(version) == Certainty::No
                || !self.key.may_read(&version.place)
                || !visited.insert((version.revision, reach))
            {
                continue;
            }
            reached.insert(version.revision);
            if reach != Reach::SameText {
                let parent = self.parent(version)?;
                // A protected deletion outlives the versions that lead to it.
                let is_deletion = |it: &Change| it.content.is_none() && it.cause != Some("move");
                let may_outlive = |it: &Change| match tenant.stores(it) {
                    Certainty::Maybe => tenant.successor(it).is_some_and(is_deletion),
                    is_stored => is_stored == Certainty::Yes,
                };
                if tenant.stores(version) < Certainty::Yes
                    && parent.is_some_and(|it| may_outlive(it) && it.place != *named)
                {
                    return Err(Stop::Unspecified("the history may have forgotten a move"));
                }
                pending.extend(parent.map(|parent| (parent, reach)));
            }
            for child in self.children(version)? {
                let has_text = child.is_append || child.cause == Some("move");
                if reach != Reach::WholeScroll && !has_text {
                    continue;
                }
                if tenant.stores(version) < Certainty::Yes && !reached.contains(&child.revision) {
                    return Err(Stop::Unspecified("the history may have forgotten a move"));
                }
                pending
                    .push((child, if reach == Reach::Earlier { Reach::SameText } else { reach }));
            }
        }
        Ok(reached.into_iter().map(|revision| tenant.change(revision)).collect())
    }

    /// The previous version of the same scroll.
    fn parent(&self, version: &Change) -> Result<Option<&'a Change>, Stop> {
        let tenant = self.tenant;
        if version.cause == Some("move") {
            return Ok(version.origin.map(|origin| tenant.change(origin)));
        }
        let mut earlier =
            tenant.changes_of(&version.place).filter(|it| it.revision < version.revision);
        let Some(restored) = version.reverts_to else {
            return Ok(earlier.next_back().filter(|it| it.content.is_some()));
        };
        // A restore within one scroll continues that scroll's last version.
        let mut earlier = earlier.rev().skip_while(|it| it.content.is_none()).peekable();
        let (last, mut first) = (earlier.peek().copied(), restored);
        for (examined, change) in earlier.enumerate() {
            if change.revision <= first {
                break;
            }
            if examined == REVERTED_MAX {
                return Err(Stop::Unspecified(
                    "the product may not know which scroll was restored",
                ));
            }
            if change.content.is_none() || change.cause == Some("move") {
                let is_known = tenant.stores(tenant.change(first)) == Certainty::Yes;
                let unknown =
                    Stop::Unspecified("the history may have dropped the restored version");
                return if is_known { Ok(Some(tenant.change(restored))) } else { Err(unknown) };
            }
            first = first.min(change.reverts_to.unwrap_or(first));
        }
        Ok(last)
    }

    /// The next version at the same place and the target of a move, if this one is their parent.
    fn children(&self, version: &Change) -> Result<Vec<&'a Change>, Stop> {
        let tenant = self.tenant;
        let mut later =
            tenant.changes_of(&version.place).filter(|it| it.revision > version.revision);
        let next = later.find(|it| it.content.is_some());
        let moved = tenant.changes.iter().filter(|it| it.origin == Some(version.revision));
        let mut children = Vec::new();
        for child in next.into_iter().chain(moved) {
            if self.parent(child)?.is_some_and(|parent| parent.revision == version.revision) {
                children.push(child);
            }
        }
        Ok(children)
    }
}
