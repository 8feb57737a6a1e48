//! Finds the terms of a question in texts.

use std::collections::HashMap;
use std::ops::Range;

use super::formula::Statistics;
use super::question::{Question, TermId};
use crate::tokens::{self, Outline, Token};
use crate::window::Window;

/// Maximum tokens that are remembered. They take about 2 MB.
const KNOWN_MAX: usize = 1 << 14;

/// An occurrence of a term.
pub(super) struct Occurrence {
    pub(super) term: TermId,
    /// What the occurrence adds to the frequency of the term.
    pub(super) amount: u32,
    /// The number of its word in the window.
    pub(super) position: u32,
    /// A range of [`Window::words`].
    pub(super) range: Range<usize>,
}

/// Remembers the terms of tokens, because stemming is slow.
#[derive(Debug)]
pub(super) struct Matcher<'a> {
    question: &'a Question,
    finds_corrections: bool,
    known: HashMap<Vec<u8>, Vec<(TermId, u32)>>,
}

impl<'a> Matcher<'a> {
    /// Corrections take most of the time, so they are skipped if `statistics` ranks by none.
    pub(super) fn new(question: &'a Question, statistics: Option<&Statistics>) -> Self {
        let finds_corrections =
            statistics.is_none_or(|known| known.terms.iter().any(|term| term % 2 == 1));
        Self { question, finds_corrections, known: HashMap::new() }
    }

    /// Calls `visit` for each occurrence in a window that ignores case, in the order of the text.
    pub(super) fn for_each(&mut self, window: &Window<'_>, mut visit: impl FnMut(Occurrence)) {
        let Self { question, finds_corrections, known } = self;
        let may_match = |word: Outline| {
            if *finds_corrections {
                question.may_match(word)
            } else {
                question.may_begin_with(&word.first)
            }
        };
        tokens::for_each_wanted(
            window,
            may_match,
            |Token { bytes, accents, position, range, .. }| {
                let is_candidate = if *finds_corrections {
                    question.may_match(Outline::of(bytes))
                } else {
                    question.may_be_form(bytes)
                };
                if !is_candidate {
                    return;
                }
                let mut visit_all = |terms: &[(TermId, u32)]| {
                    for &form in terms {
                        let (term, amount) = question.with_accents(form, bytes, accents);
                        visit(Occurrence { term, amount, position, range: range.clone() });
                    }
                };
                if let Some(terms) = known.get(bytes) {
                    return visit_all(terms);
                }
                let terms = [question.forms(bytes), question.corrections(bytes)].concat();
                visit_all(&terms);
                if known.len() == KNOWN_MAX {
                    known.clear();
                }
                known.insert(bytes.to_vec(), terms);
            },
        );
    }
}
