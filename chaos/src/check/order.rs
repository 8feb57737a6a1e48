//! Rule 2: revisions agree with real time. This covers the sessions of single clients: an order
//! that holds across all clients also holds within one.
//!
//! Stale reads, historical reads and watchers are not checked here, but later operations must
//! reflect their results.

use std::collections::BTreeMap;

use super::index::{Index, Position, Scroll};
use super::sweep::{Ceilings, sweep};
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Checks that each write of a tenant has a higher revision than every operation that was answered
/// before it was sent.
pub fn tenants(index: &Index<'_>, violations: &mut Vec<Violation>) {
    let mut by_tenant: BTreeMap<&str, Vec<Position>> = BTreeMap::new();
    for (at, operation) in index.history.iter().enumerate() {
        by_tenant.entry(&operation.tenant).or_default().push(at);
    }
    for operations in by_tenant.values() {
        sweep(index.history, operations, |at, floor| {
            let operation = &index.history[at];
            if let Some(shown) = index.shown(operation) {
                return shown;
            }
            let Some(revision) = index.revisions[at] else { return 0 };
            if revision <= floor {
                let write = index.describe(at);
                violations.push(violation!(
                    R2,
                    "{write} got revision {revision}, but {floor} had been answered before it"
                ));
            }
            index.known_revision(at)
        });
    }
}

/// Checks that no read of a scroll shows an older revision than an operation that was answered
/// before the read was sent.
pub fn scroll(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    let ceilings = Ceilings::of(index, &scroll.writes);
    sweep(index.history, &scroll.operations, |at, floor| {
        let operation = &index.history[at];
        if operation.action.may_show_the_past() {
            return index.shown(operation).unwrap_or(0);
        }
        let Outcome::Seen { tokens, .. } = &operation.outcome else {
            return index.known_revision(at);
        };
        let name = &scroll.name;
        if tokens.is_empty() && index.shown(operation) == Some(0) {
            let absence = absent_since(index, scroll, operation, floor, &ceilings);
            return absence.unwrap_or_else(|| {
                violations.push(violation!(
                    R1,
                    "a read of {name} found nothing, though nothing removed it since {floor}"
                ));
                floor
            });
        }
        let Some(revision) = index.shown(operation) else { return 0 };
        if revision < floor {
            violations.push(violation!(
                R2,
                "a read of {name} showed revision {revision}, but {floor} had been answered"
            ));
        }
        revision
    });
}

/// The lowest revision at which a read that found nothing can have happened. `None` if the scroll
/// existed at every moment between the last revision known before the read and the first write sent
/// after it.
fn absent_since(
    index: &Index<'_>,
    scroll: &Scroll,
    read: &Operation,
    floor: u64,
    ceilings: &Ceilings,
) -> Option<u64> {
    let returned_us = read.returned_us.unwrap_or(u64::MAX);
    if floor == 0 || scroll.unknown_deletes_us.iter().any(|&sent_us| sent_us <= returned_us) {
        return Some(floor);
    }
    let ceiling = ceilings.after(returned_us);
    let from = scroll.writes.partition_point(|&(revision, _)| revision < floor);
    let candidates = scroll.writes[from..].iter().take_while(|&&(revision, _)| revision < ceiling);
    let mut removals = candidates.filter(|&&(_, at)| index.history[at].action == Action::Delete);
    removals.next().map(|&(revision, _)| revision)
}
