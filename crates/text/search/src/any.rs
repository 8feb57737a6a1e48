//! Searches for any word of a question.
//!
//! A page is made in three steps:
//!
//! 1. A scan (`scan.rs`) or the index (`index/question.rs`) counts the tokens that match the terms
//!    of the question (`question.rs`). The statistics decide which terms count (`formula.rs`).
//! 2. The texts with the best scores by these counts form a shortlist (`shortlist.rs`).
//! 3. The best texts of the shortlist are read again and rewarded for phrases and nearby words
//!    (`proximity.rs`). Rewards are never negative, so these texts stay ahead of all others
//!    (`page.rs`).
//!
//! If a scan runs out of time, the results from the texts so far are paged through first, then the
//! results from the remaining texts.

pub(crate) mod formula;
mod matcher;
pub(crate) mod meaning;
mod page;
mod proximity;
pub(crate) mod question;
mod scan;
mod shortlist;
mod typos;

use prost::Message;

use crate::collector::{Order, SortKey};
use crate::cursor::{self, CursorError};
use crate::query::Query;
use crate::ranking::LaterPage;
use crate::search::LIMIT_MAX;
use formula::Statistics;
use question::Question;
pub use scan::AnyScan;
pub use shortlist::Shortlist;

/// Returns the name of the text with a key: its folders and its own name, separated by `/`.
pub type Names = fn(&[u8]) -> String;

/// A request for a page of the texts that have any word of a question. Threads share it.
#[derive(Debug)]
pub struct AnySearch {
    pub(crate) question: Question,
    pub(crate) order: Order,
    /// Maximum number of results. With 0, the search only checks whether any result exists.
    pub(crate) limit: usize,
    pub(crate) names: Names,
    /// A query whose results the client already has.
    pub(crate) without: Option<Query>,
    /// Revisions of further texts that the client already has.
    delivered: Vec<u64>,
    pub(crate) cursor: Cursor,
}

/// The cursor of an [`AnySearch`]. Its field numbers differ from those of [`cursor::Cursor`], so a
/// cursor of the wrong kind is rejected as belonging to another query.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Cursor {
    #[prost(fixed64, tag = "8")]
    query: u64,
    #[prost(bytes = "vec", tag = "9")]
    start: Vec<u8>,
    /// The first key that an earlier scan from `start` did not reach.
    #[prost(bytes = "vec", optional, tag = "10")]
    pub(crate) end: Option<Vec<u8>>,
    /// The last result from this range of keys that the client has received.
    #[prost(message, optional, tag = "11")]
    last: Option<SortKey>,
    /// The statistics of the first page from this range of keys. They also rank the later pages.
    #[prost(message, optional, tag = "12")]
    pub(crate) statistics: Option<Statistics>,
    /// The last text that the first page rewarded for proximity, with its score before the reward.
    #[prost(message, optional, tag = "13")]
    last_rewarded: Option<SortKey>,
    /// The highest revision among the rewarded texts.
    #[prost(uint64, tag = "14")]
    rewarded_revision: u64,
}

impl AnySearch {
    pub(crate) fn new(question: Question, order: Order, limit: usize, names: Names) -> Self {
        let cursor = Cursor { query: question.hash, ..Cursor::default() };
        let limit = limit.clamp(1, LIMIT_MAX);
        Self { question, order, limit, names, without: None, delivered: Vec::new(), cursor }
    }

    pub(crate) fn continue_after(&mut self, next: &str) -> Result<(), CursorError> {
        let cursor: Cursor = cursor::decode(next)?;
        if cursor.query != self.question.hash {
            return Err(CursorError::OtherQuery);
        }
        if !cursor.statistics.iter().all(|statistics| statistics.is_valid(&self.question)) {
            return Err(CursorError::Malformed);
        }
        self.cursor = cursor;
        Ok(())
    }

    /// The first key to read; all larger keys follow. Empty to begin at the first key.
    pub fn start(&self) -> &[u8] {
        &self.cursor.start
    }

    /// As [`crate::Search::is_repeated`].
    pub(crate) fn is_repeated(&self) -> bool {
        self.cursor.statistics.is_some()
    }

    /// The page, if it continues after a result and after all rewarded texts.
    pub fn later_page(&self) -> Option<LaterPage> {
        let (mut cursor, order) = (self.cursor.clone(), self.order);
        let after = cursor.last.take().filter(|last| {
            self.is_repeated()
                && cursor.last_rewarded.iter().all(|it| order.compare(last, it).is_gt())
        })?;
        let wanted = shortlist::capacity(self) + self.delivered.len() + 1;
        Some(LaterPage { series: cursor.encode_to_vec(), order, after, wanted })
    }

    /// The shortlist of a later page, from its results in a [`crate::Ranking`].
    pub fn shortlist(&self, results: &[crate::Ranked]) -> Shortlist<'_> {
        let mut shortlist =
            Shortlist::new(self, self.cursor.statistics.clone().unwrap_or_default());
        for result in results {
            shortlist.add_scored(result.place.parts(), result.slots);
        }
        shortlist
    }

    /// As [`crate::Search::scan`].
    pub fn scan<'a>(&'a self, may_continue: &'a (dyn Fn() -> bool + Sync)) -> AnyScan<'a> {
        AnyScan::new(self, may_continue)
    }
}
