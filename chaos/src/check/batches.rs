//! Rule 6: an atomic batch is applied completely or not at all, no other write comes between its
//! writes, and its reads show one moment. Only a job lets writes to other scrolls in between.

use std::collections::{BTreeMap, HashMap};

use super::index::{Index, Position, Scroll};
use super::violation::{Violation, violation};
use crate::history::{Action, Outcome};

/// Checks all atomic batches.
pub fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    let revisions = Revisions::of(index);
    for (&id, parts) in &index.batches {
        if !parts.iter().all(|&at| index.history[at].batch.is_some_and(|batch| batch.atomic)) {
            continue;
        }
        let found = partial(index, id, parts)
            .or_else(|| revisions.interrupted(index, id, parts))
            .or_else(|| revisions.torn(index, id, parts));
        violations.extend(found);
    }
}

/// Checks that all writes took effect or none.
fn partial(index: &Index<'_>, id: u64, parts: &[Position]) -> Option<Violation> {
    let writes = || parts.iter().copied().filter(|&at| index.history[at].action.is_write());
    let done = writes().find(|&at| index.happened[at])?;
    let refused = |at: &Position| matches!(index.history[*at].outcome, Outcome::Refused { .. });
    let undone = writes().find(refused)?;
    let (done, undone) = (index.describe(done), index.describe(undone));
    Some(violation!(R3, "of batch {id}, {done} took effect and {undone} was refused"))
}

/// The revisions of each tenant's writes, and of the atomic batches.
struct Revisions<'a> {
    /// Each write with its scroll, sorted by revision.
    by_tenant: HashMap<&'a str, Vec<(u64, &'a str)>>,
    /// For each write in an atomic batch, by its revision, the highest revision of that batch.
    last_of_batch: HashMap<(&'a str, u64), u64>,
}

impl<'a> Revisions<'a> {
    fn of(index: &Index<'a>) -> Self {
        let mut by_tenant: HashMap<&str, Vec<_>> = HashMap::new();
        for (operation, revision) in index.history.iter().zip(&index.revisions) {
            let write = revision.map(|revision| (revision, operation.scroll.as_str()));
            by_tenant.entry(&operation.tenant).or_default().extend(write);
        }
        for writes in by_tenant.values_mut() {
            writes.sort_unstable();
        }
        let mut last_of_batch = HashMap::new();
        for parts in index.batches.values() {
            let known: Vec<_> = parts.iter().filter_map(|&at| index.revisions[at]).collect();
            let (Some(&first), Some(last)) = (parts.first(), known.iter().max()) else { continue };
            let operation = &index.history[first];
            if operation.batch.is_some_and(|batch| batch.atomic) {
                let tenant = operation.tenant.as_str();
                last_of_batch.extend(known.iter().map(|known| ((tenant, *known), *last)));
            }
        }
        Self { by_tenant, last_of_batch }
    }

    /// Finds another request with a revision within the batch's range.
    fn interrupted(&self, index: &Index<'a>, id: u64, parts: &[Position]) -> Option<Violation> {
        let own: Vec<_> = parts.iter().filter_map(|&at| index.revisions[at]).collect();
        let (first, last) = (*own.iter().min()?, *own.iter().max()?);
        let operation = &index.history[parts[0]];
        let is_job = operation.batch.is_some_and(|batch| batch.is_job);
        let is_held =
            |scroll: &str| !is_job || parts.iter().any(|&at| index.history[at].scroll == scroll);
        let all = self.by_tenant.get(operation.tenant.as_str())?;
        let from = all.partition_point(|&(revision, _)| revision < first);
        let mut within = all[from..].iter().take_while(|&&(revision, _)| revision <= last);
        let &(revision, _) =
            within.find(|(revision, scroll)| !own.contains(revision) && is_held(scroll))?;
        Some(violation!(R2, "revision {revision} came between {first} and {last} of batch {id}"))
    }

    /// Finds reads of the batch that cannot show one moment: one scroll had already changed when
    /// another one reached the state shown.
    fn torn(&self, index: &Index<'a>, id: u64, parts: &[Position]) -> Option<Violation> {
        let reads: BTreeMap<&str, u64> = parts
            .iter()
            .filter(|&&at| index.history[at].action == Action::Read)
            .filter_map(|&at| {
                let operation = &index.history[at];
                Some((operation.scroll.as_str(), index.shown(operation)?))
            })
            .collect();
        let tenant = index.history[*parts.first()?].tenant.as_str();
        // A read that shows a part of an atomic batch happened after the whole batch.
        let moment = reads.values().map(|&revision| {
            self.last_of_batch.get(&(tenant, revision)).copied().unwrap_or(revision)
        });
        let moment = moment.max()?;
        let next = |name: &str, shown: u64| {
            let writes = &index.scrolls.get(&(tenant, name))?.writes;
            Some(writes.get(writes.partition_point(|&(revision, _)| revision <= shown))?.0)
        };
        // The lowest revision at which any of the scrolls that were read had changed again.
        let until = reads.iter().filter(|(_, shown)| **shown > 0);
        let until = until.filter_map(|(name, shown)| next(name, *shown)).min();
        let until = until.unwrap_or(u64::MAX);
        reads.iter().find_map(|(name, &shown)| {
            let scroll = index.scrolls.get(&(tenant, *name))?;
            let torn = if shown > 0 {
                next(name, shown).is_some_and(|next| next <= moment)
            } else {
                !absent_within(index, scroll, moment, until)
            };
            torn.then(|| {
                violation!(
                    R2,
                    "batch {id} shows {} at revision {shown}, and something else as it was at \
                     {moment}, when that scroll had changed",
                    scroll.name
                )
            })
        })
    }
}

/// Whether the scroll can have been absent at some moment from revision `from` to before `until`.
fn absent_within(index: &Index<'_>, scroll: &Scroll, from: u64, until: u64) -> bool {
    if !scroll.unknown_deletes_us.is_empty() {
        return true;
    }
    let is_removal = |&(_, at): &(u64, Position)| index.history[at].action == Action::Delete;
    let begin = scroll.writes.partition_point(|&(revision, _)| revision <= from);
    let before = begin.checked_sub(1).map(|last| &scroll.writes[last]);
    let after = scroll.writes[begin..].iter().take_while(|&&(revision, _)| revision < until);
    before.is_none_or(is_removal) || after.into_iter().any(is_removal)
}
