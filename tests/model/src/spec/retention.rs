//! Which earlier versions the history keeps: `docs/explanation/history.md`.
//!
//! The history drops versions in the order in which they were replaced. It keeps those that were
//! replaced after [`Retention::kept_after`], and has none that were replaced up to
//! [`Retention::dropped_until`]. In between, the product may choose. It may also drop the
//! contents of versions that exceed their [share](super::shares) of a full history.

use std::collections::BTreeSet;

use super::expiry::Span;
use super::shares::{Kind, Shares, Sizes};
use super::{Change, Tenant, name_cost};
use crate::generate::setup::{Feature, Setup};
use crate::op::Revision;
use crate::shape::{Certainty, Shape};

const DEFAULT_S: u64 = 7 * 24 * 3_600;
/// Time after the end of the retention within which a version is deleted.
const DELAY_MS: u64 = 2 * 3_600_000;
/// Time for which a deletion of large scrolls can be undone, even if it takes most of the budget.
const UNDO_MS: u64 = 3_600_000;
/// The least budget of a tenant without a quota, in bytes.
const BUDGET_MIN: u64 = 64 << 20;
/// A version counts like a scroll, and this many bytes more unless it was deleted.
const OVERWRITE_COST: u64 = 64;
/// Size up to which a text can displace other versions even if it exceeds the budget.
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
    /// One for each change.
    charges: Vec<Charge>,
    /// Whether the clocks of the product do not jump.
    has_exact_times: bool,
    /// Versions whose contents may have been too large to keep.
    too_large: BTreeSet<Revision>,
    erased: BTreeSet<Revision>,
}

/// What a change adds to the history.
#[derive(Clone, Debug)]
struct Charge {
    made: Span,
    /// The most bytes that it can take from other versions.
    bytes: u64,
    /// The part of these bytes that dropping the content certainly frees.
    droppable: u64,
    /// The size of the replaced version, even if that is dropped immediately.
    size: u64,
    kind: Kind,
    is_deletion: bool,
    /// Whether the history may drop the change once it has dropped all older ones.
    may_be_forgotten: bool,
    /// The versions that lose their contents with the replaced one.
    versions: Vec<Revision>,
}

impl Retention {
    pub(super) fn new(setup: &Setup) -> Self {
        Self { has_exact_times: setup.features.has(Feature::Times), ..Self::default() }
    }

    /// Allows the history to drop what exceeds a budget.
    fn limit_to(&mut self, budget: u64, now_ms: u64) {
        let mut shares = Shares { budget, held: Sizes::default() };
        for charge in self.charges.iter().skip(self.dropped_until as usize) {
            shares.held.add(charge.kind, charge.size);
        }
        if !shares.is_filled_by(shares.held.total()) {
            return;
        }
        let (mut sizes, mut charged) = (Sizes::default(), Sizes::default());
        for charge in self.charges.iter_mut().rev() {
            sizes.add(charge.kind, charge.size);
            charged.add(charge.kind, charge.droppable);
            charged.add(Kind::Plain, charge.bytes - charge.droppable);
            let is_recent = self.has_exact_times && now_ms < charge.made.start_ms + UNDO_MS;
            if shares.may_drop(charge.kind, is_recent, sizes) {
                self.too_large.extend(charge.versions.drain(..));
            }
            if shares.may_forget(charge.is_deletion, charged) {
                charge.may_be_forgotten = true;
            }
        }
        while self.charges.get(self.kept_after as usize).is_some_and(|it| it.may_be_forgotten) {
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
    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Allows the history to drop the versions whose retention ends by this time.
    pub fn age_history(&mut self, until_ms: u64) {
        let retention = &mut self.retention;
        while retention.expires_by(retention.kept_after, until_ms) {
            retention.kept_after += 1;
        }
        retention.promised_from =
            retention.promised_from.filter(|from| !retention.expires_by(*from, until_ms));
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

    fn budget(&self, used: u64) -> u64 {
        let budget = self.quota.map_or(BUDGET_MIN, |quota| quota / 10 + quota.saturating_sub(used));
        budget.min(self.limits.history_bytes.unwrap_or(u64::MAX))
    }

    /// Charges the versions that the last changes have replaced. `usages` has the tenant's usage
    /// after each of them.
    pub(super) fn retain_versions(&mut self, usages: &[u64], time: Span) {
        self.retention.promised_from = None;
        let budgets: Vec<u64> = usages.iter().map(|used| self.budget(*used)).collect();
        let (Some(&least), Some(&most)) = (budgets.iter().min(), budgets.iter().max()) else {
            return;
        };
        let first = self.revision() + 1 - budgets.len() as u64;
        for (revision, budget) in (first..).zip(budgets) {
            let change = self.change(revision);
            let (bytes, too_large) = self.charge(change, least, most);
            let added = self.classify(change, bytes, time);
            self.retention.too_large.extend(too_large);
            self.retention.charges.push(added);
            self.retention.limit_to(budget, time.end_ms);
        }
    }

    fn classify(&self, change: &Change, bytes: u64, made: Span) -> Charge {
        let is_deletion = change.content.is_none();
        let mut added = Charge {
            made,
            bytes,
            droppable: 0,
            size: bytes,
            kind: Kind::Plain,
            is_deletion,
            may_be_forgotten: false,
            versions: Vec::new(),
        };
        let Some(old) = self.replaced_by(change) else { return added };
        let is_move = change.cause == Some("move");
        added.kind = match (self.is_large(old), is_deletion) {
            (true, true) if !is_move => Kind::LargeDeleted,
            (true, _) => Kind::LargeReplaced,
            (false, false) if old.size() > SHORT_BYTES_MAX => Kind::SmallReplaced,
            (false, _) => return added,
        };
        added.size = bytes.max(old.size() + self.cost_of_parts(old));
        if !change.is_append && !self.may_be_shared(old) && bytes >= added.size {
            added.droppable = old.size() + self.cost_of_parts(old);
        }
        let is_earlier = |it: &&Change| self.successor(it).is_some();
        let twins = self.sharing_with(old).filter(is_earlier).map(|it| it.revision);
        added.versions = twins.chain([old.revision]).collect();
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

    /// Whether another version may have the same stored bytes, which then count only once.
    fn may_be_shared(&self, version: &Change) -> bool {
        self.sharing_with(version).next().is_some()
    }

    fn sharing_with<'a>(&'a self, version: &'a Change) -> impl Iterator<Item = &'a Change> {
        fn start(version: &Change) -> Option<&[u8]> {
            version.content.as_ref()?.bytes.get(..SHORT_BYTES_MAX as usize)
        }
        self.changes
            .iter()
            .filter(move |it| it.revision != version.revision && start(it) == start(version))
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

    /// A version, and the versions that it begins with unless they fit into a sixteenth of the
    /// budget.
    fn lost_with(&self, old: &Change, budget: u64) -> Vec<Revision> {
        let lost = self.beginnings(old).into_iter().filter(|version| version.size() > budget / 16);
        lost.map(|version| version.revision).chain([old.revision]).collect()
    }

    /// The charge of a change while the budget is between `least` and `most`, and the versions that
    /// may be lost with it.
    ///
    /// A text that exceeds the budget by itself is dropped at once, and small versions stay. If its
    /// bytes are shared, it may exceed the budget later, and then goes first only if it is large.
    fn charge(&self, change: &Change, least: u64, most: u64) -> (u64, Vec<Revision>) {
        let Some(old) = self.replaced_by(change) else { return (0, Vec::new()) };
        let overhead =
            name_cost(&old.place) + if change.content.is_some() { OVERWRITE_COST } else { 0 };
        let of_parts = self.cost_of_parts(old);
        let cost = overhead + old.size() + of_parts;
        if cost <= least - least / 16 {
            return (cost, Vec::new());
        }
        // A restore in several steps raises the budget for a while.
        let has_restored = || self.changes.iter().any(|it| it.cause == Some("restore"));
        let may_be_raised = self.limits.atomic_scrolls.is_some()
            || (self.limits.step_work.is_some() && has_restored());
        // Scrolls that expire together make room for each other.
        let most = if change.cause == Some("expiry") { self.budget(0) } else { most };
        let is_dropped = cost - of_parts > most
            && old.size() > SHORT_BYTES_MAX
            && (self.is_large(old) || !self.may_be_shared(old))
            && !change.is_append
            && !may_be_raised;
        let kept = self.beginnings(old).into_iter().map(Change::size).find(|size| *size <= most);
        let kept = kept.map_or(0, |size| size + of_parts);
        (if is_dropped { overhead + kept } else { cost }, self.lost_with(old, least))
    }

    pub(super) fn erase(&mut self, versions: Vec<Revision>) {
        self.retention.erased.extend(versions);
    }

    pub(super) fn is_erased(&self, version: &Change) -> bool {
        self.retention.erased.contains(&version.revision)
    }

    pub fn has_erased_versions(&self) -> bool {
        !self.retention.erased.is_empty()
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
        self.successor(version).map_or(Certainty::Yes, |next| self.covers(next.revision - 1))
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
            || self.successor(version).is_some_and(|next| self.is_promised(next.revision - 1));
        Certainty::yes_or(is_intact, Certainty::Maybe)
    }
}
