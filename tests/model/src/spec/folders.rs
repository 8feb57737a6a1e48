//! Moves, copies, deletions and restores of many scrolls: `docs/how-to/folders.md`.

use std::collections::BTreeMap;

use super::authors::Merged;
use super::expiry::Deadline;
use super::lists::kind_of_change;
use super::names::{self, Address, Pattern};
use super::{Answer, Call, Change, Effect, Stop};
use crate::op::{Attributes, Content, FolderChange, Moment, Place, Revision, Selection, Transfer};
use crate::shape::{Certainty, Order, Shape, fields};

/// Changes that a dry run lists in every API.
const PREVIEW_MAX: usize = 20;

/// What an operation is to do.
#[derive(Default)]
struct Plan<'a> {
    /// Each place with the version whose content and deadline it gets; `None` deletes its scroll.
    items: Vec<(Place, Option<&'a Change>)>,
    skipped: u64,
    /// The scrolls in which an author's changes remain.
    kept: Vec<Shape>,
    /// Whether the history has forgotten some of these changes, unless it surely has them.
    forgets: Option<Certainty>,
    /// The places that get a version from before a move, each with that move.
    carried: BTreeMap<Place, Revision>,
    /// The deadlines and merged texts that an undo gives to places, instead of their versions'.
    undone: BTreeMap<Place, (Option<Deadline>, Option<Merged>)>,
    /// The scrolls that an undo skips, or leaves to expire.
    missed: BTreeMap<Place, Certainty>,
}

impl<'a> Call<'a> {
    /// Changes all scrolls or none.
    pub(super) fn change_folder(&mut self, change: &FolderChange, is_dry_run: bool) -> Answer {
        let (Plan { items, skipped, kept, forgets, carried, mut undone, missed }, cause) =
            match change {
                FolderChange::Transfer(it) => {
                    (self.plan_transfer(it)?, Some(if it.is_move { "move" } else { "copy" }))
                }
                FolderChange::Delete { phext, pattern } => {
                    let selection = Selection { phext: Some(phext), pattern: pattern.clone() };
                    (self.plan_deletion(&selection)?, None)
                }
                FolderChange::Restore { selection, at, until, by, skips_lost } => (
                    self.plan_restore(selection, (*at, *until), *by, *skips_lost)?,
                    Some("restore"),
                ),
            };
        // The pattern may be entirely outside the scope.
        self.may_refuse_if(items.is_empty() && self.key.is_scoped(), 403);
        let (mut kinds, mut preview, mut bytes, mut growth) = (Vec::new(), Vec::new(), 0, 0);
        for (place, version) in &items {
            let (before, used) = (self.tenant.current(place), self.used);
            let source = version.filter(|_| cause != Some("restore"));
            let mut content = version.and_then(|version| version.content.clone());
            let revision = version.map(|it| it.revision);
            let (deadline, merged) =
                undone.remove(place).unwrap_or((version.and_then(|it| it.deadline), None));
            if let Some(((text, _), old)) = merged.as_ref().zip(content.as_mut()) {
                let attributes = Attributes { mtime_ms: None, ..old.attributes };
                *old = Content { attributes, ..Content::text(text) };
            }
            bytes += content.as_ref().map_or(before.map_or(0, Change::size), Content::size);
            let (origin, reverts_to) = match carried.get(place) {
                None if source.is_none() => (None, revision),
                moved_at => (revision, moved_at.copied()),
            };
            let folders = source.and_then(|it| self.folders(change, &it.place, place));
            self.push(Change {
                folders: folders.clone(),
                has_hash: source.is_some_and(|it| it.has_hash),
                cause,
                origin,
                reverts_to,
                deadline,
                undone: merged.map_or_default(|(_, undone)| undone),
                ..self.new_change(place, content)
            });
            if let Some(source) = source.filter(|_| cause == Some("move")) {
                self.push(Change { cause, folders, ..self.new_change(&source.place, None) });
            }
            let kind = kind_of_change(before, *version);
            kinds.push(kind);
            growth += self.used.saturating_sub(used);
            let from = source.map(|source| &source.place.address);
            let listed = fields! {
                "coordinate": &place.address,
                "c": &place.address,
                "p": place.phext,
                "change": kind,
                "from": from,
            };
            preview.push((Certainty::yes_or(items.len() <= PREVIEW_MAX, Certainty::Maybe), listed));
        }
        let (mut links, mut skipped) = (Shape::null(), Shape::from(skipped));
        if let FolderChange::Transfer(Transfer { updates_links: true, phext, .. }) = change {
            links = self.update_links(phext, &items)?;
            skipped = self.unreadable_notes(phext, &items);
        }
        let is_forbidden = self.effect.changes.iter().any(|it| !self.key.may_write(&it.place));
        self.refuse_if(is_forbidden, 403);
        self.check_quota(growth, cause == Some("restore"));
        self.effect.is_accepted = true;
        if is_dry_run {
            self.effect = Effect::default();
        } else {
            preview.clear();
        }
        let count = |kind| kinds.iter().filter(|it| **it == kind).count();
        let total = kept.len();
        let is_listed = Certainty::yes_or(total <= PREVIEW_MAX, Certainty::Maybe);
        let kept = Shape::Set(kept.into_iter().map(|it| (is_listed, it)).collect(), Order::Any);
        let kept = if total > 0 {
            fields! { "total": total, "scrolls": kept }
        } else {
            Shape::null()
        };
        let is_incomplete = forgets.unwrap_or(Certainty::No);
        Ok(fields! {
            "may_be_incomplete": Shape::from(true).when(is_incomplete, Shape::null()),
            "kept": if forgets.is_some() { Shape::OneOf(vec![kept, Shape::null()]) } else { kept },
            "missed": missed_shape(missed),
            "done": true,
            "dry_run": is_dry_run,
            "changes": Shape::Set(preview, Order::Any),
            "scrolls": items.len(),
            "created": count("created"),
            "replaced": count("replaced"),
            "deleted": count("deleted"),
            "skipped": skipped,
            "bytes": bytes,
            "links": links,
            "undo_at": self.tenant.revision(),
            "revision": self.revision(),
        })
    }

    /// The folders that a scroll's move records: both in one phext, and wholly writable by the key.
    fn folders(
        &self,
        change: &FolderChange,
        source: &Place,
        target: &Place,
    ) -> Option<[String; 2]> {
        let FolderChange::Transfer(transfer) = change else { return None };
        let from = Prefix::parse(&transfer.from).ok()?.name;
        let rest = source.address.name().strip_prefix(from)?.strip_prefix('/')?;
        let to = target.address.name().strip_suffix(rest).filter(|to| !to.is_empty())?;
        let folders = [format!("{from}/"), to.to_owned()];
        let is_within =
            transfer.is_move && source.phext == target.phext && source.address.is_path();
        (is_within && self.key.covers(source.phext, &folders, true)).then_some(folders)
    }

    /// In several steps, a move or copy needs room for its largest intermediate state, and a
    /// restore for its result. `growth` is the sum over the scrolls that need more space.
    fn check_quota(&mut self, growth: u64, is_restore: bool) {
        let tenant = self.tenant;
        self.refuse_if(self.exceeds_quota(tenant.used, self.used), 507);
        let peak = if is_restore { self.used } else { tenant.used + growth };
        let is_over = growth > 0 && tenant.quota.is_some_and(|quota| peak > quota);
        self.may_refuse_if(is_over && tenant.limits.atomic_scrolls.is_some(), 507);
    }

    /// No operation changes both paths and coordinates by a text that can mean either.
    fn check_kinds<'p>(&mut self, pattern: &str, places: impl Iterator<Item = &'p Place>) {
        let kinds: Vec<bool> = places.map(|place| place.address.is_path()).collect();
        let has_both = kinds.contains(&true) && kinds.contains(&false);
        self.refuse_if(has_both && !matches!(pattern, "*" | "/"), 409);
    }

    fn plan_deletion(&mut self, selection: &Selection) -> Result<Plan<'a>, Stop> {
        let mut places = self.select(selection)?;
        places.retain(|place| self.tenant.current(place).is_some());
        self.check_kinds(&selection.pattern, places.iter().copied());
        Ok(Plan {
            items: places.into_iter().map(|it| (it.clone(), None)).collect(),
            ..Plan::default()
        })
    }

    /// Writes the scrolls whose contents, attributes or deadlines differ, and deletes those that
    /// did not exist.
    fn plan_restore(
        &mut self,
        selection: &Selection,
        (at, until): (Moment, Option<Moment>),
        by: Option<usize>,
        skips_lost: bool,
    ) -> Result<Plan<'a>, Stop> {
        let tenant = self.tenant;
        let at = if until.is_none() {
            self.start_of_restore(selection, at, by.is_some(), skips_lost)?
        } else {
            self.state_at(Some(at))?
        };
        let until = until.map(|until| self.end_of_period(at, until)).transpose()?;
        let author =
            by.map(|key| self.author(key, selection, (at, until.unwrap_or(Revision::MAX))));
        let (author, until) = (author.transpose()?, until.filter(|_| by.is_none()));
        let (mut plan, mut existing) = (Plan::default(), Vec::new());
        let may_forget = by.is_some() && tenant.covers(at) < Certainty::Yes;
        plan.forgets = may_forget
            .then(|| Certainty::yes_or(tenant.covers(at) == Certainty::No, Certainty::Maybe));
        for place in self.select(selection)? {
            let (mut then, now) = (tenant.version_at(place, at), tenant.current(place));
            existing.extend(then.or(now).map(|_| place));
            let (mut deadline, mut merged) = (then.and_then(|version| version.deadline), None);
            if let Some(author) = &author {
                let work = self.work_of(author, place)?;
                plan.kept.extend(work.kept.map(|reason| {
                    fields! { "p": place.phext, "coordinate": &place.address, "reason": reason }
                }));
                let Some([before, _]) = work.undone else { continue };
                let last = tenant.changes_of(place).next_back();
                if may_forget && !last.is_some_and(|it| author.has_key_of(it)) {
                    return Err(Stop::Unspecified("the history may have forgotten the change"));
                }
                (then, deadline, merged) = (before, work.deadline, work.merged);
                plan.carried.extend(work.moved_at.map(|revision| (place.clone(), revision)));
            }
            let last = tenant.changes_of(place).next_back();
            let later = until.zip(last).filter(|(until, last)| last.revision > *until);
            if let Some((until, last)) = later {
                let revision = |version: Option<&Change>| version.map(|it| it.revision);
                if revision(tenant.version_at(place, until)) == revision(then) {
                    continue;
                }
                self.refuse_if(last.cause != Some("restore"), 409);
            }
            let attributes = |it: Option<&Change>| Some(it?.content.as_ref()?.attributes);
            let is_same = match self.differ(then, now) {
                _ if merged.is_some() || attributes(then) != attributes(now) => false,
                Certainty::No => self.are_equal([deadline, now.and_then(|it| it.deadline)])?,
                Certainty::Maybe => return Err(Stop::Unspecified("a lost text may be the same")),
                Certainty::Yes => false,
            };
            if is_same {
                continue;
            }
            if later.is_some() {
                self.refuse_if(true, 409);
                continue;
            }
            // An expired lock must not come back.
            let is_intact = then.map_or(Certainty::Yes, |version| tenant.is_intact(version));
            if self.has_passed(deadline)? || (skips_lost && is_intact == Certainty::No) {
                plan.skipped += 1;
                plan.missed.extend(by.map(|_| (place.clone(), Certainty::Yes)));
                continue;
            }
            if skips_lost && is_intact == Certainty::Maybe {
                return Err(Stop::Unspecified("a text may be lost"));
            }
            then.inspect(|version| self.require_content(version));
            plan.items.push((place.clone(), then));
            plan.undone.insert(place.clone(), (deadline, merged));
        }
        if let Some(author) = author {
            for place in self.select(selection)? {
                let last = tenant.changes_of(place).next_back();
                let expires = match (plan.undone.get(place), tenant.current(place)) {
                    (Some((deadline, _)), _) => deadline.is_some(),
                    (None, Some(now)) => now.deadline.is_some(),
                    (None, None) => last.is_some_and(|it| {
                        it.cause == Some("expiry") && (it.revision > at || may_forget)
                    }),
                };
                if expires {
                    let is_listed =
                        if may_forget { Certainty::Maybe } else { author.lists_expiring() };
                    plan.missed.entry(place.clone()).or_insert(is_listed);
                }
            }
        }
        self.check_kinds(&selection.pattern, existing.into_iter());
        Ok(plan)
    }

    /// The `at` of a restore, which may succeed even if the history does not cover it.
    fn start_of_restore(
        &mut self,
        selection: &Selection,
        at: Moment,
        has_author: bool,
        skips_lost: bool,
    ) -> Result<Revision, Stop> {
        let (tenant, revision) = (self.tenant, self.tenant.resolve(at)?);
        let is_known = tenant.covers(revision) == Certainty::Yes
            || (matches!(at, Moment::Revision(1..))
                && !has_author
                && tenant.can_bring_back(&self.select(selection)?, revision));
        if skips_lost && !is_known {
            return Err(Stop::Unspecified("a text may be lost"));
        }
        self.may_refuse_if(!is_known, 410);
        Ok(revision)
    }

    /// The `until` of a restore, which must not precede `at`.
    fn end_of_period(&mut self, at: Revision, until: Moment) -> Result<Revision, Stop> {
        let until = self.tenant.resolve(until)?;
        self.may_refuse_if(until < at && self.key.is_scoped(), 403);
        self.stop_if(until < at, 400).map(|()| until)
    }

    fn plan_transfer(&mut self, transfer: &Transfer) -> Result<Plan<'a>, Stop> {
        let (tenant, key) = (self.tenant, self.key);
        let pattern = Pattern::parse_prefix(&transfer.from)?;
        let (from, mut to) = (Prefix::parse(&transfer.from)?, Prefix::parse(&transfer.to)?);
        let visible = |phext| {
            tenant.scrolls().filter(move |it| it.place.phext == phext && key.may_read(&it.place))
        };
        let sources: Vec<&Change> =
            visible(transfer.phext).filter(|it| pattern.selects(&it.place.address)).collect();
        self.check_kinds(&transfer.from, sources.iter().map(|source| &source.place));
        self.refuse_if(sources.is_empty(), 404);
        self.may_refuse_if(sources.is_empty(), 400);

        // A single scroll goes into its target if that is a folder and not a scroll.
        let targets = || visible(transfer.to_phext).map(|scroll| &scroll.place.address);
        let is_below = |address: &Address| {
            address.is_path()
                && address.name().strip_prefix(to.name).is_some_and(|it| it.starts_with('/'))
        };
        if matches!(sources[..], [only] if only.place.address.name() == from.name)
            && (to.is_path == Some(true)
                || (to.is_path.is_none() && !names::is_full_coordinate(to.name)))
            && !to.is_folder
            && !targets().any(|address| address.is_path() && address.name() == to.name)
            && targets().any(is_below)
        {
            (to.is_folder, to.is_path) = (true, Some(true));
        }

        let mut plan = Plan::default();
        for source in sources {
            let Some(address) = rename(&source.place.address, from, to)? else {
                self.refuse_if(true, 400);
                continue;
            };
            let is_source = transfer.phext == transfer.to_phext && pattern.selects(&address);
            self.refuse_if(is_source, 400);
            self.refuse_if(source.media_type().is_some() && address.numbers().is_some(), 400);
            let target = Place { phext: transfer.to_phext, address };
            let exists = key.may_read(&target) && tenant.current(&target).is_some();
            self.refuse_if(exists && !transfer.overwrites, 409);
            plan.items.push((target, Some(source)));
        }
        Ok(plan)
    }
}

/// The `from` or `to` of a move or copy.
#[derive(Clone, Copy)]
struct Prefix<'a> {
    /// Empty for the whole phext.
    name: &'a str,
    is_folder: bool,
    /// Whether `./` makes it a path, or `;` a coordinate.
    is_path: Option<bool>,
}

impl<'a> Prefix<'a> {
    fn parse(text: &'a str) -> Result<Self, Stop> {
        Pattern::parse_prefix(text)?;
        let marked = text.strip_prefix("./").map(|name| (name, true));
        let marked = marked.or_else(|| Some((text.strip_suffix(';')?, false)));
        let (text, is_path) = (marked.map_or(text, |it| it.0), marked.map(|it| it.1));
        let name = text.trim_end_matches('/');
        if is_path != Some(true)
            && names::is_like_coordinate(name)
            && !names::is_full_coordinate(name)
        {
            return Err(Stop::Unspecified("the prefix is an abbreviated coordinate"));
        }
        Ok(Self { name, is_folder: text.ends_with('/'), is_path })
    }
}

/// The new address of a source, in which `to` replaces `from`; `None` if it is malformed.
fn rename(source: &Address, from: Prefix<'_>, to: Prefix<'_>) -> Result<Option<Address>, Stop> {
    let rest = match source.name().strip_prefix(from.name) {
        Some(name) if from.name.is_empty() => format!("/{name}"),
        Some(rest) if !from.is_folder || rest.starts_with('/') => rest.to_owned(),
        None if !from.is_folder => return Ok(None),
        _ => return Err(Stop::Unspecified("the folder is an abbreviated coordinate")),
    };
    // As with `mv`, a source that goes into a folder keeps its last word.
    let keeps_word = to.is_folder && !from.is_folder;
    let word = from.name.rsplit('/').next().filter(|_| keeps_word).map(|word| format!("/{word}"));
    let name = format!("{}{}{rest}", to.name, word.unwrap_or_default());
    let name = name.trim_start_matches('/').to_owned();
    // Only a scroll that `from` names can turn from a path into a coordinate, or back.
    let is_path = if !rest.is_empty() || (keeps_word && source.is_path()) {
        source.is_path()
    } else if to.is_path == Some(true) {
        true
    } else if names::is_full_coordinate(&name) {
        false
    } else if names::may_need_mark(&name) {
        return Err(Stop::Unspecified("the target may be a mistyped coordinate"));
    } else {
        true
    };
    let is_valid =
        if is_path { names::is_valid_path(&name) } else { names::is_full_coordinate(&name) };
    let target = if is_path { Address::Path(name) } else { Address::Coordinate(name) };
    Ok((is_valid && to.is_path.is_none_or(|wanted| wanted == is_path)).then_some(target))
}

/// The member `missed` of a report, which is absent if it would be empty.
fn missed_shape(missed: BTreeMap<Place, Certainty>) -> Shape {
    let is_present = missed.values().copied().max().unwrap_or(Certainty::No);
    let listed = missed.into_iter().map(|(place, certainty)| {
        (certainty, fields! { "p": place.phext, "coordinate": &place.address })
    });
    Shape::Set(listed.collect(), Order::Any).when(is_present, Shape::null())
}
