//! Rule 5: a conditional write takes effect only if the scroll has the expected revision, and is
//! not refused if the scroll certainly had it.

use super::index::{Index, Position, Scroll};
use super::sweep::{Ceilings, sweep};
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// HTTP status if a condition does not hold.
pub const CONDITION_FAILED: u16 = 412;

/// Checks the conditional writes of a scroll.
pub fn scroll(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    for (nth, &(_, at)) in scroll.writes.iter().enumerate() {
        let Action::Swap { expected, .. } = index.history[at].action else { continue };
        let before = nth.checked_sub(1).map(|before| scroll.writes[before]);
        let found = revision_after(index, before);
        let explained = found == expected
            || (expected == 0 && !scroll.unknown_deletes_us.is_empty())
            || may_be_hidden(index, scroll, expected);
        if !explained {
            let write = index.describe(at);
            violations.push(violation!(
                R2,
                "{write} was carried out when the scroll was at revision {found}"
            ));
        }
    }
    refusals(index, scroll, violations);
}

/// The revision of a scroll after its last write; 0 if it does not exist.
fn revision_after(index: &Index<'_>, last: Option<(u64, Position)>) -> u64 {
    match last {
        Some((revision, at)) if index.history[at].action != Action::Delete => revision,
        _ => 0,
    }
}

/// Whether the expected revision may belong to a write of unknown outcome and revision.
fn may_be_hidden(index: &Index<'_>, scroll: &Scroll, expected: u64) -> bool {
    let known = scroll.writes.binary_search_by_key(&expected, |&(revision, _)| revision).is_ok();
    expected != 0 && !known && scroll.operations.iter().any(|&at| index.is_open(at))
}

/// Checks that the condition of each refused write was false at some moment between request and
/// answer.
fn refusals(index: &Index<'_>, scroll: &Scroll, violations: &mut Vec<Violation>) {
    let first_open_us = scroll
        .operations
        .iter()
        .filter(|&&at| index.is_open(at))
        .map(|&at| index.history[at].invoked_us)
        .min();
    let ceilings = Ceilings::of(index, &scroll.writes);
    sweep(index.history, &scroll.operations, |at, floor| {
        let operation = &index.history[at];
        if let (Action::Swap { expected, .. }, Outcome::Refused { status: CONDITION_FAILED }) =
            (&operation.action, &operation.outcome)
        {
            let returned_us = operation.returned_us.unwrap_or(u64::MAX);
            let settled = first_open_us.is_none_or(|open_us| open_us > returned_us);
            if settled && condition_held(index, scroll, operation, *expected, floor, &ceilings) {
                let write = index.describe(at);
                violations.push(violation!(
                    R2,
                    "{write} was refused, though the scroll had that revision all the time"
                ));
            }
        }
        index.shown(operation).unwrap_or_else(|| index.known_revision(at))
    });
}

/// Whether the scroll had the expected revision the whole time from request to answer.
fn condition_held(
    index: &Index<'_>,
    scroll: &Scroll,
    swap: &Operation,
    expected: u64,
    floor: u64,
    ceilings: &Ceilings,
) -> bool {
    let ceiling = ceilings.after(swap.returned_us.unwrap_or(u64::MAX));
    let end = scroll.writes.partition_point(|&(revision, _)| revision < ceiling);
    // The last write known before the request, and all that may have taken effect until the answer.
    let begin = scroll.writes.partition_point(|&(revision, _)| revision <= floor);
    let candidates = begin.checked_sub(1).into_iter().chain(begin..end);
    let mut revisions = candidates.map(|nth| revision_after(index, Some(scroll.writes[nth])));
    let unwritten = begin == 0 && expected != 0;
    !unwritten && revisions.all(|revision| revision == expected)
}
