//! Rule 7: a tenant never stores more than its quota, no write that fits is refused, and the usage
//! reported at the end equals the sum of the last reads.
//!
//! A scroll counts its text plus [`SCROLL_COST`]. Replaying the writes that certainly took effect,
//! in the order of their revisions, gives the minimum stored at each revision; writes of unknown
//! outcome may add to it.

use std::collections::{BTreeMap, HashMap};

use super::index::{Index, Position};
use super::sweep::{Ceilings, sweep};
use super::violation::{Violation, violation};
use crate::history::{Action, Outcome};
use crate::token;

/// Bytes that each scroll counts in addition to its text.
pub const SCROLL_COST: u64 = 64;
/// The status of a write that does not fit.
pub const QUOTA_EXCEEDED: u16 = 507;
/// Time after which a write of unknown outcome has either taken effect or never will.
const SETTLED_US: u64 = 60_000_000;

/// Checks all tenants with a known quota.
pub fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    let mut by_tenant: BTreeMap<&str, Vec<Position>> = BTreeMap::new();
    for (at, operation) in index.history.iter().enumerate() {
        by_tenant.entry(&operation.tenant).or_default().push(at);
    }
    for (tenant, operations) in by_tenant {
        let measured = operations.iter().filter_map(|&at| match index.history[at].outcome {
            Outcome::Measured { used_bytes, quota_bytes } => Some((at, used_bytes, quota_bytes?)),
            _ => None,
        });
        let measured: Vec<_> = measured.collect();
        let Some(&(_, _, quota)) = measured.last() else { continue };
        // If the quota changed, it is unknown which one a write was checked against.
        if measured.iter().any(|&(_, _, other)| other != quota) {
            continue;
        }
        let excess =
            |used: u64| violation!(R5, "tenant {tenant} stored {used} bytes, {quota} are allowed");
        let over = measured.iter().find(|&&(_, used, _)| used > quota);
        violations.extend(over.map(|&(_, used, _)| excess(used)));
        let stored = StoredBytes::of(index, &operations);
        let over = stored.minimum.iter().find(|&&(_, used)| used > quota);
        violations.extend(over.map(|&(_, used)| excess(used)));
        stored.refusals(index, &operations, tenant, quota, violations);
        violations.extend(drift(index, &operations, tenant));
    }
}

/// A tenant's storage over its revisions.
struct StoredBytes {
    writes: Vec<(u64, Position)>,
    /// The minimum bytes stored after each write. Excludes scrolls that may have been emptied, and
    /// intermediate steps of an atomic batch, which is checked as a whole.
    minimum: Vec<(u64, u64)>,
    /// Bytes stored after each write if only the certain writes took effect.
    certain: Vec<(u64, u64)>,
    /// Writes of unknown outcome: when they were sent, and how much they may have added.
    open: Vec<(u64, u64)>,
}

impl StoredBytes {
    fn of(index: &Index<'_>, operations: &[Position]) -> Self {
        let mut writes: Vec<(u64, Position)> = Vec::new();
        let (mut outcome_unknown, mut open) = (HashMap::<&str, bool>::new(), Vec::new());
        for &at in operations {
            let operation = &index.history[at];
            if let Some(revision) = index.revisions[at] {
                writes.push((revision, at));
            } else if operation.action.is_write()
                && matches!(operation.outcome, Outcome::Unknown { .. })
            {
                *outcome_unknown.entry(&operation.scroll).or_default() |=
                    operation.action.replaces();
                let added = operation.action.token().map_or(0, token::bytes) + SCROLL_COST;
                open.push((operation.invoked_us, added));
            }
        }
        writes.sort_unstable();
        open.sort_unstable();
        let mut scrolls = HashMap::<&str, u64>::new();
        let (mut all, mut least) = (0, 0);
        let (mut minimum, mut certain) = (Vec::new(), Vec::new());
        for (nth, &(revision, at)) in writes.iter().enumerate() {
            let operation = &index.history[at];
            let size = scrolls.entry(&operation.scroll).or_default();
            let before = *size;
            let given = operation.action.token().map_or(0, token::bytes);
            *size = match operation.action {
                Action::Delete => 0,
                Action::Append(_) if before > 0 => before + given,
                _ => given + SCROLL_COST,
            };
            all = all + *size - before;
            if !outcome_unknown
                .get(operation.scroll.as_str())
                .is_some_and(|outcome_unknown| *outcome_unknown)
            {
                least = least + *size - before;
            }
            certain.push((revision, all));
            let next = writes.get(nth + 1).and_then(|&(_, next)| index.history[next].batch);
            let within = operation.batch.is_some_and(|batch| batch.atomic && Some(batch) == next);
            if !within {
                minimum.push((revision, least));
            }
        }
        Self { writes, minimum, certain, open }
    }

    /// The maximum that can have been stored at any moment from revision `floor` to before
    /// `ceiling`, including the writes sent until `until_us`.
    fn maximum(&self, floor: u64, ceiling: u64, until_us: u64) -> u64 {
        let from = self.certain.partition_point(|&(revision, _)| revision <= floor);
        let to = self.certain.partition_point(|&(revision, _)| revision < ceiling);
        let within = self.certain[from.saturating_sub(1)..to.max(from)].iter();
        let open = self.open.iter().take_while(|&&(sent_us, _)| sent_us <= until_us);
        within.map(|&(_, used)| used).max().unwrap_or(0)
            + open.map(|&(_, added)| added).sum::<u64>()
    }

    /// Finds writes that were refused for the quota although they fitted the whole time.
    fn refusals(
        &self,
        index: &Index<'_>,
        operations: &[Position],
        tenant: &str,
        quota: u64,
        violations: &mut Vec<Violation>,
    ) {
        let ceilings = Ceilings::of(index, &self.writes);
        let needs = needs(index, operations);
        sweep(index.history, operations, |at, floor| {
            let operation = &index.history[at];
            if operation.outcome == (Outcome::Refused { status: QUOTA_EXCEEDED }) {
                let returned_us = operation.returned_us.unwrap_or(u64::MAX);
                let used = self.maximum(floor, ceilings.after(returned_us), returned_us);
                let needed = needs[&at];
                if used + needed <= quota {
                    violations.push(violation!(
                        R5,
                        "{} was refused for the quota, though {tenant} had at most {used} bytes, \
                         it needed {needed}, and {quota} are allowed",
                        index.describe(at)
                    ));
                }
            }
            index.shown(operation).unwrap_or_else(|| index.known_revision(at))
        });
    }
}

/// The maximum bytes that each refused write can have needed. For an atomic batch, this is the sum
/// of its writes.
fn needs(index: &Index<'_>, operations: &[Position]) -> HashMap<Position, u64> {
    let need =
        |at: Position| index.history[at].action.token().map_or(0, token::bytes) + SCROLL_COST;
    let refused = operations
        .iter()
        .filter(|&&at| index.history[at].outcome == Outcome::Refused { status: QUOTA_EXCEEDED });
    let needs = refused.map(|&at| {
        let batch = index.history[at].batch.filter(|batch| batch.atomic);
        let parts = batch.and_then(|batch| index.batches.get(&batch.id));
        (at, parts.map_or_else(|| need(at), |parts| parts.iter().map(|&at| need(at)).sum()))
    });
    needs.collect()
}

/// Compares the last reported usage of a tenant with its last reads. The report must have been
/// requested after everything else was answered.
fn drift(index: &Index<'_>, operations: &[Position], tenant: &str) -> Option<Violation> {
    let (mut reads, mut last_write_us) = (BTreeMap::<&str, (u64, u64)>::new(), 0);
    let mut measured = None;
    for &at in operations {
        let operation = &index.history[at];
        let asked_us = operation.invoked_us;
        match (&operation.action, &operation.outcome) {
            (Action::Read, Outcome::Seen { tokens, .. }) => {
                let text: u64 = tokens.iter().map(|token| token::bytes(token)).sum();
                let bytes = if tokens.is_empty() { 0 } else { text + SCROLL_COST };
                let read = reads.entry(&operation.scroll).or_default();
                *read = (*read).max((asked_us, bytes));
            }
            (Action::Measure, Outcome::Measured { used_bytes, .. }) => {
                measured = measured.max(Some((asked_us, *used_bytes)));
            }
            (action, Outcome::Unknown { .. }) if action.is_write() => {
                let settled_us = if index.happened[at] { asked_us } else { asked_us + SETTLED_US };
                last_write_us = last_write_us.max(settled_us);
            }
            (action, _) if action.is_write() => {
                last_write_us = last_write_us.max(operation.returned_us.unwrap_or(asked_us));
            }
            _ => {}
        }
    }
    let (measured_us, reported) = measured?;
    let quiet = measured_us > last_write_us && reads.values().all(|read| read.0 > last_write_us);
    let used: u64 = reads.values().map(|read| read.1).sum();
    (quiet && reported != used).then(|| {
        violation!(
            R5,
            "tenant {tenant} reportedly stores {reported} bytes, but its scrolls add up to {used}"
        )
    })
}
