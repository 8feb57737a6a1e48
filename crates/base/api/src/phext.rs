//! The JSON of the endpoints for a whole phext. Routers stream these responses piece by piece,
//! mostly without these types. `tests/api/openapi.rs` checks that the responses match the types.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An element of `json-export`.
#[derive(Clone, Debug, Deserialize, ToSchema)]
pub struct ExportedScroll {
    pub coord: String,
    pub scroll: String,
}

/// An element of the response of `query`.
#[derive(Clone, Debug, Deserialize, ToSchema)]
pub struct QueriedScroll {
    pub coordinate: String,
    pub scroll: String,
}

/// The checksums of all scrolls.
#[derive(Clone, Debug, Deserialize, ToSchema)]
pub struct Seed {
    pub algorithm: String,
    pub hashes: Vec<ScrollHash>,
    pub scrolls: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct ScrollHash {
    pub coordinate: String,
    pub hash: String,
}

/// A scroll that a client asks for.
#[derive(Clone, Debug, Deserialize, ToSchema)]
pub struct KnownScroll {
    pub coordinate: String,
    /// Checksum of the text that the client has.
    #[schema(nullable = false)]
    pub hash: Option<String>,
    #[serde(default)]
    pub has_content: bool,
}

/// A scroll, or the confirmation that the client has it.
#[derive(Clone, Debug, Deserialize, ToSchema)]
pub struct FetchedScroll {
    pub coordinate: String,
    pub hash: String,
    pub unchanged: bool,
    #[schema(nullable = false)]
    pub scroll: Option<String>,
}
