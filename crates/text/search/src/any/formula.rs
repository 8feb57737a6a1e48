//! The score of a text by the frequencies of terms: BM25, with names and rewards for all words.
//!
//! `scripts/measure relevance` shows the effect of the constants.

use super::question::{EXACT_FORM, Question, Role, TERMS_MAX, TermId};

/// Term frequency saturation: BM25's `k1`.
const SATURATION: f64 = 2.0;
/// Strength of the length normalization: BM25's `b`.
const LENGTH_WEIGHT: f64 = 0.9;
/// Words added to the length of every text, so that very short texts do not get an outsized score.
const LENGTH_OFFSET: f64 = 60.0;
/// Weight of a term in the text's name. It exceeds the weight of any number of matches in the text.
const NAME_WEIGHT: f64 = SATURATION + 1.0;
const STOP_WORD_WEIGHT: f64 = 0.1;
const CORRECTION_WEIGHT: f64 = 0.5;
/// Score factor for a text that has every word of the question, not counting words that occur in no
/// text.
const ALL_WORDS_REWARD: f64 = 2.0;
/// The reward for a text that has all these words as they were typed, relative to the weights of
/// all terms. It exceeds the score of any other text, including its rewards for proximity.
const AS_TYPED_REWARD: f64 = 20.0;

/// How often a text has a term, in units of [`EXACT_FORM`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Frequency {
    pub(crate) text: u32,
    /// The best match in the name.
    pub(crate) name: u32,
    /// Whether one of the matches is an exact form.
    is_as_typed: bool,
}

impl Frequency {
    /// Adds the frequency in another part of the text.
    pub(crate) fn add(&mut self, other: Self) {
        self.text = self.text.saturating_add(other.text);
        self.name = self.name.max(other.name);
        self.is_as_typed |= other.is_as_typed;
    }
}

/// A sparse vector of frequencies, indexed by term or by text.
#[derive(Debug)]
pub(crate) struct Frequencies {
    all: Vec<Frequency>,
    found: Vec<u32>,
}

impl Frequencies {
    pub(crate) fn new(items: usize) -> Self {
        Self { all: vec![Frequency::default(); items], found: Vec::new() }
    }

    /// Adds occurrences of one token.
    #[inline]
    pub(crate) fn add(&mut self, item: u32, amount: u32, count: u32, is_name: bool) {
        let frequency = &mut self.all[item as usize];
        if *frequency == Frequency::default() {
            self.found.push(item);
        }
        frequency.is_as_typed |= amount == EXACT_FORM;
        if is_name {
            frequency.name = frequency.name.max(amount);
        } else {
            frequency.text = frequency.text.saturating_add(amount.saturating_mul(count));
        }
    }

    /// Takes the frequency of an item, unless it is zero.
    pub(crate) fn take(&mut self, item: u32) -> Option<Frequency> {
        Some(std::mem::take(&mut self.all[item as usize])).filter(|it| *it != Frequency::default())
    }

    /// Takes the frequencies that are not zero. The caller must consume all of them.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (u32, Frequency)> {
        let take = |item: u32| (item, std::mem::take(&mut self.all[item as usize]));
        self.found.drain(..).map(take).filter(|(_, it)| *it != Frequency::default())
    }
}

/// What ranking needs to know about all texts.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Statistics {
    #[prost(uint64, tag = "1")]
    texts: u64,
    #[prost(uint64, tag = "2")]
    words: u64,
    /// The terms that are used for ranking, in ascending order.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) terms: Vec<TermId>,
    /// For each of these terms, the number of texts that have it.
    #[prost(uint64, repeated, tag = "4")]
    texts_with_term: Vec<u64>,
}

impl Statistics {
    /// Chooses the terms for ranking, given how many texts have each term of the question.
    pub(crate) fn new(question: &Question, texts: u64, words: u64, with_term: &[u64]) -> Self {
        let count = |term: TermId| with_term[term as usize];
        let of_words = (0..question.terms() as TermId).step_by(2);
        let occurring = of_words.filter_map(|word| (word..word + 2).find(|&term| count(term) > 0));
        let mut terms: Vec<_> = occurring.collect();
        terms.sort_by_key(|&term| (question.role(term) == Role::StopWord, count(term)));
        terms.truncate(TERMS_MAX);
        terms.sort_unstable();
        Self { texts, words, texts_with_term: terms.iter().copied().map(count).collect(), terms }
    }

    /// Whether statistics from a cursor fit a question.
    pub(crate) fn is_valid(&self, question: &Question) -> bool {
        self.terms.len() <= TERMS_MAX
            && self.terms.len() == self.texts_with_term.len()
            && self.terms.iter().all(|&term| (term as usize) < question.terms())
    }
}

/// The terms that a text has: a bit for each slot.
pub(crate) type Slots = u64;

/// Scores texts. The position of a term in [`Statistics::terms`] is its slot.
#[derive(Clone, Debug)]
pub(crate) struct Formula {
    pub(crate) statistics: Statistics,
    pub(crate) weights: Vec<f64>,
    pub(crate) roles: Vec<Role>,
    /// The slots of all terms except stop words.
    pub(crate) words: Slots,
    /// The slots that a text must have as typed to get `as_typed_reward`.
    required: Slots,
    as_typed_reward: f64,
    damping_per_word: f64,
}

/// The sum of the scores of a text's terms. They are added in the order of their slots, so that a
/// scan and the index have the same rounding errors.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sum {
    score: f64,
    pub(crate) slots: Slots,
    as_typed: Slots,
}

impl Formula {
    pub(crate) fn new(question: &Question, statistics: Statistics) -> Self {
        let texts = statistics.texts as f64;
        let weight = |(&term, &with_term): (&TermId, &u64)| {
            let factor = match question.role(term) {
                Role::StopWord => STOP_WORD_WEIGHT,
                _ if term % 2 == 1 => CORRECTION_WEIGHT,
                _ => 1.0,
            };
            factor * ((texts + 1.0) / (with_term as f64 + 0.5)).ln()
        };
        let weights: Vec<_> =
            statistics.terms.iter().zip(&statistics.texts_with_term).map(weight).collect();
        let roles: Vec<_> = statistics.terms.iter().map(|&term| question.role(term)).collect();
        let is_word = roles.iter().map(|role| *role != Role::StopWord);
        let words = is_word.rev().fold(0, |slots, is_word| (slots << 1) | Slots::from(is_word));
        let average_words = statistics.words as f64 / texts.max(1.0);
        let damping_per_word = SATURATION * LENGTH_WEIGHT / (average_words + LENGTH_OFFSET);
        // Stop words are optional, unless the question has no other words.
        let required =
            if words == 0 { roles.iter().fold(0, |slots, _| (slots << 1) | 1) } else { words };
        let as_typed_reward = AS_TYPED_REWARD * weights.iter().sum::<f64>();
        Self { statistics, weights, roles, words, required, as_typed_reward, damping_per_word }
    }

    /// The slot of a term; `None` if the term is not used for ranking.
    pub(crate) fn slot(&self, term: TermId) -> Option<usize> {
        self.statistics.terms.binary_search(&term).ok()
    }

    /// Adds the score of a term in a text that has `words` words.
    #[inline]
    pub(crate) fn add(&self, sum: &mut Sum, slot: usize, frequency: Frequency, words: u64) {
        let damping = SATURATION * (1.0 - LENGTH_WEIGHT)
            + self.damping_per_word * (words as f64 + LENGTH_OFFSET);
        let unit = f64::from(EXACT_FORM);
        let text = f64::from(frequency.text);
        let mut score = text * (SATURATION + 1.0) / (text + damping * unit);
        if frequency.name > 0 {
            // Numbers get no name weight, because many names contain meaningless numbers.
            let weight = if self.roles[slot] == Role::Number { 1.0 } else { NAME_WEIGHT };
            score += weight * f64::from(frequency.name) / unit;
        }
        sum.score += self.weights[slot] * score;
        sum.slots |= 1 << slot;
        sum.as_typed |= Slots::from(frequency.is_as_typed) << slot;
    }

    /// The sum for a text with these frequencies, which are sorted by their terms.
    pub(crate) fn sum(&self, frequencies: &[(TermId, Frequency)], words: u64) -> Sum {
        let mut sum = Sum::default();
        for &(term, frequency) in frequencies {
            if let Some(slot) = self.slot(term) {
                self.add(&mut sum, slot, frequency, words);
            }
        }
        sum
    }

    pub(crate) fn score(&self, sum: Sum) -> f64 {
        let has_all = self.words != 0 && sum.slots & self.words == self.words;
        let score = if has_all { sum.score * ALL_WORDS_REWARD } else { sum.score };
        let is_as_typed = sum.as_typed & self.required == self.required;
        if is_as_typed { score + self.as_typed_reward } else { score }
    }

    /// A score without the reward for words as they were typed, which dwarfs all other scores.
    pub(crate) fn without_typed_reward(&self, score: f64) -> f64 {
        if score > self.as_typed_reward { score - self.as_typed_reward } else { score }
    }
}
