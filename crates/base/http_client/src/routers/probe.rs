//! Asks a router whether it serves the client's tenant.

use std::iter::repeat_with;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use tokio::time::timeout;

use super::Route;
use crate::timing::Outgoing;

/// Maximum duration of a probe.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Characters that make a request fill a packet. Some firewalls refuse queries over 2 KiB.
const PADDING_CHARS: usize = 1_900;
/// Maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Probe {
    pub authorization: Option<HeaderValue>,
    /// The percent-encoded tenant for which an administrator acts.
    pub tenant: Option<String>,
    /// Whether request and response must fill a packet, to find a path that drops large ones.
    pub is_large: bool,
}

impl Probe {
    pub(super) async fn passes(&self, route: &Route) -> bool {
        let response = timeout(TIMEOUT, self.send(route)).await.ok().flatten();
        response.is_some_and(|response| response["status"] == "serving")
    }

    async fn send(&self, route: &Route) -> Option<Value> {
        let mut query: Vec<_> = self.tenant.iter().map(|it| format!("tenant={it}")).collect();
        if self.is_large {
            // It is random, so that no tunnel can compress it.
            let padding: String = repeat_with(fastrand::alphanumeric).take(PADDING_CHARS).collect();
            query.push(format!("padding={padding}"));
        }
        let mut request =
            Request::get(format!("{}/health/serving?{}", route.base, query.join("&")));
        if let Some(key) = &self.authorization {
            request = request.header(AUTHORIZATION, key);
        }
        let body = route.send(request.body(Outgoing::default()).ok()?).await.ok()?.into_body();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.ok()?;
        serde_json::from_slice(&body.to_bytes()).ok()
    }
}
