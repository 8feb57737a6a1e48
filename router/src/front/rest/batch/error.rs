//! The errors of batches, and what an error in one operation means for its batch.

use http::StatusCode;
use http::header::{HeaderMap, HeaderValue, RETRY_AFTER};

use crate::forwarding::{ApiError, PartError, Row};

/// Why a batch, or one of its operations, is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A batch that reads more text than a response may contain.
    #[error(
        "the batch reads a scroll, or scrolls together, larger than the {limit} bytes it may; \
         read large scrolls on their own"
    )]
    BatchReadsTooMuch { limit: u64 },
    #[error(
        "Too Many Requests: batches with writes have read more than can be kept for their retries; \
         nothing was changed. Try again in a few minutes, or read in a separate request"
    )]
    KeptReadsFull,
    /// A repeated batch whose first text is gone.
    #[error("the scroll has changed since this batch was carried out; read it on its own")]
    ChangedSince,
    /// An error in one operation of a batch.
    #[error("op {index}: {error}")]
    Op { index: usize, error: ApiError },
}

impl PartError for BatchError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::BatchReadsTooMuch { .. } => {
                (S::PAYLOAD_TOO_LARGE, "batch-reads-too-much", Some("ops"))
            }
            Self::KeptReadsFull => (S::TOO_MANY_REQUESTS, "kept-reads-full", Some("ops")),
            Self::ChangedSince => (S::CONFLICT, "changed-since", Some("c")),
            Self::Op { error, .. } => row_in_a_batch(error),
        }
    }

    fn add_headers(&self, headers: &mut HeaderMap) {
        if *self == Self::KeptReadsFull {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("60"));
        }
    }

    fn failed_op(&self) -> Option<usize> {
        if let Self::Op { index, .. } = self { Some(*index) } else { None }
    }
}

/// The row of an error in one operation. Its field has the name that a batch's JSON uses.
fn row_in_a_batch(error: &ApiError) -> Row {
    let (status, name, field) = error.row();
    let field = match field {
        Some("s") => Some("text"),
        Some("If-Match") => Some("if_rev"),
        other => other,
    };
    (status, name, field)
}

impl ApiError {
    /// Attributes this error to the operation at `index` in a batch, counted from 0.
    pub(super) fn of_op(self, index: usize) -> Self {
        BatchError::Op { index, error: self }.into()
    }

    /// Whether this error of an operation fails an atomic batch. Otherwise it is only the result of
    /// that operation.
    pub(super) fn fails_a_batch(&self) -> bool {
        !matches!(self.part(), Some(BatchError::ChangedSince))
    }

    /// The scroll's current revision, if this error is a failed condition.
    pub(super) fn revision_found(&self) -> u64 {
        if let Self::Changed { found } = self { *found } else { 0 }
    }
}
