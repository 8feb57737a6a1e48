//! The request for a page of a search, and its results.
//!
//! Results in the order of keys are simple to continue: the next page begins after the last key.
//! Other orders need all texts for each page. If time runs out first, the search is divided: the
//! results from the texts so far are paged through first, then the results from the remaining
//! texts.

use prost::Message;

use crate::any::Names;
use crate::collector::{Order, SortKey};
use crate::cursor::{Cursor, CursorError, Position};
use crate::query::Query;
use crate::rank::{Formula, Statistics};
use crate::ranking::LaterPage;
use crate::scan::Scan;
use crate::text_state::Effort;

/// Maximum number of results in a page.
pub const LIMIT_MAX: usize = 100;

/// A request for a page of results. Threads share it.
#[derive(Debug)]
pub struct Search {
    pub(crate) query: Query,
    pub(crate) order: Order,
    pub(crate) limit: usize,
    pub(crate) cursor: Cursor,
    /// Present if titles are searched, too.
    pub(crate) titles: Option<Names>,
}

/// A page of results.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// The results in the order asked for.
    pub hits: Vec<Hit>,
    /// The cursor that [`Search::after`] takes for the next page. `None` at the end of the results.
    pub next: Option<String>,
    /// Whether all texts were searched. If not, `next` continues the search.
    pub is_complete: bool,
}

/// A text that matches.
#[derive(Clone, Debug, PartialEq)]
pub struct Hit {
    /// The key that [`crate::Scanner::text`] was given.
    pub key: Vec<u8>,
    pub revision: u64,
    /// The higher, the better the match; 0 unless results are ranked.
    pub score: f64,
    /// Where the first match begins, in bytes.
    pub offset: u64,
    /// An excerpt of the text, split so that every second element is a match. Concatenated, the
    /// elements are the unchanged excerpt.
    pub parts: Vec<String>,
    /// Whether it is the result of a [`Search`], not of an [`crate::AnySearch`].
    pub matches_all: bool,
}

impl Search {
    /// Asks for the first page, of at most `limit` results. A limit that is 0 or over [`LIMIT_MAX`]
    /// is replaced by the nearest valid one.
    pub fn new(query: Query, order: Order, limit: usize) -> Self {
        let cursor = Cursor { query: query.hash, ..Cursor::default() };
        Self { query, order, limit: limit.clamp(1, LIMIT_MAX), cursor, titles: None }
    }

    /// Also searches the title of each text, which is the last part of its name. A match there
    /// counts more than any number of matches in the text. Not for regular expressions.
    #[must_use]
    pub fn with_titles(self, names: Names) -> Self {
        Self { titles: Some(names), ..self }
    }

    /// Asks for the page after the one that had this [`Page::next`].
    ///
    /// # Errors
    /// If the cursor is malformed or belongs to another query.
    pub fn after(mut self, next: &str) -> Result<Self, CursorError> {
        self.cursor = Cursor::from_text(next, &self.query)?;
        Ok(self)
    }

    /// The first key to read; all larger keys follow. Empty to begin at the first key.
    pub fn start(&self) -> &[u8] {
        &self.cursor.start.key
    }

    /// Whether these texts were already searched for an earlier page. Such a search gets more time,
    /// because a second timeout would return an empty page that the client has to request again.
    pub fn is_repeated(&self) -> bool {
        self.cursor.last.is_some()
    }

    /// The page, if it continues after a result.
    pub fn later_page(&self) -> Option<LaterPage> {
        let mut cursor = self.cursor.clone();
        let after = if self.order == Order::Coordinate && !self.is_repeated() {
            let Position { mut key, text } = std::mem::take(&mut cursor.start);
            // This reverses `Position::after`.
            key.pop_if(|last| *last == 0 && text.is_none())?;
            SortKey { key, ..SortKey::default() }
        } else {
            cursor.last.take().filter(|_| !cursor.is_slow)?
        };
        // One extra result shows whether there is a next page.
        let (series, wanted) = (cursor.encode_to_vec(), self.limit + 1);
        Some(LaterPage { series, order: self.order, after, wanted })
    }

    /// Whether several threads may share the texts. In the order `Newest`, a thread drops older
    /// matches. These matches would be missing from the page if another thread ran out of time at
    /// an earlier key.
    pub fn allows_threads(&self) -> bool {
        self.order != Order::Newest || self.is_repeated()
    }

    /// Begins to search texts. The scan calls `may_continue` to ask whether there is time left,
    /// about once per [`crate::window::WINDOW_BYTES`], which take less than a millisecond.
    pub fn scan<'a>(&'a self, may_continue: &'a (dyn Fn() -> bool + Sync)) -> Scan<'a> {
        Scan::new(self, may_continue)
    }

    /// The ranking formula, if an earlier page has fixed it.
    pub(crate) fn final_formula(&self) -> Option<Formula> {
        self.is_repeated().then(|| self.cursor.statistics.formula())
    }

    pub(crate) fn effort(&self) -> Effort {
        match self.order {
            Order::Rank if self.is_repeated() => Effort::Score,
            Order::Rank => Effort::Statistics,
            Order::Coordinate | Order::Newest => Effort::Match,
        }
    }

    /// The cursor after a page that ends with `last` and is followed by more results from the same
    /// texts, or by the texts from `end` on.
    pub(crate) fn next(
        &self,
        last: Option<SortKey>,
        end: Option<Position>,
        statistics: Statistics,
    ) -> Option<Cursor> {
        let Cursor { query, is_slow, .. } = self.cursor;
        match (last, end) {
            (Some(last), _) if self.order == Order::Coordinate => {
                let start = Position::after(&last.key);
                Some(Cursor { query, start, ..Cursor::default() })
            }
            (Some(last), end) => {
                let start = self.cursor.start.clone();
                Some(Cursor { query, start, end, last: Some(last), statistics, is_slow })
            }
            (None, Some(start)) => Some(Cursor { query, start, statistics, ..Cursor::default() }),
            (None, None) => None,
        }
    }
}
