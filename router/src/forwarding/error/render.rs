//! Makes a response of an error: a line of text, or a problem document (RFC 9457).

use bytes::Bytes;
use http::StatusCode;
use http::header::{ACCEPT_ENCODING, ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use ranch_proto::child_key::ChildKeyError;
use serde::Serialize;
use utoipa::ToSchema;

use crate::forwarding::{ApiError, ForwardError};
use crate::http::negotiate;
use crate::http::response::{self, Response};
use crate::truncate::{MESSAGE_BYTES_MAX, truncate};

impl ApiError {
    /// The HTTP status of this error.
    pub fn status(&self) -> StatusCode {
        self.row().0
    }

    /// The message for the client, of limited length.
    pub fn message(&self) -> String {
        truncate(&self.to_string(), MESSAGE_BYTES_MAX).into_owned()
    }

    /// The error as text, or as a problem document if `json`. 401 is always text.
    pub fn respond(&self, json: bool) -> Response {
        let (status, name, field) = self.row();
        let mut response = if json && status != StatusCode::UNAUTHORIZED {
            let mut response = response::json(status, &self.problem(status, name, field));
            response.headers_mut().insert(http::header::CONTENT_TYPE, response::PROBLEM);
            response
        } else {
            response::text(Bytes::from(self.message()))
        };
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert("x-ranch-error", HeaderValue::from_static(name));
        match self {
            Self::MethodNotAllowed { allowed } => {
                headers.extend(HeaderValue::try_from(allowed).ok().map(|names| (ALLOW, names)));
            }
            Self::EncodedBody => {
                headers.insert(ACCEPT_ENCODING, negotiate::GZIP);
            }
            Self::NoScroll { applied, .. } => response::mark_stale(&mut response, *applied),
            Self::Unauthorized => {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            Self::Forward(error) if error.retry_after_s().is_some() => {
                let seconds = error.retry_after_s().unwrap_or(1);
                headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
            }
            Self::ChildKey(
                ChildKeyError::TooOften { wait_s } | ChildKeyError::HourlyLimit { wait_s, .. },
            ) => {
                headers.insert(RETRY_AFTER, HeaderValue::from(*wait_s));
            }
            _ if status == StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        if let Self::Part(part) = self {
            part.0.add_headers(response.headers_mut());
        }
        response
    }

    fn problem(&self, status: StatusCode, name: &str, field: Option<&'static str>) -> Problem {
        let unknown = matches!(self, Self::Forward(ForwardError::OutcomeUnknown));
        let part = if let Self::Part(part) = self { Some(part) } else { None };
        Problem {
            kind: format!("urn:ranch:error:{name}"),
            title: status.canonical_reason().unwrap_or("Error"),
            status: status.as_u16(),
            detail: self.message(),
            field,
            failed: part.and_then(|it| it.0.failed_op()),
            outcome: unknown.then_some("unknown"),
            revision: part.and_then(|it| it.0.revision()),
        }
    }
}

/// A problem document (RFC 9457).
#[derive(Serialize, ToSchema)]
pub struct Problem {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    detail: String,
    /// The parameter, header or member at fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    field: Option<&'static str>,
    /// Index of the operation in a batch that caused the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    failed: Option<usize>,
    /// `unknown` if the write may or may not take effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    outcome: Option<&'static str>,
    /// The current revision of the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    revision: Option<u64>,
}

#[cfg(test)]
mod tests {
    use ranch_proto::phext::PhextNameError;

    use super::*;

    #[test]
    fn keeps_texts_that_programs_rely_on() {
        for (error, status, text) in [
            (ApiError::Unauthorized, 401, "Unauthorized"),
            (ApiError::NotFound, 404, "Not Found"),
            (ApiError::PhextName(PhextNameError::Traversal), 403, "Forbidden: Invalid phext path"),
        ] {
            assert_eq!(error.status().as_u16(), status);
            assert_eq!(error.to_string(), text);
        }
        let unknown = ApiError::Forward(ForwardError::OutcomeUnknown);
        assert_eq!(unknown.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(unknown.to_string().contains("outcome: unknown"));
    }

    #[test]
    fn unauthorized_is_always_plain_text() {
        let response = ApiError::Unauthorized.respond(true);
        assert_eq!(response.headers()[http::header::CONTENT_TYPE], response::TEXT);
    }

    #[test]
    fn every_503_has_retry_after() {
        for error in [
            ApiError::Forward(ForwardError::Unavailable),
            ApiError::Forward(ForwardError::Overloaded),
            ApiError::Forward(ForwardError::OutcomeUnknown),
            ApiError::TooManyConnections,
        ] {
            assert_eq!(error.respond(false).headers()[RETRY_AFTER], "1", "{error}");
        }
    }
}
