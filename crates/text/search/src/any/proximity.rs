//! Finds the terms of a question in a text, and computes the reward for terms that are close
//! together.

use std::collections::BTreeMap;
use std::ops::Range;

use super::formula::Formula;
use super::matcher::{self, Matcher};
use super::question::{Question, Role};
use crate::window::Window;

/// The reward for two words that follow each other as in the question, relative to their weights.
const PHRASE_WEIGHT: f64 = 0.4;
/// The reward for a word next to another word of the question, relative to its weight.
const NEARBY_WEIGHT: f64 = 0.4;

/// A token that matches a term.
#[derive(Clone, Debug)]
pub(super) struct Occurrence {
    pub(super) slot: usize,
    /// The index of the token's word in the window.
    position: u32,
    /// A range of [`Window::words`].
    pub(super) range: Range<usize>,
}

/// The occurrences of the ranking terms, in the order of the text.
pub(super) fn occurrences(
    matcher: &mut Matcher<'_>,
    formula: &Formula,
    window: &Window<'_>,
) -> Vec<Occurrence> {
    let mut found = Vec::new();
    matcher.for_each(window, |matcher::Occurrence { term, position, range, .. }| {
        found.extend(formula.slot(term).map(|slot| Occurrence { slot, position, range }));
    });
    found
}

/// The reward for phrases and nearby words.
pub(super) fn reward(question: &Question, formula: &Formula, found: &[Occurrence]) -> f64 {
    let Formula { weights, roles, statistics, .. } = formula;
    let mut phrases = BTreeMap::new();
    let words = found.iter().filter(|found| roles[found.slot] != Role::Detail);
    for (one, next) in words.clone().zip(words.clone().skip(1)) {
        let (first, second) = (statistics.terms[one.slot], statistics.terms[next.slot]);
        if next.position == one.position + 1 && question.are_neighbours(first, second) {
            *phrases.entry((one.slot, next.slot)).or_insert(0.0) += 1.0;
        }
    }
    let mut nearness = vec![0.0; weights.len()];
    let words = words.filter(|found| roles[found.slot] != Role::StopWord);
    for (one, next) in words.clone().zip(words.skip(1)) {
        if one.slot != next.slot && one.position < next.position {
            let amount = f64::from(next.position - one.position).powi(-2);
            nearness[one.slot] += amount;
            nearness[next.slot] += amount;
        }
    }
    let saturated = |amount: f64| 2.0 * amount / (amount + 1.0);
    let phrases = phrases.into_iter().map(|((one, next), count)| {
        PHRASE_WEIGHT * weights[one].midpoint(weights[next]) * saturated(count)
    });
    let nearby = weights.iter().zip(nearness);
    phrases.chain(nearby.map(|(weight, amount)| NEARBY_WEIGHT * weight * saturated(amount))).sum()
}

/// The reward for a name with `words` words. It is highest if the question has all of these words.
pub(super) fn name_reward(formula: &Formula, found: &[Occurrence], words: u64) -> f64 {
    let found = found.iter().filter(|found| formula.roles[found.slot] == Role::Word);
    let share = found.clone().count() as f64 / words.max(1) as f64;
    let slots = found.fold(0_u64, |slots, found| slots | (1 << found.slot));
    let weights = formula.weights.iter().enumerate().filter(|(slot, _)| slots & (1 << slot) != 0);
    share.min(1.0) * weights.map(|(_, weight)| weight).sum::<f64>()
}
