//! Keys of a tenant: created (and shown only then), listed by their ids, revoked. A tenant can have
//! several, so that one can be replaced without an interruption. Admin keys use the same functions
//! with an empty tenant id.

use std::iter::once;

use bytes::Bytes;
use http::StatusCode;
use ranch_api::keys::{
    CreatedKey, EndedKey, Key, KeyRole, KeyStatus, Keys, NewKey, Revoked, RevokedKey,
};
use ranch_api::tenants_file::HASH_PREFIX;
use ranch_proto::Directory;
use ranch_proto::api_key::{self, CHOSEN_KEY_MIN, Secret};
use ranch_proto::ended_keys::KeySource;
use ranch_proto::schema::{KeyRecord, RemoveKey, ReplaceKey, Role, meta_command::Action, record};
use ranch_router::toolkit::describe::{
    Description, FLAG, Parameter, STRING, argument, json, query,
};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, ForwardError, authors, date, key_record, scope};

use super::{TENANT_ID, input, propose, record_of};
use crate::admin::change::{Change, change_directory};
use crate::error::AdminError;

/// Maximum length of a label, in characters.
const LABEL_MAX: usize = 100;

pub(super) const MISLEADING_LABEL: ApiError = ApiError::BadParameter {
    field: "label",
    expected: "a name such as laptop, which nobody takes for the owner or the operator",
};

/// Creates a key.
pub async fn add(call: &Call<'_>, tenant: &str, body: &Bytes) -> Result<Response, ApiError> {
    let new: NewKey = input::json(body).map_err(|error| scope::explain(body).unwrap_or(error))?;
    let role = stored_role(new.role, new.scope.is_some());
    let (key, api_key) = create(call, tenant, role, new).await?;
    let created = CreatedKey { tenant_id: tenant.to_owned(), api_key, key };
    Ok(response::json(StatusCode::CREATED, &created))
}

pub(super) fn stored_role(role: KeyRole, has_scope: bool) -> Role {
    match role {
        KeyRole::Rw if has_scope => Role::ScopedReadWrite,
        KeyRole::Ro if has_scope => Role::ScopedReadOnly,
        KeyRole::Rw => Role::ReadWrite,
        KeyRole::Ro => Role::ReadOnly,
        KeyRole::Metrics => Role::Metrics,
    }
}

/// Returns the key and its secret.
pub(crate) async fn create(
    call: &Call<'_>,
    tenant: &str,
    role: Role,
    new: NewKey,
) -> Result<(Key, String), ApiError> {
    let mut secret = secret(new.key.as_deref())?;
    let change = Change::with_secret(addition(call, tenant, role, new, &secret), &mut secret);
    let audit_name = if tenant.is_empty() { "add admin key" } else { "add key" };
    let record = propose(call, change, audit_name, tenant).await?;
    let Some(record::Entity::Key(key)) = record.entity else { return Err(ApiError::InvalidReply) };
    Ok((key_info(&call.app.directory().read(), &key), secret.expose().to_owned()))
}

fn addition(
    call: &Call<'_>,
    tenant: &str,
    role: Role,
    new: NewKey,
    secret: &Secret,
) -> Result<Action, ApiError> {
    if role != Role::Admin {
        call.app.tenant(tenant)?;
    }
    if new.manages_keys == Some(true) && role == Role::Metrics {
        let expected = "false for a key for metrics";
        return Err(ApiError::BadParameter { field: "manages_keys", expected });
    }
    let source = if call.query.flag("if_new")? { KeySource::Listing } else { KeySource::Operator };
    check_return(call, secret, source)?;
    let scope = new.scope.map(|rules| scope::parse(&rules, new.role)).transpose()?;
    // An admin key's label never appears in a tenant's history.
    let label = new.label.map(|it| if role == Role::Admin { printable(it) } else { label(it) });
    // A key that may erase shares the history's budget, and evicts versions outside its scope.
    let erases_history = new.erases_history.or((role == Role::ScopedReadWrite).then_some(false));
    Ok(Action::AddKey(KeyRecord {
        scope: scope.unwrap_or_default(),
        label: label.transpose()?.unwrap_or_default(),
        expires_ms: new.expires_at.as_deref().map(expiry).transpose()?,
        manages_keys: new.manages_keys,
        erases_history: erasure_right(erases_history, new.role)?,
        ..new_key(call, tenant, secret, role)?
    }))
}

/// Checks a request that overrides whether a new key may erase history.
pub(super) fn erasure_right(wanted: Option<bool>, role: KeyRole) -> Result<Option<bool>, ApiError> {
    if wanted == Some(true) && role != KeyRole::Rw {
        let expected = "false for a key that may not write";
        return Err(ApiError::BadParameter { field: "erases_history", expected });
    }
    Ok(wanted)
}

/// Lists the keys of a tenant.
pub fn list(call: &Call<'_>, tenant: &str) -> Result<Response, ApiError> {
    call.app.tenant(tenant)?;
    let keys = Keys { tenant_id: tenant.to_owned(), keys: unrevoked(call, tenant) };
    Ok(response::json(StatusCode::OK, &keys))
}

/// The keys of a tenant that are not revoked, oldest first.
pub(crate) fn unrevoked(call: &Call<'_>, tenant: &str) -> Vec<Key> {
    let directory = call.app.directory().read();
    let mut keys: Vec<&KeyRecord> = directory.keys_of(tenant).collect();
    keys.sort_unstable_by(|a, b| (a.created_ms, &a.key_id).cmp(&(b.created_ms, &b.key_id)));
    keys.iter().map(|key| key_info(&directory, key)).collect()
}

/// Revokes a key permanently.
pub async fn revoke(call: &Call<'_>, tenant: &str, key_id: &str) -> Result<Response, ApiError> {
    // An empty id would select the admin keys.
    let removed = if tenant.is_empty() {
        Err(AdminError::NoKey.into())
    } else {
        remove(call, tenant, key_id).await
    };
    if removed.as_ref().is_err_and(|error| matches!(error.part(), Some(AdminError::NoKey))) {
        // The meta group does not say whether the key or the tenant is missing.
        call.app.catch_up().await?;
        call.app.tenant(tenant)?;
    }
    Ok(revoked(call, tenant, key_id, removed?))
}

/// The response to a revocation.
pub(super) fn revoked(call: &Call<'_>, tenant: &str, key_id: &str, ended: Vec<String>) -> Response {
    let directory = call.app.directory().read();
    let with_label = |key_id: String| {
        let key = directory.all_keys_of(tenant).find(|key| key.key_id == key_id);
        EndedKey { key_id, label: key.map(|key| key.label.clone()) }
    };
    let descendants = ended.into_iter().map(with_label).collect();
    let (tenant_id, key_id, status) = (tenant.to_owned(), key_id.to_owned(), Revoked::Revoked);
    response::json(StatusCode::OK, &RevokedKey { tenant_id, key_id, status, descendants })
}

/// Returns the ids of the descendants that have ended with the key.
pub(crate) async fn remove(
    call: &Call<'_>,
    owner: &str,
    key_id: &str,
) -> Result<Vec<String>, ApiError> {
    let (audit_name, missing) = match owner {
        "" => ("revoke admin key", AdminError::NoAdminKey),
        _ => ("revoke key", AdminError::NoKey),
    };
    let (tenant, key_id) = (owner.to_owned(), key_id.to_owned());
    let action = match call.query.get("successor").map(str::to_owned) {
        None => Action::RemoveKey(RemoveKey { tenant, key_id, forget: false }),
        Some(successor) => {
            call.app.catch_up().await?;
            let request = ReplaceKey { tenant, key_id, successor };
            check_successor(&call.app.directory().read(), &request)?;
            Action::ReplaceKey(request)
        }
    };
    let result = change_directory(call, action.into(), audit_name, owner).await?;
    let descendants = result.descendants.clone();
    match record_of(result, owner) {
        Ok(_) => Ok(descendants),
        Err(ApiError::NoTenant { .. }) => Err(missing.into()),
        Err(error) => match error.part() {
            Some(AdminError::Exists { reason }) => Err(ApiError::NotNow { reason: reason.clone() }),
            _ => Err(error),
        },
    }
}

/// Descendants get the protection of read-only rules from their ancestors, so it must outlast them.
fn check_successor(directory: &Directory, request: &ReplaceKey) -> Result<(), ApiError> {
    let find = |id: &str| directory.keys_of(&request.tenant).find(|key| key.key_id == id);
    let Some((key, heir)) = find(&request.key_id).zip(find(&request.successor)) else {
        return Ok(());
    };
    if key.may_erase() && !heir.may_erase() {
        let reason = "the successor lacks the old key's right to erase history: create it with \
                      `--erase-history on` (erases_history)";
        return Err(ApiError::NotNow { reason: reason.to_owned() });
    }
    let (lineage, kept) = (once(key).chain(directory.ancestors(key)), heir.write_exceptions());
    let mut exceptions = lineage.filter_map(KeyRecord::write_exceptions);
    if exceptions.all(|it| Some(&it) == kept.as_ref())
        || directory.descendants(key).all(|it| it.revoked)
    {
        return Ok(());
    }
    let reason = "the successor would let the key's descendants write scrolls that a read-only \
                  rule protects: name one with the same scope, or none";
    Err(ApiError::NotNow { reason: reason.to_owned() })
}

pub(super) fn key_info(directory: &Directory, key: &KeyRecord) -> Key {
    let expired = key.expires_ms.is_some_and(|expires| expires <= date::now_ms());
    Key {
        key_id: key.key_id.clone(),
        role: match key.role() {
            Role::ReadOnly | Role::ScopedReadOnly => KeyRole::Ro,
            Role::Metrics => KeyRole::Metrics,
            Role::ReadWrite | Role::ScopedReadWrite | Role::Admin | Role::Unspecified => {
                KeyRole::Rw
            }
        },
        scope: key.is_scoped().then(|| key.scope.iter().map(scope::show).collect()),
        label: (!key.label.is_empty()).then(|| key.label.clone()),
        status: if expired { KeyStatus::Expired } else { KeyStatus::Active },
        expires_at: key.expires_ms.map(date::rfc3339),
        created: date::rfc3339(key.created_ms),
        manages_keys: key.is_manager(),
        erases_history: matches!(key.role(), Role::ReadWrite | Role::ScopedReadWrite)
            && key.may_erase(),
        parent: directory.ancestors(key).next().map(|parent| parent.key_id.clone()),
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

/// Refuses a key that has ended, and that this source may not bring back.
pub(super) fn check_return(
    call: &Call<'_>,
    secret: &Secret,
    source: KeySource,
) -> Result<(), ApiError> {
    let directory = call.app.directory().read();
    let hashes = directory.hashes_of(secret.expose());
    directory.check_return(&hashes, source).map_err(|_| AdminError::KeyEnded.into())
}

/// The record of a new key. Fails if the key is in use.
pub(super) fn new_key(
    call: &Call<'_>,
    tenant: &str,
    secret: &Secret,
    role: Role,
) -> Result<KeyRecord, ApiError> {
    let directory = call.app.directory().read();
    let hash = directory.hash_key(secret.expose()).ok_or(ForwardError::Unavailable)?;
    if directory.has_key(&hash) {
        return Err(AdminError::KeyTaken.into());
    }
    Ok(key_record(hash, tenant, role))
}

/// Validates the label of a tenant's key.
pub(super) fn label(label: String) -> Result<String, ApiError> {
    if authors::is_reserved(&label) { Err(MISLEADING_LABEL) } else { printable(label) }
}

fn printable(label: String) -> Result<String, ApiError> {
    if label.chars().count() <= LABEL_MAX && !label.contains(char::is_control) {
        return Ok(label);
    }
    Err(ApiError::BadParameter {
        field: "label",
        expected: "at most 100 characters without control characters",
    })
}

pub(super) fn expiry(text: &str) -> Result<u64, ApiError> {
    let moment = date::parse_rfc3339(text).filter(|moment| *moment > date::now_ms());
    moment.ok_or(ApiError::BadParameter {
        field: "expires_at",
        expected: "a future time in RFC 3339 format, such as 2030-01-31T12:00:00Z",
    })
}

pub(super) const KEY_ID: Parameter = argument("key_id", STRING, "The key's id.");

pub const LIST: Description = Description::new(
    "List the keys of a tenant",
    &[TENANT_ID],
    &[json::<Keys>(200, "The keys, without their secrets.")],
);

pub const ADD: Description = Description::new(
    "Create another key",
    &[
        TENANT_ID,
        query("if_new", FLAG, "Refuse a key that was replaced, or whose tenant was purged."),
    ],
    &[json::<CreatedKey>(201, "The key, which is shown only once.")],
)
.with_json::<NewKey>();

pub const REVOKE: Description = Description::new(
    "Revoke a key",
    &[
        TENANT_ID,
        KEY_ID,
        query("successor", STRING, "The id of a key that takes over the descendants."),
    ],
    &[json::<RevokedKey>(200, "The key is revoked, and so are the listed descendants.")],
);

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
