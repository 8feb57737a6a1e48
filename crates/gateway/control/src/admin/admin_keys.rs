//! Endpoints that list, create and revoke admin keys. They use the same JSON as the keys of
//! tenants, without the tenant id.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::keys::{
    AdminKey, AdminKeys, AdminRole, Key, NewAdminKey, NewKey, Revoked, RevokedAdminKey,
};
use ranch_proto::schema::Role;
use ranch_router::toolkit::describe::{Description, Parameter, STRING, argument, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use crate::admin::tenants::{input, keys};

pub fn list(call: &Call<'_>) -> Response {
    let keys =
        keys::unrevoked(call, "").into_iter().map(|key| admin_key(call, key, None)).collect();
    response::json(StatusCode::OK, &AdminKeys { keys })
}

pub async fn add(call: &Call<'_>, body: &Bytes) -> Result<Response, ApiError> {
    let NewAdminKey { label, expires_at, key, .. } = input::json(body)?;
    let new = NewKey { label, expires_at, key, ..NewKey::default() };
    let (key, secret) = keys::create(call, "", Role::Admin, new).await?;
    Ok(response::json(StatusCode::CREATED, &admin_key(call, key, Some(secret))))
}

pub async fn revoke(call: &Call<'_>, key_id: &str) -> Result<Response, ApiError> {
    keys::remove(call, "", key_id).await?;
    let revoked = RevokedAdminKey { key_id: key_id.to_owned(), status: Revoked::Revoked };
    Ok(response::json(StatusCode::OK, &revoked))
}

fn admin_key(call: &Call<'_>, key: Key, api_key: Option<String>) -> AdminKey {
    let Key { key_id, label, status, expires_at, created, .. } = key;
    let directory = call.app.directory().read();
    let record = directory.keys_of("").find(|record| record.key_id == key_id);
    let nodes = record.map_or_default(|record| record.nodes.clone());
    AdminKey { key_id, api_key, role: AdminRole::Admin, label, status, expires_at, created, nodes }
}

const KEY_ID: Parameter = argument("key_id", STRING, "The key's id.");

pub const LIST: Description = Description::new(
    "List the admin keys",
    &[],
    &[json::<AdminKeys>(200, "The keys, without their secrets.")],
);

pub const ADD: Description = Description::new(
    "Create another admin key",
    &[],
    &[json::<AdminKey>(201, "The key, which is shown only once.")],
)
.with_json::<NewAdminKey>();

pub const REVOKE: Description = Description::new(
    "Revoke an admin key, unless it is the last valid one",
    &[KEY_ID],
    &[json::<RevokedAdminKey>(200, "The key is revoked.")],
);
