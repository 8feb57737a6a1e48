//! Rule 12: a write whose outcome the ranch has reported as unknown does not take effect after a
//! later read or write of its scroll. A write without any answer has no such limit.

use std::collections::HashMap;

use super::index::{Index, Position, Scroll};
use super::sweep::Ceilings;
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Checks the writes of a scroll that were answered with `outcome: unknown`.
pub fn scroll(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    let reported = |&at: &Position| reported_unknown_us(&index.history[at]).map(|us| (at, us));
    let unknown: Vec<_> = scroll.operations.iter().filter_map(reported).collect();
    if unknown.is_empty() {
        return;
    }
    let placed = |&at: &Position| present_revision(index, at).map(|revision| (revision, at));
    let ceilings =
        Ceilings::of(index, &scroll.operations.iter().filter_map(placed).collect::<Vec<_>>());
    let floors = floors(index, scroll);
    for (at, reported_us) in unknown {
        let revision = ceilings.after(reported_us);
        let floor = index.revisions[at].map(|own| own.saturating_sub(1));
        if floor.or_else(|| floors.get(&at).copied()) >= Some(revision) {
            violations.push(violation!(
                R3,
                "{} was applied after revision {revision}, which was current after its outcome had \
                 been reported as unknown",
                index.describe(at)
            ));
        }
    }
}

/// When the ranch answered a write with an unknown outcome.
fn reported_unknown_us(operation: &Operation) -> Option<u64> {
    let is_reported = operation.outcome == Outcome::Unknown { status: Some(503) };
    operation.returned_us.filter(|_| is_reported && operation.action.is_write())
}

/// A revision that the scroll had while an operation ran.
fn present_revision(index: &Index<'_>, at: Position) -> Option<u64> {
    let operation = &index.history[at];
    let revision = match operation.action {
        Action::Read | Action::TextRead => index.shown(operation)?,
        _ => index.known_revision(at),
    };
    (revision > 0).then_some(revision)
}

/// For each write of unknown revision that a read shows, the revision of an earlier line of that
/// read.
fn floors(index: &Index<'_>, scroll: &Scroll) -> HashMap<Position, u64> {
    let mut floors = HashMap::new();
    for &read in &scroll.operations {
        let Outcome::Seen { tokens, .. } = &index.history[read].outcome else { continue };
        let mut floor = 0;
        for &write in tokens.iter().filter_map(|token| index.tokens.get(token.as_str())) {
            match index.revisions[write] {
                Some(revision) => floor = revision,
                None => _ = floors.insert(write, floor),
            }
        }
    }
    floors
}
