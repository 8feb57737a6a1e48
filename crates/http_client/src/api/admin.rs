//! Requests of administrators.
//!
//! Each change has one idempotency key, which routers ignore below cluster version 8. After a lost
//! response, the endpoints that create or remove something then refuse the repeated request with
//! 409 or 404. So the client chooses each new key itself, and finds out from the state before and
//! after the request whether an earlier attempt has done the job.

use http::{Method, StatusCode};
use ranch_api::admin::{
    Cluster, ClusterResponse, NewTenant, SecretChange, SecretRevision, SecretValue,
};
use ranch_proto::api_key::{self, Secret};
use serde_json::{Value, json};

use super::scrolls::found;
use crate::{Attempts, Call, ClientError, Effect, Http, percent_encode};

pub const CLUSTER: &str = "/api/v2/admin/cluster";
/// The status without its list of tenants. Routers of 0.6.0 ignore the parameter.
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
    let (id, mut body) = (&tenant.tenant_id, json!(tenant));
    let (path, what) = (tenant_path(id), format!("adding tenant {id}"));
    // A generated key cannot belong to an older tenant.
    let may_be_older = tenant.key.is_some() && find(http, &path, &what).await?.is_some();
    let key = choose_key(&mut body);
    let call = Call::post(format!("{TENANTS}/add"), &what).with_json(&body);
    let error = match http.ask_json(&call).await {
        Err(error) if error.is_conflict() && !may_be_older => error,
        added => return added,
    };
    let Some(key) = key else { return Err(error) };
    match super::identity(&http.with_key(&key)?).await {
        Ok(owner) if owner.tenant_id == *id => {}
        Err(error) if error.is_transient() => return Err(error),
        _ => return Err(error),
    }
    let added = find(http, &path, &what).await?.ok_or(error)?;
    let (data_dir, status) = (&added["data_dir"], &added["status"]);
    Ok(json!({"tenant_id": id, "api_key": key.expose(), "data_dir": data_dir, "status": status}))
}

/// Adds a key to a tenant, or else an admin key, and returns the response as JSON.
pub async fn add_key(
    http: &Http,
    tenant: Option<&str>,
    mut body: Value,
) -> Result<Value, ClientError> {
    let what = match tenant {
        Some(id) => format!("creating a key for tenant {id}"),
        None => "creating an admin key".to_owned(),
    };
    let path = keys_path(tenant);
    let before = find(http, &path, &what).await?.unwrap_or_default();
    let is_generated = body["key"].is_null();
    choose_key(&mut body);
    let error = match http.ask_json(&Call::post(&path, &what).with_json(&body)).await {
        Err(error) if error.has_code("key-taken") || error.has_code("exists") => error,
        added => return added,
    };
    let after = find(http, &path, &what).await?.unwrap_or_default();
    let is_as_requested = |key: &&Value| {
        ["label", "role"].iter().all(|name| body[name].is_null() || key[name] == body[name])
    };
    let new = keys(&after).filter(|key| !has_key(&before, &key["key_id"])).filter(is_as_requested);
    let mut added = match new.collect::<Vec<_>>()[..] {
        [only] => only.clone(),
        // The key works, but its id cannot be told from those that others have just created.
        _ if is_generated => json!({}),
        _ => return Err(error),
    };
    added["api_key"] = body["key"].take();
    if let Some(id) = tenant {
        added["tenant_id"] = id.into();
    }
    Ok(added)
}

/// Purges a tenant. A retry never purges a tenant that has got the same id meanwhile.
pub async fn purge_tenant(http: &Http, id: &str) -> Result<Value, ClientError> {
    let (path, call) = (tenant_path(id), purge_call(id));
    let what = &call.what;
    // A restore from a backup keeps the time of creation, but changes the instance.
    let look = async || {
        let Some(tenant) = find(http, &path, what).await? else { return Ok(None) };
        let identity = find(http, &format!("/api/v2/identity?tenant={id}"), what).await;
        let instance = match identity {
            Err(error) if error.is_transient() => return Err(error),
            identity => identity.ok().flatten().unwrap_or_default()["instance"].clone(),
        };
        Ok(Some((tenant["status"] == "purging", [tenant["created"].clone(), instance])))
    };
    let named = look().await?.map(|(_, named)| named);
    let (once, mut attempts) = (http.without_retries(), Attempts::new(http, &call));
    let status = loop {
        match once.ask_json(attempts.call()).await {
            Err(error) if error.is_not_found() && named.is_some() => break "purged",
            Err(error) => attempts.retry(error).await?,
            purged => return purged,
        }
        let unknown = |last| ClientError::GaveUp {
            last: Box::new(last),
            seconds: 0,
            effect: Effect::Unknown,
        };
        match look().await.map_err(unknown)? {
            Some((true, _)) => break "purging",
            Some((_, found)) if Some(&found) != named.as_ref() => {
                let detail = "another tenant has this id now, and was not deleted".to_owned();
                let (what, status) = (what.clone(), StatusCode::CONFLICT);
                return Err(unknown(ClientError::refused(what, status, detail)));
            }
            _ => {}
        }
    };
    Ok(json!({"tenant_id": id, "status": status}))
}

/// Revokes a key of a tenant, or else an admin key, and returns the response as JSON.
pub async fn revoke_key(http: &Http, tenant: Option<&str>, id: &str) -> Result<Value, ClientError> {
    let (what, revoked) = match tenant {
        Some(tenant) => (
            format!("revoking {id} of tenant {tenant}"),
            json!({"tenant_id": tenant, "key_id": id, "status": "revoked"}),
        ),
        None => (format!("revoking admin key {id}"), json!({"key_id": id, "status": "revoked"})),
    };
    let list = keys_path(tenant);
    let call = Call::delete(format!("{list}/{}", percent_encode(id)), what);
    remove(http, call, &list, |list| has_key(list, &revoked["key_id"]).then_some(revoked)).await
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

/// Sends a request that removes something. Before that, `response_for` gets the JSON at `path`. If
/// the object is in there, it returns what to report in place of a lost response.
pub async fn remove(
    http: &Http,
    call: Call,
    path: &str,
    response_for: impl FnOnce(&Value) -> Option<Value>,
) -> Result<Value, ClientError> {
    let response = find(http, path, &call.what).await?.as_ref().and_then(response_for);
    match http.ask_json(&call).await {
        Err(error) if error.is_not_found() => response.ok_or(error),
        removed => removed,
    }
}

async fn find(http: &Http, path: &str, what: &str) -> Result<Option<Value>, ClientError> {
    found(http.ask_json(&Call::get(path, what)).await)
}

/// Generates the key of a request that has none. If that fails, the router generates it.
fn choose_key(body: &mut Value) -> Option<Secret> {
    let key = body["key"].as_str().map(Secret::new).or_else(|| api_key::generate().ok())?;
    body["key"] = key.expose().into();
    Some(key)
}

fn keys(list: &Value) -> impl Iterator<Item = &Value> {
    list["keys"].as_array().into_iter().flatten()
}

fn has_key(list: &Value, id: &Value) -> bool {
    keys(list).any(|key| key["key_id"] == *id)
}
