//! The best matches of a scan, in bounded memory.
//!
//! Scores need statistics that are complete only at the end of a scan. So the collector keeps
//! [`UNRANKED_MAX`] matches with the inputs of their scores. Whenever it has twice as many, it
//! drops the worse half by the statistics so far. A result can be lost only if 8,192 texts outrank
//! it under the statistics of at least 16,384 texts, while fewer than 100 outrank it under the
//! final statistics.

use std::cmp::Ordering;
use std::ops::Range;

use crate::rank::{Formula, MatchDetails};

/// Matches that are kept while their final order is not known. They take about 2 MB.
pub(crate) const UNRANKED_MAX: usize = 8_192;

/// How results are ordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Best match first, by BM25.
    #[default]
    Rank,
    /// By key. This is the fastest, since the search ends when it has enough results.
    Coordinate,
    /// Highest revision first.
    Newest,
}

/// The position of a match in the order of results.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SortKey {
    /// 0 unless results are ranked.
    #[prost(double, tag = "1")]
    pub(crate) score: f64,
    #[prost(uint64, tag = "2")]
    pub(crate) revision: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) key: Vec<u8>,
}

impl SortKey {
    pub(crate) fn parts(&self) -> (f64, u64, &[u8]) {
        (self.score, self.revision, &self.key)
    }
}

impl Order {
    pub(crate) fn compare(self, one: &SortKey, other: &SortKey) -> Ordering {
        self.compare_parts(one.parts(), other.parts())
    }

    /// Compares sort keys by their [`SortKey::parts`].
    pub(crate) fn compare_parts(
        self,
        (score, revision, key): (f64, u64, &[u8]),
        (other_score, other_revision, other_key): (f64, u64, &[u8]),
    ) -> Ordering {
        let by_key = || key.cmp(other_key);
        match self {
            Self::Rank => other_score.total_cmp(&score).then_with(by_key),
            Self::Coordinate => by_key(),
            Self::Newest => other_revision.cmp(&revision).then_with(by_key),
        }
    }
}

/// A text that matches.
#[derive(Clone, Debug)]
pub(crate) struct Match {
    pub(crate) place: SortKey,
    pub(crate) words: u64,
    pub(crate) frequencies: Box<[u32]>,
    pub(crate) details: MatchDetails,
    /// See [`crate::text_state::TextState`].
    pub(crate) first: u64,
    pub(crate) best: u64,
    pub(crate) first_range: Range<u64>,
}

#[derive(Debug)]
pub(crate) struct Collector {
    order: Order,
    matches: Vec<Match>,
    /// How many matches are needed if their order is final.
    wanted: usize,
    /// The highest revision of a dropped match.
    newest_dropped: u64,
}

impl Collector {
    pub(crate) fn new(order: Order, wanted: usize) -> Self {
        Self { order, matches: Vec::new(), wanted, newest_dropped: 0 }
    }

    /// Whether further matches, whose keys are larger, cannot be among the results.
    pub(crate) fn is_complete(&self) -> bool {
        self.order == Order::Coordinate && self.matches.len() >= self.wanted
    }

    /// Whether a text can be among the results if it matches.
    pub(crate) fn accepts(&self, revision: u64) -> bool {
        self.order != Order::Newest || revision > self.newest_dropped
    }

    /// Adds a match. `is_final` says whether `formula` is the one that ranks the final results.
    pub(crate) fn add(&mut self, found: Match, is_final: bool, formula: impl FnOnce() -> Formula) {
        self.matches.push(found);
        let kept = if is_final { self.wanted } else { UNRANKED_MAX };
        if self.matches.len() >= 2 * kept.max(64) {
            self.keep_best(kept, &formula());
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.matches.extend(other.matches);
    }

    /// The best matches in their order, without those whose keys are not below `end`.
    pub(crate) fn finish(mut self, end: Option<&[u8]>, formula: &Formula) -> Vec<Match> {
        if let Some(end) = end {
            self.matches.retain(|found| &*found.place.key < end);
        }
        self.keep_best(self.wanted, formula);
        self.matches.sort_unstable_by(|one, other| self.order.compare(&one.place, &other.place));
        self.matches
    }

    fn keep_best(&mut self, kept: usize, formula: &Formula) {
        if self.order == Order::Rank {
            for found in &mut self.matches {
                found.place.score = formula.score(found.words, &found.frequencies, found.details);
            }
        }
        if self.matches.len() > kept {
            let order = self.order;
            self.matches
                .select_nth_unstable_by(kept, |one, other| order.compare(&one.place, &other.place));
            let dropped = self.matches.drain(kept..).map(|dropped| dropped.place.revision);
            self.newest_dropped = dropped.max().unwrap_or_default().max(self.newest_dropped);
        }
    }
}
