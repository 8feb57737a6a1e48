//! The score of a text by its words and its meaning. `scripts/measure relevance` shows the effect
//! of the constants.
//!
//! The texts are scored twice. In between, the vector of the question moves towards the best texts
//! and away from the average text (Rocchio's method, with pseudo-relevance feedback). This adds
//! what the words have found, and discounts what all texts have in common, such as a name.

use super::Ranked;
use crate::vector::Vector;

/// Share of the meaning in a score; the rest is that of the words. It is below a half, so the best
/// text with all words beats any without them.
const MEANING_WEIGHT: f64 = 0.48;
/// Number of texts towards which the question moves. Their weights fall with their ranks.
const FEEDBACK_TEXTS: u8 = 5;
/// Weights of these texts and of the average text, relative to that of the question.
const FEEDBACK_WEIGHT: f32 = 1.0;
const AVERAGE_WEIGHT: f32 = -1.5;

/// What is known about a text before it has a score.
pub(super) struct Evidence {
    pub(super) ranked: Ranked,
    /// The value of its words, from 0 to 1.
    pub(super) words: f64,
    /// Whether it shares at most one word with the question, and is not a match of all of it.
    pub(super) has_few_words: bool,
    /// That of its closest passage; empty if it has none.
    pub(super) vector: Vec<u8>,
}

/// Scores texts, and returns the best one first.
pub(super) fn rank(question: Vector<'_>, mut texts: Vec<Evidence>) -> Vec<Ranked> {
    score(question, &mut texts);
    if let Some(moved) = with_feedback(question, &texts).as_deref().and_then(Vector::decode) {
        score(moved, &mut texts);
    }
    promote_most_similar(&mut texts);
    texts.into_iter().map(|text| text.ranked).collect()
}

/// Scores and sorts the texts. Similarities are scaled to their range, because each model has
/// another one.
fn score(question: Vector<'_>, texts: &mut [Evidence]) {
    let similarity = |text: &Evidence| Vector::decode(&text.vector)?.similarity(question);
    let similarities: Vec<_> = texts.iter().map(similarity).collect();
    let known = || similarities.iter().flatten().copied();
    let (lowest, highest) = (known().fold(1.0, f32::min), known().fold(-1.0, f32::max));
    let scaled = |it| if highest > lowest { (it - lowest) / (highest - lowest) } else { 1.0_f32 };
    for (text, similarity) in texts.iter_mut().zip(&similarities) {
        // A text that waits for its vectors must not fall behind for that.
        let meaning = similarity.map_or(text.words, |it| scaled(it).into());
        text.ranked.score = (1.0 - MEANING_WEIGHT) * text.words + MEANING_WEIGHT * meaning;
    }
    texts.sort_by(|one, other| one.ranked.compare(&other.ranked));
}

/// The moved vector of the question, given the sorted texts.
fn with_feedback(question: Vector<'_>, texts: &[Evidence]) -> Option<Vec<u8>> {
    let vectors = || texts.iter().filter_map(|text| Vector::decode(&text.vector));
    let count = vectors().count();
    // Among so few texts, the best ones are the average.
    if count <= FEEDBACK_TEXTS.into() {
        return None;
    }
    let shares = || (1..=FEEDBACK_TEXTS).map(|rank| 1.0 / f32::from(rank));
    let total: f32 = shares().sum();
    let best = vectors().zip(shares().map(|share| FEEDBACK_WEIGHT * share / total));
    let average = vectors().map(|vector| (vector, AVERAGE_WEIGHT / count as f32));
    Vector::mean([(question, 1.0)].into_iter().chain(best).chain(average))
}

/// Puts the most similar text before all texts with few words: one shared word may be chance.
fn promote_most_similar(texts: &mut [Evidence]) {
    let highest = texts.iter().filter_map(|text| text.ranked.similarity).reduce(f32::max);
    let is_rival = |text: &Evidence| text.has_few_words && text.ranked.similarity.is_some();
    if let Some(at) = texts.iter().position(|text| text.ranked.similarity == highest)
        && let Some(rival) = texts[..at].iter().position(is_rival)
    {
        texts[at].ranked.score = texts[rival].ranked.score;
        texts[rival..=at].rotate_right(1);
    }
}
