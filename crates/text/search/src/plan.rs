//! Turns a request into its searches: one for all words, one for any word, or both in this order.

use crate::any::question::Question;
use crate::any::{AnySearch, Names};
use crate::chars::Case;
use crate::collector::Order;
use crate::cursor::CursorError;
use crate::language::Language;
use crate::parse;
use crate::query::{QUESTION_BYTES_MAX, Query, QueryError};
use crate::search::{Page, Search};

/// How the text of a request is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// As [`Query::words`].
    All(Case),
    /// As `All`, but a word may also be in the title; see [`Search::with_titles`].
    AllWithTitles(Case),
    /// As [`Query::regex`].
    Regex(Case),
    /// As plain text, of which any word may match.
    Any,
    /// The results of `All`, and then the other results of `Any`. A valid query with a phrase or an
    /// exclusion has only the former, and an invalid one only the latter. An exclusion makes an
    /// unclosed phrase an error.
    Auto,
}

/// A client's search request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub text: &'a str,
    pub mode: Mode,
    pub language: Language,
    /// Whether the last word may be incomplete, for `Any` and `Auto`.
    pub is_prefix: bool,
    pub order: Order,
    pub limit: usize,
    pub names: Names,
}

/// The searches for a page.
#[derive(Debug)]
pub struct Plan {
    all: Option<Search>,
    any: Option<AnySearch>,
}

impl Plan {
    /// Plans the first page.
    ///
    /// # Errors
    /// If the query is invalid. Plain text can only be too long.
    pub fn new(request: &Request<'_>) -> Result<Self, QueryError> {
        let Request { text, mode, language, is_prefix, order, limit, names } = *request;
        let search = |query| Search::new(query, order, limit);
        let only = |query| Self { all: Some(search(query)), any: None };
        match mode {
            Mode::All(case) => return Query::words(text, case).map(only),
            Mode::AllWithTitles(case) => {
                let all = search(Query::words(text, case)?).with_titles(names);
                return Ok(Self { all: Some(all), any: None });
            }
            Mode::Regex(case) => return Query::regex(text, case).map(only),
            _ if text.len() > QUESTION_BYTES_MAX => {
                return Err(QueryError::QuestionTooLong { bytes: text.len() });
            }
            Mode::Any | Mode::Auto => {}
        }
        let words = if is_prefix { parse::with_prefix(text) } else { text.to_owned() };
        // As plain text, these queries would find exactly the texts that they exclude.
        if mode == Mode::Any && parse::only_excludes_words(text) {
            return Ok(Self { all: None, any: None });
        }
        if mode == Mode::Auto && parse::has_exclusion(text) {
            if parse::exclusions(text).all(|is_excluded| is_excluded) {
                return Err(QueryError::OnlyExclusions);
            }
            if let Err(error @ QueryError::UnclosedQuote { .. }) =
                Query::words(&words, Case::Ignore)
            {
                return Err(error);
            }
        }
        let query = || Query::words(&words, Case::Ignore).ok();
        let question = Question::new(text, language, is_prefix);
        // A question has only words. Symbols such as emoji need a query.
        if question.is_empty() {
            return Ok(Self { all: query().map(search), any: None });
        }
        let mut any = AnySearch::new(question, order, limit, names);
        match query().filter(|_| mode == Mode::Auto) {
            Some(query) if parse::has_phrase(text) || !query.excluded.is_empty() => Ok(only(query)),
            all => {
                any.without = all.as_ref().and_then(|_| query());
                Ok(Self { all: all.map(search), any: Some(any) })
            }
        }
    }

    /// Plans the page after the one that had this [`Page::next`]. An empty text changes nothing.
    ///
    /// # Errors
    /// If the cursor is malformed or belongs to another query.
    pub fn after(mut self, next: &str) -> Result<Self, CursorError> {
        if next.is_empty() {
            return Ok(self);
        }
        let of_any = self.any.as_mut().map(|any| any.continue_after(next));
        match (of_any.unwrap_or(Err(CursorError::OtherQuery)), self.all) {
            (Ok(()), _) => Ok(Self { all: None, any: self.any }),
            (Err(_), Some(all)) => Ok(Self { all: Some(all.after(next)?), any: self.any }),
            (Err(error), None) => Err(error),
        }
    }

    /// As [`Search::is_repeated`].
    pub fn is_repeated(&self) -> bool {
        self.all.iter().any(Search::is_repeated) || self.any.iter().any(AnySearch::is_repeated)
    }

    /// Makes the page, with a function for each kind of search.
    ///
    /// # Errors
    /// If a search fails.
    pub fn run<E>(
        self,
        search_all: impl FnOnce(&Search) -> Result<Page, E>,
        search_any: impl FnOnce(&AnySearch) -> Result<Page, E>,
    ) -> Result<Page, E> {
        let empty = Page { is_complete: true, ..Page::default() };
        let mut page = self.all.as_ref().map_or(Ok(empty), search_all)?;
        if let Some(mut any) = self.any.filter(|_| page.next.is_none()) {
            any.limit -= page.hits.len();
            let Page { hits, next, is_complete } = search_any(&any)?;
            page.hits.extend(hits);
            (page.next, page.is_complete) = (next, is_complete);
        }
        Ok(page)
    }
}
