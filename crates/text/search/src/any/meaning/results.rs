//! Makes a page from a ranking by meaning: finds the passage and the excerpt of each text.

use std::ops::Range;

use memchr::memmem;

use super::super::AnySearch;
use super::super::formula::Formula;
use super::super::page::Reader;
use super::super::shortlist::Candidate;
use super::{Corpus, MeaningSearch, Ranked, tag};
use crate::collector::SortKey;
use crate::passages::{EMBEDDED_BYTES_MAX, Passage, passages};
use crate::query::Query;
use crate::search::Hit;
use crate::window::cut;

/// A page of results; see [`crate::Page`].
#[derive(Debug)]
pub struct MeaningPage {
    pub hits: Vec<MeaningHit>,
    pub next: Option<String>,
    pub is_complete: bool,
}

#[derive(Debug)]
pub struct MeaningHit {
    pub hit: Hit,
    /// Whether only its vector has put the text into the ranking.
    pub by_meaning: bool,
    /// That of the closest passage; `None` if the text or the question has no vector.
    pub similarity: Option<f32>,
    /// The passage of the excerpt; `None` if that is beyond the passages of the text.
    pub passage: Option<HitPassage>,
}

#[derive(Debug)]
pub struct HitPassage {
    /// In bytes of the text.
    pub range: Range<u64>,
    pub heading: String,
}

/// Makes the results of a page.
pub(super) struct Excerpts<'a> {
    pub(super) words: &'a AnySearch,
    pub(super) formula: Formula,
    /// As in [`MeaningSearch`].
    pub(super) all_words: Option<&'a Query>,
    pub(super) is_auto: bool,
}

impl MeaningSearch {
    /// The next results of a ranking, followed by the tail if the ranking ends.
    pub(super) fn page<C: Corpus>(
        mut self,
        corpus: &C,
        ranking: Vec<Ranked>,
    ) -> Result<MeaningPage, C::Error> {
        let (mut ranking, mut chosen) = (ranking.into_iter(), Vec::new());
        while chosen.len() < self.limit
            && let Some(mut ranked) = ranking.next()
        {
            if !ranked.has_words && self.cursor.tail.is_some() {
                self.cursor.delivered.push(ranked.revision);
            }
            if ranked.key.is_none() {
                ranked.key = corpus.key_of(ranked.revision)?;
            }
            chosen.extend(ranked.key.is_some().then_some(ranked));
        }
        if ranking.len() == 0 && chosen.len() < self.limit {
            chosen.extend(self.tail(corpus, self.limit - chosen.len())?);
        }
        for ranked in chosen.iter_mut().filter(|ranked| ranked.similarity.is_none()) {
            let closest = corpus.closest(ranked.key.as_deref().unwrap_or_default())?;
            ranked.similarity = closest.map(|closest| closest.similarity);
        }
        let excerpts = Excerpts {
            words: &self.words,
            formula: Formula::new(&self.words.question, self.cursor.statistics.clone()),
            all_words: self.all_words.as_ref(),
            is_auto: self.is_auto,
        };
        let hits = chosen.into_iter().map(|ranked| excerpts.hit(corpus, ranked));
        let hits = hits.collect::<Result<_, _>>()?;
        let is_complete = !self.cursor.is_partial;
        Ok(MeaningPage { hits, next: self.cursor.into_text(ranking.as_slice()), is_complete })
    }

    /// The next matches of words that are not in the ranking.
    fn tail<C: Corpus>(&mut self, corpus: &C, limit: usize) -> Result<Vec<Ranked>, C::Error> {
        let Some(tail) = self.cursor.tail.take() else { return Ok(Vec::new()) };
        (self.words.cursor, self.words.limit) = (tail, limit);
        self.words.delivered.clone_from(&self.cursor.delivered);
        let (last_score, last_word_score) = (self.cursor.last_score, self.cursor.last_word_score);
        let (read, may_continue) =
            (|key: &[u8], at| corpus.read(key, at), || corpus.may_continue());
        let shortlist = corpus.shortlist(&self.words)?;
        let found = shortlist.select(read, &may_continue, |_, text| {
            let score = last_score * (text.place.score / last_word_score).clamp(0.0, 1.0);
            Ok(Ranked::by_words(text, None, score))
        })?;
        (self.cursor.tail, self.cursor.is_partial) = (found.next, !found.is_complete);
        Ok(found.results)
    }
}

impl Excerpts<'_> {
    /// A result refers to its closest passage, unless all words of the question are elsewhere.
    pub(super) fn hit<C: Corpus>(
        &self,
        corpus: &C,
        Ranked { key, revision, score, similarity, has_words, passage, slots }: Ranked,
    ) -> Result<MeaningHit, C::Error> {
        let Self { words, ref formula, all_words, is_auto } = *self;
        let place = SortKey { score, revision, key: key.unwrap_or_default() };
        let text = corpus.read(&place.key, 0..EMBEDDED_BYTES_MAX)?;
        let passages = passages(&text);
        let whole = |key: &[u8], range: Range<u64>| {
            if (text.len() as u64) < EMBEDDED_BYTES_MAX {
                return Ok(cut(&text, &range).to_vec());
            }
            corpus.read(key, range)
        };
        let may_continue = || corpus.may_continue();
        let mut reader = Reader::new(words, formula, whole, &may_continue);
        let has_all = has_words && reader.matches(all_words, &place.key)?;
        let matches_all = has_all && is_auto;
        let candidate = Candidate { place, slots };
        let by_meaning = !has_words;
        if let Some(closest) = passages.iter().find(|it| passage > 0 && tag(it.hash()) == passage) {
            let part = |_: &[u8], range| Ok::<_, C::Error>(cut(closest.text.as_bytes(), &range));
            let mut reader = Reader::new(words, formula, part, &may_continue);
            let key = &candidate.place.key;
            if !has_all || reader.matches(all_words, key)? {
                let found = reader.hit(&candidate)?;
                let hit = Hit { offset: closest.start as u64 + found.offset, matches_all, ..found };
                return Ok(MeaningHit {
                    hit,
                    by_meaning,
                    similarity,
                    passage: Some(closest.into()),
                });
            }
        }
        let hit = Hit { matches_all, ..reader.hit(&candidate)? };
        // The excerpt can be far from the first match.
        let excerpt = memmem::find(&text, hit.parts.concat().as_bytes());
        let before = if let [before, _, ..] = &hit.parts[..] { before.len() } else { 0 };
        let passage = excerpt.and_then(|at| passages.iter().find(|it| it.end() > at + before));
        Ok(MeaningHit { hit, by_meaning, similarity, passage: passage.map(HitPassage::from) })
    }
}

impl From<&Passage<'_>> for HitPassage {
    fn from(passage: &Passage<'_>) -> Self {
        let range = passage.start as u64..passage.end() as u64;
        Self { range, heading: passage.heading.to_owned() }
    }
}
