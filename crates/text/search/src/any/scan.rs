//! Counts the terms of a question in one text after the other.
//!
//! Scores need statistics that are complete only at the end, so a scan keeps the frequencies of the
//! matching texts. When these fill [`MEMORY_BYTES_MAX`], it drops the worse half by the statistics
//! so far, as [`crate::collector`] does. A scan for a long question stops instead, because it
//! cannot know yet which words are the rarest.

use std::convert::Infallible;
use std::ops::{ControlFlow, Range};

use super::AnySearch;
use super::formula::{Formula, Frequencies, Frequency, Statistics};
use super::matcher::Matcher;
use super::question::TermId;
use super::shortlist::Shortlist;
use crate::chars::Case;
use crate::collector::Order;
use crate::cursor::Position;
use crate::scan::{Scanner, TEXT_COST};
use crate::window::{WINDOW_BYTES, Windows, cut};

/// Maximum memory for the matches of a scan, in bytes.
const MEMORY_BYTES_MAX: usize = 16 << 20;

/// Searches texts for an [`AnySearch`]. With several threads, each has a scan of its own.
pub struct AnyScan<'a> {
    search: &'a AnySearch,
    may_continue: &'a (dyn Fn() -> bool + Sync),
    windows: Windows,
    matcher: Matcher<'a>,
    /// By term, for the current text.
    frequencies: Frequencies,
    texts: u64,
    words: u64,
    texts_with_term: Vec<u64>,
    matches: Vec<Match>,
    memory_bytes: usize,
    /// Used instead of `matches` if an earlier page has supplied the statistics.
    shortlist: Option<Shortlist<'a>>,
    /// The first key that was not searched.
    stopped: Option<Vec<u8>>,
    /// Bytes since the last call of `may_continue`.
    unasked: usize,
}

struct Match {
    key: Vec<u8>,
    revision: u64,
    words: u64,
    frequencies: Vec<(TermId, Frequency)>,
}

impl Match {
    fn memory_bytes(&self) -> usize {
        2 * size_of::<Self>() + self.key.len() + size_of_val(&*self.frequencies)
    }
}

impl<'a> AnyScan<'a> {
    pub(super) fn new(search: &'a AnySearch, may_continue: &'a (dyn Fn() -> bool + Sync)) -> Self {
        let (question, statistics) = (&search.question, search.cursor.statistics.clone());
        Self {
            search,
            may_continue,
            windows: Windows::new(Some(Case::Ignore), false),
            matcher: Matcher::new(question, statistics.as_ref()),
            frequencies: Frequencies::new(question.terms()),
            texts: 0,
            words: 0,
            texts_with_term: vec![0; question.terms()],
            matches: Vec::new(),
            memory_bytes: 0,
            shortlist: statistics.map(|statistics| Shortlist::new(search, statistics)),
            stopped: None,
            unasked: 0,
        }
    }

    /// The best matches among the texts before the first key that was not searched.
    pub fn finish(mut self) -> Shortlist<'a> {
        let known = self.shortlist.take();
        let mut shortlist = known.unwrap_or_else(|| Shortlist::new(self.search, self.statistics()));
        for Match { key, revision, words, frequencies } in &self.matches {
            if self.stopped.as_ref().is_none_or(|end| key < end) {
                shortlist.add(key, *revision, shortlist.formula.sum(frequencies, *words));
            }
        }
        shortlist.stopped = self.stopped;
        shortlist
    }

    fn statistics(&self) -> Statistics {
        Statistics::new(&self.search.question, self.texts, self.words, &self.texts_with_term)
    }

    fn is_finished(&self, key: &[u8]) -> bool {
        self.stopped.is_some() || self.search.cursor.end.as_deref().is_some_and(|end| key >= end)
    }

    fn add_text(&mut self, key: &[u8], revision: u64, words: u64) {
        let name = (self.search.names)(key);
        self.matcher.for_each(&self.windows.open(name.as_bytes(), 0), |found| {
            self.frequencies.add(found.term, found.amount, 1, true);
        });
        self.texts += 1;
        self.words += words;
        let mut frequencies: Vec<_> = self.frequencies.drain().collect();
        frequencies.sort_unstable_by_key(|&(term, _)| term);
        if let Some(shortlist) = &mut self.shortlist {
            shortlist.add(key, revision, shortlist.formula.sum(&frequencies, words));
        } else if !frequencies.is_empty() {
            for &(term, _) in &frequencies {
                self.texts_with_term[term as usize] += 1;
            }
            let found = Match { key: key.to_vec(), revision, words, frequencies };
            self.memory_bytes += found.memory_bytes();
            self.matches.push(found);
        }
    }

    fn drop_worse_half(&mut self) {
        let (order, formula) =
            (self.search.order, Formula::new(&self.search.question, self.statistics()));
        let score = |found: &Match| match order {
            Order::Rank => formula.score(formula.sum(&found.frequencies, found.words)),
            Order::Coordinate | Order::Newest => 0.0,
        };
        let mut scored: Vec<_> =
            self.matches.drain(..).map(|found| (score(&found), found)).collect();
        let half = scored.len() / 2;
        scored.select_nth_unstable_by(half, |(score, one), (other_score, other)| {
            let other = (*other_score, other.revision, &*other.key);
            order.compare_parts((*score, one.revision, &one.key), other)
        });
        self.matches.extend(scored.into_iter().take(half).map(|(_, found)| found));
        self.memory_bytes = self.matches.iter().map(Match::memory_bytes).sum();
    }
}

impl Scanner for AnyScan<'_> {
    fn text(&mut self, key: &[u8], revision: u64, text: &[u8]) -> ControlFlow<()> {
        let Ok(flow) =
            self.large_text(key, revision, |range| Ok::<_, Infallible>(cut(text, &range)));
        flow
    }

    fn large_text<T: AsRef<[u8]>, E>(
        &mut self,
        key: &[u8],
        revision: u64,
        read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<ControlFlow<()>, E> {
        if self.is_finished(key) || key < self.search.start() {
            return Ok(self.skip(key, 1));
        }
        let mut words = 0;
        let flow = self.windows.walk(read, |window, _| {
            self.matcher.for_each(window, |found| {
                self.frequencies.add(found.term, found.amount, 1, false);
            });
            words += window.count_words();
            self.unasked += window.core.len();
            // The next page would search this text from its start, so a scan always completes its
            // first text to make progress.
            let may_stop = self.texts > 0 && !window.is_last();
            if may_stop && !(self.may_continue)() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        if flow.is_break() {
            self.stopped = Some(key.to_vec());
            return Ok(flow);
        }
        self.add_text(key, revision, words);
        if self.memory_bytes > MEMORY_BYTES_MAX {
            if self.search.question.is_long() {
                self.stopped = Some(Position::after(key).key);
                return Ok(ControlFlow::Break(()));
            }
            self.drop_worse_half();
        }
        Ok(self.skip(key, 1))
    }

    fn skip(&mut self, key: &[u8], texts: usize) -> ControlFlow<()> {
        if self.is_finished(key) {
            return ControlFlow::Break(());
        }
        self.unasked = self.unasked.saturating_add(texts.saturating_mul(TEXT_COST));
        if self.unasked >= WINDOW_BYTES && key >= self.search.start() {
            self.unasked = 0;
            if !(self.may_continue)() {
                self.stopped = Some(Position::after(key).key);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Every text counts in the statistics.
    fn needs(&self, _: u64) -> bool {
        true
    }

    fn merge(&mut self, other: Self) {
        self.texts += other.texts;
        self.words += other.words;
        for (texts, other) in self.texts_with_term.iter_mut().zip(other.texts_with_term) {
            *texts += other;
        }
        self.matches.extend(other.matches);
        if let (Some(shortlist), Some(other)) = (&mut self.shortlist, other.shortlist) {
            shortlist.candidates.extend(other.candidates);
            let rankings = shortlist.ranking.take().zip(other.ranking);
            shortlist.ranking = rankings.map(|(one, other)| one.merge(other));
            shortlist.dropped = shortlist.dropped.take().or(other.dropped);
        }
        self.stopped = self.stopped.take().into_iter().chain(other.stopped).min();
    }
}
