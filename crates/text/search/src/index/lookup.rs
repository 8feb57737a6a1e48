//! Counts the matches of a query's terms in the texts of a segment, as far as the index can.

use std::collections::HashMap;

use super::member::Member;
use super::segment::{Section, Segment};
use super::{Filter, IndexError};
use crate::chars::Case;
use crate::index::filter::Tokens;
use crate::rank::MatchDetails;
use crate::search::Search;
use crate::term::Term;
use crate::text_state::TextState;
use crate::window::Windows;

/// Stands for the number of matches if the index cannot tell it.
pub(super) const UNKNOWN: u32 = u32::MAX;

/// Counts that take as long to combine as one byte of the index takes to read.
const TEXTS_PER_BYTE: usize = 4;

/// How the titles with a match do match, by the numbers of their texts.
pub(super) type Titles = HashMap<usize, MatchDetails>;

/// The counts of a text's sections so far, as [`Counts`] has them, by the number of the lookup and
/// the key of the text.
pub(super) type Carried<'a> = HashMap<(usize, &'a [u8]), [u32; 2]>;

/// The matches of one term, by the numbers of the texts.
pub(super) struct Counts {
    /// The number of matches, or [`UNKNOWN`].
    pub(super) matches: Vec<u32>,
    /// How many of the matches are in the title or have other accents; empty if there are none.
    others: Vec<u32>,
}

impl Counts {
    fn new(matches: Vec<u32>) -> Self {
        Self { matches, others: Vec::new() }
    }

    /// Whether the text itself has the term as it was typed.
    pub(super) fn is_as_typed(&self, text: usize) -> bool {
        self.matches[text] > self.others.get(text).copied().unwrap_or(0)
    }

    fn add_others(&mut self, text: usize, count: u32) {
        self.others.resize(self.matches.len(), 0);
        self.others[text] += count;
        self.matches[text] = self.matches[text].saturating_add(count);
    }
}

pub(super) struct Lookup<'a, 'i> {
    segment: &'i Segment,
    sections: &'i [Section],
    carried: &'a mut Carried<'i>,
    /// Number of lookups of tokens so far. All segments get the same ones while there is a budget.
    lookups: usize,
    search: &'a Search,
    /// Bytes of the index that may still be read.
    budget: &'a mut usize,
    /// The texts whose names have one of the tokens, if titles are searched.
    named: Vec<usize>,
}

impl<'a, 'i> Lookup<'a, 'i> {
    pub(super) fn new(
        Member { segment, sections, .. }: &'i Member,
        search: &'a Search,
        budget: &'a mut usize,
        carried: &'a mut Carried<'i>,
    ) -> Self {
        Self { segment, sections, carried, lookups: 0, search, budget, named: Vec::new() }
    }

    /// Counts the matches of a term with this filter in the texts, without those in titles.
    pub(super) fn count_term(
        &mut self,
        term: &Term,
        filter: &Filter,
    ) -> Result<Counts, IndexError> {
        let mut counts = self.count(term, filter)?;
        if let (Term::Phrase(phrase), Case::Ignore) = (term, self.search.query.case) {
            self.segment.rule_out(phrase, &mut counts.matches, self.budget)?;
        }
        Ok(counts)
    }

    /// `filter` is the filter of the term, or a part of it.
    fn count(&mut self, term: &Term, filter: &Filter) -> Result<Counts, IndexError> {
        let (filters, needs_all) = match filter {
            Filter::All(filters) => (filters, true),
            Filter::Any(filters) => (filters, false),
            Filter::Tokens(tokens) => return self.count_tokens(term, tokens),
        };
        let mut counts = vec![if needs_all { UNKNOWN } else { 0 }; self.segment.texts.len()];
        for filter in filters {
            if *self.budget == 0 {
                return Ok(Counts::new(vec![UNKNOWN; counts.len()]));
            }
            *self.budget = self.budget.saturating_sub(counts.len() / TEXTS_PER_BYTE);
            for (total, count) in counts.iter_mut().zip(self.count(term, filter)?.matches) {
                let count = if count > 0 { UNKNOWN } else { 0 };
                *total = if needs_all { count.min(*total) } else { count.max(*total) };
            }
        }
        Ok(Counts::new(counts))
    }

    fn count_tokens(&mut self, term: &Term, tokens: &Tokens) -> Result<Counts, IndexError> {
        let (segment, mut lists) = (self.segment, Vec::new());
        let is_complete = segment.find(tokens, self.budget, |entry, list| {
            lists.push((entry.is_name, term.has_accents(entry.accents), list));
        })?;
        self.lookups += 1;
        if !is_complete || *self.budget == 0 {
            return Ok(Counts::new(vec![UNKNOWN; segment.texts.len()]));
        }
        let mut counts = Counts::new(vec![0; segment.texts.len()]);
        for (is_name, is_as_typed, list) in lists {
            if is_name && self.search.titles.is_some() {
                segment.for_each_posting(&list, |text, _| self.named.push(text))?;
            } else if !is_name && is_as_typed {
                segment.for_each_posting(&list, |text, count| counts.matches[text] += count)?;
            } else if !is_name {
                segment.for_each_posting(&list, |text, count| counts.add_others(text, count))?;
            }
        }
        for &number in &segment.incomplete {
            counts.matches[number] = UNKNOWN;
        }
        self.carry(&mut counts);
        Ok(counts)
    }

    /// Carries each section's counts over to the next section of the same text.
    fn carry(&mut self, counts: &mut Counts) {
        for section in self.sections {
            let (at, text) = ((self.lookups, self.segment.key_of(section)), section.number);
            if let Some([matches, others]) = self.carried.remove(&at) {
                counts.matches[text] = counts.matches[text].saturating_add(matches - others);
                counts.add_others(text, others);
            }
            if section.is_head() && counts.matches[text] > 0 {
                let others = counts.others.get(text).copied().unwrap_or(0);
                self.carried.insert(at, [counts.matches[text], others]);
            }
        }
    }

    /// Adds the matches in titles to the counts of the terms and then of the exclusions. The index
    /// lists whole names, so the titles are searched as in a scan.
    pub(super) fn add_titles(mut self, counts: &mut [Counts]) -> Titles {
        let (Search { query, titles, .. }, segment) = (self.search, self.segment);
        let Some(names) = titles else { return Titles::new() };
        self.named.sort_unstable();
        self.named.dedup();
        let (terms, excluded) = counts.split_at_mut(query.terms.len());
        let (mut state, mut windows) = (TextState::default(), Windows::of(query, false));
        let mut titles = Titles::new();
        for text in self.named {
            state.begin(0, terms.len());
            state.add_title(query, &names(segment.key(&segment.texts[text])), &mut windows);
            for (counts, _) in terms.iter_mut().zip(&state.frequencies).filter(|it| *it.1 > 0) {
                counts.add_others(text, 1);
            }
            if let Some(counts) = excluded.first_mut().filter(|_| state.is_excluded) {
                counts.add_others(text, 1);
            }
            if state.details.in_title != 0 {
                titles.insert(text, state.details);
            }
        }
        titles
    }
}
