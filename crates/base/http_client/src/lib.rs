//! A small HTTP client for a cluster's routers, with one key and persistent connections. [`api`]
//! has the typed requests.
//!
//! Every error says what was attempted, where, and what to do about it. It never contains a key.

pub mod api;
mod body_hash;
mod call;
mod compression;
mod error;
mod exchange;
mod follower;
mod origin;
mod outage;
mod proxy;
mod reconnects;
mod request_id;
mod retry;
mod retry_after;
mod routers;
mod sent_changes;
mod silence;
#[cfg(any(test, feature = "test-server"))]
pub mod test_server;
mod timing;
mod trust;
mod urls;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::HeaderValue;
use http::response::Parts;
use http::{HeaderMap, Response, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ranch_proto::api_key::Secret;

pub use call::Call;
pub use error::{ClientError, Effect};
pub use exchange::Body;
pub use follower::{Endpoints, Login};
pub use outage::Outage;
pub use proxy::{InvalidProxy, Proxy};
pub use ranch_platform::backoff::Backoff;
pub use reconnects::{HEARTBEAT_INTERVAL, Reconnects};
pub use request_id::before_request_id;
pub use retry::{Attempts, with_idempotency_key};
pub use retry_after::retry_after;
pub use sent_changes::stop_changes;
pub use timing::Timing;
pub use trust::Trust;
pub use urls::{is_loopback_url, split_urls};

use follower::Follower;
use outage::Notices;
use routers::{Route, Routers};

/// The longest outage that commands wait for by default.
pub const PATIENCE: Duration = Duration::from_mins(1);
/// The default time after which a silent connection is given up. A router's own deadline for a
/// request is much shorter.
pub const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum size of a response that is read as a whole.
const WHOLE_MAX: usize = 256 << 20;
/// Bytes of an error response after which the rest is ignored.
const DETAIL_MAX: usize = 64 << 10;
/// Characters to encode in queries and path segments: all but the unreserved ones of RFC 3986.
const PLAIN: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// An HTTP client. Its clones share their connections and their choice of router.
#[derive(Clone)]
pub struct Http {
    /// Unused with a `follower`, whose routers can change.
    routers: Arc<Routers>,
    follower: Option<Arc<Follower>>,
    base: String,
    authorization: Option<HeaderValue>,
    /// `None` for a client that sends each request once.
    patience: Option<Duration>,
    idle_timeout: Duration,
    /// Time for which the server may be silent on purpose.
    hold: Duration,
    notices: Notices,
    /// Whether to negotiate gzip, which only clients of routers do.
    compresses: bool,
    /// The number of the last attempt that had an idempotency key.
    attempts: Arc<AtomicU64>,
}

impl Http {
    /// Creates a client that fails over among comma-separated `urls` and all their addresses. It
    /// honours `HTTPS_PROXY` and `NO_PROXY`, and compresses bodies.
    pub fn for_routers(
        urls: &str,
        trust: &Trust,
        key: Option<&Secret>,
    ) -> Result<Self, ClientError> {
        let http = Self::with_routers(Routers::parse(urls, trust, variable)?, key)?;
        Ok(Self { compresses: true, ..http })
    }

    /// Creates a client that presents `key` to the one server at `url`. `trust` verifies https://
    /// servers. The client connects when it is first used.
    pub fn new(url: &str, trust: &Trust, key: Option<&Secret>) -> Result<Self, ClientError> {
        Self::with_proxy(url, trust, key, None)
    }

    /// Like [`Http::new`], but connects through `proxy`, if any.
    pub fn with_proxy(
        url: &str,
        trust: &Trust,
        key: Option<&Secret>,
        proxy: Option<&Proxy>,
    ) -> Result<Self, ClientError> {
        Self::with_routers(Routers::single(url, trust, proxy)?, key)
    }

    fn with_routers(routers: Routers, key: Option<&Secret>) -> Result<Self, ClientError> {
        Ok(Self {
            base: routers.list(),
            routers: Arc::new(routers),
            follower: None,
            authorization: key.map(authorization).transpose()?,
            patience: None,
            idle_timeout: IDLE_TIMEOUT,
            hold: Duration::ZERO,
            notices: Notices::new(|_| {}),
            compresses: false,
            attempts: Arc::default(),
        })
    }

    /// Returns a client whose `ask` methods retry during an outage of up to `patience`, and wait
    /// for rate limits. Each change carries an `Idempotency-Key`, so that it applies once.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience: Some(patience), ..self }
    }

    /// A client that sends each request once and prints nothing, for callers with their own plan
    /// for failures.
    #[must_use]
    pub fn without_retries(&self) -> Self {
        Self { patience: None, notices: Notices::new(|_| {}), ..self.clone() }
    }

    /// Returns a client that gives up a connection on which no byte moves for `idle_timeout`.
    #[must_use]
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// A client for requests that the server may hold for this long, such as long polls.
    #[must_use]
    pub fn held_for(&self, hold: Duration) -> Self {
        Self { hold, ..self.clone() }
    }

    /// Returns a client that calls `notify` with a message when it waits.
    #[must_use]
    pub fn with_notices(self, notify: fn(&str)) -> Self {
        Self { notices: Notices::new(notify), ..self }
    }

    /// A client of the same routers with another key.
    pub fn with_key(&self, key: &Secret) -> Result<Self, ClientError> {
        Ok(Self { authorization: Some(authorization(key)?), ..self.clone() })
    }

    /// The pauses and notices for a request that the caller repeats itself.
    pub fn outage(&self) -> Outage {
        Outage::new(self.patience.unwrap_or_default(), self.notices.clone())
    }

    /// The comma-separated URLs, each without a slash at the end.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends a request once and returns the response, whatever its status and its origin.
    pub async fn send(&self, call: &Call) -> Result<Response<Body>, ClientError> {
        self.send_within(call, self.idle_timeout).await
    }

    /// Like [`Http::send`], with another idle timeout until the response begins.
    pub fn send_within<'a>(
        &'a self,
        call: &'a Call,
        idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<Response<Body>, ClientError>> {
        if call.changes {
            sent_changes::begin_attempt();
        }
        // As an `async fn`, this would compile hyper's client into every crate that awaits it.
        Box::pin(self.exchange(call, idle_timeout))
    }

    /// Returns a successful response of Ranch once it begins.
    pub async fn ask(&self, call: &Call) -> Result<Response<Body>, ClientError> {
        let mut attempts = Attempts::new(self, call);
        loop {
            let error = match self.ask_once(attempts.call()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            attempts.retry(error).await?;
        }
    }

    /// As [`Http::ask`], without retries.
    pub async fn ask_once(&self, call: &Call) -> Result<Response<Body>, ClientError> {
        let result = async { self.check_status(call, self.send(call).await?).await }.await;
        if call.changes && result.as_ref().is_err_and(|error| !error.may_have_applied()) {
            sent_changes::record_no_effect();
        }
        result
    }

    /// Returns a successful response of Ranch, and turns others into errors.
    pub async fn check_status(
        &self,
        call: &Call,
        response: Response<Body>,
    ) -> Result<Response<Body>, ClientError> {
        if response.status().is_success() && origin::has_headers_of_ranch(response.headers()) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = self.read_until(body, DETAIL_MAX, &call.what).await?;
        Err(self.error_of(call, &head, &body).await)
    }

    /// The error for a response that is not a success of Ranch.
    pub async fn error_of(&self, call: &Call, head: &Parts, body: &[u8]) -> ClientError {
        let base = head.extensions.get::<Arc<Route>>().map_or(&self.base, |route| &route.base);
        let error = origin::error_of(base, call, head, body);
        self.fail_over(head, &error);
        match error {
            ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. }
                if self.authorization.is_none() =>
            {
                ClientError::NoKey
            }
            error @ ClientError::Unsupported { .. } => {
                Box::pin(self.check_base(base, &call.what)).await.err().unwrap_or(error)
            }
            error => request_id::add(error, &head.headers),
        }
    }

    /// Checks that the address leads to the API, with an endpoint that every release has. The
    /// address alone does not show this, because a proxy may serve Ranch below any path.
    async fn check_base(&self, base: &str, what: &str) -> Result<(), ClientError> {
        if base.parse::<Uri>().is_ok_and(|base| base.path() == "/") {
            return Ok(());
        }
        if self.send(&Call::get("/api/v2/version", what)).await?.status() != StatusCode::NOT_FOUND {
            return Ok(());
        }
        let reason = "Ranch has no API below this path; the URL must not end in /api/v2 or /mcp";
        Err(ClientError::Url { url: base.to_owned(), reason })
    }

    /// Returns the body of a successful response.
    pub async fn ask_bytes(&self, call: &Call) -> Result<Bytes, ClientError> {
        self.ask_whole(call, |_, body| Ok(body)).await
    }

    /// As [`Http::ask_bytes`], and also returns the headers.
    pub async fn ask_with_headers(&self, call: &Call) -> Result<(HeaderMap, Bytes), ClientError> {
        self.ask_whole(call, |headers, body| Ok((headers, body))).await
    }

    /// Parses the JSON of a successful response.
    pub async fn ask_json<T>(&self, call: &Call) -> Result<T, ClientError>
    where
        T: serde::de::DeserializeOwned,
    {
        let call = &call.clone().with_header("accept", call::JSON);
        let unexpected = |error| self.unexpected(&call.what, &error);
        self.ask_whole(call, |_, body| serde_json::from_slice(&body).map_err(unexpected)).await
    }

    /// Repeats a request until `parse` accepts a complete response.
    async fn ask_whole<T>(
        &self,
        call: &Call,
        parse: impl Fn(HeaderMap, Bytes) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut attempts = Attempts::new(self, call);
        loop {
            let whole = self.download(attempts.call()).await;
            let error = match whole.and_then(|(headers, body)| parse(headers, body)) {
                Ok(parsed) => return Ok(parsed),
                Err(error) => error,
            };
            Box::pin(attempts.retry(error)).await?;
        }
    }

    fn download<'a>(
        &'a self,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<(HeaderMap, Bytes), ClientError>> {
        Box::pin(async move {
            let (head, body) = self.ask_once(call).await?.into_parts();
            let body = self.whole(body, &call.what).await?;
            self.check_hash(call, &head, &body)?;
            Ok((head.headers, body))
        })
    }

    /// Reads a whole body.
    pub async fn whole(&self, body: Body, what: &str) -> Result<Bytes, ClientError> {
        let bytes = self.read_until(body, WHOLE_MAX, what).await?;
        if bytes.len() > WHOLE_MAX {
            return Err(self.malformed(what, format!("more than {WHOLE_MAX} bytes")));
        }
        Ok(bytes)
    }

    /// Reads a body until it ends, or until more than `limit` bytes have arrived.
    async fn read_until(
        &self,
        mut body: Body,
        limit: usize,
        what: &str,
    ) -> Result<Bytes, ClientError> {
        let mut bytes = Vec::new();
        while bytes.len() <= limit
            && let Some(piece) = self.piece(&mut body, what).await?
        {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    /// Converts the JSON of a response.
    pub fn parse_json<T>(&self, what: &str, answer: serde_json::Value) -> Result<T, ClientError>
    where
        T: serde::de::DeserializeOwned,
    {
        serde_json::from_value(answer).map_err(|error| self.unexpected(what, &error))
    }

    /// The error for JSON that is truncated or has another structure than expected.
    pub fn unexpected(&self, what: &str, error: &serde_json::Error) -> ClientError {
        if error.is_eof() {
            self.broken(what, error)
        } else {
            self.malformed(what, error.to_string())
        }
    }

    /// The error for a complete response that the client cannot use.
    pub fn malformed(&self, what: &str, reason: impl Into<String>) -> ClientError {
        let (what, url) = (what.to_owned(), self.base.clone());
        ClientError::Unexpected { what, reason: reason.into(), url }
    }

    /// The error for a response that was truncated.
    pub fn broken(&self, what: &str, error: &(dyn std::error::Error + 'static)) -> ClientError {
        ClientError::Broken {
            url: self.base.clone(),
            what: what.to_owned(),
            reason: root_cause(error),
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Creates the header that presents a key.
///
/// # Errors
/// [`ClientError::NoKey`] if the key contains characters that are invalid in a header.
pub fn authorization(key: &Secret) -> Result<HeaderValue, ClientError> {
    let mut value = HeaderValue::try_from(format!("Bearer {}", key.expose()))
        .map_err(|_| ClientError::NoKey)?;
    value.set_sensitive(true);
    Ok(value)
}

/// Percent-encodes a word for a path or a query.
pub fn percent_encode(word: &str) -> String {
    utf8_percent_encode(word, &PLAIN).to_string()
}

/// The root cause of an error.
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_not_shown() {
        let header = authorization(&Secret::new("pmb-v1-00")).unwrap();
        assert!(!format!("{header:?}").contains("pmb"));
    }
}
