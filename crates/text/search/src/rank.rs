//! BM25 as FTS5, the search index of `SQLite`, computes it, with a penalty for other accents and
//! a reward for titles.

/// Term frequency saturation: BM25's `k1`.
const SATURATION: f64 = 1.2;
/// Strength of the length normalization: BM25's `b`.
const LENGTH_WEIGHT: f64 = 0.75;
/// The weight of a term that more than half of the texts have.
const WEIGHT_MIN: f64 = 1e-6;

/// Score factor for each term that a text has only with other accents. It outweighs any difference
/// in the frequencies of terms and the lengths of texts.
const OTHER_ACCENTS_FACTOR: f64 = 1e-6;
/// The reward for a title that has only words of the query, relative to the highest score of a
/// text. A title with fewer other words must win, whatever the texts are.
const WHOLE_TITLE_REWARD: f64 = 10.0;

/// How a text matches, apart from the frequencies of the terms.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct MatchDetails {
    /// A bit for each term that occurs with the accents that were typed.
    #[prost(uint32, tag = "1")]
    pub(crate) as_typed: u32,
    /// A bit for each term that occurs in the title.
    #[prost(uint32, tag = "2")]
    pub(crate) in_title: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) title_words: u32,
}

/// What ranking needs to know about all texts. Complete only at the end of a scan.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Statistics {
    #[prost(uint64, tag = "1")]
    pub(crate) texts: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) words: u64,
    /// For each term, how many texts have it.
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) texts_with_term: Vec<u64>,
}

impl Statistics {
    pub(crate) fn add_text(&mut self, words: u64, frequencies: &[u32]) {
        self.texts += 1;
        self.words = self.words.saturating_add(words);
        self.texts_with_term.resize(frequencies.len(), 0);
        for (texts, &frequency) in self.texts_with_term.iter_mut().zip(frequencies) {
            *texts += u64::from(frequency > 0);
        }
    }

    pub(crate) fn remove_text(&mut self, words: u64, frequencies: &[u32]) {
        self.texts -= 1;
        self.words -= words;
        for (texts, &frequency) in self.texts_with_term.iter_mut().zip(frequencies) {
            *texts -= u64::from(frequency > 0);
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.texts = self.texts.saturating_add(other.texts);
        self.words = self.words.saturating_add(other.words);
        let terms = self.texts_with_term.len().max(other.texts_with_term.len());
        self.texts_with_term.resize(terms, 0);
        for (texts, other) in self.texts_with_term.iter_mut().zip(&other.texts_with_term) {
            *texts = texts.saturating_add(*other);
        }
    }

    pub(crate) fn formula(&self) -> Formula {
        let texts = self.texts as f64;
        let weight = |&with_term: &u64| {
            let with_term = with_term as f64;
            let weight = ((texts - with_term + 0.5) / (with_term + 0.5)).ln();
            if weight > 0.0 { weight } else { WEIGHT_MIN }
        };
        Formula {
            average_words: self.words.max(1) as f64 / texts.max(1.0),
            weights: self.texts_with_term.iter().map(weight).collect(),
        }
    }
}

/// Scores texts with fixed statistics.
#[derive(Clone, Debug)]
pub(crate) struct Formula {
    average_words: f64,
    weights: Vec<f64>,
}

impl Formula {
    /// The score of a text with `words` words and these `frequencies` of the terms.
    pub(crate) fn score(&self, words: u64, frequencies: &[u32], details: MatchDetails) -> f64 {
        let length = words as f64 / self.average_words;
        let damping = SATURATION * (1.0 - LENGTH_WEIGHT + LENGTH_WEIGHT * length);
        let MatchDetails { as_typed, in_title, title_words } = details;
        let (mut score, mut factor) = (0.0, 1.0);
        for (term, (weight, &frequency)) in self.weights.iter().zip(frequencies).enumerate() {
            let frequency = f64::from(frequency);
            score += weight * frequency * (SATURATION + 1.0) / (frequency + damping);
            if in_title & (1 << term) != 0 {
                let share = f64::from(in_title.count_ones()) / f64::from(title_words.max(1));
                score += weight * (SATURATION + 1.0) * (1.0 + WHOLE_TITLE_REWARD * share.min(1.0));
            }
            if as_typed & (1 << term) == 0 {
                factor *= OTHER_ACCENTS_FACTOR;
            }
        }
        score * factor
    }
}
