//! Requests of administrators.
//!
//! Each change has one idempotency key, so a retry gets the first response.

use http::Method;
use ranch_api::admin::{
    Cluster, ClusterResponse, NewTenant, SecretChange, SecretRevision, SecretValue,
};
use serde_json::Value;

use crate::{Call, ClientError, Http, percent_encode};

pub const CLUSTER: &str = "/api/v2/admin/cluster";
/// The status without its list of tenants.
pub const BRIEF_CLUSTER: &str = "/api/v2/admin/cluster?count_tenants=true";
/// Number of tenants that one request lists.
pub const PAGE_TENANTS: usize = 1_000;
const TENANTS: &str = "/api/v2/admin/tenants";
const SECRETS: &str = "/api/v2/admin/secrets";

pub fn tenant_path(id: &str) -> String {
    format!("{TENANTS}/{id}")
}

/// The path of the keys of a tenant, or else of the admin keys.
pub fn keys_path(tenant: Option<&str>) -> String {
    tenant.map_or_else(|| "/api/v2/admin/keys".to_owned(), |id| format!("{TENANTS}/{id}/keys"))
}

/// The state of the cluster. `what` is the purpose for error messages.
pub async fn cluster(http: &Http, what: &str) -> Result<Cluster, ClientError> {
    Ok(http.ask_json::<ClusterResponse>(&Call::get(BRIEF_CLUSTER, what)).await?.cluster)
}

/// As [`cluster`], but fails if the router lacks recent changes. For decisions based on the state.
pub async fn current_cluster(http: &Http, what: &str) -> Result<Cluster, ClientError> {
    let call = Call::get(BRIEF_CLUSTER, what).with("current", true);
    Ok(http.ask_json::<ClusterResponse>(&call).await?.cluster)
}

/// Reads a secret setting. A `stale` read needs no majority.
pub async fn secret(http: &Http, name: &str, stale: bool) -> Result<SecretValue, ClientError> {
    let call = Call::get(format!("{SECRETS}/{name}"), format!("reading the setting {name}"));
    http.ask_json(&call.with("stale", stale)).await
}

/// Changes a secret setting, and returns its revision.
pub async fn set_secret(
    http: &Http,
    name: &str,
    change: &SecretChange,
) -> Result<u64, ClientError> {
    let what = format!("changing the setting {name}");
    let call = Call::new(Method::PUT, format!("{SECRETS}/{name}"), what).with_json(change);
    Ok(http.ask_json::<SecretRevision>(&call).await?.revision)
}

/// The request for an action such as `drain`.
pub fn node_action(name: &str, action: &str, what: String) -> Call {
    Call::post(format!("{CLUSTER}/nodes/{}/{action}", percent_encode(name)), what)
}

#[derive(serde::Deserialize)]
struct TenantPage {
    tenants: Vec<Value>,
    next: Option<String>,
}

/// Lists all tenants as JSON.
pub async fn tenants(http: &Http) -> Result<Value, ClientError> {
    let (mut tenants, mut after) = (Vec::new(), None);
    loop {
        let call = Call::get(TENANTS, "listing tenants").with("limit", PAGE_TENANTS);
        let page: TenantPage = http.ask_json(&call.with_some("after", after)).await?;
        tenants.extend(page.tenants);
        after = page.next;
        if after.is_none() {
            return Ok(Value::from_iter([("tenants", tenants)]));
        }
    }
}

/// The request that purges a tenant.
pub fn purge_call(id: &str) -> Call {
    Call::delete(tenant_path(id), format!("deleting tenant {id}")).with("purge", true)
}

/// Adds a tenant and returns the response as JSON.
pub async fn add_tenant(http: &Http, tenant: &NewTenant) -> Result<Value, ClientError> {
    let call = Call::post(format!("{TENANTS}/add"), format!("adding tenant {}", tenant.tenant_id));
    http.ask_json(&call.with_json(tenant)).await
}

/// Adds a key to a tenant, or else an admin key, and returns the response as JSON.
pub async fn add_key(http: &Http, tenant: Option<&str>, body: Value) -> Result<Value, ClientError> {
    let what = match tenant {
        Some(id) => format!("creating a key for tenant {id}"),
        None => "creating an admin key".to_owned(),
    };
    http.ask_json(&Call::post(keys_path(tenant), what).with_json(&body)).await
}

/// Revokes a key of a tenant, or else an admin key, and returns the response as JSON.
pub async fn revoke_key(http: &Http, tenant: Option<&str>, id: &str) -> Result<Value, ClientError> {
    let what = match tenant {
        Some(tenant) => format!("revoking {id} of tenant {tenant}"),
        None => format!("revoking admin key {id}"),
    };
    let path = format!("{}/{}", keys_path(tenant), percent_encode(id));
    http.ask_json(&Call::delete(path, what)).await
}

/// As [`revoke_key`], but the key with the id `successor` takes over the descendants.
pub async fn replace_key(
    http: &Http,
    tenant: &str,
    id: &str,
    successor: &str,
) -> Result<Value, ClientError> {
    let path = format!("{}/{}", keys_path(Some(tenant)), percent_encode(id));
    let call = Call::delete(path, format!("replacing {id} of tenant {tenant}"));
    http.ask_json(&call.with("successor", successor)).await
}
