//! Which earlier versions the history keeps: `docs/explanation/history.md`.
//!
//! The history drops versions in the order in which they were replaced. It keeps those that were
//! replaced after [`Retention::kept_after`], and has none that were replaced up to
//! [`Retention::dropped_until`]. In between, the product may choose. A
//! [full history](super::eviction) keeps protected deletions longer, and may drop the contents of
//! large versions earlier.

use std::collections::BTreeSet;

use super::eviction::{self, Charge, Class, Deletion, Limits};
use super::expiry::Span;
use super::{Change, Tenant, name_cost};
use crate::generate::setup::{Environment, Feature};
use crate::op::{Place, Revision};
use crate::shape::{Certainty, Shape};

const DEFAULT_S: u64 = 7 * 24 * 3_600;
/// Time after the end of the retention within which a version is deleted.
const DELAY_MS: u64 = 2 * 3_600_000;
/// The least budget of a tenant without a quota, in bytes.
const BUDGET_MIN: u64 = 64 << 20;
/// A version counts like a scroll, and this many bytes more unless it was deleted.
const OVERWRITE_COST: u64 = 64;
/// Size up to which a text has no parts.
const SHORT_BYTES_MAX: u64 = 4 << 10;
/// The least size of a part, in bytes. A version of more than twice this size is large.
const PART_BYTES_MIN: u64 = 32 << 10;
/// Bytes that each part counts in addition to its size.
const PART_COST: u64 = 64;
/// The number of shorter parts that generated uploads and appends leave in a version, at most.
const SHORT_PARTS_MAX: u64 = 32;

#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// The administrator's setting.
    pub seconds: Option<u64>,
    pub kept_after: Revision,
    pub dropped_until: Revision,
    /// The revision from which the product has called its history complete. This holds until the
    /// next write, or until the retention of a later version ends.
    pub promised_from: Option<Revision>,
    /// The same promise for the deletions after one revision, and up to another one.
    promised_deletions: Option<(Revision, Revision)>,
    /// One for each change.
    charges: Vec<Charge>,
    /// Whether the clocks of the product do not jump.
    has_exact_times: bool,
    /// Versions whose contents may have been too large to keep.
    too_large: BTreeSet<Revision>,
    erased: BTreeSet<Revision>,
}

impl Retention {
    pub(super) fn new(environment: &Environment) -> Self {
        Self { has_exact_times: environment.features.has(Feature::Times), ..Self::default() }
    }

    /// Allows the history to drop what exceeds its limits.
    fn limit_to(&mut self, limits: Limits) {
        let held = &mut self.charges[self.dropped_until as usize..];
        self.too_large.extend(eviction::evict(held, limits));
        while let Some(next) = self.charges.get(self.kept_after as usize)
            && (next.may_be_forgotten || self.kept_after < self.dropped_until)
        {
            self.kept_after += 1;
        }
    }

    /// Whether the retention of what the change after `revision` has replaced may end by this time.
    fn expires_by(&self, revision: Revision, until_ms: u64) -> bool {
        let made = self.charges.get(revision as usize);
        made.is_some_and(|it| it.made.start_ms + self.period_ms() <= until_ms)
    }

    fn period_ms(&self) -> u64 {
        self.seconds.unwrap_or(DEFAULT_S) * 1_000
    }
}

impl Tenant {
    /// Allows the history to drop the versions whose retention ends by this time.
    pub fn age_history(&mut self, until_ms: u64) {
        let retention = &mut self.retention;
        while retention.expires_by(retention.kept_after, until_ms) {
            retention.kept_after += 1;
        }
        let holds = |from| !retention.expires_by(from, until_ms);
        (retention.promised_from, retention.promised_deletions) = (
            retention.promised_from.filter(|from| holds(*from)),
            retention.promised_deletions.filter(|(from, _)| holds(*from)),
        );
        let period_ms = retention.period_ms();
        for charge in &mut retention.charges {
            charge.age(until_ms, period_ms);
        }
    }

    /// Holds the product to its word that an operation with these revisions can be undone.
    pub fn promise_undo(&mut self, undo_at: Revision, last: Revision) {
        let mut changes = self.changes.iter().take(last as usize).skip(undo_at as usize);
        if changes.all(|it| it.content.is_none() && it.cause.is_none()) {
            self.retention.promised_deletions = Some((undo_at, last));
        } else {
            self.promise_history_from(undo_at);
        }
    }

    /// Holds the product to its word that a restore to this revision finds all versions.
    pub fn promise_history_from(&mut self, revision: Revision) {
        self.retention.promised_from = Some(revision);
    }

    /// The revisions from which the product may call its history complete.
    pub(super) fn complete_from(&self) -> Shape {
        let Retention { kept_after, dropped_until, too_large, .. } = &self.retention;
        let ends = too_large.iter().filter_map(|version| self.successor(self.change(*version)));
        let latest = ends.map(|end| end.revision).fold(*kept_after, u64::max);
        Shape::Between(*dropped_until, latest)
    }

    /// Requires that an idle tenant has lost its expired versions.
    pub fn note_idle_time(&mut self, idle: Span) {
        if idle.end_ms < idle.start_ms + DELAY_MS {
            return;
        }
        let overdue_ms = self.retention.period_ms() + DELAY_MS;
        let mut changes = self.changes.iter().zip(&self.retention.charges);
        let last = changes.rfind(|(change, Charge { made, .. })| {
            made.end_ms + overdue_ms <= idle.end_ms && self.replaced_by(change).is_some()
        });
        let last = last.map_or(0, |(change, _)| change.revision);
        self.retention.dropped_until = self.retention.dropped_until.max(last);
    }

    fn history_limits(&self, used: u64, time: Span) -> Limits {
        let budget = self.quota.map_or(BUDGET_MIN, |quota| quota / 10 + quota.saturating_sub(used));
        let budget = budget.min(self.limits.history_bytes.unwrap_or(u64::MAX));
        let reserve = self.quota.map_or(budget / 22, |quota| (quota / 20).min(budget / 2));
        Limits { budget, reserve, now: self.retention.has_exact_times.then_some(time) }
    }

    /// Charges the versions that the last changes have replaced. `usages` has the tenant's usage
    /// after each of them.
    pub(super) fn retain_versions(&mut self, usages: &[u64], time: Span, is_folder: bool) {
        (self.retention.promised_from, self.retention.promised_deletions) = (None, None);
        let first = self.revision() + 1 - usages.len() as u64;
        for (revision, used) in (first..).zip(usages) {
            let (change, limits) = (self.change(revision), self.history_limits(*used, time));
            // A move's source is deleted in the same step.
            let is_target = change.cause == Some("move") && change.content.is_some();
            let added = self.charge(change, time, is_folder);
            self.retention.charges.push(added);
            if !is_target {
                self.retention.limit_to(limits);
            }
        }
    }

    fn charge(&self, change: &Change, made: Span, is_folder: bool) -> Charge {
        let mut added = Charge {
            made,
            large: 0,
            small: 0,
            of_parts: 0,
            deletion: None,
            may_be_forgotten: false,
            versions: Vec::new(),
        };
        let Some(old) = self.replaced_by(change) else { return added };
        let beginnings = self.beginnings(old);
        added.versions = beginnings.iter().chain([&old]).map(|it| it.revision).collect();
        added.of_parts = self.cost_of_parts(old);
        added.small = name_cost(&old.place);
        added.small += if change.content.is_some() { OVERWRITE_COST } else { 0 };
        if self.is_large(old) {
            added.large = old.size() + added.of_parts;
            // These bytes may remain when the rest is dropped.
            let rest = beginnings.into_iter().find(|it| !self.is_large(it));
            added.small += rest.map_or(0, |it| it.size() + self.cost_of_parts(it));
        } else {
            added.small += old.size() + added.of_parts;
        }
        if change.content.is_none() && !matches!(change.cause, Some("move" | "expiry")) {
            let earlier = self.changes_of(&old.place).rev();
            let earlier = earlier.skip_while(|it| it.revision > old.revision);
            let first = earlier.take_while(|it| it.content.is_some()).last().unwrap_or(old);
            let created = self.retention.charges[first.revision as usize - 1].made;
            added.deletion = Some(Deletion {
                class: Class::of(created, made, is_folder, &self.retention.charges),
                is_protected: self.retention.has_exact_times,
                complete_from: self.retention.kept_after,
            });
        }
        added
    }

    fn cost_of_parts(&self, version: &Change) -> u64 {
        let parts = version.size() / self.part_bytes() + SHORT_PARTS_MAX;
        if version.size() > SHORT_BYTES_MAX { parts * PART_COST } else { 0 }
    }

    fn part_bytes(&self) -> u64 {
        self.limits.part_bytes.unwrap_or(PART_BYTES_MIN)
    }

    fn is_large(&self, version: &Change) -> bool {
        version.size() > SHORT_BYTES_MAX.max(2 * self.part_bytes())
    }

    /// The earlier versions that a version begins with, newest first.
    fn beginnings(&self, old: &Change) -> Vec<&Change> {
        let is_beginning = |version: &&Change| {
            let contents = old.content.as_ref().zip(version.content.as_ref());
            contents.is_some_and(|(whole, part)| whole.bytes.starts_with(&part.bytes))
        };
        let earlier = self.changes_of(&old.place).rev().filter(|it| it.revision < old.revision);
        earlier.take_while(is_beginning).collect()
    }

    pub(super) fn erase(&mut self, versions: Vec<Revision>) {
        self.retention.erased.extend(versions);
    }

    fn is_erased(&self, version: &Change) -> bool {
        self.retention.erased.contains(&version.revision)
    }

    /// Whether the history has the whole state of the tenant at a revision.
    pub(super) fn covers(&self, revision: Revision) -> Certainty {
        if revision < self.retention.dropped_until {
            return Certainty::No;
        }
        let is_kept = revision >= self.retention.kept_after || self.is_promised(revision);
        Certainty::yes_or(is_kept, Certainty::Maybe)
    }

    fn is_promised(&self, revision: Revision) -> bool {
        self.retention.promised_from.is_some_and(|from| revision >= from)
    }

    /// Whether the history lists a change. A deletion goes with the version that it has deleted.
    pub(super) fn lists(&self, change: &Change) -> Certainty {
        let deleted = self.replaced_by(change).filter(|_| change.content.is_none());
        let version = deleted.unwrap_or(change);
        if self.is_erased(version) { Certainty::No } else { self.stores(version) }
    }

    /// Whether the history knows of a version, even if that is erased.
    pub(super) fn stores(&self, version: &Change) -> Certainty {
        let next = self.successor(version).filter(|next| !self.protects(next));
        next.map_or(Certainty::Yes, |next| self.covers(next.revision - 1))
    }

    /// Whether the history must have the version that a change has deleted.
    fn protects(&self, change: &Change) -> bool {
        let Retention { charges, promised_deletions, .. } = &self.retention;
        charges[change.revision as usize - 1].is_protected()
            || promised_deletions
                .is_some_and(|(from, last)| (from + 1..=last).contains(&change.revision))
    }

    /// Whether a restore of some places to a revision finds all versions, even if the history does
    /// not cover that revision. They must be unchanged, or be protected after their only change.
    pub(super) fn can_bring_back(&self, places: &[&Place], at: Revision) -> bool {
        let later = || self.changes.iter().zip(&self.retention.charges).skip(at as usize);
        let is_kept = |it: &Change| self.protects(it) || it.revision > self.retention.kept_after;
        let is_back = |place: &&Place| {
            let mut changes = self.changes_of(place).filter(|it| it.revision > at);
            changes.all(|it| self.protects(it))
        };
        let mut deletions = later().filter_map(|(_, charge)| charge.deletion.as_ref());
        deletions.any(|it| it.is_protected && it.complete_from <= at)
            && later().all(|(change, _)| change.content.is_some() || is_kept(change))
            && places.iter().all(is_back)
    }

    /// Whether the content of a version can be read.
    pub(super) fn has_content(&self, version: &Change) -> Certainty {
        self.lists(version).min(self.is_intact(version))
    }

    /// Whether a version has its content as long as the history covers it.
    pub(super) fn is_intact(&self, version: &Change) -> Certainty {
        if self.is_erased(version) {
            return Certainty::No;
        }
        let is_intact = !self.retention.too_large.contains(&version.revision)
            || self
                .successor(version)
                .is_some_and(|next| self.protects(next) || self.is_promised(next.revision - 1));
        Certainty::yes_or(is_intact, Certainty::Maybe)
    }
}
