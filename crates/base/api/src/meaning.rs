//! What a search by meaning adds to a page of results.

use ranch_proto::schema::{self, MeaningStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a search has used vectors, and how far they lag.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct Meaning {
    /// False if the results are ranked only by words.
    pub used: bool,
    /// The searched scrolls that wait for their vectors. Large numbers are estimates.
    pub pending: u64,
    /// The searched scrolls with a passage that the model has rejected so far; absent if none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub rejected: Option<u64>,
    /// Why vectors were not used, or why they do not catch up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub error: Option<String>,
}

/// The part of a text that contains the excerpt.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct Passage {
    /// In bytes.
    pub start: u64,
    pub end: u64,
    /// The Markdown heading above it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub heading: Option<String>,
}

impl From<MeaningStatus> for Meaning {
    fn from(MeaningStatus { used, pending, error, rejected }: MeaningStatus) -> Self {
        let rejected = (rejected > 0).then_some(rejected);
        Self { used, pending, rejected, error: (!error.is_empty()).then_some(error) }
    }
}

impl From<schema::Passage> for Passage {
    fn from(schema::Passage { start, end, heading }: schema::Passage) -> Self {
        Self { start, end, heading: (!heading.is_empty()).then_some(heading) }
    }
}
