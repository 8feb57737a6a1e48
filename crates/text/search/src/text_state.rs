//! The search state of a text after some of its windows.

use crate::long_match::OpenMatches;
use crate::query::Query;
use crate::rank::MatchDetails;
use crate::term::{Pattern, Term};
use crate::window::{Window, Windows};

/// Which facts about texts a scan needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Whether they match.
    Match,
    /// The scores of those that match.
    Score,
    /// Statistics of all texts, too.
    Statistics,
}

/// Part of cursors, so that a search can continue within a text.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct TextState {
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    /// Where the next window begins.
    #[prost(uint64, tag = "2")]
    pub(crate) position: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) words: u64,
    /// Number of matches of each term. If one term has no match, the counts of the others may be
    /// capped at 1.
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) frequencies: Vec<u32>,
    #[prost(bool, tag = "5")]
    pub(crate) is_excluded: bool,
    /// The first window with a match.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) first: Option<u64>,
    /// The first window with matches of the most terms, from which the snippet is taken.
    #[prost(uint64, tag = "7")]
    pub(crate) best: u64,
    #[prost(uint32, tag = "8")]
    best_terms: u32,
    /// Where the first match of a regular expression begins and ends.
    #[prost(uint64, tag = "9")]
    pub(crate) match_start: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) match_end: u64,
    #[prost(message, required, tag = "11")]
    pub(crate) details: MatchDetails,
    /// Needed only until the text has a match.
    #[prost(message, required, tag = "12")]
    open: OpenMatches,
}

impl TextState {
    /// Begins a text, reusing the memory of the last one.
    pub(crate) fn begin(&mut self, revision: u64, terms: usize) {
        let mut frequencies = std::mem::take(&mut self.frequencies);
        frequencies.clear();
        frequencies.resize(terms, 0);
        *self = Self { revision, frequencies, ..Self::default() };
    }

    /// Whether the text matches, as far as it was searched.
    pub(crate) fn is_match(&self) -> bool {
        !self.is_excluded && self.frequencies.iter().all(|&frequency| frequency > 0)
    }

    /// Adds the title, which is the last part of the text's [name](crate::Names). It precedes the
    /// first window, and each term counts once.
    pub(crate) fn add_title(&mut self, query: &Query, name: &str, windows: &mut Windows) {
        let title = windows.open(name.rsplit('/').next().unwrap_or_default().as_bytes(), 0);
        self.is_excluded |= query.excluded.iter().any(|term| term.is_in(&title));
        for (index, term) in query.terms.iter().enumerate().filter(|(_, term)| term.is_in(&title)) {
            self.frequencies[index] += 1;
            self.details.as_typed |= u32::from(term.is_as_typed_in(&title)) << index;
            self.details.in_title |= 1 << index;
            self.details.title_words = title.count_words() as u32;
        }
    }

    /// Adds the next window.
    pub(crate) fn add(&mut self, query: &Query, window: &Window<'_>, effort: Effort) {
        let terms = match query.terms.as_slice() {
            [regex @ Term::Pattern(_)] => self.add_regex(regex, window, effort),
            _ => self.add_words(query, window, effort),
        };
        if terms > 0 {
            self.first.get_or_insert(self.position);
        }
        if terms > self.best_terms {
            (self.best, self.best_terms) = (self.position, terms);
        }
        self.position += window.core.len() as u64;
    }

    /// As [`TextState::add_words`], in a single pass, because an expression can be slow.
    fn add_regex(&mut self, regex: &Term, window: &Window<'_>, effort: Effort) -> u32 {
        if effort != Effort::Match {
            self.words = self.words.saturating_add(window.count_words());
        }
        let mut matches = regex.matches(window);
        let Some(found) = matches.next() else { return self.add_long_match(regex, window) };
        self.open = OpenMatches::default();
        if self.first.is_none() {
            let in_text = |at: usize| self.position.saturating_add((at - window.core.start) as u64);
            (self.match_start, self.match_end) = (in_text(found.start), in_text(found.end));
        }
        self.details.as_typed = 1;
        let more = if effort == Effort::Match { 0 } else { matches.count() };
        self.frequencies[0] = self.frequencies[0].saturating_add(1 + more as u32);
        1
    }

    /// Looks for a first match that has begun in an earlier window. Returns 1 if there is one.
    fn add_long_match(&mut self, regex: &Term, window: &Window<'_>) -> u32 {
        if let Term::Pattern(Pattern { unbounded: Some(nfa), .. }) = regex
            && self.first.is_none()
            && let Some(found) = self.open.advance(nfa, window, self.position)
        {
            (self.match_start, self.match_end) = (found.start, found.end);
            (self.details.as_typed, self.frequencies[0]) =
                (1, self.frequencies[0].saturating_add(1));
            return 1;
        }
        0
    }

    /// Counts words and matches. Returns how many terms the window has.
    fn add_words(&mut self, query: &Query, window: &Window<'_>, effort: Effort) -> u32 {
        self.is_excluded |= query.excluded.iter().any(|term| term.is_in(window));
        let needs_statistics = effort == Effort::Statistics;
        let mut found = 0_u32;
        let mut is_match = !self.is_excluded;
        for (index, (term, &frequency)) in query.terms.iter().zip(&self.frequencies).enumerate() {
            // No later window can make this text match.
            if !is_match && window.is_last() && !needs_statistics {
                break;
            }
            let is_found = term.is_in(window);
            found |= u32::from(is_found) << index;
            is_match &= is_found || frequency > 0;
        }
        // Only texts that match are scored.
        let counts = effort != Effort::Match && (is_match || !window.is_last());
        for (index, (term, frequency)) in query.terms.iter().zip(&mut self.frequencies).enumerate()
        {
            if found & (1 << index) != 0 {
                let matches = if counts { term.count(window) } else { 1 };
                *frequency = frequency.saturating_add(matches as u32);
                self.details.as_typed |= u32::from(counts && term.is_as_typed_in(window)) << index;
            }
        }
        if counts || needs_statistics {
            self.words = self.words.saturating_add(window.count_words());
        }
        found.count_ones()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Case, Order, Scanner, Search};

    #[test]
    fn a_forged_cursor_may_point_beyond_the_text() {
        let mut search = Search::new(Query::words("hay", Case::Ignore).unwrap(), Order::Rank, 1);
        let (first, best, frequencies) = (Some(u64::MAX), u64::MAX, vec![1]);
        search.cursor.start.text =
            Some(TextState { first, best, frequencies, best_terms: 1, ..TextState::default() });
        let mut scan = search.scan(&|| true);
        assert!(scan.text(b"", 0, b"hay").is_continue());
        assert_eq!(scan.finish(|_, _| Ok::<_, ()>("")).unwrap().hits.len(), 1);
    }
}
