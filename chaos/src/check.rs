//! The checker: decides from a history alone whether a ranch kept its promises.
//!
//! **Tier A**, [`check`], looks at all operations in linear time, apart from sorting. It relies on
//! revisions and tokens: the answer to a write has the write's revision within the tenant, the
//! answer to a read has the revision of the scroll, and each write carries a unique token. So it
//! needs no search. It checks these rules:
//!
//! 1. each revision belongs to one write, and each token to one revision ([`index`]);
//! 2. the order of revisions agrees with real time: an operation that was answered before another
//!    one was sent has the lower revision, and no read shows an older revision than was known when
//!    it was sent ([`order`]);
//! 3. a read, stale or not, shows exactly the writes up to its revision, in order: none is missing,
//!    repeated, or of another scroll or tenant ([`replay`]);
//! 4. every scroll is read after everything else was answered, so with rules 2 and 3 no
//!    acknowledged write is missing at the end;
//! 5. a conditional write takes effect exactly if its condition holds ([`swaps`]);
//! 6. an atomic batch is applied completely or not at all, at one moment ([`batches`]);
//! 7. quotas are never exceeded, and no write that fits is refused ([`quota`]);
//! 8. a repeated request gets the same answer, a malformed one is refused, and a stale read is
//!    marked as stale ([`answers`]);
//! 9. a historical read shows the scroll as the last write up to the requested revision left it
//!    ([`past`]);
//! 10. a watcher receives changes in the order of their revisions, each change matches a write, and
//!     none is missing unless a later change had replaced it by then ([`changes`]);
//! 11. a search finds what was written before it, and nothing of other tenants ([`found`]);
//! 12. a write that was answered with an unknown outcome does not take effect after a later read or
//!     write of its scroll ([`late`]).
//!
//! A write of unknown outcome may appear or not. A read whose last line comes from such a write
//! reveals the write's revision, and from then on the same rules apply to it. If a history has
//! several explanations, tier A accepts it. **Tier B**, [`search`], checks a sample of scrolls
//! exactly.

mod answers;
mod batches;
mod changes;
mod found;
mod index;
mod late;
mod order;
mod past;
mod quota;
pub mod recovery;
mod replay;
pub mod search;
mod swaps;
mod sweep;
mod violation;

use std::fmt;

use crate::history::{Action, Operation, Outcome};
pub use quota::QUOTA_EXCEEDED;
pub(crate) use quota::SCROLL_COST;
pub use swaps::CONDITION_FAILED;
pub use violation::Violation;

/// Statistics of a history without violations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Acknowledged writes.
    pub acked: u64,
    /// Answered reads.
    pub reads: u64,
    /// Requests that the ranch refused.
    pub refused: u64,
    /// Requests of unknown outcome.
    pub unknown: u64,
    /// Scrolls touched.
    pub scrolls: u64,
    /// Changes that watchers received.
    pub watched: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acked, reads, refused, unknown, scrolls, watched } = self;
        write!(
            f,
            "{acked} writes acknowledged, {reads} reads, {refused} refused, {unknown} unknown, \
             on {scrolls} scrolls, {watched} changes watched"
        )
    }
}

/// Checks a history.
///
/// # Errors
/// Every violation found. A missing final read of a scroll counts as one.
pub fn check(history: &[Operation]) -> Result<Summary, Vec<Violation>> {
    let mut violations = Vec::new();
    let index = index::Index::build(history, &mut violations);
    order::tenants(&index, &mut violations);
    for scroll in index.scrolls.values() {
        order::scroll(&index, scroll, &mut violations);
        replay::scroll(&index, scroll, &mut violations);
        swaps::scroll(&index, scroll, &mut violations);
        past::scroll(&index, scroll, &mut violations);
        late::scroll(&index, scroll, &mut violations);
        violations.extend(missing_final_read(&index, scroll));
    }
    batches::check(&index, &mut violations);
    quota::check(&index, &mut violations);
    answers::check(&index, &mut violations);
    changes::check(&index, &mut violations);
    found::check(&index, &mut violations);
    if violations.is_empty() { Ok(summary(&index)) } else { Err(violations) }
}

/// Rule 4: the last read of a scroll was sent after every write to it had been answered.
fn missing_final_read(index: &index::Index<'_>, scroll: &index::Scroll) -> Option<Violation> {
    let operations = || scroll.operations.iter().map(|&at| &index.history[at]);
    let touched = operations().any(|operation| {
        operation.action.is_write() && !matches!(operation.outcome, Outcome::Refused { .. })
    });
    let last_read = operations()
        .filter(|operation| {
            operation.action == Action::Read && matches!(operation.outcome, Outcome::Seen { .. })
        })
        .map(|operation| operation.invoked_us)
        .max();
    let last_write = operations()
        .filter(|operation| operation.action.is_write())
        .map(|operation| operation.returned_us.unwrap_or(operation.invoked_us))
        .max();
    (touched && last_read < last_write).then(|| {
        let name = &scroll.name;
        let message = format!("{name} was not read at the end, so its final state is unknown");
        Violation::inconclusive(message)
    })
}

fn summary(index: &index::Index<'_>) -> Summary {
    let mut summary = Summary { scrolls: index.scrolls.len() as u64, ..Summary::default() };
    for operation in index.history {
        if operation.action == Action::Event {
            summary.watched += 1;
            continue;
        }
        match operation.outcome {
            Outcome::Acked { .. } => summary.acked += 1,
            Outcome::Seen { .. } => summary.reads += 1,
            Outcome::Refused { .. } => summary.refused += 1,
            Outcome::Unknown { .. } => summary.unknown += 1,
            _ => {}
        }
    }
    summary
}

#[cfg(test)]
mod tests;
