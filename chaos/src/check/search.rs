//! Tier B: searches for an order of the operations on a scroll that explains every answer, as
//! linearizability requires (Herlihy and Wing 1990). It does not use revisions.
//!
//! The search is that of Wing and Gong ("Testing and Verifying Concurrent Objects", Journal of
//! Parallel and Distributed Computing 17, 1993), with Lowe's two improvements ("Testing for
//! Linearizability", Concurrency and Computation 29(4), 2017): an operation takes effect only when
//! an answer requires it, and no configuration is examined twice. Each scroll can be checked by
//! itself because linearizability is local. The time is linear in the number of operations and
//! exponential only in those that overlap, so only scrolls with few clients are checked.
//!
//! A write of unknown outcome whose token was read took effect before that answer. The search first
//! assumes that the other writes of unknown outcome did not take effect, and tries all combinations
//! only if that finds no order.

pub mod order;
mod scroll;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use fastrand::Rng;

use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};
use order::SearchOutcome;
use scroll::Entries;

/// Limits of the search.
#[derive(Clone, Copy, Debug)]
pub struct Sampling {
    /// Seed that selects the scrolls if there are more than `scrolls_max`.
    pub seed: u64,
    /// Maximum number of scrolls.
    pub scrolls_max: usize,
    /// Maximum number of clients of a scroll. Scrolls with more clients are skipped.
    pub clients_max: usize,
    /// Maximum number of configurations per scroll.
    pub budget: u64,
}

impl Default for Sampling {
    fn default() -> Self {
        Self { seed: 1, scrolls_max: 200, clients_max: 5, budget: 5_000_000 }
    }
}

/// The result of a successful search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// Scrolls for which an order was found.
    pub scrolls: u64,
    /// Operations in those orders.
    pub operations: u64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scrolls, operations } = self;
        write!(f, "an order found for {operations} operations on {scrolls} scrolls")
    }
}

/// Searches a sample of a history's scrolls.
///
/// # Errors
/// One violation for each scroll whose answers no order explains, or whose search exceeded its
/// budget.
pub fn search(history: &[Operation], sampling: Sampling) -> Result<Sample, Vec<Violation>> {
    let mut sample = Sample::default();
    let mut violations = Vec::new();
    for ((tenant, scroll), operations) in select_scrolls(history, sampling) {
        let name = format!("{tenant}.{scroll}");
        match judge(&operations, sampling.budget) {
            SearchOutcome::Found => {
                sample.scrolls += 1;
                sample.operations += operations.len() as u64;
            }
            SearchOutcome::GaveUp => violations.push(violation!(
                R2,
                "the search for an order of the operations on {name} exceeded its budget"
            )),
            SearchOutcome::Stuck { at } => {
                let what = describe(operations[at]);
                let at_us = operations[at].returned_us.unwrap_or(operations[at].invoked_us);
                violations.push(violation!(
                    R2,
                    "no order explains what was answered of {name} up to {at_us} us, such as {what}"
                ));
            }
        }
    }
    if violations.is_empty() { Ok(sample) } else { Err(violations) }
}

type Key<'a> = (&'a str, &'a str);

/// Selects the scrolls to search, each with its operations.
fn select_scrolls(history: &[Operation], sampling: Sampling) -> Vec<(Key<'_>, Vec<&Operation>)> {
    let mut scrolls: BTreeMap<Key<'_>, (BTreeSet<u32>, Vec<&Operation>)> = BTreeMap::new();
    let about_scrolls = history.iter().filter(|operation| {
        operation.action.is_about_a_scroll() && !operation.action.is_watching()
    });
    for operation in about_scrolls {
        let key = (operation.tenant.as_str(), operation.scroll.as_str());
        let (clients, operations) = scrolls.entry(key).or_default();
        clients.insert(operation.client);
        operations.push(operation);
    }
    scrolls.retain(|_, (clients, _)| clients.len() <= sampling.clients_max);
    let mut chosen: Vec<_> =
        scrolls.into_iter().map(|(key, (_, operations))| (key, operations)).collect();
    Rng::with_seed(sampling.seed).shuffle(&mut chosen);
    chosen.truncate(sampling.scrolls_max);
    chosen
}

fn judge(operations: &[&Operation], budget: u64) -> SearchOutcome {
    let entries = Entries::of(operations);
    match entries.without_unseen().search(budget) {
        SearchOutcome::Found => SearchOutcome::Found,
        stuck if !entries.has_unseen() => stuck,
        _ => entries.search(budget),
    }
}

fn describe(operation: &Operation) -> String {
    let Operation { client, action, .. } = operation;
    let what = match action {
        Action::Read | Action::TextRead | Action::StaleRead | Action::PastRead { .. } => "read",
        Action::Write(_) => "write",
        Action::Append(_) => "append",
        Action::Delete => "removal",
        Action::Swap { .. } => "conditional write",
        Action::Again(_) => "repetition",
        Action::Malformed(_) | Action::Measure | Action::Search(_) => "request",
        Action::Watch | Action::Event => "watch",
    };
    let token = action.token().map_or_default(|token| format!(" of {token}"));
    let answer = match &operation.outcome {
        Outcome::Seen { tokens, .. } => format!(", answered with {} lines", tokens.len()),
        Outcome::Refused { status } => format!(", refused with {status}"),
        _ => String::new(),
    };
    format!("client {client}'s {what}{token}{answer}")
}

#[cfg(test)]
mod tests;
