//! The errors of SQ's endpoints for whole phexts.

use http::StatusCode;

use crate::forwarding::{PartError, Row};

/// Why one of SQ's endpoints refuses a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SqError {
    /// An invalid query, in SQ's words.
    #[error("Bad Request: {reason}")]
    BadQuery { reason: String },
    /// A list of coordinates that would take too much memory.
    #[error("the list has more than the {limit} coordinates allowed here; send it in parts")]
    ListTooLong { limit: usize },
    /// A phext whose text is over the export limit.
    #[error("the text of this phext is larger than the {limit} bytes an export may have")]
    ExportTooLarge { limit: u64 },
}

impl PartError for SqError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::BadQuery { .. } => (S::BAD_REQUEST, "query", None),
            Self::ListTooLong { .. } => (S::PAYLOAD_TOO_LARGE, "list-too-long", Some("body")),
            Self::ExportTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "export-too-large", Some("p")),
        }
    }
}
