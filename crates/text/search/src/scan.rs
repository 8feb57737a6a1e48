//! Searches texts one after the other.

use std::ops::{ControlFlow, Range};

use crate::collector::{Collector, Match, Order, SortKey};
use crate::cursor::{Cursor, Position};
use crate::rank::{Formula, Statistics};
use crate::ranking::Ranking;
use crate::search::{Hit, Page, Search};
use crate::snippet;
use crate::text_state::{Effort, TextState};
use crate::window::{Piece, REACH_BYTES, WINDOW_BYTES, Windows, char_start};

/// Fixed cost of a text, as the number of bytes that could be searched in the same time.
pub(crate) const TEXT_COST: usize = 256;

/// Searches texts in the order of their keys.
pub trait Scanner: Send {
    /// Searches a text. Keys must increase from call to call. After a break, no further text is
    /// needed: time ran out, or the results are complete.
    fn text(&mut self, key: &[u8], revision: u64, text: &[u8]) -> ControlFlow<()>;

    /// As [`Scanner::text`], for a text that is too large to be in memory. `read` returns the given
    /// range of the text, clamped to its length.
    ///
    /// # Errors
    /// If `read` fails.
    fn large_text<T: AsRef<[u8]>, E>(
        &mut self,
        key: &[u8],
        revision: u64,
        read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<ControlFlow<()>, E>;

    /// Skips a number of texts, up to `key`, that need not be searched. They still count towards
    /// the time limit.
    fn skip(&mut self, key: &[u8], texts: usize) -> ControlFlow<()>;

    /// Whether a text can be among the results, as far as its revision tells. If not, it need not
    /// be read.
    fn needs(&self, revision: u64) -> bool;

    /// Adds the results of a scan of other keys.
    fn merge(&mut self, other: Self);
}

/// Searches texts for a page. With several threads, each has a scan of its own.
pub struct Scan<'a> {
    search: &'a Search,
    may_continue: &'a (dyn Fn() -> bool + Sync),
    effort: Effort,
    windows: Windows,
    text: TextState,
    collector: Collector,
    /// Present for a later page, as long as no result is left out.
    pub(crate) ranking: Option<Ranking>,
    statistics: Statistics,
    final_formula: Option<Formula>,
    /// Where time ran out.
    stopped: Option<Position>,
    /// Bytes since the last call of `may_continue`.
    unasked: usize,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(search: &'a Search, may_continue: &'a (dyn Fn() -> bool + Sync)) -> Self {
        let query = &search.query;
        Self {
            search,
            may_continue,
            effort: search.effort(),
            windows: Windows::of(query, false),
            text: TextState::default(),
            // One extra match shows whether there is a next page.
            collector: Collector::new(search.order, search.limit + 1),
            ranking: search.later_page().map(Ranking::new),
            statistics: Statistics::default(),
            final_formula: search.final_formula(),
            stopped: None,
            unasked: 0,
        }
    }

    /// The page. `read` is called for each result, and for texts over 128 KiB perhaps twice. It
    /// returns the given range of the text of a key, clamped to the text's length.
    ///
    /// # Errors
    /// If `read` fails.
    pub fn finish<T: AsRef<[u8]>, E>(
        self,
        mut read: impl FnMut(&[u8], Range<u64>) -> Result<T, E>,
    ) -> Result<Page, E> {
        let Self { search, collector, mut statistics, final_formula, stopped, .. } = self;
        if stopped.is_some() && search.is_repeated() {
            // Return no results yet, because the texts that were not reached may have better ones.
            let is_slow = search.order == Order::Newest;
            let next = Some(Cursor { is_slow, ..search.cursor.clone() }.to_text());
            return Ok(Page { hits: Vec::new(), next, is_complete: false });
        }
        statistics.add(&search.cursor.statistics);
        let formula = final_formula.unwrap_or_else(|| statistics.formula());
        let end = stopped.or_else(|| search.cursor.end.clone());
        let mut matches = collector.finish(end.as_ref().map(|end| &*end.key), &formula);
        let has_more = matches.len() > search.limit;
        matches.truncate(search.limit);

        let mut excerpts = Excerpts::new(search, &mut read);
        let may_search = || !search.query.is_regex() || (self.may_continue)();
        let hits = matches.iter().map(|found| excerpts.hit(found, may_search()));
        let hits = hits.collect::<Result<_, E>>()?;
        let last = matches.pop().filter(|_| has_more).map(|found| found.place);
        let is_complete = end.is_none() || (search.order == Order::Coordinate && has_more);
        let next = search.next(last, end, statistics).map(|cursor| cursor.to_text());
        Ok(Page { hits, next, is_complete })
    }

    /// The results of this and the following pages, if the scan has seen them all.
    pub fn take_ranking(&mut self) -> Option<Ranking> {
        self.ranking.take().filter(|_| self.stopped.is_none()).map(Ranking::finish)
    }

    /// The first key that was not searched to its end, if time ran out.
    pub(crate) fn stopped_at(&self) -> Option<&[u8]> {
        self.stopped.as_ref().map(|position| &*position.key)
    }

    /// Counts texts that were not passed to this scan.
    pub(crate) fn add_statistics(&mut self, statistics: &Statistics) {
        self.statistics.add(statistics);
    }

    /// Whether no text from this key on is needed.
    fn is_finished(&mut self, key: &[u8]) -> bool {
        self.ranking.take_if(|_| self.collector.is_complete());
        let end = self.search.cursor.end.as_ref();
        self.stopped.is_some()
            || self.collector.is_complete()
            || end.is_some_and(|end| key >= &*end.key)
    }

    /// Returns whether to search the text.
    fn begin_text(&mut self, key: &[u8], revision: u64) -> ControlFlow<(), bool> {
        if self.is_finished(key) {
            return ControlFlow::Break(());
        }
        let start = &self.search.cursor.start;
        if key < &*start.key || !self.needs(revision) {
            return ControlFlow::Continue(false);
        }
        match &start.text {
            Some(state) if start.key == key && state.revision == revision => {
                self.text = state.clone();
            }
            _ => {
                let Search { query, titles, .. } = self.search;
                self.text.begin(revision, query.terms.len());
                if let Some(names) = titles {
                    self.text.add_title(query, &names(key), &mut self.windows);
                }
            }
        }
        ControlFlow::Continue(true)
    }

    /// Searches a piece of the current text. Returns whether the text needs no further piece.
    fn search_piece(&mut self, key: &[u8], piece: &Piece<'_>) -> ControlFlow<(), bool> {
        let query = &self.search.query;
        loop {
            let Some(position) = piece.window_at(self.text.position) else {
                return ControlFlow::Continue(false);
            };
            let window = self.windows.open(piece.text, position);
            self.text.add(query, &window, self.effort);
            // A regular expression can be slow even for a short text.
            self.unasked += if query.is_regex() { WINDOW_BYTES } else { window.core.len() };
            let is_decided =
                self.effort == Effort::Match && (self.text.is_excluded || self.text.is_match());
            // An excluded word may still occur later in the text.
            if window.is_last() || (is_decided && query.excluded.is_empty()) {
                return ControlFlow::Continue(true);
            }
            if self.is_out_of_time() {
                let text = Some(self.text.clone());
                self.stopped = Some(Position { key: key.to_vec(), text });
                return ControlFlow::Break(());
            }
        }
    }

    /// Counts finished texts towards the time limit.
    fn end_texts(&mut self, key: &[u8], texts: usize) -> ControlFlow<()> {
        self.unasked = self.unasked.saturating_add(texts.saturating_mul(TEXT_COST));
        // A continued search never stops before its start key, so that it makes progress.
        if key >= &*self.search.cursor.start.key && self.is_out_of_time() {
            self.stopped = Some(Position::after(key));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn add_text(&mut self, key: &[u8]) {
        let text = &self.text;
        if self.effort == Effort::Statistics {
            self.statistics.add_text(text.words, &text.frequencies);
        }
        if !text.is_match() {
            return;
        }
        let mut place = SortKey { score: 0.0, revision: text.revision, key: key.to_vec() };
        if let Some(last) = &self.search.cursor.last {
            if let (Order::Rank, Some(formula)) = (self.search.order, &self.final_formula) {
                place.score = formula.score(text.words, &text.frequencies, text.details);
            }
            if self.search.order.compare(&place, last).is_le() {
                return;
            }
        }
        if let Some(ranking) = &mut self.ranking {
            ranking.add(place.parts(), 0);
        }
        let found = Match {
            place,
            words: text.words,
            frequencies: text.frequencies.as_slice().into(),
            details: text.details,
            first: text.first.unwrap_or_default(),
            best: text.best,
            first_range: text.match_start..text.match_end,
        };
        let formula = || self.final_formula.clone().unwrap_or_else(|| self.statistics.formula());
        self.collector.add(found, self.effort != Effort::Statistics, formula);
    }

    /// Whether time has run out. Calls `may_continue` only at intervals.
    fn is_out_of_time(&mut self) -> bool {
        if self.unasked < WINDOW_BYTES {
            return false;
        }
        self.unasked = 0;
        !(self.may_continue)()
    }
}

impl Scanner for Scan<'_> {
    fn text(&mut self, key: &[u8], revision: u64, text: &[u8]) -> ControlFlow<()> {
        if self.begin_text(key, revision)? {
            self.search_piece(key, &Piece::whole(text))?;
            self.add_text(key);
        }
        self.end_texts(key, 1)
    }

    fn large_text<T: AsRef<[u8]>, E>(
        &mut self,
        key: &[u8],
        revision: u64,
        mut read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<ControlFlow<()>, E> {
        match self.begin_text(key, revision) {
            ControlFlow::Break(()) => return Ok(ControlFlow::Break(())),
            ControlFlow::Continue(false) => return Ok(self.end_texts(key, 1)),
            ControlFlow::Continue(true) => {}
        }
        loop {
            let range = Piece::range_for(self.text.position);
            let text = read(range.clone())?;
            match self.search_piece(key, &Piece::new(text.as_ref(), &range)) {
                ControlFlow::Break(()) => return Ok(ControlFlow::Break(())),
                ControlFlow::Continue(true) => break,
                ControlFlow::Continue(false) => {}
            }
        }
        self.add_text(key);
        Ok(self.end_texts(key, 1))
    }

    fn skip(&mut self, key: &[u8], texts: usize) -> ControlFlow<()> {
        if self.is_finished(key) {
            return ControlFlow::Break(());
        }
        self.end_texts(key, texts)
    }

    fn needs(&self, revision: u64) -> bool {
        let last = self.search.cursor.last.as_ref();
        let is_after_last =
            self.search.order != Order::Newest || last.is_none_or(|last| revision < last.revision);
        is_after_last && (self.ranking.is_some() || self.collector.accepts(revision))
    }

    fn merge(&mut self, other: Self) {
        self.collector.merge(other.collector);
        self.ranking = self.ranking.take().zip(other.ranking).map(|(one, other)| one.merge(other));
        self.statistics.add(&other.statistics);
        let stopped = [self.stopped.take(), other.stopped].into_iter().flatten();
        self.stopped = stopped.min_by(|one, other| one.key.cmp(&other.key));
    }
}

/// Reads results again to show where they match.
struct Excerpts<'a, R> {
    search: &'a Search,
    windows: Windows,
    read: R,
}

impl<'a, T: AsRef<[u8]>, E, R: FnMut(&[u8], Range<u64>) -> Result<T, E>> Excerpts<'a, R> {
    fn new(search: &'a Search, read: R) -> Self {
        let query = &search.query;
        let windows = Windows::of(query, true);
        Self { search, windows, read }
    }

    fn hit(&mut self, found: &Match, may_search: bool) -> Result<Hit, E> {
        // No single window has a long match.
        let is_long = self.search.query.is_regex() && found.first_range.start < found.first;
        let may_search = may_search && !is_long;
        let (mut offset, parts) =
            if may_search { self.excerpt(found, found.best)? } else { self.first_match(found)? };
        if may_search && found.first != found.best {
            (offset, _) = self.excerpt(found, found.first)?;
        }
        let SortKey { score, revision, key } = found.place.clone();
        Ok(Hit { key, revision, score, offset, parts, matches_all: true })
    }

    /// The first match of a regular expression and a snippet with it, without searching again.
    fn first_match(&mut self, found: &Match) -> Result<(u64, Vec<String>), E> {
        let Range { start, end } = found.first_range;
        let offset = start.saturating_sub(REACH_BYTES as u64);
        let text = (self.read)(&found.place.key, offset..start.saturating_add(REACH_BYTES as u64))?;
        let text = text.as_ref();
        let within = |position: u64| char_start(text, (position - offset) as usize);
        let range = within(start)..within(end.max(start));
        Ok((start, snippet::parts(text, &[snippet::TermMatch { range, term: 0 }])))
    }

    /// The first match in the window that begins at a position, and the snippet from there.
    fn excerpt(&mut self, found: &Match, position: u64) -> Result<(u64, Vec<String>), E> {
        // Reads as much as the scan had for this window, plus some preceding text for the snippet.
        let start = position.saturating_sub(REACH_BYTES as u64);
        let end = position.saturating_add((WINDOW_BYTES + 2 * REACH_BYTES) as u64);
        let text = (self.read)(&found.place.key, start..end)?;
        let text = text.as_ref();
        let window = self.windows.open(text, (position - start) as usize);
        let matches = snippet::find(&self.search.query.terms, &window);
        let first = matches.iter().map(|found| found.range.start).min().unwrap_or_default();
        Ok((start + first as u64, snippet::parts(text, &matches)))
    }
}
