//! Ranks texts by the words of a question and by its meaning.
//!
//! The first page ranks the best texts by words together with the most similar ones. Its cursor
//! lists the rest of this ranking by revisions, so the order of later pages depends neither on the
//! model nor on changes of other texts. The remaining matches of words follow this ranking.

mod neighbours;
mod results;
mod score;
mod similarity;

use std::cmp::Ordering;
use std::ops::Range;

use super::formula::{Slots, Statistics};
use super::question::{Question, Role, TERMS_MAX};
use super::shortlist::{Candidate, REWARDED_MAX};
use super::{AnySearch, Shortlist};
use crate::chars::Case;
use crate::collector::Order;
use crate::cursor::{self, CursorError};
use crate::parse;
use crate::plan::{Mode, Request};
use crate::query::{QUESTION_BYTES_MAX, Query};
use crate::search::LIMIT_MAX;
use crate::vector::Vector;
use neighbours::NEIGHBOURS_MAX;
pub use neighbours::{Closest, Neighbour, Neighbours};
pub use results::{HitPassage, MeaningHit, MeaningPage};
use score::Evidence;
pub use similarity::SimilaritySearch;

/// Scores are multiples of its inverse, so that each takes two bytes in a cursor.
const SCORE_STEPS: f64 = 10_000.0;
/// Beginning of the cursors of this search. Those of searches for words have no dot.
const CURSOR_PREFIX: &str = "m.";

/// The texts of a search, as of one moment.
pub trait Corpus {
    type Error;

    /// The best matches of words.
    fn shortlist<'s>(&'s self, search: &'s AnySearch) -> Result<Shortlist<'s>, Self::Error>;

    /// A range of a text, clamped to the text's length.
    fn read(&self, key: &[u8], range: Range<u64>) -> Result<Vec<u8>, Self::Error>;

    /// The key of the text with a revision, if it is still current and among the searched texts.
    /// The revision comes from a client.
    fn key_of(&self, revision: u64) -> Result<Option<Vec<u8>>, Self::Error>;

    /// The passage of a text that is most similar to the question. `None` if the text or the
    /// question has no vector.
    fn closest(&self, key: &[u8]) -> Result<Option<Closest>, Self::Error>;

    /// The vector of a text's closest passage.
    fn vector(&self, key: &[u8], closest: Closest) -> Result<Vec<u8>, Self::Error>;

    /// Whether there is time left.
    fn may_continue(&self) -> bool;
}

/// A request for a page of the texts that match a question by words or by meaning.
#[derive(Debug)]
pub struct MeaningSearch {
    words: AnySearch,
    /// The question as a search for all words, if it is a valid one.
    all_words: Option<Query>,
    /// Whether results say that they have all words.
    is_auto: bool,
    limit: usize,
    cursor: Cursor,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Cursor {
    #[prost(fixed64, tag = "1")]
    query: u64,
    /// The rest of the ranking. The three lists have the fields of [`Ranked`].
    #[prost(uint64, repeated, tag = "2")]
    revisions: Vec<u64>,
    #[prost(uint32, repeated, tag = "3")]
    scores: Vec<u32>,
    #[prost(uint32, repeated, tag = "4")]
    marks: Vec<u32>,
    /// Those of the search for words. They decide which words are highlighted.
    #[prost(message, required, tag = "5")]
    statistics: Statistics,
    /// Continues the search for words after the ranking.
    #[prost(message, optional, tag = "6")]
    tail: Option<super::Cursor>,
    /// Revisions that have left the list, and that the tail could find again.
    #[prost(uint64, repeated, tag = "7")]
    delivered: Vec<u64>,
    /// The last score of the ranking, and that of the last match before the tail. The tail is
    /// scaled by their ratio, so that scores keep falling.
    #[prost(double, tag = "8")]
    last_score: f64,
    #[prost(double, tag = "9")]
    last_word_score: f64,
    #[prost(bool, tag = "10")]
    is_partial: bool,
}

/// A text in the ranking.
#[derive(Debug)]
struct Ranked {
    /// `None` if it comes from a cursor.
    key: Option<Vec<u8>>,
    revision: u64,
    score: f64,
    /// `None` if it has no vector, or if it has not been compared yet.
    similarity: Option<f32>,
    /// Whether the search for words has found it.
    has_words: bool,
    /// The [`tag`] of its closest passage; 0 if there is no choice.
    passage: u32,
    /// The terms that it may have.
    slots: Slots,
}

impl MeaningSearch {
    /// Plans the first page. `None` if the request is not for a ranking of plain text: the user of
    /// a phrase, an exclusion or a `prefix*` wants exactly these matches.
    pub fn new(request: &Request<'_>) -> Option<Self> {
        let Request { text, mode, language, is_prefix, order, limit, names } = *request;
        let is_question = matches!(mode, Mode::Any | Mode::Auto) && order == Order::Rank;
        if !is_question || text.len() > QUESTION_BYTES_MAX || parse::only_excludes_words(text) {
            return None;
        }
        let typed = if is_prefix { parse::with_prefix(text) } else { text.to_owned() };
        let all_words = Query::words(&typed, Case::Ignore).ok();
        let has_syntax = all_words.as_ref().is_some_and(|query| {
            !query.excluded.is_empty() || parse::has_phrase(text) || parse::has_prefix(text)
        });
        let question = Question::new(text, language, is_prefix);
        if question.is_empty() || (mode == Mode::Auto && has_syntax) {
            return None;
        }
        Some(Self {
            cursor: Cursor { query: question.hash, ..Cursor::default() },
            words: AnySearch::new(question, order, REWARDED_MAX, names),
            all_words,
            is_auto: mode == Mode::Auto,
            limit: limit.clamp(1, LIMIT_MAX),
        })
    }

    /// Whether a cursor belongs to this kind of search.
    pub fn is_cursor(next: &str) -> bool {
        next.starts_with(CURSOR_PREFIX)
    }

    /// Plans the page after the one that had this [`MeaningPage::next`].
    pub fn after(request: &Request<'_>, next: &str) -> Result<Self, CursorError> {
        let mut search = Self::new(request).ok_or(CursorError::OtherQuery)?;
        let cursor: Cursor =
            cursor::decode(next.strip_prefix(CURSOR_PREFIX).ok_or(CursorError::OtherQuery)?)?;
        if cursor.query != search.cursor.query {
            return Err(CursorError::OtherQuery);
        }
        let count = cursor.revisions.len();
        let is_valid = [cursor.scores.len(), cursor.marks.len()] == [count; 2]
            && count + cursor.delivered.len() <= NEIGHBOURS_MAX + REWARDED_MAX
            && (0.0..=1.0).contains(&cursor.last_score)
            && cursor.statistics.is_valid(&search.words.question);
        if !is_valid {
            return Err(CursorError::Malformed);
        }
        if let Some(tail) = &cursor.tail {
            search.words.continue_after(&cursor::encode(tail))?;
        }
        search.cursor = cursor;
        Ok(search)
    }

    /// The empty collection for the first page. A vector at a right angle or more has nothing in
    /// common with the question.
    pub fn neighbours() -> Neighbours {
        Neighbours::new(f32::MIN_POSITIVE, None)
    }

    /// Makes the first page. `neighbours` is called after the search for words, so that the caller
    /// can compare the vectors meanwhile. A `minimum` similarity removes texts from the ranking,
    /// and all matches behind it, but changes no score.
    pub fn first_page<C: Corpus>(
        mut self,
        corpus: &C,
        question: Vector<'_>,
        minimum: Option<f32>,
        neighbours: impl FnOnce() -> Result<Neighbours, C::Error>,
    ) -> Result<MeaningPage, C::Error> {
        let shortlist = corpus.shortlist(&self.words)?;
        let (read, may_continue) =
            (|key: &[u8], at| corpus.read(key, at), || corpus.may_continue());
        let formula = shortlist.formula.clone();
        let found = shortlist.select(read, &may_continue, |_, candidate| Ok(candidate.clone()))?;
        let Neighbours { mut best, is_partial, .. } = neighbours()?;
        let plain = |candidate: &Candidate| formula.without_typed_reward(candidate.place.score);
        let top = found.results.iter().map(plain).fold(f64::MIN_POSITIVE, f64::max);
        let overlap = Overlap::new(&self.words.question, &formula.roles);
        // Matches of few words of the question, or only of stop words, are weak evidence.
        let confidence = overlap.coverage(&found.results).sqrt();
        let mut texts = Vec::with_capacity(found.results.len() + best.len());
        for candidate in &found.results {
            let key = &candidate.place.key;
            let closest = match best.iter().position(|neighbour| neighbour.key == *key) {
                Some(at) => Some(best.remove(at).closest),
                None => corpus.closest(key)?,
            };
            texts.push(Evidence {
                ranked: Ranked::by_words(candidate, closest, 0.0),
                words: confidence * plain(candidate) / top,
                has_few_words: overlap.is_small(candidate),
                vector: closest.map_or(Ok(Vec::new()), |closest| corpus.vector(key, closest))?,
            });
        }
        for neighbour in best {
            let vector = corpus.vector(&neighbour.key, neighbour.closest)?;
            let ranked = Ranked::by_meaning(neighbour, 0.0);
            texts.push(Evidence { ranked, words: 0.0, has_few_words: true, vector });
        }
        let mut ranking = score::rank(question, texts);
        ranking.retain(|ranked| ranked.similarity >= minimum);
        for ranked in &mut ranking {
            ranked.score = (ranked.score * SCORE_STEPS).round() / SCORE_STEPS;
        }
        self.cursor.last_score = ranking.last().map_or(1.0, |last| last.score);
        self.cursor.last_word_score = found.results.last().map_or(0.0, |last| last.place.score);
        self.cursor.is_partial = is_partial || !found.is_complete;
        self.cursor.statistics = formula.statistics;
        self.cursor.tail = found.next.filter(|_| minimum.is_none());
        self.page(corpus, ranking)
    }

    /// Makes the page that [`MeaningSearch::after`] has planned.
    pub fn later_page<C: Corpus>(self, corpus: &C) -> Result<MeaningPage, C::Error> {
        let Cursor { revisions, scores, marks, .. } = &self.cursor;
        let ranked = |((&revision, &score), &mark): ((&u64, &u32), &u32)| Ranked {
            key: None,
            revision,
            score: f64::from(score) / SCORE_STEPS,
            similarity: None,
            has_words: mark & 1 == 1,
            passage: mark >> 1,
            slots: Slots::MAX,
        };
        let ranking = revisions.iter().zip(scores).zip(marks).map(ranked).collect();
        self.page(corpus, ranking)
    }
}

impl Cursor {
    /// The cursor for this rest of the ranking; `None` if no result remains.
    fn into_text(mut self, rest: &[Ranked]) -> Option<String> {
        self.revisions = rest.iter().map(|ranked| ranked.revision).collect();
        #[allow(clippy::cast_sign_loss)] // Scores are between 0 and 1.
        let steps = |ranked: &Ranked| (ranked.score * SCORE_STEPS).round() as u32;
        self.scores = rest.iter().map(steps).collect();
        self.marks = rest.iter().map(|it| (it.passage << 1) | u32::from(it.has_words)).collect();
        (!rest.is_empty() || self.tail.is_some())
            .then(|| [CURSOR_PREFIX, &cursor::encode(&self)].concat())
    }
}

impl Ranked {
    fn by_words(text: &Candidate, closest: Option<Closest>, score: f64) -> Self {
        Self {
            key: Some(text.place.key.clone()),
            revision: text.place.revision,
            score,
            similarity: closest.map(|closest| closest.similarity),
            has_words: true,
            passage: closest.map_or(0, Closest::tag),
            slots: text.slots,
        }
    }

    /// A text that only its vector has found.
    fn by_meaning(Neighbour { key, revision, closest }: Neighbour, score: f64) -> Self {
        Self {
            key: Some(key),
            revision,
            score,
            similarity: Some(closest.similarity),
            has_words: false,
            passage: closest.tag(),
            slots: Slots::MAX,
        }
    }

    fn compare(&self, other: &Self) -> Ordering {
        other.score.total_cmp(&self.score).then_with(|| self.key.cmp(&other.key))
    }
}

/// Identifies a passage among those of its text. With one more bit, it fits into four bytes.
fn tag(hash: u128) -> u32 {
    (hash as u32 >> 5).max(1)
}

/// Counts the words that texts share with a question, without stop words.
struct Overlap {
    /// The number of words of the question, and the slots of those that occur in any text.
    words: usize,
    slots: Slots,
    /// Whether the question is a single word, such as a name or a code.
    is_keyword: bool,
}

impl Overlap {
    /// `roles` has the role of each slot.
    fn new(question: &Question, roles: &[Role]) -> Self {
        let counts = |role: &Role| matches!(role, Role::Word | Role::Number);
        let all = || (0..question.terms() as u32).step_by(2).map(|term| question.role(term));
        Self {
            words: all().filter(counts).count().min(TERMS_MAX),
            slots: roles.iter().rev().fold(0, |slots, it| (slots << 1) | Slots::from(counts(it))),
            is_keyword: all().filter(|role| *role != Role::Detail).count() == 1,
        }
    }

    fn shared(&self, text: &Candidate) -> u32 {
        (text.slots & self.slots).count_ones()
    }

    /// The largest share of the question's words that one of the texts has.
    fn coverage(&self, texts: &[Candidate]) -> f64 {
        let most = texts.iter().map(|text| self.shared(text)).max().unwrap_or(0);
        if self.words == 0 { 1.0 } else { f64::from(most) / self.words as f64 }
    }

    fn is_small(&self, text: &Candidate) -> bool {
        !self.is_keyword && self.shared(text) <= 1
    }
}
