//! Endpoints that list, create and revoke admin keys. Their JSON is that of tenants' keys, without
//! the tenant.

use bytes::Bytes;
use http::StatusCode;
use ranch_proto::Shards;
use ranch_proto::schema::Role;
use ranch_proto::versions::Feature;
use serde::Deserialize;

use crate::api::Call;
use crate::api::describe::{
    HttpMethod, Operation, Parameter, Reply, STRING, argument, json_body, operation, reply,
};
use crate::api::tenants::input;
use crate::api::tenants::keys::{self, NewKey};
use crate::error::ApiError;
use crate::http::response::{self, Response};

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RoleName {
    #[default]
    Admin,
}

pub fn list<S: Shards>(call: &Call<'_, S>) -> Response {
    response::json(StatusCode::OK, &keys::unrevoked(call, ""))
}

pub async fn add<S: Shards>(call: &Call<'_, S>, body: &Bytes) -> Result<Response, ApiError> {
    let new: NewKey<RoleName> = input::json(body)?;
    Ok(response::json(StatusCode::CREATED, &keys::create(call, "", Role::Admin, new).await?))
}

pub async fn revoke<S: Shards>(call: &Call<'_, S>, key_id: &str) -> Result<Response, ApiError> {
    check_version(call)?;
    Ok(response::json(StatusCode::OK, &keys::remove(call, "", key_id).await?))
}

/// Refuses a revocation that the cluster could not make permanent.
pub fn check_version<S: Shards>(call: &Call<'_, S>) -> Result<(), ApiError> {
    let (at, needed) = (call.app.shards.directory().read().version(), Feature::Revocations.since());
    if at >= needed {
        return Ok(());
    }
    let reason = format!(
        "this revocation needs cluster version {needed}, and the cluster is at {at}; upgrade all \
         nodes and routers, see `ranch status`"
    );
    Err(ApiError::NotNow { reason })
}

/// The schema of a key in responses, by name.
pub const COMPONENT: (&str, &str) = (
    "AdminKey",
    r#"{
    "type": "object",
    "required": ["key_id", "role", "label", "status", "expires_at", "created"],
    "properties": {
        "key_id": {"type": "string"},
        "api_key": {"type": "string", "description": "Only when the key is created."},
        "role": {"type": "string", "pattern": "^admin$"},
        "label": {"type": ["string", "null"]},
        "status": {"type": "string", "enum": ["active", "expired"]},
        "expires_at": {"type": ["string", "null"], "format": "date-time"},
        "created": {"type": "string", "format": "date-time"}
    }
}"#,
);
const KEY: &str = r##"{"$ref": "#/components/schemas/AdminKey"}"##;
const KEYS: &str = r##"{
    "type": "object",
    "required": ["keys"],
    "properties": {"keys": {"type": "array", "items": {"$ref": "#/components/schemas/AdminKey"}}}
}"##;
const NEW_KEY: &str = r#"{
    "type": "object",
    "additionalProperties": false,
    "properties": {
        "role": {"type": "string", "pattern": "^admin$"},
        "label": {"type": ["string", "null"], "maxLength": 100},
        "expires_at": {"type": ["string", "null"], "format": "date-time"},
        "key": {"type": ["string", "null"], "minLength": 16}
    }
}"#;
const REVOKED_KEY: &str = r#"{
    "type": "object",
    "required": ["key_id", "status"],
    "properties": {"key_id": {"type": "string"}, "status": {"type": "string", "enum": ["revoked"]}}
}"#;
const JSON: &str = "application/json";
const KEY_ID: Parameter = argument("key_id", STRING, "The key's id.");
const LISTED: &[Reply] = &[reply(200, &[(JSON, KEYS)], "The keys, without their secrets.")];
const CREATED: &[Reply] = &[reply(201, &[(JSON, KEY)], "The key, which is shown only once.")];
const REVOKED: &[Reply] = &[reply(200, &[(JSON, REVOKED_KEY)], "The key is revoked.")];

pub static OPERATIONS: &[Operation] = &[
    operation(HttpMethod::Get, "admin/keys", "List the admin keys", &[], LISTED),
    operation(HttpMethod::Post, "admin/keys", "Create another admin key", &[], CREATED)
        .with_body(json_body(NEW_KEY)),
    operation(
        HttpMethod::Delete,
        "admin/keys/{key_id}",
        "Revoke an admin key, unless it is the last valid one",
        &[KEY_ID],
        REVOKED,
    ),
];
