//! A segment as a member of an index: which of its texts are still current.

use std::borrow::Cow;
use std::sync::Arc;

use super::Scope;
use super::segment::{Section, Segment, TextInfo};
use crate::scan::TEXT_COST;

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) segment: Arc<Segment>,
    /// For each text of the segment, whether it has not been removed. Heads are not live.
    pub(super) is_live: Arc<[bool]>,
    /// The sections that have not been removed.
    pub(super) sections: Vec<Section>,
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
        let (mut totals, sections) = (Totals::of(segment.texts.iter()), segment.sections.clone());
        let mut is_live = vec![true; segment.texts.len()];
        for head in sections.iter().filter(|section| section.is_head()) {
            is_live[head.number] = false;
            totals.update(&segment.texts[head.number], u64::saturating_sub);
        }
        let (segment, is_live) = (Arc::new(segment), is_live.into());
        let member = Self { segment, is_live, sections, totals, initial_cost: 0 };
        Self { initial_cost: member.cost(), ..member }
    }

    /// Removes a text, except for the heads within its first `kept_bytes`.
    pub(super) fn truncate(&mut self, key: &[u8], kept_bytes: u32) {
        let segment = &*self.segment;
        let past = segment.texts.partition_point(|text| segment.key(text) <= key);
        let Some(text) = segment.texts[..past].last().filter(|it| segment.key(it) == key) else {
            return;
        };
        if self.is_live[past - 1] {
            Arc::make_mut(&mut self.is_live)[past - 1] = false;
            self.totals.update(text, u64::saturating_sub);
        }
        self.sections
            .retain(|it| (it.is_head() && it.range.end <= kept_bytes) || segment.key_of(it) != key);
    }

    /// The source and the counts of a text's head, if it has one here.
    pub(super) fn last_head(&self, key: &[u8]) -> Option<(u64, &TextInfo)> {
        let first = self.sections.partition_point(|section| self.segment.key_of(section) < key);
        let head = self.sections.get(first).filter(|it| self.segment.key_of(it) == key)?;
        Some((head.source?, &self.segment.texts[head.number]))
    }

    /// The work of reading what the segment lists of the current texts, in bytes.
    pub(super) fn cost(&self) -> u64 {
        let whole = self.totals.bytes + self.totals.texts * TEXT_COST as u64;
        self.sections.iter().fold(whole, |cost, section| {
            let end = if section.is_head() { section.range.end } else { 0 };
            cost + u64::from(end) - u64::from(section.range.start)
        })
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
        self.cost() < self.initial_cost / 2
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

    fn update(&mut self, text: &TextInfo, operation: impl Fn(u64, u64) -> u64) {
        self.texts = operation(self.texts, 1);
        self.bytes = operation(self.bytes, text.bytes.into());
        for (total, words) in self.words.iter_mut().zip(text.words) {
            *total = operation(*total, words.into());
        }
    }
}
