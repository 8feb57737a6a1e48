//! The faults of a relay, and their notation, such as `cut-response=100 once`.

use std::str::FromStr;
use std::time::Duration;

use super::head::Head;

/// A fault, and the requests that meet it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    pub fault: Fault,
    pub extent: Extent,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Bytes per second in each direction, for all connections together.
    Rate(u64),
    /// Closes a connection each time that the link has carried this many bytes. Counts the bytes.
    BreakAfter(u64),
    /// The delay of each request and of each response.
    Latency(Duration),
    /// Closes the connection after this many bytes of a request's body.
    CutRequest(u64),
    /// Closes the connection after this many bytes of a response's body.
    CutResponse(u64),
    /// Lets the server apply the request, and closes the connection instead of the response.
    DropResponse,
    /// Lets the server apply the request, and keeps the connection open and silent.
    Stall,
    /// Closes all connections and refuses new ones.
    Unreachable,
    /// [`Fault::DropResponse`], and then [`Fault::Unreachable`].
    Crash,
    /// Responds with 413 to a body of more bytes.
    BodyLimit(u64),
    /// Responds with 429 and `Retry-After`.
    TooManyRequests,
    /// Responds with 502 and HTML.
    BadGateway,
    /// Redirects to HTTPS.
    Redirect,
    /// Responds with 200 and HTML.
    LoginPage,
    /// Responds with 404 and plain text.
    NotFound,
    /// Changes a bit of this text, the first time that a body has it. Counts all such texts.
    Flip(String),
    /// As [`Fault::Flip`], in a response.
    FlipResponse(String),
    /// Serves `CONNECT` to the server, for clients with this `USER:PASSWORD`.
    Tunnel(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extent {
    #[default]
    Always,
    /// The next request.
    Once,
    /// The first request with each method and path. So one run tests all steps of a command.
    FirstAttempts,
    /// The first request whose method is not GET or HEAD.
    FirstChange,
}

#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a rule of the relay: see chaos/README.md")]
pub struct InvalidRule {
    text: String,
}

impl Fault {
    /// Whether the fault can affect a request.
    pub(super) fn concerns(&self, head: &Head) -> bool {
        match self {
            Self::CutRequest(bytes) | Self::BodyLimit(bytes) => {
                head.content_length().is_some_and(|length| length > *bytes)
            }
            _ => true,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once('=').unwrap_or((text, "")) {
            ("none", "") => Self::None,
            ("rate", rate) => Self::Rate(rate.parse().ok().filter(|rate| *rate > 0)?),
            ("break-after", bytes) => Self::BreakAfter(bytes.parse().ok().filter(|it| *it > 0)?),
            ("count", "") => Self::BreakAfter(u64::MAX),
            ("latency", ms) => Self::Latency(Duration::from_millis(ms.parse().ok()?)),
            ("cut-request", bytes) => Self::CutRequest(bytes.parse().ok()?),
            ("cut-response", bytes) => Self::CutResponse(bytes.parse().ok()?),
            ("drop-response", "") => Self::DropResponse,
            ("stall", "") => Self::Stall,
            ("unreachable", "") => Self::Unreachable,
            ("crash", "") => Self::Crash,
            ("body-limit", bytes) => Self::BodyLimit(bytes.parse().ok()?),
            ("too-many-requests", "") => Self::TooManyRequests,
            ("bad-gateway", "") => Self::BadGateway,
            ("redirect", "") => Self::Redirect,
            ("login-page", "") => Self::LoginPage,
            ("not-found", "") => Self::NotFound,
            ("flip", text) if !text.is_empty() => Self::Flip(text.to_owned()),
            ("flip-response", text) if !text.is_empty() => Self::FlipResponse(text.to_owned()),
            ("tunnel", user) => Self::Tunnel(user.to_owned()),
            _ => return None,
        })
    }
}

impl From<Fault> for Rule {
    fn from(fault: Fault) -> Self {
        Self { fault, extent: Extent::Always }
    }
}

impl FromStr for Rule {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        let text = text.trim();
        let (fault, extent) = match text.rsplit_once(' ') {
            Some((fault, "always")) => (fault, Extent::Always),
            Some((fault, "once")) => (fault, Extent::Once),
            Some((fault, "first-attempts")) => (fault, Extent::FirstAttempts),
            Some((fault, "first-change")) => (fault, Extent::FirstChange),
            _ => (text, Extent::Always),
        };
        // These faults concern the whole link, so they cannot select requests.
        let is_of_link = |fault: &Fault| {
            matches!(fault, Fault::Unreachable | Fault::Rate(_) | Fault::BreakAfter(_))
        };
        let fault = Fault::parse(fault).filter(|it| !is_of_link(it) || extent == Extent::Always);
        Ok(Self { fault: fault.ok_or_else(|| InvalidRule { text: text.to_owned() })?, extent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_a_fault_and_an_extent() {
        let cut = Rule { fault: Fault::CutResponse(7), extent: Extent::FirstAttempts };
        assert_eq!("cut-response=7 first-attempts\n".parse::<Rule>().unwrap(), cut);
        let flip = Rule::from(Fault::Flip("hay hay".to_owned()));
        assert_eq!("flip=hay hay".parse::<Rule>().unwrap(), flip);
        for invalid in ["", "rate", "rate=0", "stall=1", "stall twice", "unreachable once"] {
            assert!(invalid.parse::<Rule>().is_err(), "{invalid}");
        }
    }
}
