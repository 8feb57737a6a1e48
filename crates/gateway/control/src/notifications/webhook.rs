//! Requests to a webhook or a heartbeat URL.
//!
//! The URL is a secret. So errors contain neither the URL nor the response, which could repeat it,
//! and redirects are not followed.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use percent_encoding::percent_decode_str;
use ranch_api::admin::WebhookFormat;
use ranch_http_client::{Call, ClientError, Http, Proxy, Trust, retry_after};
use tokio::time::{Instant, timeout_at};

/// Maximum time for a request and its response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a URL, in bytes.
const URL_BYTES_MAX: usize = 2_048;
/// What healthchecks.io answers, with status 200, if it does not know the check.
const NOT_FOUND: &[u8] = b"OK (not found)";
/// Maximum pause that a webhook can request.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

/// Why a request has failed. Each text continues a sentence about the server.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("cannot be reached: {reason}")]
    Unreachable { reason: String },
    #[error("has a certificate that this machine does not trust")]
    Untrusted,
    #[error("cannot be reached, because HTTPS_PROXY or the system's CA certificates are unusable")]
    Setup,
    #[error("has not answered within {} s", TIMEOUT.as_secs())]
    TimedOut,
    #[error("answers with a redirect (status {}); use its final URL", .status.as_u16())]
    Redirect { status: StatusCode },
    #[error("does not know this URL")]
    NotFound,
    #[error("answers with status {}", .status.as_u16())]
    Refused { status: StatusCode, retry_after_ms: u64 },
}

impl WebhookError {
    /// The pause that the server has requested, or 0.
    pub fn retry_after_ms(&self) -> u64 {
        if let Self::Refused { retry_after_ms, .. } = self { *retry_after_ms } else { 0 }
    }
}

impl From<ClientError> for WebhookError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { reason, .. } | ClientError::Broken { reason, .. } => {
                Self::Unreachable { reason }
            }
            ClientError::Untrusted { .. } => Self::Untrusted,
            ClientError::TimedOut { .. } => Self::TimedOut,
            _ => Self::Setup,
        }
    }
}

pub struct Webhook {
    is_https: bool,
    host: String,
    port: Option<u16>,
    /// The path and the query.
    target: String,
    authorization: Option<String>,
}

impl Webhook {
    /// `None` unless this is an HTTP or HTTPS URL.
    pub fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok().filter(|_| url.len() <= URL_BYTES_MAX)?;
        let is_https = uri.scheme_str().filter(|it| matches!(*it, "http" | "https"))? == "https";
        let host = uri.host().filter(|host| !host.is_empty())?.to_owned();
        let authority = uri.authority()?.as_str();
        let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        // The parser ignores a port that is not a number.
        if server != host && uri.port_u16().is_none() {
            return None;
        }
        let authorization = (!user.is_empty()).then(|| {
            let mut pair: Vec<u8> = percent_decode_str(user).collect();
            pair.extend((!user.contains(':')).then_some(b':'));
            format!("Basic {}", STANDARD.encode(pair))
        });
        let query = uri.query().map_or_default(|query| format!("?{query}"));
        let target = format!("{}{query}", uri.path());
        Some(Self { is_https, host, port: uri.port_u16(), target, authorization })
    }

    /// The format that the URL suggests. Mattermost's paths begin with `/hooks/`, and Discord's
    /// Slack-compatible ones end with `/slack`.
    pub fn likely_format(&self) -> WebhookFormat {
        let path = self.target.split('?').next().unwrap_or_default();
        if self.host.split('.').next() == Some("ntfy") {
            WebhookFormat::Ntfy
        } else if self.host == "hooks.slack.com"
            || path.starts_with("/hooks/")
            || path.ends_with("/slack")
        {
            WebhookFormat::Slack
        } else {
            WebhookFormat::Json
        }
    }

    /// Advice to append to an error, if the URL has a common mistake.
    pub fn hint(&self) -> &'static str {
        let is_discord = self.host.split('.').any(|it| matches!(it, "discord" | "discordapp"));
        let lacks_suffix = is_discord && self.likely_format() != WebhookFormat::Slack;
        if lacks_suffix { "; for Discord, append /slack to the URL" } else { "" }
    }

    pub fn call(&self, method: Method) -> Call {
        let mut call = Call::new(method, self.target.clone(), "notifying".to_owned());
        call.headers.extend(self.authorization.clone().map(|value| ("authorization", value)));
        call.with_header("user-agent", concat!("ranch/", env!("CARGO_PKG_VERSION")))
    }

    pub async fn send(&self, call: &Call) -> Result<(), WebhookError> {
        let http = self.client()?;
        let deadline = Instant::now() + TIMEOUT;
        let response = timeout_at(deadline, http.send(call)).await;
        let response = response.map_err(|_| WebhookError::TimedOut)??;
        let retry_after_ms = requested_pause_ms(response.headers());
        match response.status() {
            status if status.is_success() => {
                let body = Limited::new(response.into_body(), 2 * NOT_FOUND.len()).collect();
                let body = timeout_at(deadline, body).await.ok().and_then(Result::ok);
                let is_unknown = body.is_some_and(|it| it.to_bytes().starts_with(NOT_FOUND));
                if is_unknown { Err(WebhookError::NotFound) } else { Ok(()) }
            }
            status if status.is_redirection() => Err(WebhookError::Redirect { status }),
            status => Err(WebhookError::Refused { status, retry_after_ms }),
        }
    }

    fn client(&self) -> Result<Http, WebhookError> {
        let (scheme, default_port) = if self.is_https { ("https", 443) } else { ("http", 80) };
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let proxy = if self.is_https {
            let port = self.port.unwrap_or(default_port);
            Proxy::for_server(&self.host, port, variable).map_err(|_| WebhookError::Setup)?
        } else {
            None
        };
        let port = self.port.map_or_default(|port| format!(":{port}"));
        let origin = format!("{scheme}://{}{port}", self.host);
        Ok(Http::with_proxy(&origin, &Trust::System, None, proxy.as_ref())?)
    }
}

fn requested_pause_ms(headers: &HeaderMap) -> u64 {
    retry_after(headers).unwrap_or_default().min(RETRY_AFTER_MAX).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
        for (text, pause_ms) in [
            ("30", 30_000),
            ("Thu, 01 Jan 1970 00:01:00 GMT", 50_000),
            ("Thu, 01 Jan 1970 00:00:01 GMT", 0),
            ("18446744073709551615", 3_600_000),
            ("-1", 0),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("date", "Thu, 01 Jan 1970 00:00:10 GMT".parse().unwrap());
            headers.insert("retry-after", text.parse().unwrap());
            assert_eq!(requested_pause_ms(&headers), pause_ms, "{text}");
        }
    }

    #[test]
    fn urls_are_checked_and_suggest_a_format() {
        for (url, format) in [
            ("https://ntfy.example.org/topic", WebhookFormat::Ntfy),
            ("https://hooks.slack.com/services/a/b/c", WebhookFormat::Slack),
            ("https://chat.example.org/hooks/a", WebhookFormat::Slack),
            ("https://example.org/api/webhooks/1/a/slack?wait=true", WebhookFormat::Slack),
            ("http://[::1]:8080?ntfy", WebhookFormat::Json),
        ] {
            assert_eq!(Webhook::parse(url).unwrap().likely_format(), format, "{url}");
        }
        for bad in ["", "example.org/a", "ftp://a/b", "http:///a", "http://a:b/", "http://a/b c"] {
            assert!(Webhook::parse(bad).is_none(), "{bad}");
        }
        for (end, needs_hint) in [("", true), ("/slack", false)] {
            let hook = Webhook::parse(&format!("https://discord.example/api/webhooks/1/a{end}"));
            assert_eq!(hook.unwrap().hint().contains("/slack"), needs_hint);
        }
        let hook = Webhook::parse("http://a:b%40@host/x/?y=1").unwrap();
        assert_eq!(hook.authorization.as_deref(), Some("Basic YTpiQA=="));
        assert_eq!((hook.host.as_str(), hook.target.as_str()), ("host", "/x/?y=1"));
    }
}
