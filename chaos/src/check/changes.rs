//! Rule 10: a watcher receives changes in the order of their revisions, and misses only those that
//! had been replaced.
//!
//! A watcher that receives a revision has passed all lower revisions. If it did not receive one of
//! them, a later write to the same scroll must have taken effect by then ([`Effects`]). Nothing
//! replaces the last change of a scroll, so in the end a watcher has the final state of every
//! scroll.

use std::collections::{BTreeMap, HashMap};

use super::index::{Index, Position, Scroll};
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Checks all watchers.
pub fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    let mut watchers = BTreeMap::<u32, Watcher<'_>>::new();
    for operation in index.history.iter().filter(|operation| operation.action.is_watching()) {
        let watcher = watchers.entry(operation.client).or_insert_with(|| Watcher::new(operation));
        watcher.receive(index, operation, violations);
    }
    let effects = Effects::by_tenant(index);
    let none = Effects::default();
    let mut reached = BTreeMap::new();
    for watcher in watchers.values() {
        let tenant = watcher.tenant;
        let effects = effects.get(tenant).unwrap_or(&none);
        let scrolls = index.scrolls.range((tenant, "")..).take_while(|(key, _)| key.0 == tenant);
        for ((_, name), scroll) in scrolls {
            let missing = watcher.missing_change(index, effects, name, scroll);
            violations.extend(missing.or_else(|| watcher.missing_deletion(index, name, scroll)));
        }
        // Later watchers of a tenant have higher numbers.
        reached.insert(tenant, watcher.reached());
    }
    let last = |tenant| effects.get(tenant).map_or(0, Effects::last_revision);
    let unwatched = reached.into_iter().filter(|&(tenant, reached)| last(tenant) > reached);
    violations.extend(unwatched.map(|(tenant, revision)| {
        Violation::inconclusive(format!(
            "the watcher of {tenant} got no further than revision {revision}, so missing changes \
             cannot be found"
        ))
    }));
}

/// The earliest time at which each revision of a tenant can have taken effect, in order. Writes
/// take effect in the order of their revisions, so a revision cannot take effect before all writes
/// up to it have been sent.
#[derive(Default)]
struct Effects(Vec<(u64, u64)>);

impl Effects {
    fn by_tenant<'a>(index: &Index<'a>) -> HashMap<&'a str, Self> {
        let mut by_tenant = HashMap::<&str, Self>::new();
        for (&(tenant, revision), &at) in &index.owners {
            let sent_us = index.history[at].invoked_us;
            by_tenant.entry(tenant).or_default().0.push((revision, sent_us));
        }
        for Self(effects) in by_tenant.values_mut() {
            effects.sort_unstable();
            let mut latest_us = 0;
            for (_, sent_us) in effects {
                latest_us = latest_us.max(*sent_us);
                *sent_us = latest_us;
            }
        }
        by_tenant
    }

    /// The earliest time at which the write with this revision can have taken effect.
    fn earliest_us(&self, revision: u64) -> u64 {
        let found = self.0.binary_search_by_key(&revision, |effect| effect.0);
        found.map_or(0, |found| self.0[found].1)
    }

    fn last_revision(&self) -> u64 {
        self.0.last().map_or(0, |effect| effect.0)
    }
}

/// A watcher, and what it received.
struct Watcher<'a> {
    client: u32,
    tenant: &'a str,
    /// The revisions that the watcher reached, in order, each with its time.
    steps: Vec<(u64, u64)>,
    /// The changes of each scroll, by revision.
    changes: HashMap<&'a str, BTreeMap<u64, Change>>,
    /// When the watcher sent the last request that brought it fully up to date.
    complete_since_us: u64,
}

#[derive(Clone, Copy)]
struct Change {
    received_us: u64,
    deleted: bool,
}

impl<'a> Watcher<'a> {
    fn new(first: &'a Operation) -> Self {
        Self {
            client: first.client,
            tenant: &first.tenant,
            steps: Vec::new(),
            changes: HashMap::new(),
            complete_since_us: 0,
        }
    }

    fn reached(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.0)
    }

    fn receive(
        &mut self,
        index: &Index<'_>,
        operation: &'a Operation,
        violations: &mut Vec<Violation>,
    ) {
        let Some(revision) = index.shown(operation) else { return };
        let before = self.reached();
        let received_us = operation.returned_us.unwrap_or(operation.invoked_us);
        let is_change = operation.action == Action::Event;
        if revision < before || (is_change && revision == before) {
            let (client, tenant) = (self.client, self.tenant);
            violations.push(violation!(
                R2,
                "watcher {client} of {tenant} received revision {revision} after {before}"
            ));
        }
        self.steps.push((revision.max(before), received_us));
        if is_change {
            let deleted = matches!(operation.outcome, Outcome::Changed { deleted: true, .. });
            let changes = self.changes.entry(&operation.scroll).or_default();
            changes.insert(revision, Change { received_us, deleted });
            violations.extend(wrong_change(index, operation, revision, deleted));
        } else {
            self.complete_since_us = operation.invoked_us;
        }
    }

    /// When the watcher had passed a revision.
    fn passed_us(&self, revision: u64) -> u64 {
        let step = self.steps.partition_point(|&(reached, _)| reached < revision);
        self.steps.get(step).map_or(u64::MAX, |step| step.1)
    }

    /// Finds a change that the watcher passed although nothing had replaced it.
    fn missing_change(
        &self,
        index: &Index<'_>,
        effects: &Effects,
        name: &str,
        scroll: &Scroll,
    ) -> Option<Violation> {
        let reached = self.reached();
        // The earliest time at which a later write can have taken effect.
        let mut later_us = u64::MAX;
        for &(revision, at) in scroll.writes.iter().rev() {
            // Parts of batches of unknown outcome do not have an exact revision.
            let is_exact = index.revisions[at].is_some();
            let is_passed = is_exact && revision <= reached;
            if is_passed && self.lacks(name, revision, index.history[at].action == Action::Delete) {
                let passed_us = self.passed_us(revision);
                if later_us > passed_us && !may_be_replaced(index, scroll, at, passed_us) {
                    let (client, change) = (self.client, index.describe(at));
                    return Some(violation!(
                        R1,
                        "watcher {client} did not receive {change}, revision {revision}"
                    ));
                }
            }
            let sent_us = index.history[at].invoked_us;
            later_us = later_us.min(if is_exact { effects.earliest_us(revision) } else { sent_us });
        }
        None
    }

    /// Whether the watcher did not receive a change. It may miss the deletion of a scroll that it
    /// never received.
    fn lacks(&self, scroll: &str, revision: u64, deleted: bool) -> bool {
        let Some(changes) = self.changes.get(scroll) else { return !deleted };
        let before = changes.range(..revision).next_back();
        let exists = before.is_some_and(|(_, change)| !change.deleted);
        !changes.contains_key(&revision) && (!deleted || exists)
    }

    /// Finds out whether the watcher still has the scroll although the final read found nothing.
    /// The deletion may have had an unknown outcome, so that its revision is not known.
    fn missing_deletion(
        &self,
        index: &Index<'_>,
        name: &str,
        scroll: &Scroll,
    ) -> Option<Violation> {
        let (&revision, last) = self.changes.get(name)?.last_key_value()?;
        let operations = scroll.operations.iter().map(|&at| &index.history[at]);
        let reads = operations.filter(|operation| {
            operation.action == Action::Read && matches!(operation.outcome, Outcome::Seen { .. })
        });
        let read = reads.max_by_key(|read| read.invoked_us)?;
        let is_missing = index.shown(read) == Some(0)
            && !last.deleted
            && last.received_us < read.invoked_us
            && read.returned_us < Some(self.complete_since_us);
        let (client, scroll) = (self.client, &scroll.name);
        is_missing.then(|| {
            violation!(
                R1,
                "watcher {client} was not told that {scroll} was deleted after {revision}"
            )
        })
    }
}

/// Finds out whether a change that a watcher received was made differently or not at all.
fn wrong_change(
    index: &Index<'_>,
    received: &Operation,
    revision: u64,
    deleted: bool,
) -> Option<Violation> {
    let (tenant, scroll) = (received.tenant.as_str(), received.scroll.as_str());
    let is_same_kind = |write: &Operation| (write.action == Action::Delete) == deleted;
    let found = if let Some(&owner) = index.owners.get(&(tenant, revision)) {
        let write = &index.history[owner];
        let is_it = write.scroll == scroll && is_same_kind(write);
        (!is_it).then(|| index.describe(owner))
    } else {
        let operations = index.scrolls.get(&(tenant, scroll)).map(|scroll| &scroll.operations);
        let mut open = operations.into_iter().flatten().filter(|&&at| index.is_open(at));
        let may_be_it = open.any(|&at| {
            let write = &index.history[at];
            is_same_kind(write) && Some(write.invoked_us) <= received.returned_us
        });
        (!may_be_it).then(|| "a change that nobody requested".to_owned())
    };
    let scroll = format!("{tenant}.{scroll}");
    found.map(|found| {
        violation!(R2, "a watcher received revision {revision} of {scroll}, but that is {found}")
    })
}

/// Whether a write of unknown outcome may have replaced a change before this instant.
fn may_be_replaced(index: &Index<'_>, scroll: &Scroll, change: Position, passed_us: u64) -> bool {
    let may_be_it = |&at: &Position| index.is_open(at) && index.history[at].invoked_us <= passed_us;
    if !scroll.operations.iter().any(may_be_it) {
        return false;
    }
    let Some(token) = index.history[change].action.token() else { return true };
    // A read that shows the change also shows the writes that followed it.
    let reads = scroll.operations.iter().map(|&at| &index.history[at]);
    let mut later = reads.filter_map(|read| match &read.outcome {
        Outcome::Seen { tokens, .. }
            if read.action == Action::Read && read.invoked_us > passed_us =>
        {
            let shown = tokens.iter().position(|shown| shown == token)?;
            Some(&tokens[shown + 1..])
        }
        _ => None,
    });
    later.next().is_none_or(|later| {
        later.iter().any(|token| index.tokens.get(token.as_str()).is_some_and(may_be_it))
    })
}
