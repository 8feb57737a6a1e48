//! Carries the errors that `forwarding` does not know to the common response.
//!
//! A part of the API implements [`PartError`] for its own error type, and `?` or `into` converts it
//! into an [`ApiError`]. Code that handles such an error gets it back with [`ApiError::part`].

use std::error::Error;
use std::sync::Arc;

use http::HeaderMap;

use super::{ApiError, Row};

/// An error of one part of the API. Its `Display` is the message for the client.
pub trait PartError: Error + Send + Sync + 'static {
    /// The status, name and field of this error.
    fn row(&self) -> Row;

    /// Adds this error's own headers to its response. Every 503 gets `Retry-After` anyway.
    fn add_headers(&self, _headers: &mut HeaderMap) {}

    /// The member `failed` of the problem document.
    fn failed_op(&self) -> Option<usize> {
        None
    }

    /// The member `revision` of the problem document.
    fn revision(&self) -> Option<u64> {
        None
    }
}

/// A [`PartError`] of any type. Two are equal if they have the same row and message.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct Part(pub(super) Arc<dyn PartError>);

impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        self.0.row() == other.0.row() && self.0.to_string() == other.0.to_string()
    }
}

impl Eq for Part {}

impl<E: PartError> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self::Part(Part(Arc::new(error)))
    }
}

impl ApiError {
    /// The part's error from which this one was converted, if it has the type `E`.
    pub fn part<E: PartError>(&self) -> Option<&E> {
        let Self::Part(Part(error)) = self else { return None };
        let error: &(dyn Error + 'static) = &**error;
        error.downcast_ref()
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use http::header::RETRY_AFTER;

    use super::*;

    #[derive(Debug, PartialEq, thiserror::Error)]
    #[error("busy with {0}")]
    struct Busy(u32);

    impl PartError for Busy {
        fn row(&self) -> Row {
            (StatusCode::SERVICE_UNAVAILABLE, "busy", None)
        }
    }

    #[test]
    fn an_error_keeps_its_type_message_and_row() {
        let error = ApiError::from(Busy(1));
        assert_eq!(error.part::<Busy>(), Some(&Busy(1)));
        assert_eq!(ApiError::NotFound.part::<Busy>(), None);
        assert_ne!(error, ApiError::from(Busy(2)));
        assert_eq!((error.kind(), &*error.message()), ("busy", "busy with 1"));
        assert_eq!(error.respond(true).headers()[RETRY_AFTER], "1");
    }
}
