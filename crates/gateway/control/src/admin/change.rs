//! Sends an administrator's change to the meta group, or a tenant's change of its keys.
//!
//! With an `Idempotency-Key`, the change applies once, and each retry gets the first result. An
//! endpoint therefore makes at most one change with that key. Its own checks may fail only because
//! the first attempt has succeeded, so it passes their outcome on as part of the [`Change`].

use ranch_proto::api_key::Secret;
use ranch_proto::schema::{MetaCommand, MetaResult, MetaStatus, meta_command::Action};
use ranch_proto::{Directory, RequestId};
use ranch_router::toolkit::audit::{self, Details};
use ranch_router::toolkit::{ApiError, Call, DIRECTORY_TIMEOUT};

pub struct Change<'a> {
    /// The action, or why the cluster's present state forbids it.
    action: Result<Action, ApiError>,
    secret: Option<&'a mut Secret>,
    force: bool,
}

impl<'a> Change<'a> {
    /// A change that creates a key or token. In a retry, the first attempt's secret replaces it.
    pub fn with_secret(action: Result<Action, ApiError>, secret: &'a mut Secret) -> Self {
        Self { action, secret: Some(secret), force: false }
    }

    /// With `force`, the change may cost a group its majority, or a node its margin.
    pub fn forced(self, force: bool) -> Self {
        Self { force, ..self }
    }
}

impl From<Result<Action, ApiError>> for Change<'_> {
    fn from(action: Result<Action, ApiError>) -> Self {
        Self { action, secret: None, force: false }
    }
}

impl From<Action> for Change<'_> {
    fn from(action: Action) -> Self {
        Ok(action).into()
    }
}

/// Proposes a change, logs who requested it, and waits until this router's directory contains it,
/// so that the client can rely on it immediately.
pub async fn change_directory(
    call: &Call<'_>,
    Change { action, secret, force }: Change<'_>,
    audit_name: &'static str,
    about: &str,
) -> Result<MetaResult, ApiError> {
    let (action, objection) = match action {
        Ok(action) => (Some(action), None),
        Err(error) if call.retry_key.is_some() => (None, Some(error)),
        Err(error) => return Err(error),
    };
    let details = action.as_ref().map_or_default(Details::of);
    let idempotency = call.retry_key.map(|key| key.to_wire(secret.as_deref()));
    let command = MetaCommand { request_id: RequestId::random_bytes(), action, idempotency, force };
    let result = call.app.forward.meta(command).await?;
    match (result.status(), objection) {
        (MetaStatus::MetaKeyReused, _) => return Err(ApiError::KeyReused),
        (MetaStatus::MetaOk, _) => {}
        (_, Some(objection)) => return Err(objection),
        (_, None) => return Ok(result),
    }
    let details = details.with_descendants(&result.descendants);
    if let Some(key) = call.retry_key.filter(|_| result.repeated) {
        let mut created = None;
        if let Some(secret) = secret {
            *secret = key.open(&result.sealed_secret).ok_or(ApiError::InvalidReply)?;
            created = Some(secret.expose());
        }
        let details = details.repeated(call, &result, created);
        // The first router may have stopped before it logged the change.
        audit::change(call, &format!("{audit_name} (repeated)"), about, &details);
    } else {
        audit::change(call, audit_name, about, &details);
    }
    let has_change = |directory: &Directory| directory.epoch >= result.epoch;
    if !call.app.wait_for_directory(DIRECTORY_TIMEOUT, has_change).await {
        // The change has taken effect anyway.
        tracing::warn!("this router's directory lacks a change that was made");
    }
    Ok(result)
}
