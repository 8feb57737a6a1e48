//! The texts that can be on a page, by their scores before rewards.
//!
//! A later page rewards the same texts as the first page did. Otherwise a change of other texts
//! could move a text across the end of a page.

use super::AnySearch;
use super::formula::{Formula, Slots, Statistics, Sum};
use crate::collector::{Order, SortKey};
pub(super) use crate::ranking::Ranked as Candidate;
use crate::ranking::Ranking;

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
    /// Present for a later page.
    pub(super) ranking: Option<Ranking>,
    capacity: usize,
}

/// Number of candidates from which a page is made.
pub(super) fn capacity(search: &AnySearch) -> usize {
    let skipped = if search.without.is_some() { SKIPPED_MAX } else { 0 };
    // One extra candidate shows whether there is a next page.
    REWARDED_MAX + skipped + search.limit + 1
}

impl<'a> Shortlist<'a> {
    pub(crate) fn new(search: &'a AnySearch, statistics: Statistics) -> Self {
        Self {
            search,
            formula: Formula::new(&search.question, statistics),
            candidates: Vec::new(),
            dropped: None,
            stopped: None,
            ranking: search.later_page().map(Ranking::new),
            capacity: capacity(search),
        }
    }

    /// As [`crate::Scan::take_ranking`].
    pub fn take_ranking(&mut self) -> Option<Ranking> {
        self.ranking.take().filter(|_| self.stopped.is_none()).map(Ranking::finish)
    }

    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], revision: u64, sum: Sum) {
        if sum.slots == 0 {
            return;
        }
        let score = if self.search.order == Order::Rank { self.formula.score(sum) } else { 0.0 };
        if let Some(ranking) = &mut self.ranking {
            ranking.add((score, revision, key), sum.slots);
        }
        self.add_scored((score, revision, key), sum.slots);
    }

    #[inline]
    pub(super) fn add_scored(&mut self, (score, revision, key): (f64, u64, &[u8]), slots: Slots) {
        let order = self.search.order;
        let is_after =
            |other: &SortKey| order.compare_parts((score, revision, key), other.parts()).is_gt();
        if self.dropped.as_ref().is_some_and(is_after) {
            return;
        }
        let cursor = &self.search.cursor;
        let is_wanted = match &cursor.last_rewarded {
            Some(last) if !is_after(last) => revision <= cursor.rewarded_revision,
            _ => cursor.last.as_ref().is_none_or(is_after),
        };
        if is_wanted && !self.search.delivered.contains(&revision) {
            let place = SortKey { score, revision, key: key.to_vec() };
            self.candidates.push(Candidate { place, slots });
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
