//! The errors of requests for a scroll's earlier versions.

use http::StatusCode;

use crate::forwarding::{ApiError, PartError, Row};

/// Why the history cannot provide a version.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    #[error(
        "revision {revision} does not exist yet; the latest is {last}. Write a time like \
         2026-01-02T03:04:05Z, or an age like 10m"
    )]
    FutureRevision { field: &'static str, revision: u64, last: u64 },
    /// There was no scroll at the requested revision or time.
    #[error("{coordinate} had no text at {at}; `history` lists its versions")]
    NoVersion { coordinate: String, at: String },
    /// The history no longer has the requested version.
    #[error("the history of {coordinate} does not reach back to {at}; `history` lists what it has")]
    VersionDropped { coordinate: String, at: String },
}

impl PartError for HistoryError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::FutureRevision { field, .. } => (S::BAD_REQUEST, "future-revision", Some(field)),
            Self::NoVersion { .. } => (S::NOT_FOUND, "no-scroll", Some("at")),
            Self::VersionDropped { .. } => (S::GONE, "version-dropped", Some("at")),
        }
    }
}

impl HistoryError {
    /// Whether `error` says that a past version is missing: it never existed, or was dropped.
    pub fn is_missing_version(error: &ApiError) -> bool {
        matches!(error.part(), Some(Self::NoVersion { .. } | Self::VersionDropped { .. }))
    }
}
