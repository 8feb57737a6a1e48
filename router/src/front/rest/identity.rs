//! `identity`, the tenant and the key of a request, and `authors`, the keys that `by` can select.

use http::StatusCode;
use ranch_api::identity::{Authors, TenantIdentity};
use ranch_proto::{backup, hex};

use crate::describe::{Description, json};
use crate::forwarding::auth::{self, Caller};
use crate::forwarding::{ApiError, Call};
use crate::http::date;
use crate::http::response::{self, Response};
use crate::notes::authors;

pub fn respond(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let directory = call.app.directory().read();
    let generation = caller.shard.generation;
    let tenant = directory.tenants.get(&caller.tenant).filter(|it| it.generation == generation);
    let tenant = tenant.ok_or(ApiError::Unauthorized)?;
    let key = auth::find_key(&directory, call.headers).filter(|key| key.tenant == tenant.id);
    let cluster = directory.cluster.as_ref().map_or(&[][..], |cluster| &cluster.cluster_id[..]);
    // A hash, because the generation would tell a tenant how often the directory has changed.
    let instance =
        backup::digest(&[cluster, &generation.to_be_bytes(), tenant.id.as_bytes()].concat());
    let identity = TenantIdentity {
        tenant_id: tenant.id.clone(),
        created: date::rfc3339(tenant.created_ms),
        instance: hex::encode(&instance),
        key_id: key.map(|key| key.key_id.clone()),
        may_write: caller.may_write,
        scroll_max_bytes: call.app.options.scroll_max_bytes,
        file_max_bytes: call.app.options.file_max_bytes,
        cluster_version: directory.version(),
    };
    Ok(response::json(StatusCode::OK, &identity))
}

pub fn list_authors(call: &Call<'_>, caller: &Caller) -> Response {
    response::json(StatusCode::OK, &Authors { results: authors::list(call, caller) })
}

pub const AUTHORS: Description = Description::new(
    "List the keys whose changes can be undone",
    &[],
    &[json::<Authors>(
        200,
        "The tenant's keys. A key with a scope sees itself and its descendants.",
    )],
);

pub const SHOW: Description = Description::new(
    "Show the tenant and the key",
    &[],
    &[json::<TenantIdentity>(200, "Whose data the key opens.")],
);
