//! Errors of requests to a ranch.

use http::StatusCode;

/// Why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{url} is not the address of a router ({reason}): use the form http://127.0.0.1:1337")]
    Url { url: String, reason: &'static str },
    #[error("cannot load CA certificates from {by}: {reason}")]
    Ca { by: String, reason: String },
    #[error("{url} is not trusted: {reason}")]
    Untrusted { url: String, reason: String },
    #[error(
        "no key: pass a tenant's API key with --key or RANCH_KEY, or run the command in the \
         directory in which `ranch up` was started"
    )]
    NoKey,
    #[error(
        "cannot connect to {url} ({reason}): start a ranch with `ranch up`, or pass its address \
         with --url or RANCH_URL"
    )]
    Unreachable { url: String, reason: String },
    #[error("lost the connection to {url} while {what}: {reason}")]
    Broken { url: String, what: String, reason: String },
    #[error("{url} did not answer within {seconds} s while {what}")]
    TimedOut { url: String, what: String, seconds: u64 },
    #[error("{what}: {}{}", StatusAndDetail(*.status, .detail), remedy(*.status))]
    Refused { what: String, status: StatusCode, detail: String },
    #[error("{what}: unexpected response ({reason}); check that {url} is a ranch of this version")]
    Unexpected { what: String, reason: String, url: String },
}

impl ClientError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::NOT_FOUND)
    }

    /// Whether the object does not exist any more, or is not in the expected state.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::CONFLICT)
    }

    /// Whether a precondition of the request did not hold.
    pub fn is_precondition(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::PRECONDITION_FAILED)
    }

    /// Whether the request or its response is too large.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::PAYLOAD_TOO_LARGE)
    }

    /// Whether a retry of the same request may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { status, .. } => matches!(status.as_u16(), 429 | 502 | 503 | 504),
            Self::Unreachable { .. } | Self::Broken { .. } | Self::TimedOut { .. } => true,
            Self::Url { .. }
            | Self::Ca { .. }
            | Self::Untrusted { .. }
            | Self::NoKey
            | Self::Unexpected { .. } => false,
        }
    }
}

struct StatusAndDetail<'a>(StatusCode, &'a str);

impl std::fmt::Display for StatusAndDetail<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(status, detail) = self;
        let reason = status.canonical_reason().unwrap_or("refused");
        match detail.trim() {
            "" => write!(f, "{} {reason}", status.as_u16()),
            detail if detail == reason => write!(f, "{} {detail}", status.as_u16()),
            detail => write!(f, "{} {detail}", status.as_u16()),
        }
    }
}

fn remedy(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 => {
            ": the key is not valid here; check --key, --admin-key or their environment variables"
        }
        429 | 503 => ": try again in a moment",
        _ => "",
    }
}
