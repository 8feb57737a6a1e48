//! Collects the texts that are most similar to a question, while the caller compares vectors.

use crate::collector::{Order, SortKey};

/// Number of similar texts that are collected.
pub(super) const NEIGHBOURS_MAX: usize = 100;

/// The passage of a text that is most similar to the question.
#[derive(Clone, Copy, Debug)]
pub struct Closest {
    pub similarity: f32,
    /// The hash under which its vector is stored.
    pub hash: u128,
    /// Whether the text has other passages.
    pub has_choice: bool,
}

/// A text that is similar to the question.
#[derive(Clone, Debug)]
pub struct Neighbour {
    pub key: Vec<u8>,
    pub revision: u64,
    pub closest: Closest,
}

/// The result of comparing vectors with that of the question.
#[derive(Clone, Debug)]
pub struct Neighbours {
    /// The most similar text comes first.
    pub(super) best: Vec<Neighbour>,
    /// Whether time ran out before all vectors were compared.
    pub is_partial: bool,
    /// The lowest similarity that is collected.
    floor: f32,
    /// The last text of the previous page. Only texts behind it are collected.
    last: Option<SortKey>,
}

impl Closest {
    /// As [`super::Ranked::passage`].
    pub(super) fn tag(self) -> u32 {
        if self.has_choice { super::tag(self.hash) } else { 0 }
    }
}

impl Neighbour {
    pub(super) fn place(&self) -> SortKey {
        let score = self.closest.similarity.into();
        SortKey { score, revision: self.revision, key: self.key.clone() }
    }
}

impl Neighbours {
    pub(super) fn new(floor: f32, last: Option<SortKey>) -> Self {
        Self { best: Vec::new(), is_partial: false, floor, last }
    }

    /// Whether a text could be collected if this were the similarity of its closest passage.
    #[inline]
    pub fn wants(&self, similarity: f32) -> bool {
        similarity >= self.floor
            && self.best.get(NEIGHBOURS_MAX - 1).is_none_or(|it| similarity > it.closest.similarity)
            && self.last.as_ref().is_none_or(|last| f64::from(similarity) <= last.score)
    }

    /// Collects a text if it is among the best. Texts must be added in the order of their keys.
    pub fn add(&mut self, found: Neighbour) {
        let similarity = found.closest.similarity;
        let is_behind = |last| Order::Rank.compare(&found.place(), last).is_gt();
        if self.wants(similarity) && self.last.as_ref().is_none_or(is_behind) {
            let at = self.best.partition_point(|it| it.closest.similarity >= similarity);
            self.best.insert(at, found);
            self.best.truncate(NEIGHBOURS_MAX);
        }
    }
}
