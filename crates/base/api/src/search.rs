//! `search`: one page of results.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::meaning::{Meaning, Passage};

#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
pub struct SearchPage {
    pub results: Vec<Hit>,
    #[schema(required)]
    pub next: Option<String>,
    pub revision: u64,
    /// False if time ran out.
    pub complete: bool,
    /// Present if the tenant has embeddings and the query is ranked plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub meaning: Option<Meaning>,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct Hit {
    pub p: String,
    pub coordinate: String,
    pub score: f64,
    /// The cosine between the query and the scroll's closest passage, if both have a vector. Unlike
    /// `score`, it does not depend on other scrolls.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub similarity: Option<f32>,
    pub revision: u64,
    /// The time of the last write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub modified: Option<String>,
    /// The first match, in bytes.
    pub offset: u64,
    /// An excerpt, split so that every second part is a match.
    pub parts: Vec<String>,
    /// `all`, `any` or `meaning`: which kind of search found the scroll. Absent with `match=all`.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kind: Option<String>,
    /// Present for a file. Only its name is searched, and `offset` and `parts` refer to the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub media_type: Option<String>,
    /// Present in a ranking by meaning.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub passage: Option<Passage>,
}
