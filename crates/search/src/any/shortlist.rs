//! The texts that can be on a page, by their scores before rewards.
//!
//! A later page rewards the same texts as the first page did. Otherwise a change of other texts
//! could move a text across the end of a page.

use super::AnySearch;
use super::formula::{Formula, Slots, Statistics, Sum};
use crate::collector::{Order, SortKey};

/// Number of texts that are read again to reward proximity.
pub(super) const REWARDED_MAX: usize = 50;
/// Maximum results that a page skips because the client already has them.
const SKIPPED_MAX: usize = 1_000;

/// The best matches of an [`AnySearch`].
#[derive(Debug)]
pub struct Shortlist<'a> {
    pub(super) search: &'a AnySearch,
    pub(crate) formula: Formula,
    pub(super) candidates: Vec<Candidate>,
    /// The best text that was dropped.
    pub(super) dropped: Option<SortKey>,
    /// The first key that was not searched, if a scan has stopped.
    pub(super) stopped: Option<Vec<u8>>,
    capacity: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) place: SortKey,
    pub(super) slots: Slots,
}

impl<'a> Shortlist<'a> {
    pub(crate) fn new(search: &'a AnySearch, statistics: Statistics) -> Self {
        let skipped = if search.without.is_some() { SKIPPED_MAX } else { 0 };
        Self {
            search,
            formula: Formula::new(&search.question, statistics),
            candidates: Vec::new(),
            dropped: None,
            stopped: None,
            // One extra candidate shows whether there is a next page.
            capacity: REWARDED_MAX + skipped + search.limit + 1,
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], revision: u64, sum: Sum) {
        let order = self.search.order;
        let score = if order == Order::Rank { self.formula.score(sum) } else { 0.0 };
        let is_after =
            |other: &SortKey| order.compare_parts((score, revision, key), other.parts()).is_gt();
        if sum.slots == 0 || self.dropped.as_ref().is_some_and(is_after) {
            return;
        }
        let cursor = &self.search.cursor;
        let is_wanted = match &cursor.last_rewarded {
            Some(last) if !is_after(last) => revision <= cursor.rewarded_revision,
            _ => cursor.last.as_ref().is_none_or(is_after),
        };
        if is_wanted && !self.search.delivered.contains(&revision) {
            let place = SortKey { score, revision, key: key.to_vec() };
            self.candidates.push(Candidate { place, slots: sum.slots });
            if self.candidates.len() >= 2 * self.capacity {
                self.sort();
            }
        }
    }

    /// Sorts the candidates, and drops those beyond the capacity.
    pub(super) fn sort(&mut self) {
        let order = self.search.order;
        self.candidates.sort_by(|one, other| order.compare(&one.place, &other.place));
        if self.candidates.len() > self.capacity {
            self.dropped = self.candidates.drain(self.capacity..).next().map(|best| best.place);
        }
    }
}
