//! A segment as a member of an index: which of its texts are still current.

use std::borrow::Cow;
use std::sync::Arc;

use super::Scope;
use super::segment::{Segment, TextInfo};
use crate::scan::TEXT_COST;

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) segment: Arc<Segment>,
    /// For each text of the segment, whether it has not been removed.
    pub(super) is_live: Arc<[bool]>,
    /// Totals of the live texts.
    pub(super) totals: Totals,
    initial_cost: u64,
}

/// Sums of [`TextInfo`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) texts: u64,
    pub(super) words: [u64; 3],
    bytes: u64,
}

impl Member {
    pub(super) fn new(segment: Segment) -> Self {
        let totals = Totals::of(segment.texts.iter());
        let is_live = vec![true; segment.texts.len()].into();
        Self { segment: Arc::new(segment), is_live, totals, initial_cost: totals.cost() }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let Segment { texts, .. } = &*self.segment;
        let found = texts.binary_search_by(|text| self.segment.key(text).cmp(key));
        if let Some(number) = found.ok().filter(|&number| self.is_live[number]) {
            Arc::make_mut(&mut self.is_live)[number] = false;
            self.totals.update(&texts[number], u64::saturating_sub);
        }
    }

    /// The keys of the live texts.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let texts = self.segment.texts.iter().zip(&*self.is_live);
        texts.filter(|(_, is_live)| **is_live).map(|(text, _)| self.segment.key(text))
    }

    /// For each text, whether it is in the scope of a search; and the totals of the texts in the
    /// scope.
    pub(super) fn in_scope(
        &self,
        scope: Option<Scope<'_>>,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> (Cow<'_, [bool]>, Totals) {
        let segment = &self.segment;
        if scope.is_none() && start.is_empty() && end.is_none() {
            return (Cow::Borrowed(&self.is_live), self.totals);
        }
        let in_scope = segment.texts.iter().zip(&*self.is_live).map(|(text, &is_live)| {
            let key = segment.key(text);
            let is_within = (start.is_empty() || key >= start) && end.is_none_or(|end| key < end);
            is_live && is_within && scope.is_none_or(|scope| scope(key, text.revision))
        });
        let in_scope: Vec<_> = in_scope.collect();
        let texts = segment.texts.iter().zip(&in_scope).filter(|(_, is_in)| **is_in);
        let totals = Totals::of(texts.map(|(text, _)| text));
        (in_scope.into(), totals)
    }

    pub(super) fn is_mostly_removed(&self) -> bool {
        self.totals.cost() < self.initial_cost / 2
    }
}

impl Totals {
    pub(super) fn of<'a>(texts: impl Iterator<Item = &'a TextInfo>) -> Self {
        let mut totals = Self::default();
        for text in texts {
            totals.update(text, u64::saturating_add);
        }
        totals
    }

    /// The work of reading these texts, in bytes.
    pub(super) fn cost(&self) -> u64 {
        self.bytes + self.texts * TEXT_COST as u64
    }

    fn update(&mut self, text: &TextInfo, operation: impl Fn(u64, u64) -> u64) {
        self.texts = operation(self.texts, 1);
        self.bytes = operation(self.bytes, text.bytes.into());
        for (total, words) in self.words.iter_mut().zip(text.words) {
            *total = operation(*total, words.into());
        }
    }
}
