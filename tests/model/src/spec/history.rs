//! The earlier versions of one scroll: "Earlier versions" in `docs/reference/api.md`, and "Move and
//! copy" in `docs/how-to/folders.md`.

use std::collections::BTreeMap;

use super::{Answer, Call, Change, Stop};
use crate::op::{Access, Lifetime, Moment, Place, Revision, Verb};
use crate::shape::{Certainty, Order, Shape, fields};

impl<'a> Call<'a> {
    pub(super) fn history(&mut self, place: &Place) -> Answer {
        self.stop_if(!self.key.may_read(place), 403)?;
        let entries = self.lineage(place).into_iter().rev().map(|(revision, is_listed)| {
            (is_listed, self.history_entry(self.tenant.change(revision), place))
        });
        Ok(fields! { "results": Shape::Set(entries.collect(), Order::FallingRevisions) })
    }

    fn history_entry(&self, change: &Change, asked: &Place) -> Shape {
        let op = match change.content {
            None => "delete",
            Some(_) if change.is_append => "append",
            Some(_) => "write",
        };
        let elsewhere = Some(&change.place).filter(|place| *place != asked);
        let origin = self.origin(change).map(|origin| {
            let Place { phext, address } = &origin.place;
            fields! {
                "p": *phext,
                "coordinate": address,
                "c": address,
                "revision": origin.revision,
            }
        });
        let is_dropped = change.content.is_some() && self.tenant.is_intact(change) < Certainty::Yes;
        let fields = fields! {
            "revision": change.revision,
            "op": op,
            "hash": change.hash(false),
            "dropped": if is_dropped { Shape::Any } else { Shape::null() },
            "bytes": change.size(),
            "media_type": change.media_type(),
            "modified": change.modified.as_str(),
            "cause": change.cause,
            "key_id": self.tenant.key_id(change),
            "p": elsewhere.map(|place| place.phext),
            "coordinate": elsewhere.map(|place| &place.address),
            "c": elsewhere.map(|place| &place.address),
            "origin": origin,
        };
        fields.and(change.attributes())
    }

    /// A key does not learn of addresses outside its scope.
    fn origin(&self, change: &Change) -> Option<&'a Change> {
        Some(self.tenant.change(change.origin?)).filter(|it| self.key.may_read(&it.place))
    }

    /// The changes of a place, and those of the places from which its scrolls were moved, each with
    /// whether `history` lists it.
    fn lineage(&self, place: &Place) -> BTreeMap<Revision, Certainty> {
        let tenant = self.tenant;
        let mut found: BTreeMap<Revision, Certainty> = BTreeMap::new();
        let mut sources = vec![(place, Revision::MAX, Certainty::Yes)];
        while let Some((source, until, is_reached)) = sources.pop() {
            for change in tenant.changes_of(source).filter(|change| change.revision <= until) {
                let is_listed = is_reached.min(tenant.lists(change));
                let known = found.entry(change.revision).or_insert(Certainty::No);
                if is_listed <= *known {
                    continue;
                }
                *known = is_listed;
                if let Some(origin) = self.origin(change).filter(|_| change.cause == Some("move")) {
                    let is_reached = is_listed.min(tenant.lists(origin));
                    sources.push((&origin.place, origin.revision, is_reached));
                }
            }
        }
        // A text that the place had itself at such a revision takes precedence, unless that text is
        // the one that was moved away.
        for (revision, is_listed) in &mut found {
            let change = tenant.change(*revision);
            if let Some(own) = tenant.version_at(place, *revision)
                && change.place != *place
                && (change.cause, change.origin) != (Some("move"), Some(own.revision))
            {
                let is_hidden = tenant.lists(own) == Certainty::Yes;
                *is_listed =
                    (*is_listed).min(if is_hidden { Certainty::No } else { Certainty::Maybe });
            }
        }
        found
    }

    /// The version that a place had at a moment. A version from before a move is found by its exact
    /// revision.
    pub(super) fn find_version(
        &mut self,
        place: &Place,
        at: Moment,
        follows_moves: bool,
    ) -> Result<Option<&'a Change>, Stop> {
        let (tenant, revision) = (self.tenant, self.tenant.resolve(at)?);
        let own = tenant.version_at(place, revision);
        let is_exact = follows_moves && at == Moment::Revision(revision);
        let is_listed = is_exact.then(|| self.lineage(place).get(&revision).copied()).flatten();
        let is_listed = is_listed.unwrap_or(Certainty::No);
        let moved = (is_listed > Certainty::No).then(|| tenant.change(revision));
        let moved = moved.filter(|it| it.place != *place && it.content.is_some());
        match (own, moved) {
            (Some(own), Some(_)) if tenant.has_content(own) < Certainty::Yes => {
                Err(Stop::Unspecified("either of two versions may be found"))
            }
            (Some(version), _) | (None, Some(version)) => {
                self.may_refuse_if(own.is_none() && is_listed == Certainty::Maybe, 404);
                self.may_refuse_if(own.is_none() && is_listed == Certainty::Maybe, 410);
                self.require(tenant.has_content(version));
                Ok(Some(version))
            }
            (None, None) => {
                self.may_refuse_if(tenant.covers(revision) < Certainty::Yes, 410);
                Ok(None)
            }
        }
    }

    /// Writes an earlier text as a new version, with its attributes and without its deadline.
    pub(super) fn restore(
        &mut self,
        place: &Place,
        at: Moment,
        lifetime: Lifetime,
        condition: &[Revision],
    ) -> Answer {
        self.stop_if(!self.key.may_read(place), 403)?;
        self.refuse_if(!self.key.may_write(place), 403);
        let version = self.find_version(place, at, true)?;
        let reverts_to = version.filter(|it| it.place == *place).map(|it| it.revision);
        let content = version.and_then(|it| it.content.clone());
        let Some(mut content) = content else {
            return self.stop_if(true, 404).map(|()| Shape::Any);
        };
        content.attributes.executable.get_or_insert(false);
        let (place, verb) = (place.clone(), Verb::Write(content, lifetime));
        let answer = self.change_one(&Access { place, verb, condition: condition.to_vec() });
        if let Some(change) = self.effect.changes.last_mut() {
            change.reverts_to = reverts_to;
        }
        answer
    }

    /// The revision at which a read of many scrolls takes place. Such a read shows the whole state
    /// or fails.
    pub(super) fn state_at(&mut self, at: Option<Moment>) -> Result<Revision, Stop> {
        let revision = at.map_or(Ok(self.tenant.revision()), |at| self.tenant.resolve(at))?;
        self.require(self.tenant.covers(revision));
        Ok(revision)
    }

    pub(super) fn require_content(&mut self, version: &Change) {
        self.require(self.tenant.has_content(version));
    }

    /// What the history has dropped gets 410, and never a wrong answer.
    fn require(&mut self, is_kept: Certainty) {
        self.may_refuse_if(is_kept == Certainty::Maybe, 410);
        self.refuse_if(is_kept == Certainty::No, 410);
    }
}
