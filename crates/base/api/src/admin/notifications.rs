//! Notifications: their settings, and the JSON that a webhook receives.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The default time for which a problem must last, in seconds.
pub const HOLD_S_DEFAULT: u64 = 300;
/// The longest such time, in seconds.
pub const HOLD_S_MAX: u64 = 86_400;

/// The form of a webhook's messages.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    Json,
    Ntfy,
    Slack,
}

impl WebhookFormat {
    pub const ALL: [Self; 3] = [Self::Json, Self::Ntfy, Self::Slack];

    /// Its name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
        }
    }
}

/// Where and when the cluster reports its problems.
// No `Debug`, because the URLs are secrets.
#[derive(Clone, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NotificationSettings {
    /// The webhook. A user and password in it are sent as basic authentication.
    pub url: String,
    /// By default, the URL decides.
    pub format: Option<WebhookFormat>,
    /// Seconds for which a problem must last before it is sent; 300 by default.
    pub hold_s: Option<u64>,
    /// Whether all warnings are sent, not only urgent ones such as `disk_low`.
    #[serde(default)]
    pub warnings: bool,
    /// A URL that the cluster requests every 15 s while it works.
    pub heartbeat_url: Option<String>,
}

/// The settings without their URLs, and the open alarms.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
pub struct NotificationStatus {
    /// Absent if notifications are off.
    pub format: Option<WebhookFormat>,
    pub hold_s: u64,
    pub warnings: bool,
    /// Whether there is a heartbeat URL.
    pub heartbeat: bool,
    /// The problems that have had an alarm, but no all-clear yet.
    pub alarms: Vec<NotifiedProblem>,
    /// Why the last message was not delivered.
    pub failure: Option<String>,
}

/// A problem in a notification. Its code and subject identify it.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct NotifiedProblem {
    /// The code of the check, such as `node_down`.
    pub code: String,
    /// The node, router or repository; empty for the whole cluster.
    pub subject: String,
    pub message: String,
    pub remedy: String,
}
