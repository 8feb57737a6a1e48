//! Rule 8: answers that are wrong on their own, regardless of all other answers.

use super::index::Index;
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Checks each answer by itself.
pub fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    for (at, operation) in index.history.iter().enumerate() {
        violations.extend(find_violation(index, at, operation));
    }
}

fn find_violation(index: &Index<'_>, at: usize, operation: &Operation) -> Option<Violation> {
    match (&operation.action, &operation.outcome) {
        // A repetition under the same key must get the answer of the first request.
        (Action::Again(token), Outcome::Acked { revision }) => {
            let write = *index.tokens.get(token.as_str())?;
            let first = index.revisions[write].filter(|first| first != revision)?;
            let write = index.describe(write);
            Some(violation!(
                R3,
                "{write} has revision {first}, but its repetition was answered {revision}"
            ))
        }
        // A temporary refusal or a lost answer is not an acceptance.
        (Action::Malformed(_), Outcome::Refused { .. } | Outcome::Unknown { .. }) => None,
        (Action::Malformed(_), _) => {
            Some(violation!(R11, "{} was not refused", index.describe(at)))
        }
        (Action::StaleRead, Outcome::Seen { applied: None, .. }) => {
            let scroll = format!("{}.{}", operation.tenant, operation.scroll);
            Some(violation!(R2, "a stale read of {scroll} is not marked as stale"))
        }
        _ => None,
    }
}
