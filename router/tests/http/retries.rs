//! R3: a retry gets its first answer, and a request whose client has left changes nothing.

use std::io::Write as _;
use std::net::Shutdown;

use http::Method;
use ranch_proto::Shards as _;
use ranch_proto::versions::SERVED_MIN;
use serde_json::json;

use crate::support::client::read_to_end;
use crate::support::{ADMIN, Fault, Router, Trigger, WILL, send, succeed};

const TAKE: &str = r#"POST batch {"ops":[{"op":"read","c":"job"},{"op":"delete","c":"job"}]}"#;

#[tokio::test]
async fn a_batch_returns_what_it_has_read_although_a_reply_is_lost() {
    let (router, client) = Router::with_client(WILL).await;
    succeed(&client, "PUT write/job feed").await;
    router.shards.fail_at(Trigger::Command, &[Fault::LostAnswer]);
    assert_eq!(succeed(&client, TAKE).await.json()["results"][0]["text"], "feed");

    succeed(&client, "PUT write/job water").await;
    let worker = client.with("idempotency-key", "1");
    let first = succeed(&worker, TAKE).await.json();
    succeed(&client, "PUT write/job muck").await;
    assert_eq!(succeed(&worker, TAKE).await.json(), first);
    assert_eq!(first["results"][0]["text"], "water");
}

#[tokio::test]
async fn a_batch_in_parts_returns_what_it_has_read_although_a_reply_is_lost() {
    let (router, client) = Router::with_client(WILL).await;
    succeed(&client, "PUT write/job feed").await;
    let write = json!({"op": "write", "c": "job", "text": "x".repeat(600_000)});
    let batch = json!({"ops": [{"op": "read", "c": "job"}, write]});
    router.shards.fail_at(Trigger::Commit, &[Fault::LostAnswer]);
    let reply = client.post("/api/v2/batch", batch.to_string()).await;
    assert_eq!(reply.json()["results"][0]["text"], "feed", "{}", reply.text());
}

#[tokio::test]
async fn each_change_of_an_administrator_repeats_its_first_response() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let requests = [
        r#"POST admin/tenants/add {"tenant_id":"bob"}"#,
        r#"POST admin/tenants/bob/keys {"label":"generated"}"#,
        r#"POST admin/tenants/bob/keys {"key":"a-key-that-bob-has-chosen"}"#,
        "POST admin/keys {}",
        "POST admin/cluster/tokens {}",
        "DELETE admin/tenants/bob",
        "POST admin/tenants/bob/restore",
        "DELETE admin/tenants/bob?purge=true",
    ];
    let send_all = async || {
        let mut responses = Vec::new();
        for (key, request) in requests.iter().enumerate() {
            let reply = send(&admin.with("idempotency-key", &key.to_string()), request).await;
            assert!(reply.status.is_success(), "{request}: {}", reply.text());
            responses.push((reply.status, reply.json()));
        }
        responses
    };
    let first = send_all().await;
    assert_eq!(send_all().await, first, "the tenant is gone");
    assert_eq!(send(&admin, requests[0]).await.status, 201);
    let epoch = router.shards.directory().read().epoch;
    assert_eq!(send_all().await, first, "another tenant has its id");
    assert_eq!(router.shards.directory().read().epoch, epoch);
}

#[tokio::test]
async fn an_idempotency_key_belongs_to_one_request_of_one_administrator() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let keyed = admin.with("idempotency-key", "1");
    let add = |id: &str| format!(r#"POST admin/tenants/add {{"tenant_id":"{id}"}}"#);
    assert_eq!(send(&keyed, &add("will")).await.status, 409, "a refusal does not use the key");
    assert_eq!(send(&keyed, &add("bob")).await.status, 201);
    for other in [&add("eve"), &add("will"), "DELETE admin/tenants/bob"] {
        assert_eq!(send(&keyed, other).await.status, 422, "{other}");
    }
    let created = send(&admin, "POST admin/keys {}").await.json();
    let second = router.client(created["api_key"].as_str().unwrap());
    assert_eq!(send(&second.with("idempotency-key", "1"), &add("bob")).await.status, 409);
    router.set_version(SERVED_MIN - 1);
    let change = r#"PATCH admin/cluster {"balance_tenants":true}"#;
    assert_eq!(send(&keyed, change).await.status, 200, "older nodes would drop the key");
}

/// Sends a request without letting the router run, as if that hung.
fn send_unseen(router: &Router, method: &Method, path: &str, key: &str) -> std::net::TcpStream {
    let mut stream = std::net::TcpStream::connect(router.addr).unwrap();
    let head = format!("{method} /api/v2/{path} HTTP/1.1\r\nhost: a\r\nauthorization: {key}\r\n");
    write!(stream, "{head}content-length: 3\r\n\r\nold").unwrap();
    stream
}

#[tokio::test]
async fn only_a_client_that_still_waits_changes_something() {
    let (router, client) = Router::with_client(WILL).await;
    drop(send_unseen(&router, &Method::PUT, "write/abandoned", WILL));
    drop(send_unseen(&router, &Method::DELETE, "admin/tenants/will", ADMIN));
    let half_closed = send_unseen(&router, &Method::PUT, "write/wanted", WILL);
    half_closed.shutdown(Shutdown::Write).unwrap();
    half_closed.set_nonblocking(true).unwrap();
    let response = read_to_end(&mut half_closed.try_into().unwrap()).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(succeed(&client, "GET read/wanted").await.text(), "old");
    assert_eq!(send(&client, "GET read/abandoned").await.status, 404);
}
