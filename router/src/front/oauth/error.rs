//! Errors of the OAuth endpoints, and their codes and statuses (RFC 6749, section 5.2).

use http::StatusCode;
use http::header::{HeaderValue, RETRY_AFTER};
use ranch_proto::grant::GrantError;
use serde_json::json;

use crate::forwarding::{ApiError, ForwardError};
use crate::http::response::{self, Response};

/// No message repeats the input of a request, so nobody can put their own text on the page.
#[derive(Debug, thiserror::Error)]
pub enum OauthError {
    #[error("the parameters are too long or not valid UTF-8")]
    Malformed,
    #[error("the parameter {name} is missing; parameters must be form-encoded")]
    Missing { name: &'static str },
    #[error("the parameter {name} is given more than once")]
    Repeated { name: &'static str },
    #[error("the request needs PKCE: a code_challenge with code_challenge_method S256")]
    NoChallenge,
    #[error("the only supported response_type is code")]
    ResponseType,
    #[error("the supported values of grant_type are authorization_code and refresh_token")]
    GrantType,
    #[error("tokens are issued only for the resource {own}")]
    OtherResource { own: String },
    #[error("the client is unknown; it must register again, or the operator must allow it")]
    UnknownClient,
    #[error("the client's host is not in [oauth] client_hosts; ask the operator to add it")]
    UnlistedHost,
    #[error("the client's metadata document cannot be used: {reason}")]
    Document { reason: &'static str },
    #[error("the redirect URI is not registered for this client")]
    UnknownRedirect,
    #[error(
        "redirect_uris needs an https:// URI, http:// on loopback, or the scheme of an \
         application, without a fragment"
    )]
    NoRedirect,
    #[error("the client's metadata must be a JSON object with a few short redirect_uris")]
    Metadata,
    #[error("the form was sent from another site")]
    CrossSite,
    #[error("the code or token is invalid, or does not match the other parameters")]
    InvalidToken,
    #[error("the code or token was used before, so the grant has been revoked; sign in again")]
    Reused,
    #[error(transparent)]
    Grant(#[from] GrantError),
    /// The meta group has refused a command that this router's directory allowed.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("the cluster cannot answer at the moment; try again")]
    Unavailable { cause: ApiError },
}

impl From<ApiError> for OauthError {
    fn from(cause: ApiError) -> Self {
        Self::Unavailable { cause }
    }
}

impl From<ForwardError> for OauthError {
    fn from(cause: ForwardError) -> Self {
        Self::Unavailable { cause: cause.into() }
    }
}

impl OauthError {
    pub fn code(&self) -> &'static str {
        match self {
            Self::Malformed
            | Self::Missing { .. }
            | Self::Repeated { .. }
            | Self::NoChallenge
            | Self::UnknownRedirect
            | Self::CrossSite => "invalid_request",
            Self::ResponseType => "unsupported_response_type",
            Self::GrantType => "unsupported_grant_type",
            Self::OtherResource { .. } => "invalid_target",
            Self::UnknownClient | Self::UnlistedHost | Self::Document { .. } => "invalid_client",
            Self::NoRedirect => "invalid_redirect_uri",
            Self::Metadata => "invalid_client_metadata",
            Self::Unavailable { .. } | Self::Grant(GrantError::TooOften { .. }) => {
                "temporarily_unavailable"
            }
            Self::InvalidToken | Self::Reused | Self::Grant(_) | Self::Refused { .. } => {
                "invalid_grant"
            }
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Unavailable { cause } => cause.status(),
            Self::Grant(GrantError::TooOften { .. }) => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    /// The error as JSON.
    pub fn respond(&self) -> Response {
        let body = json!({"error": self.code(), "error_description": self.to_string()});
        let mut response = response::json(self.status(), &body);
        let wait_s = match self {
            Self::Grant(GrantError::TooOften { wait_s }) => *wait_s,
            Self::Unavailable { .. } => 1,
            _ => return response,
        };
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(wait_s));
        response
    }
}
