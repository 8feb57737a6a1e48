//! Fetches the metadata documents of clients whose id is a URL.
//!
//! Callers without a key choose these URLs. So a router contacts only the hosts that the operator
//! has listed, follows no redirect, and limits the rate, time and size of its requests.

use std::collections::HashMap;
use std::time::Duration;

use http::header::CACHE_CONTROL;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use ranch_config::web_url::WebUrl;
use ranch_http_client::{Call, Http, Proxy, Trust};
use ranch_platform::rate_limiter::RateLimiter;
use tokio::time::Instant;

use super::INPUT_BYTES_MAX;
use super::clients::{Client, Metadata};
use super::error::OauthError;
use crate::forwarding::ForwardError;

/// Maximum time for fetching a document.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of unknown documents that may be fetched from a host at once, and the time after which
/// one more may be fetched.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum cached documents of a host.
const CACHED_MAX: usize = 64;
/// Bounds of the time for which a document is cached. The lower one limits the rate of requests for
/// known documents.
const CACHED_S_MIN: u64 = 60;
const CACHED_S_MAX: u64 = 3_600;

/// A document and the time for which it may be cached, or the reason why it cannot be used.
type Fetched = Result<(Client, Duration), &'static str>;

/// A host of `[oauth] client_hosts`.
pub struct Host {
    pub origin: String,
    /// `None` if this machine cannot make HTTPS requests.
    http: Option<Http>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The URLs that have had a valid document: the result of the last request, and the time until
    /// which it is used.
    cached: HashMap<String, (Result<Client, &'static str>, Instant)>,
    /// Requests for unknown documents. They do not wait for their slots.
    unknown: RateLimiter,
}

impl Host {
    /// `None` if the host is malformed, which the check of the configuration excludes.
    pub fn new(host: &str) -> Option<Self> {
        let url = format!("https://{host}");
        let url = WebUrl::parse(&url)?;
        let http = client(&url).inspect_err(|error| {
            tracing::warn!(host, %error, "cannot fetch the metadata documents of OAuth clients");
        });
        let state = Mutex::default();
        Some(Self { origin: url.origin(), http: http.ok(), state })
    }

    /// The client whose id is a URL of this host.
    pub async fn client(&self, id: &str) -> Result<Client, OauthError> {
        let is_plain = |url: &WebUrl<'_>| {
            let path = url.target.split('?').next().unwrap_or_default();
            path.len() > 1 && !path.split('/').any(|segment| matches!(segment, "." | ".."))
        };
        let url = WebUrl::parse(id).filter(is_plain);
        let url = url.ok_or(unusable("its URL must have a path without dot segments"))?;
        if let Some(client) = self.state.lock().cached_or_admit(id)? {
            return Ok(client);
        }
        let fetched = tokio::time::timeout(TIMEOUT, self.fetch(id, url.target)).await;
        let fetched = fetched.unwrap_or(Err("its server is too slow"));
        self.state.lock().record(id, fetched).map_err(unusable)
    }

    async fn fetch(&self, id: &str, path: &str) -> Fetched {
        let unreachable = "its server cannot be reached; see the log of the router";
        let mut call = Call::get(path, "fetching the metadata of a client");
        call.headers.push(("accept", "application/json".to_owned()));
        call.headers.push(("user-agent", concat!("ranch/", env!("CARGO_PKG_VERSION")).to_owned()));
        let response = self.http.as_ref().ok_or(unreachable)?.send(&call).await;
        let response = response.map_err(|error| {
            tracing::warn!(%error, "cannot fetch the metadata document of an OAuth client");
            unreachable
        })?;
        if response.status() != StatusCode::OK {
            return Err("its server did not respond with the status 200");
        }
        let fresh_for = fresh_for(response.headers());
        let body = Limited::new(response.into_body(), INPUT_BYTES_MAX).collect().await;
        let body = body.map_err(|_| "it is incomplete or larger than 8 KiB")?.to_bytes();
        let metadata: Metadata =
            serde_json::from_slice(&body).map_err(|_| "it is not the JSON of a client")?;
        if metadata.client_id.as_deref() != Some(id) {
            return Err("its client_id differs from its URL");
        }
        if !metadata.is_public() {
            return Err("it does not allow the token_endpoint_auth_method none");
        }
        let client = metadata.into_client().map_err(|_| "it has no supported redirect URI")?;
        if client.name.is_empty() {
            return Err("it has no client_name");
        }
        Ok((client, fresh_for))
    }
}

impl State {
    /// The cached document, or `None` if the caller may fetch it. A flood of unknown URLs does not
    /// delay a known document.
    fn cached_or_admit(&mut self, id: &str) -> Result<Option<Client>, OauthError> {
        let now = Instant::now();
        if let Some((client, fresh_until)) = self.cached.get_mut(id) {
            if now < *fresh_until {
                return client.clone().map(Some).map_err(unusable);
            }
            // Other requests use the old copy while this one fetches the document.
            *fresh_until = now + TIMEOUT;
            return Ok(None);
        }
        if self.unknown.try_reserve(now, INTERVAL, (BURST - 1) * INTERVAL).is_none() {
            return Err(ForwardError::Overloaded.into());
        }
        Ok(None)
    }

    /// Stores the result of a request. A known URL stays known after a failure, so that its next
    /// request does not depend on the limit.
    fn record(&mut self, id: &str, fetched: Fetched) -> Result<Client, &'static str> {
        let until = Instant::now() + fetched.as_ref().map_or(TIMEOUT, |(_, fresh_for)| *fresh_for);
        let result = fetched.map(|(client, _)| client);
        if self.cached.remove(id).is_some() || result.is_ok() {
            if self.cached.len() >= CACHED_MAX
                && let Some(oldest) = self.cached.values().map(|(_, until)| *until).min()
            {
                self.cached.retain(|_, (_, until)| *until > oldest);
            }
            self.cached.insert(id.to_owned(), (result.clone(), until));
        }
        result
    }
}

fn client(url: &WebUrl<'_>) -> Result<Http, Box<dyn std::error::Error>> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let proxy =
        if url.is_loopback { None } else { Proxy::for_server(url.host, url.port, variable)? };
    Ok(Http::with_proxy(&url.origin(), &Trust::System, None, proxy.as_ref())?)
}

fn fresh_for(headers: &HeaderMap) -> Duration {
    let values = headers.get_all(CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    let mut directives = values.flat_map(|value| value.split(','));
    let max_age = directives.find_map(|one| one.trim().strip_prefix("max-age=")?.parse().ok());
    Duration::from_secs(max_age.unwrap_or(0).clamp(CACHED_S_MIN, CACHED_S_MAX))
}

fn unusable(reason: &'static str) -> OauthError {
    OauthError::Document { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_url_is_fetched_during_a_flood_also_after_a_failure() {
        let mut state = State::default();
        state.record("known", Ok((Client::default(), Duration::ZERO))).unwrap();
        assert!(state.cached_or_admit("known").unwrap().is_none());
        assert!(state.cached_or_admit("known").unwrap().is_some());
        state.record("known", Err("down")).unwrap_err();
        assert!(matches!(state.cached_or_admit("known"), Err(OauthError::Document { .. })));
        while state.cached_or_admit("unknown").is_ok() {
            state.record("unknown", Err("missing")).unwrap_err();
        }
        state.cached.get_mut("known").unwrap().1 = Instant::now();
        assert!(state.cached_or_admit("known").unwrap().is_none());
        for number in 0..2 * CACHED_MAX {
            state.record(&number.to_string(), Ok((Client::default(), TIMEOUT))).unwrap();
        }
        assert!(state.cached.len() <= CACHED_MAX);
    }
}
