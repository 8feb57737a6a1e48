//! The order of all results after a cursor, so that later pages need not search again.
//!
//! A cursor fixes the statistics, so a text keeps its place until the text itself changes. The
//! search for a later page therefore lists all results that it passes. The caller may keep this
//! list, update it from the changed texts, and make the following pages from it.

use crate::collector::{Order, SortKey};

/// Maximum memory of a ranking, in bytes. At this size it drops its worse half, which a later page
/// has to search for again.
const BYTES_MAX: usize = 8 << 20;
/// Memory of a result besides its key, in bytes.
const RESULT_BYTES: usize = size_of::<Ranked>() + 16;

/// A page that a [`Ranking`] can supply.
#[derive(Debug)]
pub struct LaterPage {
    /// The cursor without its place. It is equal for all pages that can share a ranking.
    pub series: Vec<u8>,
    pub(crate) order: Order,
    /// The last result that the client has.
    pub(crate) after: SortKey,
    /// Number of results from which the page is made.
    pub(crate) wanted: usize,
}

/// A result without its snippet.
#[derive(Clone, Debug)]
pub struct Ranked {
    pub(crate) place: SortKey,
    /// The [terms](crate::any::formula::Slots) of a question that the text has.
    pub(crate) slots: u64,
}

impl Ranked {
    /// The key and the revision of the text.
    pub fn text(&self) -> (&[u8], u64) {
        (&self.place.key, self.place.revision)
    }

    fn bytes(&self) -> usize {
        RESULT_BYTES + self.place.key.len()
    }
}

/// All results between two places.
#[derive(Debug)]
pub struct Ranking {
    order: Order,
    after: SortKey,
    /// The best result that did not fit.
    dropped: Option<SortKey>,
    results: Vec<Ranked>,
    bytes: usize,
}

impl Ranking {
    pub(crate) fn new(LaterPage { order, after, .. }: LaterPage) -> Self {
        Self { order, after, dropped: None, results: Vec::new(), bytes: 0 }
    }

    /// The results from which a page is made; `None` if the ranking may lack some of them.
    pub fn page(&self, page: &LaterPage) -> Option<&[Ranked]> {
        let is_delivered = |place: &SortKey| self.order.compare(place, &page.after).is_le();
        let rest = &self.results[self.results.partition_point(|it| is_delivered(&it.place))..];
        let results = rest.get(..page.wanted).or(self.dropped.is_none().then_some(rest));
        results.filter(|_| is_delivered(&self.after))
    }

    /// Whether the ranking has results beyond the first `limit` ones of a page.
    pub fn continues(&self, page: &LaterPage, limit: usize) -> bool {
        let last = self.results.iter().nth_back(limit);
        last.is_some_and(|last| self.order.compare(&last.place, &page.after).is_gt())
    }

    /// Replaces the results of changed texts by the ranking that was `found` in these texts.
    #[must_use]
    pub fn updated(mut self, is_changed: impl Fn(&[u8]) -> bool, found: Self) -> Self {
        self.results.retain(|result| !is_changed(&result.place.key));
        self.merge(found).finish()
    }

    /// Its memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add(&mut self, place: (f64, u64, &[u8]), slots: u64) {
        if self.covers(place) {
            let (score, revision, key) = place;
            let result = Ranked { place: SortKey { score, revision, key: key.to_vec() }, slots };
            self.bytes += result.bytes();
            self.results.push(result);
            if self.bytes > BYTES_MAX {
                self.keep_best(BYTES_MAX / 2);
            }
        }
    }

    /// Adds the ranking of other texts, and keeps the range of places that both cover.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        let compare = |one: &SortKey, other: &SortKey| self.order.compare(one, other);
        self.after = std::cmp::max_by(self.after, other.after, compare);
        self.dropped = self.dropped.into_iter().chain(other.dropped).min_by(compare);
        let mut results = std::mem::take(&mut self.results);
        results.extend(other.results);
        results.retain(|result| self.covers(result.place.parts()));
        Self { results, ..self }
    }

    /// Sorts the results, as [`Ranking::page`] needs them.
    pub(crate) fn finish(mut self) -> Self {
        self.keep_best(BYTES_MAX);
        self.results.shrink_to_fit();
        self
    }

    fn covers(&self, place: (f64, u64, &[u8])) -> bool {
        let compare = |bound: &SortKey| self.order.compare_parts(place, bound.parts());
        compare(&self.after).is_gt() && self.dropped.iter().all(|it| compare(it).is_lt())
    }

    fn keep_best(&mut self, bytes_max: usize) {
        self.results.sort_by(|one, other| self.order.compare(&one.place, &other.place));
        self.bytes = self.results.iter().map(Ranked::bytes).sum();
        while let Some(worst) = self.results.pop_if(|_| self.bytes > bytes_max) {
            self.bytes -= worst.bytes();
            self.dropped = Some(worst.place);
        }
    }
}
