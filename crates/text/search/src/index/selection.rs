//! Selects the texts that a search has to read.
//!
//! The index counts the matches of words and prefixes exactly. If a query has nothing else, only
//! the texts of the page are selected. For other terms the index only knows which texts cannot
//! match, and all other texts are selected.

use super::builder::FOLDINGS;
use super::lookup::{Carried, Counts, Lookup, Titles, UNKNOWN};
use super::member::Member;
use super::segment::{Segment, TextInfo};
use super::{Filter, Index, IndexError};
use crate::collector::UNRANKED_MAX;
use crate::rank::{MatchDetails, Statistics};
use crate::scan::Scan;
use crate::search::Search;
use crate::text_state::Effort;

/// Maximum bytes of the index that a search reads. Later lookups exclude no text.
const READ_BYTES_MAX: usize = 64 << 20;
/// Maximum memory for the candidates of a search, in bytes.
const CANDIDATES_BYTES_MAX: usize = 16 << 20;
/// Maximum bytes of the texts of a page that are read even after the time limit.
const PAGE_BYTES_MAX: u64 = 32 << 20;

/// Whether a search covers the text with this key and revision.
pub type Scope<'a> = &'a dyn Fn(&[u8], u64) -> bool;

/// A text that a search has to read.
#[derive(Clone, Copy, Debug)]
pub struct SelectedText<'a> {
    pub key: &'a [u8],
    pub revision: u64,
    /// Length of the text.
    pub bytes: u64,
}

/// The texts that a search has to read, and statistics of the other texts.
pub struct Selection<'a> {
    index: &'a Index,
    search: &'a Search,
    scope: Option<Scope<'a>>,
    /// The position of the query's folding in [`FOLDINGS`].
    folding: usize,
    candidates: Vec<Candidate<'a>>,
    /// If `candidates` has only a later page's results: the results after that page.
    following: Vec<Candidate<'a>>,
    /// The matches of each term in each candidate.
    frequencies: Vec<u32>,
    /// Statistics of all texts in the scope. An unknown number counts as a match.
    statistics: Statistics,
    is_page: bool,
}

struct Candidate<'a> {
    segment: &'a Segment,
    text: &'a TextInfo,
    frequencies_at: usize,
    details: MatchDetails,
    score: f64,
}

impl Candidate<'_> {
    fn place(&self) -> (f64, u64, &[u8]) {
        (self.score, self.text.revision, self.segment.key(self.text))
    }
}

impl Index {
    /// The texts to pass to the scan of a search; `None` if there are too many to list. Without a
    /// scope, the search covers all texts.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn select<'a>(
        &'a self,
        search: &'a Search,
        scope: Option<Scope<'a>>,
    ) -> Result<Option<Selection<'a>>, IndexError> {
        let end = search.cursor.end.as_ref().map(|end| &*end.key);
        let Some(mut selection) = Selection::before(self, search, scope, end)? else {
            return Ok(None);
        };
        selection.is_page = selection.is_page && selection.keep_page();
        // The scan would drop matches by the statistics of the selected texts, in which every term
        // is frequent, so it would use wrong weights. With a single term, the weight does not
        // affect the order.
        let needs_weights = search.effort() == Effort::Statistics && search.query.terms.len() > 1;
        if needs_weights && selection.candidates.len() >= 2 * UNRANKED_MAX {
            return Ok(None);
        }
        selection.candidates.sort_by_key(|candidate| candidate.segment.key(candidate.text));
        Ok(Some(selection))
    }
}

impl<'a> Selection<'a> {
    /// The texts, in the order of their keys.
    pub fn texts(&self) -> impl ExactSizeIterator<Item = SelectedText<'a>> + Send {
        self.candidates.iter().map(|&Candidate { segment, text, .. }| SelectedText {
            key: segment.key(text),
            revision: text.revision,
            bytes: text.bytes.into(),
        })
    }

    /// Whether the texts are only the best matches. Their scan must then not run out of time,
    /// because it would omit the other matches before the key at which it stops.
    pub fn is_page(&self) -> bool {
        self.is_page
    }

    /// Whether a scan of all texts is faster than seeking the selected ones.
    pub fn is_most(&self) -> bool {
        !self.is_page && self.candidates.len() as u64 > self.statistics.texts / 2
    }

    /// Adds the statistics and the ranks of the other texts to the scan of the selected ones.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn complete(&self, scan: &mut Scan<'_>) -> Result<(), IndexError> {
        if let Some(ranking) = &mut scan.ranking {
            for candidate in &self.following {
                ranking.add(candidate.place(), 0);
            }
        }
        if self.search.effort() != Effort::Statistics {
            return Ok(());
        }
        let scanned = match scan.stopped_at() {
            Some(end) => Self::before(self.index, self.search, self.scope, Some(end))?,
            None => None,
        };
        let scanned = scanned.as_ref().unwrap_or(self);
        let mut others = scanned.statistics.clone();
        for candidate in &scanned.candidates {
            let words = candidate.text.words[self.folding].into();
            others.remove_text(words, &scanned.frequencies[candidate.frequencies_at..]);
        }
        scan.add_statistics(&others);
        Ok(())
    }

    /// All candidates with keys before `end`.
    fn before(
        index: &'a Index,
        search: &'a Search,
        scope: Option<Scope<'a>>,
        end: Option<&[u8]>,
    ) -> Result<Option<Self>, IndexError> {
        let query = &search.query;
        let folding = FOLDINGS.iter().position(|&case| case == query.folding()).unwrap_or_default();
        let texts_with_term = vec![0; query.terms.len()];
        let mut selection = Self {
            index,
            search,
            scope,
            folding,
            candidates: Vec::new(),
            following: Vec::new(),
            frequencies: Vec::new(),
            statistics: Statistics { texts_with_term, ..Statistics::default() },
            is_page: true,
        };
        let terms = query.terms.iter().chain(&query.excluded);
        let filters: Vec<_> = terms.map(|term| (term, Filter::of_term(term, query.case))).collect();
        let (mut budget, mut carried) = (READ_BYTES_MAX, Carried::new());
        for member in &index.members {
            if query.is_regex() && search.effort() == Effort::Match && member.sections.is_empty() {
                let numbers = member.segment.candidates(&filters[0].1, &mut budget)?;
                let numbers = numbers.unwrap_or_else(|| (0..member.is_live.len()).collect());
                selection.add_unranked(member, numbers, end);
            } else {
                let mut lookup = Lookup::new(member, search, &mut budget, &mut carried);
                let counts = filters.iter().map(|(term, filter)| lookup.count_term(term, filter));
                let mut counts = counts.collect::<Result<Vec<_>, _>>()?;
                let titles = lookup.add_titles(&mut counts);
                selection.add(member, &counts, &titles, end);
            }
            let bytes = size_of_val(&*selection.candidates) + size_of_val(&*selection.frequencies);
            if bytes > CANDIDATES_BYTES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(selection))
    }

    /// Adds texts that may match a search without statistics. The other texts cost no work, so they
    /// all count as being in the scope.
    fn add_unranked(&mut self, member: &'a Member, numbers: Vec<usize>, end: Option<&[u8]>) {
        let (segment, start) = (&*member.segment, self.search.start());
        self.statistics.texts += member.totals.texts;
        for number in numbers.into_iter().filter(|number| member.is_live[*number]) {
            let text = &segment.texts[number];
            let key = segment.key(text);
            let is_within = key >= start && end.is_none_or(|end| key < end);
            if is_within && self.scope.is_none_or(|scope| scope(key, text.revision)) {
                let (frequencies_at, details) = (self.frequencies.len(), MatchDetails::default());
                self.candidates.push(Candidate {
                    segment,
                    text,
                    frequencies_at,
                    details,
                    score: 0.0,
                });
                self.frequencies.push(UNKNOWN);
                self.is_page = false;
            }
        }
    }

    /// Adds the texts of a segment, given the matches of each term and then of each exclusion.
    fn add(&mut self, member: &'a Member, counts: &[Counts], titles: &Titles, end: Option<&[u8]>) {
        let (in_scope, totals) = member.in_scope(self.scope, self.search.start(), end);
        self.statistics.texts += totals.texts;
        self.statistics.words += totals.words[self.folding];
        let (terms, excluded) = counts.split_at(self.search.query.terms.len());
        // These loops have no branches, so the compiler turns them into vector instructions.
        let mut is_selected = in_scope.to_vec();
        for (Counts { matches: counts, .. }, texts) in
            terms.iter().zip(&mut self.statistics.texts_with_term)
        {
            let found =
                counts.iter().zip(&*in_scope).map(|(&count, &is_in)| u32::from(is_in).min(count));
            *texts += u64::from(found.sum::<u32>());
            for (is_selected, &count) in is_selected.iter_mut().zip(counts) {
                *is_selected &= count > 0;
            }
        }
        for Counts { matches: counts, .. } in excluded {
            for (is_selected, &count) in is_selected.iter_mut().zip(counts) {
                *is_selected &= matches!(count, 0 | UNKNOWN);
            }
        }
        // The weight of a term depends on all texts that have it, also on those that do not match.
        let needs_statistics = self.search.effort() == Effort::Statistics;
        let matches = terms.iter().map(|counts| &counts.matches);
        for counts in matches.filter(|counts| needs_statistics && counts.contains(&UNKNOWN)) {
            for ((selected, &count), &is_in) in is_selected.iter_mut().zip(counts).zip(&*in_scope) {
                *selected |= is_in && count == UNKNOWN;
            }
        }
        let segment = &*member.segment;
        for (number, _) in is_selected.iter().enumerate().filter(|(_, is_selected)| **is_selected) {
            let (text, frequencies_at) = (&segment.texts[number], self.frequencies.len());
            let mut details = titles.get(&number).copied().unwrap_or_default();
            for (term, counts) in terms.iter().enumerate() {
                details.as_typed |= u32::from(counts.is_as_typed(number)) << term;
            }
            self.candidates.push(Candidate { segment, text, frequencies_at, details, score: 0.0 });
            self.frequencies.extend(terms.iter().map(|counts| counts.matches[number]));
            self.is_page &= counts.iter().all(|counts| counts.matches[number] != UNKNOWN);
        }
    }

    /// Narrows the selection to the candidates for the page, unless these are too large. Returns
    /// whether the selection was narrowed.
    fn keep_page(&mut self) -> bool {
        let Search { order, limit, cursor, .. } = self.search;
        if self.search.effort() != Effort::Match {
            let mut statistics = self.statistics.clone();
            statistics.add(&cursor.statistics);
            let formula = self.search.final_formula().unwrap_or_else(|| statistics.formula());
            for Candidate { text, frequencies_at, details, score, .. } in &mut self.candidates {
                let words = text.words[self.folding].into();
                *score = formula.score(words, &self.frequencies[*frequencies_at..], *details);
            }
        }
        if let Some(last) = &cursor.last {
            self.candidates.retain(|next| order.compare_parts(next.place(), last.parts()).is_gt());
        }
        // One extra candidate shows whether there is a next page.
        let wanted = limit + 1;
        if self.candidates.len() > wanted {
            self.candidates.select_nth_unstable_by(wanted, |one, other| {
                order.compare_parts(one.place(), other.place())
            });
        }
        let fits = self.texts().take(wanted).map(|text| text.bytes).sum::<u64>() <= PAGE_BYTES_MAX;
        if fits && self.search.later_page().is_some() {
            self.following = self.candidates.split_off(wanted.min(self.candidates.len()));
        } else if fits {
            self.candidates.truncate(wanted);
        }
        fits
    }
}
