//! Errors of requests to a ranch.

use std::time::Duration;

use http::StatusCode;

use crate::InvalidProxy;
use crate::origin::{OUTCOME_UNKNOWN, UNAVAILABLE};

/// The remedy for a ranch that is busy.
pub(crate) const TRY_AGAIN: &str = ": try again in a moment";

/// Why a request has no usable response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{url} is not the address of a router ({reason}): use the form http://127.0.0.1:1337")]
    Url { url: String, reason: &'static str },
    #[error("cannot load CA certificates from {by}: {reason}")]
    Ca { by: String, reason: String },
    #[error("{0}: correct it, or list the ranch's host in NO_PROXY")]
    Proxy(InvalidProxy),
    #[error("{url} is not trusted: {reason}")]
    Untrusted { url: String, reason: String },
    #[error(
        "no key: store one with `ranch login ADDRESS`, pass a tenant's API key with --key or \
         RANCH_KEY, or run the command in the directory in which `ranch up` was started"
    )]
    NoKey,
    #[error(
        "cannot connect to {url} ({reason}): start a ranch with `ranch up`, or pass its address \
         with --url or RANCH_URL; `ranch login ADDRESS` stores it"
    )]
    Unreachable { url: String, reason: String },
    #[error("lost the connection to {url} while {what}: {reason}")]
    Broken { url: String, what: String, reason: String },
    #[error("{url} did not answer within {seconds} s while {what}")]
    TimedOut { url: String, what: String, seconds: u64 },
    /// An error response of Ranch itself. `code` is its `X-Ranch-Error`, and is empty for an
    /// operation of a batch.
    #[error("{what}: {}{}", StatusAndDetail(*.status, .detail), remedy(*.status, .detail))]
    Refused { what: String, status: StatusCode, detail: String, code: String },
    #[error("{what}: unexpected response ({reason}); check that {url} is a ranch of this version")]
    Unexpected { what: String, reason: String, url: String },
    /// The tenant has reached its rate or its calls per day.
    #[error("{what}: 429 {detail}{}", remedy(StatusCode::TOO_MANY_REQUESTS, .detail))]
    RateLimited { what: String, detail: String, wait: Duration },
    /// The router lacks the endpoint, or its response shows a release before the previous one.
    #[error("{what}: the router is too old for this request; upgrade it")]
    Unsupported { what: String },
    /// A response of a proxy or another server. `detail` is its title, its first line, or the
    /// target of a redirect.
    #[error("{what}: {url} {}", describe_foreign(*.status, .detail, *.is_page))]
    Foreign {
        what: String,
        url: String,
        status: StatusCode,
        detail: String,
        is_page: bool,
        retry_after_s: u32,
    },
    /// The end of the retries, after an outage of `seconds`.
    #[error("{}", describe_end(.last, *.seconds, *.effect))]
    GaveUp { last: Box<Self>, seconds: u64, effect: Effect },
}

/// What the attempts of a failed request have done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request only reads.
    Read,
    Unchanged,
    Unknown,
}

impl ClientError {
    /// A refusal that has only a text.
    pub fn refused(what: String, status: StatusCode, detail: String) -> Self {
        Self::Refused { what, status, detail, code: String::new() }
    }

    /// Whether Ranch has refused the request with this code.
    pub fn has_code(&self, expected: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == expected)
    }

    /// The error of the last attempt.
    pub fn last(&self) -> &Self {
        if let Self::GaveUp { last, .. } = self { last } else { self }
    }

    /// The status of the last response, whether Ranch or a proxy has sent it.
    pub fn status(&self) -> Option<StatusCode> {
        match self.last() {
            Self::Refused { status, .. } | Self::Foreign { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether Ranch itself says that the scroll, tenant or key does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::NOT_FOUND)
    }

    /// Whether a version does not exist, or the history has dropped it.
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if matches!(status.as_u16(), 404 | 410))
    }

    /// Whether the object does not exist any more, or is not in the expected state.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::CONFLICT)
    }

    /// Whether a precondition of the request did not hold.
    pub fn is_precondition(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::PRECONDITION_FAILED)
    }

    /// Whether the request or its response is too large for Ranch or for a proxy.
    pub fn is_too_large(&self) -> bool {
        self.status() == Some(StatusCode::PAYLOAD_TOO_LARGE)
    }

    /// Whether the error is about the scrolls that were sent, not about the key, the quota or the
    /// ranch. A proxy may refuse a scroll for its size, its name or its text.
    pub fn is_about_content(&self) -> bool {
        self.status().is_some_and(|it| matches!(it.as_u16(), 400 | 409 | 413 | 414 | 422 | 431))
    }

    /// Whether a retry of the same request may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            // Cloudflare reports an outage of the server behind it with 520 to 524.
            Self::Refused { status, .. } | Self::Foreign { status, .. } => {
                matches!(status.as_u16(), 408 | 429 | 502..=504 | 520..=524)
            }
            Self::Unreachable { .. }
            | Self::Broken { .. }
            | Self::TimedOut { .. }
            | Self::RateLimited { .. } => true,
            Self::GaveUp { last, .. } => last.is_transient(),
            Self::Url { .. }
            | Self::Ca { .. }
            | Self::Proxy(_)
            | Self::Untrusted { .. }
            | Self::NoKey
            | Self::Unsupported { .. }
            | Self::Unexpected { .. } => false,
        }
    }

    /// Whether another router may do better than this response. A tenant's limits apply at every
    /// router, but each router may have its own proxy.
    pub(crate) fn blames_router(&self) -> bool {
        matches!(self, Self::Foreign { .. })
            || self.has_code(UNAVAILABLE)
            || self.has_code(OUTCOME_UNKNOWN)
    }

    /// The time that the server has asked to wait before a retry.
    pub(crate) fn requested_wait(&self) -> Duration {
        match self {
            Self::RateLimited { wait, .. } => *wait,
            Self::Foreign { retry_after_s, .. } => Duration::from_secs((*retry_after_s).into()),
            _ => Duration::ZERO,
        }
    }

    /// Whether the ranch may have applied the request in spite of this error.
    pub(crate) fn may_have_applied(&self) -> bool {
        match self {
            Self::Broken { .. } | Self::TimedOut { .. } | Self::Unexpected { .. } => true,
            // Only its code shows that an outage has left the request without effect.
            Self::Refused { status, code, .. } => {
                code == OUTCOME_UNKNOWN
                    || (code.is_empty() && *status == StatusCode::SERVICE_UNAVAILABLE)
            }
            // A success may be that of Ranch, behind a proxy that removes its headers.
            Self::Foreign { status, is_page, .. } => {
                status.is_server_error() || (status.is_success() && !is_page)
            }
            _ => false,
        }
    }
}

fn describe_foreign(status: StatusCode, detail: &str, is_page: bool) -> String {
    const CHECK_URL: &str = "check --url or RANCH_URL";
    let remedy = match status.as_u16() {
        300..400 => {
            return format!(
                "redirects to {detail:?}, and the key is not sent there: {CHECK_URL}, or sign in \
                 to the network or proxy"
            );
        }
        ..300 if !is_page => &format!("{CHECK_URL}, and that proxies pass on X-Request-Id"),
        ..300 => {
            &format!("it may be a login page; sign in to the network or proxy, or {CHECK_URL}")
        }
        413 => "a proxy refuses the request; raise its limit for request bodies",
        429 => "a proxy limits the rate of requests",
        502..=504 => "a proxy gets no response from the router",
        _ => CHECK_URL,
    };
    let repeats_status = detail.is_empty() || detail.starts_with(&format!("{} ", status.as_u16()));
    let status = StatusAndDetail(status, "");
    let quote = if repeats_status { String::new() } else { format!(" ({detail:?})") };
    format!("answered with {status}{quote}, which is not a response of Ranch: {remedy}")
}

fn describe_end(last: &ClientError, seconds: u64, effect: Effect) -> String {
    let waited = if seconds > 0 { format!("; gave up after {seconds} s") } else { String::new() };
    let effect = match effect {
        Effect::Read => "",
        Effect::Unchanged => "; this request changed nothing",
        Effect::Unknown => "; this request may have been applied",
    };
    format!("{last}{waited}{effect}")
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

fn remedy(status: StatusCode, detail: &str) -> &'static str {
    match status.as_u16() {
        401 => {
            ": the key is not valid here; check --key, --admin-key or their environment \
             variables, or store a valid key with `ranch login ADDRESS`"
        }
        // The wait may be an hour.
        429 if detail.contains("try again in ") => "",
        429 | 503 => TRY_AGAIN,
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_are_retried() {
        let refused = |status: u16| {
            ClientError::refused(
                String::new(),
                StatusCode::from_u16(status).unwrap(),
                String::new(),
            )
        };
        assert!(refused(503).is_transient() && refused(429).is_transient());
        assert!(!refused(400).is_transient() && !refused(507).is_transient());
        assert!(!ClientError::NoKey.is_transient());
    }
}
