//! Keys of a tenant: created (and shown only then), listed by their ids, revoked. A tenant can have
//! several, so that one can be replaced without an interruption. Admin keys use the same functions
//! with an empty tenant id.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::tenants_file::HASH_PREFIX;
use ranch_proto::Shards;
use ranch_proto::api_key::{self, CHOSEN_KEY_MIN, Secret};
use ranch_proto::schema::{KeyRecord, RemoveKey, Role, meta_command::Action, record};
use ranch_proto::versions::Feature;
use serde::{Deserialize, Serialize};

use super::{find_tenant, input, propose};
use crate::api::Call;
use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::date;
use crate::http::response::{self, Response};
use crate::tenant_records::key_record;

/// Maximum length of a label, in characters.
const LABEL_MAX: usize = 100;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RoleName {
    #[default]
    Rw,
    Ro,
    Metrics,
}

/// Body of `POST …/keys`, where `R` has the names of the possible roles.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewKey<R> {
    #[serde(default)]
    role: R,
    label: Option<String>,
    expires_at: Option<String>,
    key: Option<String>,
}

/// A key as the API shows it. `api_key` is present only when the key is created.
#[derive(Serialize)]
pub(crate) struct KeyInfo {
    key_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_key: Option<String>,
    role: &'static str,
    label: Option<String>,
    status: &'static str,
    expires_at: Option<String>,
    created: String,
}

#[derive(Serialize)]
struct WithTenant<'a, T: Serialize> {
    tenant_id: &'a str,
    #[serde(flatten)]
    shown: T,
}

#[derive(Serialize)]
pub(crate) struct List {
    keys: Vec<KeyInfo>,
}

#[derive(Serialize)]
pub(crate) struct RevokeResponse<'a> {
    key_id: &'a str,
    status: &'static str,
}

/// Creates a key.
pub async fn add<S: Shards>(
    call: &Call<'_, S>,
    tenant: &str,
    body: &Bytes,
) -> Result<Response, ApiError> {
    let new: NewKey<RoleName> = input::json(body)?;
    find_tenant(call, tenant)?;
    let role = match new.role {
        RoleName::Rw => Role::ReadWrite,
        RoleName::Ro => Role::ReadOnly,
        RoleName::Metrics => Role::Metrics,
    };
    if role == Role::Metrics && !call.app.shards.directory().read().allows(Feature::MetricsKeys) {
        let reason = "keys for metrics need cluster version 3: upgrade all nodes first";
        return Err(ApiError::NotNow { reason: reason.to_owned() });
    }
    let shown = create(call, tenant, role, new).await?;
    Ok(response::json(StatusCode::CREATED, &WithTenant { tenant_id: tenant, shown }))
}

pub(crate) async fn create<S: Shards, R>(
    call: &Call<'_, S>,
    tenant: &str,
    role: Role,
    new: NewKey<R>,
) -> Result<KeyInfo, ApiError> {
    let secret = secret(new.key.as_deref())?;
    let key = KeyRecord {
        label: new.label.map(label).transpose()?.unwrap_or_default(),
        expires_ms: new.expires_at.as_deref().map(expiry).transpose()?,
        ..new_key(call, tenant, &secret, role)?
    };
    let audit_name = if tenant.is_empty() { "add admin key" } else { "add key" };
    let record = propose(call, Action::AddKey(key), audit_name, tenant).await?;
    let Some(record::Entity::Key(key)) = record.entity else { return Err(ApiError::InvalidReply) };
    Ok(KeyInfo { api_key: Some(secret.expose().to_owned()), ..key_info(&key) })
}

/// Lists the keys of a tenant.
pub fn list<S: Shards>(call: &Call<'_, S>, tenant: &str) -> Result<Response, ApiError> {
    find_tenant(call, tenant)?;
    let shown = unrevoked(call, tenant);
    Ok(response::json(StatusCode::OK, &WithTenant { tenant_id: tenant, shown }))
}

/// The keys of a tenant that are not revoked, oldest first.
pub(crate) fn unrevoked<S: Shards>(call: &Call<'_, S>, tenant: &str) -> List {
    let mut keys: Vec<KeyRecord> = {
        let directory = call.app.shards.directory().read();
        directory.keys_of(tenant).cloned().collect()
    };
    keys.sort_unstable_by(|a, b| (a.created_ms, &a.key_id).cmp(&(b.created_ms, &b.key_id)));
    List { keys: keys.iter().map(key_info).collect() }
}

/// Revokes a key permanently.
pub async fn revoke<S: Shards>(
    call: &Call<'_, S>,
    tenant: &str,
    key_id: &str,
) -> Result<Response, ApiError> {
    find_tenant(call, tenant)?;
    let shown = remove(call, tenant, key_id).await?;
    Ok(response::json(StatusCode::OK, &WithTenant { tenant_id: tenant, shown }))
}

pub(crate) async fn remove<'a, S: Shards>(
    call: &Call<'_, S>,
    tenant: &str,
    key_id: &'a str,
) -> Result<RevokeResponse<'a>, ApiError> {
    let (audit_name, missing) = match tenant {
        "" => ("revoke admin key", ApiError::NoAdminKey),
        _ => ("revoke key", ApiError::NoKey),
    };
    let remove = RemoveKey { tenant: tenant.to_owned(), key_id: key_id.to_owned(), forget: false };
    match propose(call, Action::RemoveKey(remove), audit_name, tenant).await {
        Ok(_) => Ok(RevokeResponse { key_id, status: "revoked" }),
        Err(ApiError::NoTenant { .. }) => Err(missing),
        Err(ApiError::Exists { reason }) => Err(ApiError::NotNow { reason }),
        Err(error) => Err(error),
    }
}

fn key_info(key: &KeyRecord) -> KeyInfo {
    let expired = key.expires_ms.is_some_and(|expires| expires <= date::now_ms());
    KeyInfo {
        key_id: key.key_id.clone(),
        api_key: None,
        role: match key.role() {
            Role::ReadOnly => "ro",
            Role::Metrics => "metrics",
            Role::Admin => "admin",
            Role::ReadWrite | Role::Unspecified => "rw",
        },
        label: (!key.label.is_empty()).then(|| key.label.clone()),
        status: if expired { "expired" } else { "active" },
        expires_at: key.expires_ms.map(date::rfc3339),
        created: date::rfc3339(key.created_ms),
    }
}

/// The key that the operator chose, or a new one.
pub(super) fn secret(chosen: Option<&str>) -> Result<Secret, ApiError> {
    match chosen {
        Some(key) => check_chosen(key).map(Secret::new),
        None => api_key::generate().map_err(|_| ApiError::NoRandomness),
    }
}

/// Validates a key that the operator chose.
fn check_chosen(key: &str) -> Result<&str, ApiError> {
    // Keys travel in headers, and a key must not look like the hash of a key in a tenants file.
    let fits = key.bytes().all(|byte| byte.is_ascii_graphic()) && !key.starts_with(HASH_PREFIX);
    if key.chars().count() < CHOSEN_KEY_MIN || !fits {
        return Err(ApiError::BadParameter {
            field: "key",
            expected: "at least 16 printable ASCII characters without spaces",
        });
    }
    Ok(key)
}

/// The record of a new key. Fails if the key is in use.
pub(super) fn new_key<S: Shards>(
    call: &Call<'_, S>,
    tenant: &str,
    secret: &Secret,
    role: Role,
) -> Result<KeyRecord, ApiError> {
    let directory = call.app.shards.directory().read();
    let hash = directory.hash_key(secret.expose()).ok_or(ForwardError::Unavailable)?;
    if directory.has_key(&hash) {
        return Err(ApiError::KeyTaken);
    }
    Ok(key_record(hash, tenant, role))
}

fn label(label: String) -> Result<String, ApiError> {
    if label.chars().count() <= LABEL_MAX && !label.contains(char::is_control) {
        return Ok(label);
    }
    Err(ApiError::BadParameter {
        field: "label",
        expected: "at most 100 characters without control characters",
    })
}

fn expiry(text: &str) -> Result<u64, ApiError> {
    let moment = date::parse_rfc3339(text).filter(|moment| *moment > date::now_ms());
    moment.ok_or(ApiError::BadParameter {
        field: "expires_at",
        expected: "a future time in RFC 3339 format, such as 2030-01-31T12:00:00Z",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_keys_must_be_long_and_printable() {
        assert!(check_chosen("short").is_err());
        assert!(check_chosen("long enough but spaced").is_err());
        assert!(check_chosen("blake3:00000000000000000000").is_err());
        assert!(check_chosen("long-enough-and-plain").is_ok());
    }

    #[test]
    fn expiry_must_be_in_the_future() {
        for bad in ["", "tomorrow", "2030-01-31", "2001-01-01T00:00:00Z", "2030-13-01T00:00:00Z"] {
            assert!(expiry(bad).is_err(), "{bad}");
        }
        let utc = expiry("2099-12-31T23:59:59Z").unwrap();
        assert_eq!(utc, 4_102_444_799_000);
        assert_eq!(expiry("2100-01-01T00:59:59+01:00"), Ok(utc));
    }
}
