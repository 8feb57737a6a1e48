//! Requests to the admin API.

use std::time::Duration;

use http::Method;
use ranch_chaos::{Client, Cluster as Status, HarnessError, Response};
use serde_json::{Value, json};

use crate::cluster::{ADMIN_KEY, Host};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub fn client() -> Client {
    Client::new(Host::Router(1).http_addr(), Some(ADMIN_KEY)).with_limit(RESPONSE_TIMEOUT)
}

pub async fn status() -> Result<Status, HarnessError> {
    Status::ask(&mut client()).await
}

/// Sends a request to a path below `admin/`.
pub async fn send(method: Method, path: &str, body: &Value) -> Result<Response, HarnessError> {
    let (target, json) = (format!("/api/v2/admin/{path}"), [("content-type", "application/json")]);
    Ok(client().send(method, &target, &json, body.to_string()).await?)
}

/// Sends a request that may fail during faults. Returns whether it was accepted.
pub async fn attempt(method: Method, path: &str, body: &Value) -> bool {
    send(method, path, body).await.is_ok_and(|response| (200..300).contains(&response.status))
}

/// Adds a tenant and returns its key.
pub async fn add_tenant(id: &str, quota_kb: u32) -> Result<String, HarnessError> {
    let tenant = json!({ "tenant_id": id, "quota_mb": f64::from(quota_kb) / 1024.0 });
    create_key("tenants/add", &tenant).await
}

/// Adds a key that can only read one phext, and returns it.
pub async fn add_scoped_key(tenant: &str, phext: &str) -> Result<String, HarnessError> {
    let key = json!({ "role": "ro", "scope": [{ "p": phext }] });
    create_key(&format!("tenants/{tenant}/keys"), &key).await
}

async fn create_key(path: &str, body: &Value) -> Result<String, HarnessError> {
    let response = send(Method::POST, path, body).await?;
    let created: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let key = created["api_key"].as_str().map(str::to_owned);
    key.ok_or_else(|| HarnessError::UnexpectedResponse {
        asked: path.to_owned(),
        status: response.status,
        body: response.text(),
    })
}
