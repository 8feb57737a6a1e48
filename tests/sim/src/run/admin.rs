//! Requests to the first router, most of them to the admin API.

use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::{Client, Cluster as Status, HarnessError, Response};
use serde_json::{Value, json};

use super::failure::Failure;
pub use crate::cluster::ADMIN_KEY as KEY;
use crate::cluster::Host;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time until a repeated request succeeds, beyond the faults of a run with an operator.
pub const SUCCESS_TIMEOUT: Duration = Duration::from_mins(1);
pub const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest deadline of a request in any run.
const DEADLINE_MAX: Duration = Duration::from_secs(3);
/// A purge continues, the router does not know a new key yet, or a fault is in the way.
pub const TRANSIENT: [u16; 7] = [202, 401, 403, 408, 429, 503, 507];

pub fn client() -> Client {
    Client::new(Host::Router(1).http_addr(), Some(KEY)).with_limit(RESPONSE_TIMEOUT)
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

/// Repeats a request to a path below `/api/v2/` until its status is not transient. It must then be
/// one of `expected`. The write of a tenant takes effect once.
pub async fn insist(
    key: &str,
    method: Method,
    path: &str,
    body: &str,
    expected: &[u16],
) -> Result<Response, Failure> {
    let mut client =
        Client::new(Host::Router(1).http_addr(), Some(key)).with_limit(RESPONSE_TIMEOUT);
    let (target, id) = (format!("/api/v2/{path}"), fastrand::u64(..).to_string());
    let (deadline, is_admin) = (Instant::now() + SUCCESS_TIMEOUT, path.starts_with("admin/"));
    let mut headers = vec![("accept", "application/json")];
    headers.extend((!is_admin && method != Method::GET).then_some(("idempotency-key", &*id)));
    loop {
        let sent = client.send(method.clone(), &target, &headers, body.to_owned()).await;
        let is_late = Instant::now() >= deadline;
        match sent {
            Ok(response) if expected.contains(&response.status) => return Ok(response),
            Ok(response) if is_late || !TRANSIENT.contains(&response.status) => {
                return Err(unexpected(&method, &target, &response));
            }
            Err(error) if is_late => return Err(HarnessError::from(error).into()),
            // Until its deadline, an unanswered request may still undo a later one.
            Err(_) if is_admin => tokio::time::sleep(DEADLINE_MAX).await,
            _ => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

pub fn unexpected(method: &Method, target: &str, response: &Response) -> Failure {
    let (asked, status) = (format!("{method} {target}"), response.status);
    HarnessError::UnexpectedResponse { asked, status, body: response.text() }.into()
}

/// The body of a response; null if it is not JSON.
pub fn json(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

pub async fn get_json(key: &str, path: &str) -> Result<Value, Failure> {
    let response = insist(key, Method::GET, path, "", &[200]).await?;
    serde_json::from_slice(&response.body).map_err(|error| {
        let (asked, body) = (path.to_owned(), format!("{error} in {}", response.text()));
        HarnessError::UnexpectedResponse { asked, status: response.status, body }.into()
    })
}

pub fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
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
    let key = json(&response)["api_key"].as_str().map(str::to_owned);
    key.ok_or_else(|| HarnessError::UnexpectedResponse {
        asked: path.to_owned(),
        status: response.status,
        body: response.text(),
    })
}
