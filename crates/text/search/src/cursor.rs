//! The cursor with which a client asks for the next page.
//!
//! It contains the range of keys that the page covers, the last result that the client has, and the
//! ranking statistics. Later pages use the same statistics, so texts that change meanwhile do not
//! move other results across a page boundary.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;

use crate::collector::SortKey;
use crate::query::Query;
use crate::rank::Statistics;
use crate::text_state::TextState;

/// Longest cursor that is decoded, in bytes. It has up to four keys.
const CURSOR_BYTES_MAX: usize = 16 << 10;

/// Why a cursor cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CursorError {
    /// The text is not a cursor that a page has returned as its `next`.
    #[error("malformed cursor: use the unchanged `next` of the previous page")]
    Malformed,
    /// The cursor continues a search with another query.
    #[error("the cursor belongs to another query: start again without it")]
    OtherQuery,
}

/// Where a search stopped. Only the order of keys matters, so the key need not exist any more.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Position {
    /// The first key that was not searched to its end.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    /// The search state of that key's text, if a part of the text was searched.
    #[prost(message, optional, tag = "2")]
    pub(crate) text: Option<TextState>,
}

impl Position {
    /// The position after a key.
    pub(crate) fn after(key: &[u8]) -> Self {
        Self { key: [key, &[0]].concat(), text: None }
    }
}

/// Fields have numbers because nodes of different versions read each other's cursors.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Cursor {
    #[prost(fixed64, tag = "1")]
    pub(crate) query: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) start: Position,
    /// Where an earlier scan from `start` ran out of time. Its results come first.
    #[prost(message, optional, tag = "3")]
    pub(crate) end: Option<Position>,
    /// The last result from this range of keys that the client has received.
    #[prost(message, optional, tag = "4")]
    pub(crate) last: Option<SortKey>,
    /// Statistics of the keys before `start`. If there is a `last`, they also cover the keys up to
    /// `end`.
    #[prost(message, required, tag = "5")]
    pub(crate) statistics: Statistics,
    /// Whether time ran out while a page in the order `Newest` also read the texts for a
    /// [`crate::Ranking`]. Later pages then read only what they need themselves.
    #[prost(bool, tag = "6")]
    pub(crate) is_slow: bool,
}

impl Cursor {
    pub(crate) fn to_text(&self) -> String {
        encode(self)
    }

    pub(crate) fn from_text(text: &str, query: &Query) -> Result<Self, CursorError> {
        let cursor: Self = decode(text)?;
        if cursor.query != query.hash {
            return Err(CursorError::OtherQuery);
        }
        if cursor.has_terms(query.terms.len()) { Ok(cursor) } else { Err(CursorError::Malformed) }
    }

    /// Whether all lists of counts have one element for each of `terms` terms.
    fn has_terms(&self, terms: usize) -> bool {
        let known = self.statistics.texts_with_term.len();
        let positions = [Some(&self.start), self.end.as_ref()].into_iter().flatten();
        let mut texts = positions.filter_map(|position| position.text.as_ref());
        (known == terms || known == 0) && texts.all(|text| text.frequencies.len() == terms)
    }
}

pub(crate) fn encode(cursor: &impl Message) -> String {
    URL_SAFE_NO_PAD.encode(cursor.encode_to_vec())
}

pub(crate) fn decode<C: Message + Default>(text: &str) -> Result<C, CursorError> {
    if text.len() > CURSOR_BYTES_MAX {
        return Err(CursorError::Malformed);
    }
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| CursorError::Malformed)?;
    C::decode(&*bytes).map_err(|_| CursorError::Malformed)
}
