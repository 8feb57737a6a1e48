//! Orders texts by their similarity alone.
//!
//! Each page compares all vectors, and continues behind the last text of the previous page. So the
//! pages reach every text that has a vector. The cursor carries the vector of the question, because
//! models do not always return the same one, and texts would then cross the end of a page.

use super::super::AnySearch;
use super::super::formula::{Formula, Statistics};
use super::super::question::Question;
use super::neighbours::{NEIGHBOURS_MAX, Neighbour, Neighbours};
use super::results::{Excerpts, MeaningPage};
use super::{Corpus, Ranked};
use crate::collector::{Order, SortKey};
use crate::cursor::{self, CursorError};
use crate::plan::Request;
use crate::search::LIMIT_MAX;

/// Beginning of the cursors of this search.
const CURSOR_PREFIX: &str = "s.";

/// A request for a page of the texts that are most similar to a question.
#[derive(Debug)]
pub struct SimilaritySearch {
    /// Only makes the excerpts.
    words: AnySearch,
    limit: usize,
    cursor: Cursor,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Cursor {
    #[prost(fixed64, tag = "1")]
    query: u64,
    /// The vector of the question, and the model that has made it.
    #[prost(fixed64, tag = "2")]
    model: u64,
    #[prost(bytes = "vec", tag = "3")]
    vector: Vec<u8>,
    /// The last result that the client has received.
    #[prost(message, optional, tag = "4")]
    last: Option<SortKey>,
}

impl SimilaritySearch {
    /// Plans the first page. `vector` is that of the request's text, which is plain text.
    pub fn new(request: &Request<'_>, model: u64, vector: &[u8]) -> Self {
        let question = Question::new(request.text, request.language, request.is_prefix);
        Self {
            cursor: Cursor { query: question.hash, model, vector: vector.to_vec(), last: None },
            words: AnySearch::new(question, Order::Rank, LIMIT_MAX, request.names),
            limit: request.limit.clamp(1, LIMIT_MAX),
        }
    }

    /// Whether a cursor belongs to this kind of search.
    pub fn is_cursor(next: &str) -> bool {
        next.starts_with(CURSOR_PREFIX)
    }

    /// Plans the page after the one that had this [`MeaningPage::next`].
    pub fn after(request: &Request<'_>, next: &str) -> Result<Self, CursorError> {
        let search = Self::new(request, 0, &[]);
        let cursor: Cursor =
            cursor::decode(next.strip_prefix(CURSOR_PREFIX).ok_or(CursorError::OtherQuery)?)?;
        if cursor.query != search.cursor.query {
            return Err(CursorError::OtherQuery);
        }
        Ok(Self { cursor, ..search })
    }

    /// The model whose vectors must be compared, and its vector of the question.
    pub fn question(&self) -> (u64, &[u8]) {
        (self.cursor.model, &self.cursor.vector)
    }

    /// The empty collection for this page.
    pub fn neighbours(&self, minimum: Option<f32>) -> Neighbours {
        Neighbours::new(minimum.unwrap_or(f32::MIN), self.cursor.last.clone())
    }

    pub fn page<C: Corpus>(
        self,
        corpus: &C,
        Neighbours { mut best, is_partial, .. }: Neighbours,
    ) -> Result<MeaningPage, C::Error> {
        let has_more = best.len() > self.limit || best.len() == NEIGHBOURS_MAX;
        best.truncate(self.limit);
        let cursor = Cursor { last: best.last().map(Neighbour::place), ..self.cursor };
        let formula = Formula::new(&self.words.question, Statistics::default());
        let excerpts = Excerpts { words: &self.words, formula, all_words: None, is_auto: false };
        let hit = |neighbour: Neighbour| {
            // The conversion alone would add digits.
            let score = (f64::from(neighbour.closest.similarity) * 1e4).round() / 1e4;
            excerpts.hit(corpus, Ranked::by_meaning(neighbour, score))
        };
        Ok(MeaningPage {
            hits: best.into_iter().map(hit).collect::<Result<_, _>>()?,
            next: has_more.then(|| [CURSOR_PREFIX, &cursor::encode(&cursor)].concat()),
            is_complete: !is_partial,
        })
    }
}
