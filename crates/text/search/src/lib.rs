//! Full-text search without I/O.
//!
//! The caller reads texts in the order of their keys and passes each to a [`Scan`]. The scan finds
//! the texts that match a [`Query`], and at the end returns the best ones as a [`Page`]:
//!
//! ```
//! use ranch_search::{Case, Order, Query, Scanner, Search};
//!
//! let texts = [("a", "The leader sends a snapshot."), ("b", "Followers elect a leader.")];
//! let search = Search::new(Query::words("leader -elect*", Case::Ignore)?, Order::Rank, 20);
//! let mut scan = search.scan(&|| true);
//! for (revision, (key, text)) in (1..).zip(texts) {
//!     if scan.text(key.as_bytes(), revision, text.as_bytes()).is_break() {
//!         break;
//!     }
//! }
//! let page = scan.finish(|key, _| {
//!     let text = texts.iter().find(|(name, _)| name.as_bytes() == key);
//!     text.map(|(_, text)| text.as_bytes()).ok_or("the text has gone")
//! })?;
//! assert_eq!(page.hits[0].parts, ["The ", "leader", " sends a snapshot."]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Several threads can each scan a part of the keys; [`Scanner::merge`] joins their results. A scan
//! that runs out of time stops, within a large text too, and [`Page::next`] continues it. An
//! [`Index`] tells which texts the scan can skip, and a [`Ranking`] does so for later pages.
//!
//! An [`AnySearch`] ranks the texts that have any word of a question. A [`Plan`] combines both
//! kinds of search. A [`MeaningSearch`] also ranks by the [`Vector`]s of [`passages`].
//!
//! Invariants:
//! - A word matches the same text whether the text is ASCII and searched as it is (`window.rs`), or
//!   is folded first (`fold.rs`).
//! - Memory is bounded, whatever the number of matches (`collector.rs`, `ranking.rs`).
//! - Pages of one search neither repeat nor omit a text that did not change (`search.rs`).
//! - A page is the same with and without an index (`index/selection.rs`, `index/question.rs`).

mod accents;
mod any;
mod chars;
mod collector;
mod cursor;
mod fold;
mod index;
mod json;
mod language;
mod long_match;
mod needle;
mod parse;
mod passages;
mod pieces;
mod plan;
mod query;
mod rank;
mod ranking;
mod scan;
mod search;
mod snippet;
mod term;
mod text_state;
mod tokens;
mod vector;
mod wide_classes;
mod window;
mod words;

pub use any::meaning::{
    Closest, Corpus, HitPassage, MeaningHit, MeaningPage, MeaningSearch, Neighbour, Neighbours,
    SimilaritySearch,
};
pub use any::{AnyScan, AnySearch, Names, Shortlist};
pub use chars::Case;
pub use collector::Order;
pub use cursor::CursorError;
pub use index::{
    Index, IndexError, Scope, Segment, SegmentBuilder, SelectedText, Selection, Storage,
};
pub use json::json_member;
pub use language::{Language, UnknownLanguage};
pub use parse::{has_exclusion, with_prefix};
pub use passages::{
    EMBEDDED_BYTES_MAX, ITEM_FIELD, ModelInput, PASSAGE_BYTES_MAX, Passage, RULES_VERSION,
    has_embed_property, passages,
};
pub use pieces::{estimate_tokens, halves, pieces};
pub use plan::{Mode, Plan, Request};
pub use query::{QUERY_BYTES_MAX, QUESTION_BYTES_MAX, Query, QueryError, TERMS_MAX};
pub use ranking::{LaterPage, Ranked, Ranking};
pub use scan::{Scan, Scanner};
pub use search::{Hit, LIMIT_MAX, Page, Search};
pub use vector::{DIMENSIONS_MAX, Vector};
pub use window::cut;
