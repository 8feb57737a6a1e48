//! Sets up, shows and tests notifications. No response contains a URL.

use bytes::Bytes;
use futures_util::future::join;
use http::StatusCode;
use ranch_api::admin::{NotificationSettings, NotificationStatus};
use ranch_proto::RequestId;
use ranch_proto::schema::{MetaCommand, SetSecret, meta_command::Action};
use ranch_proto::secret_setting::{NOTIFICATIONS, NOTIFICATIONS_OFF};
use ranch_router::toolkit::describe::{Description, Reply, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::secrets;
use crate::admin::tenants::audit;
use crate::notifications::known_ledger;
use crate::notifications::notifier::Message;
use crate::notifications::settings::Settings;

pub fn show(call: &Call<'_>) -> Response {
    let status = stored(call).map(|settings| {
        let ledger = known_ledger(call.app, &settings);
        NotificationStatus {
            format: Some(settings.format),
            hold_s: settings.hold.as_secs(),
            warnings: settings.warnings,
            heartbeat: settings.heartbeat.is_some(),
            alarms: ledger.alarms().map(|(key, text)| key.describe(text)).collect(),
            failure: ledger.failure().cloned(),
        }
    });
    response::json(StatusCode::OK, &status.unwrap_or_default())
}

/// Stores the settings only if they work, so that a typing error does not replace a good webhook.
pub async fn set(call: &Call<'_>, body: &[u8]) -> Result<Response, ApiError> {
    let given: NotificationSettings = secrets::parse(body)?;
    let settings = Settings::new(&given)?;
    send_test(call, &settings)
        .await
        .map_err(|reason| ApiError::Refused { reason: format!("{reason}; nothing was changed") })?;
    let value = serde_json::to_vec(&given).map_err(|_| ApiError::InvalidReply)?;
    secrets::set(call, NOTIFICATIONS, value.into(), None).await?;
    Ok(show(call))
}

pub async fn remove(call: &Call<'_>) -> Result<Response, ApiError> {
    // The request's idempotency key covers only one change, and this one is safe to repeat.
    let (name, value) = (NOTIFICATIONS_OFF.to_owned(), Bytes::from_static(b"true"));
    let action = Some(Action::SetSecret(SetSecret { name, value, if_revision: None }));
    let request_id = RequestId::random_bytes();
    call.app.forward.meta(MetaCommand { request_id, action, ..<_>::default() }).await?;
    secrets::set(call, NOTIFICATIONS, Bytes::new(), None).await?;
    Ok(show(call))
}

pub async fn test(call: &Call<'_>) -> Result<Response, ApiError> {
    let reason = "notifications are off; turn them on with `ranch notify WEBHOOK`".to_owned();
    let mut settings = stored(call).ok_or(ApiError::NotNow { reason })?;
    // A heartbeat says that the cluster works, which this request does not check.
    settings.heartbeat = None;
    send_test(call, &settings).await.map_err(|reason| ApiError::Refused { reason })?;
    Ok(show(call))
}

fn stored(call: &Call<'_>) -> Option<Settings> {
    let setting = call.app.directory().read().secrets.get(NOTIFICATIONS).cloned()?;
    Settings::parse(&setting.value)
}

async fn send_test(call: &Call<'_>, settings: &Settings) -> Result<(), String> {
    audit(call, "test notifications", "");
    let message = Message::TEST;
    match join(settings.send(call.app, &message), settings.beat()).await {
        (Err(error), _) => Err(format!("the webhook {error}{}", settings.webhook.hint())),
        (_, Err(error)) => Err(format!("the heartbeat service {error}")),
        _ => Ok(()),
    }
}

const STATE: &[Reply] = &[json::<NotificationStatus>(200, "The state, without its URLs.")];

pub const SHOW: Description = Description::new("Notification settings and alarms", &[], STATE);

pub const SET: Description =
    Description::new("Send a test message to a webhook, and then use it", &[], STATE)
        .with_json::<NotificationSettings>();

pub const REMOVE: Description = Description::new("Turn notifications off", &[], STATE);

pub const TEST: Description = Description::new("Send a test message", &[], STATE);
