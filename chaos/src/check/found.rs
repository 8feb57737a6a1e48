//! Rule 11: a search finds every text that was acknowledged before it, and no text of another
//! tenant.

use super::index::{Index, Position};
use super::violation::{Violation, violation};
use crate::history::{Action, FoundScroll, Operation, Outcome};

/// Checks all searches.
pub fn check(index: &Index<'_>, violations: &mut Vec<Violation>) {
    for (at, search) in index.history.iter().enumerate() {
        let Outcome::Found { scrolls, complete } = &search.outcome else { continue };
        let tokens = scrolls.iter().flat_map(|found| &found.tokens);
        let foreign = tokens.filter_map(|token| {
            let write = &index.history[*index.tokens.get(token.as_str())?];
            (write.tenant != search.tenant).then(|| {
                let (search, owner) =
                    (index.describe(at), format!("{}.{}", write.tenant, write.scroll));
                violation!(R4, "{search} found {token}, which was written to {owner}")
            })
        });
        violations.extend(foreign);
        if *complete {
            violations.extend(missing(index, at, scrolls));
        }
    }
}

/// The scroll that should have been found.
fn missing(index: &Index<'_>, at: Position, found: &[FoundScroll]) -> Option<Violation> {
    let search = &index.history[at];
    let Action::Search(token) = &search.action else { return None };
    let position = *index.tokens.get(token.as_str())?;
    let write = &index.history[position];
    let is_acked = matches!(write.outcome, Outcome::Acked { .. }) && write.action.is_write();
    let is_earlier = write.returned_us.is_some_and(|returned_us| returned_us < search.invoked_us);
    let is_found = found.iter().any(|found| found.scroll == write.scroll);
    if write.tenant != search.tenant || !is_acked || !is_earlier || is_found {
        return None;
    }
    let scroll = index.scrolls.get(&(write.tenant.as_str(), write.scroll.as_str()))?;
    let may_have_removed_it = |&at: &Position| {
        let Operation { action, invoked_us, .. } = &index.history[at];
        let is_later = index.is_open(at) || index.revisions[at] > index.revisions[position];
        action.replaces() && is_later && Some(*invoked_us) <= search.returned_us
    };
    if scroll.operations.iter().any(may_have_removed_it) {
        return None;
    }
    Some(violation!(R2, "{} did not find it in {}", index.describe(at), scroll.name))
}
