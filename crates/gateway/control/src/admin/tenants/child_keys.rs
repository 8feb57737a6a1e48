//! `keys`: tenants administer their own keys. A key creates child keys, and lists and revokes its
//! descendants. The rules are in [`ranch_proto::child_key`], and the meta group enforces them.

use http::{StatusCode, Uri};
use ranch_api::keys::{CreatedKey, KeyRole, Keys, NewChildKey, RevokedKey, RuleRole};
use ranch_proto::Directory;
use ranch_proto::child_key::{self, ChildKeyError};
use ranch_proto::schema::meta_refusal::{Code, HourlyLimit};
use ranch_proto::schema::{
    KeyRecord, MetaStatus, Parent, RevokeDescendant, meta_command::Action, record::Entity,
};
use ranch_router::toolkit::body::{self, BodyLimit};
use ranch_router::toolkit::describe::{Description, IDEMPOTENCY_KEY, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{
    ApiError, Call, Caller, ForwardError, Incoming, auth, authors, call_accounting, confirmations,
    date, key_commands, retry_key, scope,
};

use super::{input, keys};
use crate::admin::change::{Change, change_directory};

/// Maximum size of a request for a key, in bytes.
const BODY_BYTES_MAX: u64 = 8 << 10;
const PATH: &str = "/api/v2/keys";
/// Labels that only an operator may give.
const OWNER_LABELS: [&str; 3] = ["owner", "admin", "administrator"];

pub async fn list(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let own = own_key(call, caller)?;
    confirmations::confirm(call.app).await?;
    let directory = call.app.directory().read();
    let unrevoked = directory.descendants(&own).filter(|key| !key.revoked);
    let keys = unrevoked.map(|key| keys::key_info(&directory, key)).collect();
    Ok(response::json(StatusCode::OK, &Keys { tenant_id: caller.tenant.clone(), keys }))
}

pub async fn add(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Response, ApiError> {
    let own = own_key(call, caller)?;
    let parent = Some(Box::new(Parent { hash: own.hash.clone() }));
    let body = body::read(call, Some(caller), body, BodyLimit::plain(BODY_BYTES_MAX)).await?;
    let body = body.into_bytes();
    let new: NewChildKey =
        input::json(&body).map_err(|error| scope::explain(&body).unwrap_or(error))?;
    // A tenant cannot choose the secret, because a refusal would confirm a guess of another key.
    let mut secret = keys::secret(None)?;
    let role = if new.role == Some(RuleRole::Ro) { KeyRole::Ro } else { KeyRole::Rw };
    let scope = new.scope.map(|rules| scope::parse(&rules, role)).transpose()?;
    let stored_role = keys::stored_role(role, scope.is_some());
    let request = KeyRecord {
        scope: scope.unwrap_or_default(),
        label: label(call, caller, new.label)?,
        parent,
        manages_keys: new.manages_keys.then_some(true),
        erases_history: keys::erasure_right(new.erases_history.then_some(true), role)?,
        ..keys::new_key(call, &caller.tenant, &secret, stored_role)?
    };
    // The time may have passed since the first attempt, so its error must not hide that result.
    let action = match new.expires_at.as_deref().map(keys::expiry).transpose() {
        Ok(expires_ms) => {
            let request = KeyRecord { expires_ms, ..request };
            let checked = check(call, |it| decide(it, &request)).await;
            checked.map(|()| Action::AddChildKey(request))
        }
        Err(error) => Err(error),
    };
    let action = unless_final(call, &own, action, |key| key.parent.is_some())?;
    // Afterwards, the limit's error would replace the only response that has the secret.
    call_accounting::check_limits(call.app, caller).await?;
    admit(call, caller, &caller.tenant)?;
    let change = Change::with_secret(action, &mut secret);
    let (key, _) = propose(call, caller, change, "add child key", &body).await?;
    let key = keys::key_info(&call.app.directory().read(), &key);
    let (tenant_id, api_key) = (caller.tenant.clone(), secret.expose().to_owned());
    Ok(response::json(StatusCode::CREATED, &CreatedKey { tenant_id, api_key, key }))
}

pub async fn revoke(call: &Call<'_>, caller: &Caller, key_id: &str) -> Result<Response, ApiError> {
    let own = own_key(call, caller)?;
    let request = RevokeDescendant { ancestor: own.hash.clone(), key_id: key_id.to_owned() };
    let rule = |it: &Directory| child_key::find_revocable(it, &request, date::now_ms()).map(drop);
    let checked = check(call, rule).await;
    let action = checked.map(|()| Action::RevokeDescendant(request));
    let action = unless_final(call, &own, action, |key| key.key_id == key_id)?;
    // No other key can block a revocation, through this limit or through the tenant's call limits.
    let of_key = format!("{}/{}", caller.tenant, own.key_id);
    admit(call, caller, if action.is_ok() { &of_key } else { &caller.tenant })?;
    call.app.context.token.defer();
    let change = Change::from(action);
    let (_, ended) = propose(call, caller, change, "revoke descendant", key_id.as_bytes()).await?;
    Ok(keys::revoked(call, &caller.tenant, key_id, ended))
}

fn admit(call: &Call<'_>, caller: &Caller, account: &str) -> Result<(), ChildKeyError> {
    let burst = call.app.directory().read().tenants.get(&caller.tenant).map(key_commands::burst);
    call.app.key_commands.admit(account, burst.unwrap_or(key_commands::BURST))
}

/// The key of the request. Administrators and the open tenant have none.
fn own_key(call: &Call<'_>, caller: &Caller) -> Result<KeyRecord, ApiError> {
    let directory = call.app.directory().read();
    let key = auth::find_key(&directory, call.headers).filter(|key| key.tenant == caller.tenant);
    Ok(key.ok_or(ChildKeyError::InvalidKey)?.clone())
}

/// An undo must be able to select the key by its label, and people to tell labels apart.
fn label(call: &Call<'_>, caller: &Caller, label: String) -> Result<String, ApiError> {
    // Zero-width spaces and direction marks. Joiners are part of some scripts and of emoji.
    let is_invisible = |it: char| {
        matches!(it, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
            || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
    };
    let is_id = authors::is_key_id(&call.app.directory().read(), &caller.tenant, &label);
    if label.is_empty() || label.trim() != label || label.contains(is_invisible) || is_id {
        let expected = "a name such as laptop, without invisible characters, and not a key id";
        return Err(ApiError::BadParameter { field: "label", expected });
    }
    if authors::passes_for(&label, &OWNER_LABELS) {
        return Err(keys::MISLEADING_LABEL);
    }
    keys::label(label)
}

/// The meta group's rules for a new key, and those about protected scrolls, which it does not know.
fn decide(directory: &Directory, request: &KeyRecord) -> Result<(), ChildKeyError> {
    let key = child_key::add(directory, request, date::now_ms())?.key;
    if directory.ancestors(&key).any(|it| it.protects_all_of(&key)) {
        return Err(ChildKeyError::ReadOnly);
    }
    request.check_protection(&key)
}

/// Predicts the meta group's decision. A refusal counts only if the router's copy is current.
async fn check(
    call: &Call<'_>,
    rule: impl Fn(&Directory) -> Result<(), ChildKeyError>,
) -> Result<(), ApiError> {
    if rule(&call.app.directory().read()).is_ok() {
        return Ok(());
    }
    confirmations::confirm(call.app).await?;
    Ok(rule(&call.app.directory().read())?)
}

/// Fails with the action's error, unless the request may repeat one that has succeeded. Such a
/// request has an idempotency key, and has left a trace among the key's descendants.
fn unless_final(
    call: &Call<'_>,
    own: &KeyRecord,
    action: Result<Action, ApiError>,
    is_trace: impl Fn(&KeyRecord) -> bool,
) -> Result<Result<Action, ApiError>, ApiError> {
    let directory = call.app.directory().read();
    if action.is_ok()
        || (call.idempotency_key()?.is_some() && directory.descendants(own).any(is_trace))
    {
        return Ok(action);
    }
    action.map(Ok)
}

/// Returns the affected key, and the ids of the descendants that have ended with it. `content`
/// distinguishes the request from others with its method.
async fn propose(
    call: &Call<'_>,
    caller: &Caller,
    change: Change<'_>,
    audit_name: &'static str,
    content: &[u8],
) -> Result<(KeyRecord, Vec<String>), ApiError> {
    let retry_key = retry_key(call, &Uri::from_static(PATH), content)?;
    let call = &Call { retry_key: retry_key.as_ref(), ..*call };
    let result = change_directory(call, change, audit_name, &caller.tenant).await?;
    match (result.status(), result.record.and_then(|record| record.entity)) {
        (MetaStatus::MetaOk, Some(Entity::Grant(key))) => Ok((key, result.descendants)),
        // A concurrent change has come first.
        (MetaStatus::MetaInvalid, _) => Err(match result.refusal.and_then(|it| it.code) {
            Some(Code::ChildKeysMax(limit)) => ChildKeyError::TooMany { limit }.into(),
            Some(Code::ChildKeysPerHour(HourlyLimit { limit, wait_s })) => {
                ChildKeyError::HourlyLimit { limit, wait_s }.into()
            }
            _ => ApiError::NotNow { reason: result.reason },
        }),
        (MetaStatus::MetaNotBootstrapped, _) => Err(ForwardError::Unavailable.into()),
        _ => Err(ApiError::InvalidReply),
    }
}

pub const LIST: Description = Description::new(
    "List the descendants of this key",
    &[],
    &[json::<Keys>(200, "The child keys and OAuth grants, without their secrets.")],
);

pub const ADD: Description = Description::new(
    "Create a key that has at most the access and lifetime of this key",
    &[IDEMPOTENCY_KEY],
    &[json::<CreatedKey>(201, "The key, which is shown only once.")],
)
.with_json::<NewChildKey>();

pub const REVOKE: Description = Description::new(
    "Revoke a descendant of this key",
    &[keys::KEY_ID, IDEMPOTENCY_KEY],
    &[json::<RevokedKey>(200, "The key and its descendants are revoked.")],
);
