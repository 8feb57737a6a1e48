//! Builds a page from a shortlist: reads the best texts again to compute rewards and snippets.

use std::ops::{ControlFlow, Range};

use super::formula::{Formula, Slots};
use super::matcher::Matcher;
use super::proximity::{self, Occurrence};
use super::question::Role;
use super::shortlist::{Candidate, REWARDED_MAX, Shortlist};
use super::{AnySearch, Cursor};
use crate::chars::Case;
use crate::collector::{Order, SortKey};
use crate::cursor;
use crate::query::Query;
use crate::search::{Hit, Page};
use crate::snippet::{self, TermMatch};
use crate::text_state::{Effort, TextState};
use crate::window::{Window, Windows};

/// Bytes of texts that a page reads even after the time limit.
const PAGE_BYTES: usize = 8 << 20;
/// Bytes at the beginning of a text in which proximity is rewarded.
const REWARDED_BYTES: u64 = 64 << 10;

impl Shortlist<'_> {
    /// The page. `read` returns the given range of the text of a key, clamped to the text's length.
    ///
    /// # Errors
    /// If `read` fails.
    #[expect(clippy::redundant_closure_for_method_calls, reason = "the path fixes a lifetime")]
    pub fn page<T: AsRef<[u8]>, E>(
        self,
        read: impl FnMut(&[u8], Range<u64>) -> Result<T, E>,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Page, E> {
        let Selected { results: hits, next, is_complete } =
            self.select(read, may_continue, |reader, candidate| reader.hit(candidate))?;
        Ok(Page { hits, next: next.as_ref().map(cursor::encode), is_complete })
    }

    /// Chooses the texts of the page, and makes a result of each.
    pub(super) fn select<T: AsRef<[u8]>, E, R: FnMut(&[u8], Range<u64>) -> Result<T, E>, H>(
        mut self,
        read: R,
        may_continue: &dyn Fn() -> bool,
        result: impl Fn(&mut Reader<'_, R>, &Candidate) -> Result<H, E>,
    ) -> Result<Selected<H>, E> {
        self.sort();
        let Self { search, formula, mut candidates, dropped, stopped, .. } = self;
        let mut cursor = search.cursor.clone();
        if stopped.is_some() && search.is_repeated() {
            // Return no results yet, because the texts that were not reached may have better ones.
            return Ok(Selected { results: Vec::new(), next: Some(cursor), is_complete: false });
        }
        cursor.end = stopped.or(cursor.end);
        let mut reader = Reader::new(search, &formula, read, may_continue);
        if search.order == Order::Rank {
            reader.reward(&mut candidates, &mut cursor)?;
        }
        let (mut hits, mut has_more) = (Vec::new(), dropped.is_some());
        for candidate in candidates {
            let is_known = reader.matches(search.without.as_ref(), &candidate.place.key)?;
            if !is_known && hits.len() == search.limit {
                has_more = true;
                break;
            }
            if !is_known {
                hits.push(result(&mut reader, &candidate)?);
            }
            cursor.last = Some(candidate.place);
            if search.without.is_some() && reader.budget.is_spent() {
                has_more = true;
                break;
            }
        }
        let is_complete = cursor.end.is_none();
        let next = if has_more {
            Some(Cursor { statistics: Some(formula.statistics), ..cursor })
        } else {
            cursor.end.map(|start| Cursor { query: cursor.query, start, ..Cursor::default() })
        };
        Ok(Selected { results: hits, next, is_complete })
    }
}

/// The results of a page, and how it continues.
pub(super) struct Selected<H> {
    pub(super) results: Vec<H>,
    pub(super) next: Option<Cursor>,
    pub(super) is_complete: bool,
}

pub(super) struct Reader<'a, R> {
    search: &'a AnySearch,
    formula: &'a Formula,
    matcher: Matcher<'a>,
    windows: Windows,
    read: R,
    budget: Budget<'a>,
}

struct Budget<'a> {
    bytes: usize,
    may_continue: &'a dyn Fn() -> bool,
}

impl Budget<'_> {
    fn spend(&mut self, window: &Window<'_>) {
        self.bytes = self.bytes.saturating_sub(window.core.len());
    }

    fn is_spent(&self) -> bool {
        self.bytes == 0 && !(self.may_continue)()
    }
}

impl<'a, T: AsRef<[u8]>, E, R: FnMut(&[u8], Range<u64>) -> Result<T, E>> Reader<'a, R> {
    pub(super) fn new(
        search: &'a AnySearch,
        formula: &'a Formula,
        read: R,
        may_continue: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            search,
            formula,
            matcher: Matcher::new(&search.question, Some(&formula.statistics)),
            windows: Windows::new(Some(Case::Ignore), true),
            read,
            budget: Budget { bytes: PAGE_BYTES, may_continue },
        }
    }

    /// Raises the scores of the first candidates, and drops those that the client already has.
    fn reward(&mut self, candidates: &mut Vec<Candidate>, cursor: &mut Cursor) -> Result<(), E> {
        let is_before = |one: &SortKey, other: &SortKey| Order::Rank.compare(one, other).is_le();
        let first = &candidates[..candidates.len().min(REWARDED_MAX)];
        if !self.search.is_repeated() {
            cursor.last_rewarded = first.last().map(|last| last.place.clone());
            cursor.rewarded_revision =
                first.iter().map(|one| one.place.revision).max().unwrap_or(0);
        }
        let Some(last_rewarded) = &cursor.last_rewarded else { return Ok(()) };
        let count = first.partition_point(|candidate| is_before(&candidate.place, last_rewarded));
        if cursor.last.as_ref().is_none_or(|last| is_before(last, last_rewarded)) {
            for Candidate { place, slots } in &mut candidates[..count] {
                place.score += self.reward_of(&place.key, *slots)?;
            }
            candidates[..count].sort_by(|one, other| Order::Rank.compare(&one.place, &other.place));
        }
        candidates
            .retain(|next| cursor.last.as_ref().is_none_or(|last| !is_before(&next.place, last)));
        Ok(())
    }

    /// The reward for the name and the beginning of a text.
    fn reward_of(&mut self, key: &[u8], slots: Slots) -> Result<f64, E> {
        let (question, formula) = (&self.search.question, self.formula);
        let mut windows = Windows::new(Some(Case::Ignore), false);
        let name = (self.search.names)(key);
        let window = windows.open(name.rsplit('/').next().unwrap_or_default().as_bytes(), 0);
        let found = proximity::occurrences(&mut self.matcher, formula, &window);
        let mut reward = proximity::reward(question, formula, &found)
            + proximity::name_reward(formula, &found, window.count_words());
        if slots.count_ones() > 1 {
            let text = (self.read)(key, 0..REWARDED_BYTES)?;
            let found =
                proximity::occurrences(&mut self.matcher, formula, &windows.open(text.as_ref(), 0));
            reward += proximity::reward(question, formula, &found);
        }
        Ok(reward)
    }

    /// Whether there is a query, and a text is one of its results.
    pub(super) fn matches(&mut self, query: Option<&Query>, key: &[u8]) -> Result<bool, E> {
        let Some(query) = query else { return Ok(false) };
        let mut state = TextState::default();
        state.begin(0, query.terms.len());
        let read = |range| (self.read)(key, range);
        let flow = Windows::of(query, false).walk(read, |window, _| {
            self.budget.spend(window);
            state.add(query, window, Effort::Match);
            if state.is_match() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(flow.is_break())
    }

    /// The result, with a snippet from the first window that has the most words of the question.
    pub(super) fn hit(&mut self, Candidate { place, slots }: &Candidate) -> Result<Hit, E> {
        let formula = self.formula;
        let (mut best, mut parts, mut first) = (None, Vec::new(), None);
        let read = |range| (self.read)(&place.key, range);
        let _ = self.windows.walk(read, |window, offset| {
            self.budget.spend(window);
            let mut found = proximity::occurrences(&mut self.matcher, formula, window);
            let has = found.iter().fold(0, |has: Slots, found| has | (1 << found.slot));
            let words = (has & formula.words).count_ones();
            // Stop words are highlighted only if no other word matches.
            found.retain(|found| words == 0 || formula.roles[found.slot] != Role::StopWord);
            let quality = Some((words, has != 0));
            if quality > best {
                let found = in_text(window, found);
                if best.is_none_or(|(words, _)| words == 0) {
                    first = found.first().map(|found| offset + found.range.start as u64);
                }
                (best, parts) = (quality, joined(snippet::parts(window.text, &found)));
            }
            let is_best = has != 0 && has & formula.words == slots & formula.words;
            if is_best || self.budget.is_spent() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        let SortKey { score, revision, key } = place.clone();
        Ok(Hit { key, revision, score, offset: first.unwrap_or(0), parts, matches_all: false })
    }
}

/// The occurrences as ranges of the text, sorted and without overlap.
fn in_text(window: &Window<'_>, mut found: Vec<Occurrence>) -> Vec<TermMatch> {
    found.sort_by_key(|found| (found.range.start, found.range.end));
    let mut end = 0;
    let trimmed = found.into_iter().filter_map(|Occurrence { slot, range, .. }| {
        let range = window.origin(range);
        let range = range.start.max(end)..range.end;
        end = end.max(range.end);
        (!range.is_empty()).then_some(TermMatch { range, term: slot })
    });
    trimmed.collect()
}

/// Joins matches that touch, such as `C` and `++`.
fn joined(parts: Vec<String>) -> Vec<String> {
    let mut parts = parts.into_iter();
    let mut joined: Vec<_> = parts.next().into_iter().collect();
    while let (Some(found), Some(after)) = (parts.next(), parts.next()) {
        if let [_, .., previous, gap] = &mut joined[..]
            && gap.is_empty()
        {
            previous.push_str(&found);
            *gap = after;
        } else {
            joined.extend([found, after]);
        }
    }
    joined
}
