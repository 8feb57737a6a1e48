//! R16: admin keys, and requests in progress whose keys lose their access.

use std::time::{Duration, SystemTime};

use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use ranch_proto::Shards as _;
use ranch_proto::directory::Freshness;
use ranch_router::Options;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::client::read_to_end;
use crate::support::{ADMIN, ANN, Client, Fault, GONE, Router, WILL};

/// Shorter than every timeout and interval that would end these requests for another reason.
const SOON: Duration = Duration::from_secs(8);
const KEYS: &str = "/api/v2/admin/keys";

async fn revoke_key_of_will(router: &Router) {
    router.client(ADMIN).delete("/api/v2/admin/tenants/will/keys/k-01").await.with_status(200);
}

pub async fn open_idle_mcp_stream(router: &Router, key: &str) -> (Client, Incoming) {
    let (method, version) = ("subscriptions/listen", "2026-07-28");
    let meta = json!({
        "io.modelcontextprotocol/protocolVersion": version,
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let params = json!({"_meta": meta, "notifications": {}});
    let listen = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
    let client = router.client(key).with("mcp-protocol-version", version);
    let client = client.with("mcp-method", method);
    let stream = client.begin(Method::POST, "/mcp", listen.to_string()).await.unwrap();
    assert_eq!(stream.headers()["content-type"], "text/event-stream");
    (client, stream.into_body())
}

/// Waits until the shards have received a call.
async fn wait_for_call(router: &Router) {
    let called = async {
        while router.shards.take_calls().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, called).await.unwrap();
}

#[tokio::test]
async fn admin_keys_are_added_listed_and_revoked() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let made = admin.post(KEYS, r#"{"label":"May"}"#).await.with_status(201);
    let made = made.json();
    assert_eq!((&made["role"], &made["label"]), (&json!("admin"), &json!("May")));
    let new = router.client(made["api_key"].as_str().unwrap());
    new.delete(&format!("{KEYS}/k-ff")).await.is(200, r#"{"key_id":"k-ff","status":"revoked"}"#);
    admin.get(KEYS).await.is(401, "Unauthorized");
    let mut listed = made.clone();
    listed.as_object_mut().unwrap().remove("api_key");
    assert_eq!(new.get(KEYS).await.json(), json!({"keys": [listed]}));
    for (client, method, path, body, status) in [
        (&new, Method::POST, KEYS.to_owned(), json!({"key": ADMIN}), 409),
        (&new, Method::POST, KEYS.to_owned(), json!({"role": "ro"}), 400),
        (&new, Method::DELETE, format!("{KEYS}/k-01"), json!({}), 404),
        (&router.client(WILL), Method::POST, KEYS.to_owned(), json!({}), 403),
    ] {
        let reply = client.send(method, &path, body.to_string()).await;
        assert_eq!(reply.status, status, "{path} {body}: {}", reply.text());
    }
}

#[tokio::test]
async fn public_requests_cannot_use_admin_keys() {
    let router = Router::start().await;
    let public = |key| router.client(key).with("x-ranch-public", "1");
    for path in ["select?tenant=will", "select?%74enant=will", "admin/tenants", "metrics"] {
        let reply = public(ADMIN).get(&format!("/api/v2/{path}")).await;
        assert!(reply.status == 403 && reply.text().contains("not accepted"), "{path}");
    }
    public(WILL).get("/api/v2/select?tenant=will").await.is(200, "");
}

#[tokio::test]
async fn a_long_poll_ends_when_its_tenant_is_disabled() {
    let router = Router::start().await;
    for (key, tenant) in [(WILL, "will"), (ADMIN, "ann")] {
        router.shards.take_calls();
        let client = router.client(key);
        let path = format!("/api/v2/watch?wait=300&tenant={tenant}");
        let disable = async {
            wait_for_call(&router).await;
            router.client(ADMIN).delete(&format!("/api/v2/admin/tenants/{tenant}")).await
        };
        let (polled, _) = tokio::join!(timeout(SOON, client.get(&path)), disable);
        assert_eq!(polled.unwrap().json()["detail"], "Forbidden: this tenant is disabled");
    }
}

#[tokio::test]
async fn an_idle_stream_ends_when_its_key_expires() {
    let router = Router::start().await;
    let at = chrono::DateTime::<chrono::Utc>::from(SystemTime::now() + Duration::from_secs(3));
    let body = json!({"expires_at": at.to_rfc3339()}).to_string();
    let made = router.client(ADMIN).post("/api/v2/admin/tenants/will/keys", body).await.json();
    let client = router.client(made["api_key"].as_str().unwrap());
    let watch = client.begin(Method::GET, "/api/v2/watch", "").await.unwrap();
    assert_eq!(watch.status(), 200);
    timeout(SOON, watch.into_body().collect()).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_idle_mcp_stream_ends_with_its_key_and_other_streams_continue() {
    let router = Router::start().await;
    let (_client, stream) = open_idle_mcp_stream(&router, WILL).await;
    let ann = router.client(ANN);
    let mut other = ann.begin(Method::GET, "/api/v2/watch", "").await.unwrap().into_body();
    revoke_key_of_will(&router).await;
    timeout(SOON, stream.collect()).await.unwrap().unwrap();
    ann.post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
    let mut events = Vec::new();
    while !String::from_utf8_lossy(&events).contains("event: change") {
        let frame = timeout(SOON, other.frame()).await.unwrap().unwrap().unwrap();
        events.extend(frame.into_data().unwrap());
    }
}

#[tokio::test]
async fn an_upload_ends_with_its_key() {
    let router = Router::start().await;
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let head = format!(
        "POST /api/v2/update HTTP/1.1\r\nhost: h\r\nauthorization: {WILL}\r\n\
         expect: 100-continue\r\ncontent-length: 100\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut accepted = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut accepted).await.unwrap();
    assert!(accepted.starts_with(b"HTTP/1.1 100"));
    revoke_key_of_will(&router).await;
    let response = timeout(SOON, read_to_end(&mut stream)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 401"), "{response}");
}

#[tokio::test]
async fn a_download_breaks_off_with_its_key() {
    let router = Router::start().await;
    // More than the flow control of HTTP/2 lets through while the client does not read.
    router.client(WILL).post("/api/v2/update?p=x", "x".repeat(6 << 20)).await.with_status(200);
    let mut downloads = Vec::new();
    for path in ["/api/v2/select?p=x", "/api/v2/get?p=x"] {
        let client = Client::http2(router.addr, WILL);
        let response = client.begin(Method::GET, path, "").await.unwrap();
        assert_eq!(response.status(), 200);
        downloads.push((path, client, response));
    }
    revoke_key_of_will(&router).await;
    for (path, _client, response) in downloads {
        assert!(timeout(SOON, response.into_body().collect()).await.unwrap().is_err(), "{path}");
    }
}

/// R3: no status would be true while the write may still be applied.
#[tokio::test]
async fn a_write_in_flight_gets_no_response() {
    let router = Router::start().await;
    router.learn_leaders().await;
    let client = router.client(WILL);
    // A first write, so that later ones need not read the applied index first.
    client.post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
    router.shards.take_calls();
    router.shards.fail_next(&[Fault::Hang]);
    let revoke = async {
        wait_for_call(&router).await;
        revoke_key_of_will(&router).await;
        router.shards.fail_next(&[Fault::Hang; 8]);
    };
    let (written, ()) = tokio::join!(client.begin(Method::POST, "/api/v2/update", "y"), revoke);
    assert!(written.is_err(), "{written:?}");
}

#[tokio::test]
async fn an_outdated_directory_does_not_decide_about_keys() {
    let request_deadline = Duration::from_millis(500);
    let router = Router::with(Options { request_deadline, ..Router::options() }).await;
    revoke_key_of_will(&router).await;
    let status = async |key, path| router.client(key).get(path).await.status.as_u16();
    for (freshness, for_keys, for_health) in [
        (Freshness::Behind, [503, 503, 503, 503], 503),
        (Freshness::Unconfirmed, [200, 401, 503, 401], 200),
        (Freshness::Current, [200, 401, 401, 401], 200),
    ] {
        router.shards.directory().write().freshness = freshness;
        let keys = [ANN, WILL, "unknown", ""].map(|key| status(key, "/api/v2/status"));
        assert_eq!(futures_util::future::join_all(keys).await, for_keys, "{freshness:?}");
        for path in ["/health/ready", "/health/serving"] {
            assert_eq!(status("", path).await, for_health, "{freshness:?} {path}");
        }
    }
}

/// R23: the client must try another router, instead of giving up.
#[tokio::test]
async fn a_router_that_is_cut_off_refuses_only_revoked_keys() {
    let request_deadline = Duration::from_millis(500);
    let router = Router::with(Options { request_deadline, ..Router::options() }).await;
    revoke_key_of_will(&router).await;
    router.shards.keep_failing(Fault::Unavailable);
    let status = async |key| router.client(key).get("/api/v2/identity").await.status.as_u16();
    let statuses = futures_util::future::join_all([ANN, WILL, "", "new", GONE].map(status)).await;
    assert_eq!(statuses, [200, 401, 401, 503, 503]);
    router.shards.keep_failing(Fault::None);
    assert_eq!([status("new").await, status(GONE).await], [401, 403]);
}
