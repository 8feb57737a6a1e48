//! The errors of searches and their settings.

use http::StatusCode;

use crate::forwarding::{PartError, Row};

/// Why a search, or a setting for searches, is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SearchError {
    /// A search demands a minimum similarity, but its query has no vector.
    #[error("the similarity is unknown ({reason}); try again, or search without min_similarity")]
    NoSimilarity { reason: String },
    /// A search with an invalid query, pattern or cursor.
    #[error("{reason}")]
    BadSearch { field: &'static str, reason: String },
}

impl PartError for SearchError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::BadSearch { field, .. } => (S::BAD_REQUEST, "search", Some(field)),
            Self::NoSimilarity { .. } => (S::SERVICE_UNAVAILABLE, "no-similarity", None),
        }
    }
}
