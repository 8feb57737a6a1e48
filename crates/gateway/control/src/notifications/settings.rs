//! The checked notification settings, and the requests that they describe.

use std::time::Duration;

use http::Method;
use ranch_api::admin::{HOLD_S_DEFAULT, HOLD_S_MAX, NotificationSettings, WebhookFormat};
use ranch_router::toolkit::{ApiError, App};

use super::format::{Origin, render};
use super::notifier::Message;
use super::webhook::{Webhook, WebhookError};

pub struct Settings {
    pub webhook: Webhook,
    /// The cluster's name, for a router that has no cluster metadata.
    pub cluster: String,
    /// A hash of the webhook's URL.
    pub destination: u64,
    pub heartbeat: Option<Webhook>,
    pub format: WebhookFormat,
    pub hold: Duration,
    pub warnings: bool,
}

impl Settings {
    pub fn new(given: &NotificationSettings) -> Result<Self, ApiError> {
        let parse = |field, url: &str| {
            let expected = "an http:// or https:// URL";
            Webhook::parse(url).ok_or(ApiError::BadParameter { field, expected })
        };
        let webhook = parse("url", &given.url)?;
        let heartbeat = given.heartbeat_url.as_deref().map(|url| parse("heartbeat_url", url));
        let hold_s = given.hold_s.unwrap_or(HOLD_S_DEFAULT);
        if !(1..=HOLD_S_MAX).contains(&hold_s) {
            let expected = "a number from 1 to 86400";
            return Err(ApiError::BadParameter { field: "hold_s", expected });
        }
        Ok(Self {
            format: given.format.unwrap_or_else(|| webhook.likely_format()),
            webhook,
            cluster: String::new(),
            destination: xxhash_rust::xxh3::xxh3_64(given.url.as_bytes()),
            heartbeat: heartbeat.transpose()?,
            hold: Duration::from_secs(hold_s),
            warnings: given.warnings,
        })
    }

    /// `None` if the stored value is malformed.
    pub fn parse(json: &[u8]) -> Option<Self> {
        Self::new(&serde_json::from_slice(json).ok()?).ok()
    }

    pub async fn send(&self, app: &App, message: &Message) -> Result<(), WebhookError> {
        let cluster = app.directory().read().cluster.as_ref().map(|it| it.name.clone());
        let cluster = cluster.unwrap_or_else(|| self.cluster.clone());
        let origin = Origin { cluster: &cluster, router: &app.options.identity.name };
        let call = render(self.webhook.call(Method::POST), self.format, message, &origin);
        self.webhook.send(&call).await
    }

    /// Requests the heartbeat URL, if there is one.
    pub async fn beat(&self) -> Result<(), WebhookError> {
        let Some(heartbeat) = &self.heartbeat else { return Ok(()) };
        heartbeat.send(&heartbeat.call(Method::GET)).await
    }
}
