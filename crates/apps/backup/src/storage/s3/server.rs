//! Requests to S3, or to the service that issues its credentials, and the reasons why they fail.

use std::time::Duration;

use indicatif::HumanBytes;
use ranch_http_client::{Call, ClientError, Http, Outage, Proxy, Trust};

use super::response::Response;
use crate::console::Console;

/// Maximum size of a response, in bytes.
const BODY_BYTES_MAX: usize = 2 << 30;
/// The smallest usual limit of a proxy for bodies, in bytes: the default of nginx.
const PROXY_LIMIT_BYTES_MIN: usize = 1 << 20;

/// Where a server is, and how it is reached.
#[derive(Debug)]
pub struct Endpoint {
    /// Scheme, host and port.
    pub origin: String,
    pub proxy: Option<Proxy>,
    /// The variable that sets the address, for messages.
    pub variable: &'static str,
}

pub struct Server {
    http: Http,
    endpoint: Endpoint,
}

/// Why a request has no usable response.
#[derive(Debug)]
pub struct Failure {
    /// Names the remedy, and contains no signed URL or token.
    pub reason: String,
    pub kind: FailureKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// A retry would fail in the same way.
    Lasting,
    /// The connection was lost during the request.
    BrokenTransfer,
    Transient,
}

impl Failure {
    pub fn lasting(reason: String) -> Self {
        Self { reason, kind: FailureKind::Lasting }
    }
}

impl Server {
    pub fn new(endpoint: Endpoint, trust: &Trust, console: Console) -> Result<Self, ClientError> {
        let http = Http::with_proxy(&endpoint.origin, trust, None, endpoint.proxy.as_ref())?;
        Ok(Self { http: http.with_notices(console.print_notice), endpoint })
    }

    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { http: self.http.with_idle_timeout(idle_timeout), ..self }
    }

    /// The state of the retries of one request.
    pub fn outage(&self) -> Outage {
        self.http.outage()
    }

    pub fn origin(&self) -> &str {
        &self.endpoint.origin
    }

    /// Sends a request once. Fails also for responses that show that the address is wrong.
    pub async fn send(&self, call: &Call) -> Result<Response, Failure> {
        let response = self.exchange(call).await.map_err(|error| {
            let kind = match error {
                ClientError::Broken { .. } => FailureKind::BrokenTransfer,
                _ if error.is_transient() => FailureKind::Transient,
                _ => FailureKind::Lasting,
            };
            Failure { reason: self.describe(error, call), kind }
        })?;
        let Endpoint { origin, variable, .. } = &self.endpoint;
        if response.is_web_page() {
            return Err(Failure::lasting(format!(
                "{origin} sent a web page, such as a login page; check {variable}, and the \
                 proxy in front of the server"
            )));
        }
        let Some(target) = response.redirect_target() else { return Ok(response) };
        let remedy = match secure_origin(origin, target) {
            Some(secure) => format!("set {variable}={secure}"),
            None if response.region().is_some() => return Ok(response),
            None => format!("check {variable}, and the proxy in front of the server"),
        };
        let status = response.status.as_u16();
        Err(Failure::lasting(format!("{origin} redirects to {target} ({status}); {remedy}")))
    }

    async fn exchange(&self, call: &Call) -> Result<Response, ClientError> {
        let response = self.http.send(call).await?;
        let (head, mut incoming) = response.into_parts();
        let mut body = Vec::new();
        while let Some(piece) = self.http.piece(&mut incoming, "").await? {
            if body.len() + piece.len() > BODY_BYTES_MAX {
                let (what, url) = (String::new(), String::new());
                let reason = format!("more than {BODY_BYTES_MAX} bytes");
                return Err(ClientError::Unexpected { what, reason, url });
            }
            body.extend_from_slice(&piece);
        }
        let sent_bytes = call.body.len() as u64;
        Ok(Response { status: head.status, headers: head.headers, body, sent_bytes })
    }

    /// Describes a failed request. The messages of [`ClientError`] are unsuitable: they are about
    /// routers, and may contain a signed URL.
    fn describe(&self, error: ClientError, call: &Call) -> String {
        let Endpoint { origin, variable, .. } = &self.endpoint;
        match error {
            ClientError::Unreachable { reason, .. } => {
                format!("cannot connect to {origin} ({reason}); check the server and {variable}")
            }
            // A proxy may close the connection before its 413 can be read.
            ClientError::Broken { reason, .. } if call.body.len() > PROXY_LIMIT_BYTES_MIN => {
                format!(
                    "lost the connection to {origin} while sending {} ({reason}); check the \
                     network, and that any proxy accepts bodies of this size",
                    HumanBytes(call.body.len() as u64)
                )
            }
            ClientError::Broken { reason, .. } => {
                format!("lost the connection to {origin} ({reason})")
            }
            ClientError::TimedOut { seconds, .. } => {
                format!("{origin} did not respond within {seconds} s")
            }
            ClientError::Untrusted { reason, .. } => {
                let (cause, _) = reason.split_once(": ").unwrap_or((&reason, ""));
                format!("{origin} is not trusted: {cause}; check {variable} and AWS_CA_BUNDLE")
            }
            ClientError::Unexpected { reason, .. } => format!("{origin} sent {reason}"),
            _ => format!("{origin} is not a valid address; check {variable}"),
        }
    }
}

/// The origin of `target`, if that is the host of the unencrypted `origin` with HTTPS.
fn secure_origin(origin: &str, target: &str) -> Option<String> {
    let (from, to): (http::Uri, http::Uri) = (origin.parse().ok()?, target.parse().ok()?);
    let is_upgrade = from.scheme_str() == Some("http") && to.scheme_str() == Some("https");
    let authority = to.authority().filter(|_| is_upgrade && from.host() == to.host())?;
    Some(format!("https://{authority}"))
}
