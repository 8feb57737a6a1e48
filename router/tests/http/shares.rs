//! R14: a tenant cannot take all connections, streams or memory of a router, and work ends when
//! its client has left.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::Method;
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client as Pool;
use hyper_util::rt::TokioExecutor;
use ranch_proto::Shards as _;
use ranch_proto::schema::{Role, TenantRecord, record::Entity};
use ranch_router::Options;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::mcp::{answer_of, refusal_of};
use crate::support::client::read_to_end;
use crate::support::{ADMIN, ANN, Client, LIMIT, NEVER, Router, WILL};

/// Shorter than the interval of bookmarks, because a failed bookmark would also end a watch.
const SOON: Duration = Duration::from_secs(8);

/// Sends the head of a request of `will`.
async fn request(router: &Router, line: &str, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let head = format!("{line} HTTP/1.1\r\nhost: r\r\nauthorization: {WILL}\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        text.push(tokio::time::timeout(SOON, stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8(text).unwrap()
}

/// Repeats a request of `will` until it has this status.
async fn wait_for_status(router: &Router, path: &str, status: u16) {
    let deadline = Instant::now() + SOON;
    while router.client(WILL).get(path).await.status.as_u16() != status {
        assert!(Instant::now() < deadline, "{path} never had the status {status}");
    }
}

async fn assert_others_are_served(router: &Router) {
    for (key, path) in
        [(ANN, "/api/v2/toc"), (ADMIN, "/api/v2/admin/tenants"), ("", "/health/live")]
    {
        assert_eq!(router.client(key).get(path).await.status.as_u16(), 200, "{path}");
    }
}

#[tokio::test]
async fn one_tenant_does_not_get_all_connections() {
    let router = Router::with(Options { max_connections: 16, ..Router::options() }).await;
    let mut open = Vec::new();
    for _ in 0..20 {
        let mut stream = request(&router, "GET /api/v2/watch", "").await;
        if read_until(&mut stream, "\r\n").await.contains("200") {
            open.push(stream);
        }
    }
    assert_eq!(open.len(), 14);
    assert_others_are_served(&router).await;
}

#[tokio::test]
async fn connections_without_a_key_make_room() {
    let head_timeout = Duration::from_mins(1);
    let router =
        Router::with(Options { max_connections: 4, head_timeout, ..Router::options() }).await;
    let mut known = request(&router, "GET /api/v2/load", "").await;
    read_until(&mut known, "index.phext").await;
    let silent = join_all((0..100).map(|_| TcpStream::connect(router.addr))).await;
    assert!(silent.iter().all(Result::is_ok));
    assert_others_are_served(&router).await;
    known.write_all(b"GET /health/live HTTP/1.1\r\nhost: r\r\n\r\n").await.unwrap();
    read_until(&mut known, "200 OK").await;
}

#[tokio::test]
async fn streams_of_one_connection_count_against_the_memory() {
    let router = Router::with(Options { memory_bytes: 8 << 20, ..Router::options() }).await;
    let client = Client::http2(router.addr, WILL);
    let mut watches = Vec::new();
    for _ in 0..100 {
        watches.push(client.begin(Method::GET, "/api/v2/watch", "").await.unwrap());
    }
    assert_eq!((watches[0].status().as_u16(), watches[99].status().as_u16()), (200, 503));
    assert_others_are_served(&router).await;
    drop(watches);
    wait_for_status(&router, "/api/v2/load", 200).await;
}

#[tokio::test]
async fn the_patterns_of_watches_count_against_the_memory() {
    let router = Router::with(Options { memory_bytes: 8 << 20, ..Router::options() }).await;
    let client = Client::http2(router.addr, WILL);
    let path = format!("/api/v2/watch?in=**/{}x", format!("{}/", "*a".repeat(100)).repeat(5));
    let mut watches = Vec::new();
    for _ in 0..40 {
        watches.push(client.begin(Method::GET, &path, "").await.unwrap());
    }
    assert_eq!((watches[0].status().as_u16(), watches[39].status().as_u16()), (200, 503));
    assert_others_are_served(&router).await;
}

#[tokio::test]
async fn unread_responses_without_a_key_are_limited() {
    let router = Router::with(Options { memory_bytes: 8 << 20, ..Router::options() }).await;
    let client = Pool::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(0)
        .build_http::<String>();
    let mut unread = Vec::new();
    for _ in 0..100 {
        let uri = format!("http://{}/api/v2/load", router.addr).parse().unwrap();
        unread.push(client.get(uri).await.unwrap());
    }
    assert_eq!((unread[0].status().as_u16(), unread[99].status().as_u16()), (401, 503));
    assert_others_are_served(&router).await;
}

#[tokio::test]
async fn a_client_that_has_left_frees_its_connection() {
    let router = Router::with(Options { max_connections: 1, ..Router::options() }).await;
    for query in ["wait=300", ""] {
        let mut watch = loop {
            let watch = request(&router, &format!("GET /api/v2/watch?{query}"), "").await;
            // The previous connection may still have the only slot.
            let mut start = [0; 12];
            let peeked = tokio::time::timeout(Duration::from_millis(300), watch.peek(&mut start));
            if peeked.await.is_err() || start.ends_with(b"200") {
                break watch;
            }
        };
        if query.is_empty() {
            read_until(&mut watch, "}\n\n\r\n").await;
        }
        wait_for_status(&router, "/api/v2/load", 503).await;
        drop(watch);
        wait_for_status(&router, "/api/v2/load", 200).await;
    }
}

#[tokio::test]
async fn a_client_that_only_stops_sending_gets_its_response() {
    let router = Router::start().await;
    let mut poll = request(&router, "GET /api/v2/watch?from=0&wait=300", "").await;
    let mut stream = request(&router, "GET /api/v2/watch?from=0", "").await;
    poll.shutdown().await.unwrap();
    stream.shutdown().await.unwrap();
    // Both have been probed.
    let start = read_until(&mut poll, "H").await;
    read_until(&mut stream, "\r\n:\n\n").await;
    router.client(WILL).post("/api/v2/update", "x").await;
    let response = start + &read_to_end(&mut poll).await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.contains(r#""op":"write""#), "{response}");
    read_until(&mut stream, "event: change").await;
}

#[tokio::test]
async fn memory_is_taken_for_bytes_that_have_arrived() {
    let request_deadline = Duration::from_secs(2);
    let options = Options { memory_bytes: 32 << 20, request_deadline, ..Router::options() };
    let router = Router::with(options).await;
    let text = "x".repeat(2 << 20);
    for key in [WILL, ANN] {
        router.client(key).post("/api/v2/update", text.clone()).await;
    }
    let mut uploads = Vec::new();
    for _ in 0..8 {
        let length = "content-length: 8000000\r\nexpect: 100-continue\r\n";
        let mut upload = request(&router, "POST /api/v2/where", length).await;
        read_until(&mut upload, "Continue").await;
        uploads.push(upload);
    }
    assert_eq!(router.client(WILL).get("/api/v2/select").await.body.len(), text.len());
    uploads[0].write_all(&vec![b'x'; 7_900_000]).await.unwrap();
    wait_for_status(&router, "/api/v2/select", 503).await;
    router.client(WILL).post("/api/v2/update?p=small", "x").await.is(200, "Updated 1 bytes");
    assert_eq!(router.client(ANN).get("/api/v2/select").await.body.len(), text.len());
    drop(uploads);
    wait_for_status(&router, "/api/v2/select", 200).await;
}

#[tokio::test]
async fn uploads_that_exceed_the_memory_together_take_turns() {
    let request_deadline = Duration::from_secs(15);
    let options = Options { memory_bytes: 16 << 20, request_deadline, ..Router::options() };
    let router = Router::with(options).await;
    let client = router.client(WILL);
    let uploads = (0..8).map(|_| client.post("/api/v2/where?algo=checksum", vec![b'x'; 3 << 20]));
    for reply in join_all(uploads).await {
        assert_eq!(reply.status.as_u16(), 200, "{}", reply.text());
    }
}

#[tokio::test]
async fn stalled_downloads_leave_pages_for_others() {
    let request_deadline = Duration::from_secs(1);
    let options = Options { memory_bytes: 64 << 20, request_deadline, ..Router::options() };
    let router = Router::with(options).await;
    router.client(WILL).post("/api/v2/update?c=1.1.1/1.1.1/1.1.900000000", "far").await;
    let mut stalled = Vec::new();
    for _ in 0..8 {
        stalled.push(request(&router, "GET /api/v2/get", "").await);
    }
    let statuses = join_all(stalled.iter_mut().map(|stream| read_until(stream, "\r\n"))).await;
    assert_eq!(statuses.iter().filter(|line| line.contains("200")).count(), 4);
    assert_others_are_served(&router).await;
    drop(stalled);
    wait_for_status(&router, "/api/v2/toc", 200).await;
}

/// A router on which only the tested event can end a wait for memory in time.
async fn router_with_mb(mb: u64) -> Router {
    let (memory_bytes, request_deadline, body_timeout) = (mb << 20, LIMIT, NEVER);
    Router::with(Options { memory_bytes, request_deadline, body_timeout, ..Router::options() })
        .await
}

/// Adds a tenant, and returns its key.
fn add_tenant(router: &Router, number: u32) -> String {
    let (id, key) = (format!("t{number}"), format!("pmb-v1-a{number:039}"));
    let tenant = TenantRecord { id: id.clone(), shard: 1, enabled: true, ..Default::default() };
    router.shards.put(Entity::Tenant(tenant));
    router.shards.add_key(&key, &id, Role::ReadWrite);
    key
}

#[tokio::test]
async fn stalled_readers_of_many_tenants_make_room() {
    for http2 in [false, true] {
        // It has memory for six exports. Like a proxy, the client shares an HTTP/2 connection.
        let router = router_with_mb(64).await;
        let mut builder = Pool::builder(TokioExecutor::new());
        let client = builder.http2_only(http2).http2_initial_stream_window_size(9_000).build_http();
        let get = async |key: &str, path: &str| {
            let request = http::Request::get(format!("http://{}/api/v2/{path}", router.addr));
            let request = request.header("authorization", key).body(String::new()).unwrap();
            client.request(request).await.unwrap()
        };
        let (mut watch, mut stalled) = (get(ANN, "watch").await, Vec::new());
        for key in (0..8).map(|number| add_tenant(&router, number)) {
            router.client(&key).post("/api/v2/update?c=1.1.1/1.1.1/1.1.900000000", "far").await;
            stalled.push(get(&key, "get").await);
        }
        assert!(stalled.iter().all(|export| export.status() == 200));
        assert_others_are_served(&router).await;
        let mut bodies: FuturesUnordered<_> = stalled.into_iter().map(BodyExt::collect).collect();
        assert!(bodies.next().await.unwrap().is_err(), "an export seems complete");
        drop(bodies);
        router.client(ANN).post("/api/v2/update", "hay").await;
        let mut event = Vec::new();
        while !String::from_utf8_lossy(&event).contains("event: change") {
            event.extend(watch.frame().await.unwrap().unwrap().into_data().unwrap());
        }
    }
}

#[tokio::test]
async fn stalled_writers_of_many_tenants_make_room_for_a_large_read() {
    let router = router_with_mb(32).await;
    router.client(ANN).post("/api/v2/update", "x".repeat(5 << 20)).await.with_status(200);
    let mut stalled = Vec::new();
    for key in (0..30).map(|number| add_tenant(&router, number % 10)) {
        let head = format!("host: r\r\nauthorization: {key}\r\ncontent-length: 400000\r\n");
        let start = format!("POST /api/v2/where HTTP/1.1\r\n{head}\r\n{}", "x".repeat(110_000));
        let mut upload = TcpStream::connect(router.addr).await.unwrap();
        upload.write_all(start.as_bytes()).await.unwrap();
        stalled.push(upload);
    }
    assert_others_are_served(&router).await;
    assert_eq!(router.client(ANN).get("/api/v2/select").await.body.len(), 5 << 20);
    let mut answers: FuturesUnordered<_> =
        stalled.iter_mut().map(|it| read_until(it, "\r\n")).collect();
    assert!(answers.next().await.unwrap().contains("408"));
}

#[tokio::test]
async fn large_edits_take_turns_or_name_the_memory_that_they_need() {
    let prepare = async |client: &Client, name: &str, mb: usize| {
        let text = "DRAFT".to_owned() + &"x".repeat((mb << 20) - 10);
        client.send(Method::PUT, &format!("/api/v2/write/{name}"), text).await.with_status(200);
        json!({"coordinate": name, "old_text": "DRAFT", "new_text": "FINAL"})
    };
    let router = router_with_mb(32).await;
    let client = router.client(WILL);
    let edits = join_all(["a.md", "b.md", "c.md", "d.md"].map(|it| prepare(&client, it, 2))).await;
    join_all(edits.into_iter().map(|edit| answer_of(&client, "edit_scroll", edit))).await;
    let refusal = refusal_of(&client, "edit_scroll", prepare(&client, "e.md", 5).await).await;
    assert!(refusal.contains("at least 43 MiB") && !refusal.contains("again"), "{refusal}");
    let router = router_with_mb(43).await;
    let client = router.client(WILL);
    answer_of(&client, "edit_scroll", prepare(&client, "e.md", 5).await).await;
}

#[tokio::test]
async fn limits_on_calls_are_checked_before_a_large_body_has_arrived() {
    let router = Router::start().await;
    router.shards.directory().write().tenants.update("will", |it| it.calls_per_day = Some(0));
    let mut upload = request(&router, "POST /api/v2/update", "content-length: 60000000\r\n").await;
    upload.write_all(&vec![b'x'; 100_000]).await.unwrap();
    assert!(read_until(&mut upload, "\r\n").await.contains("429"));
}

#[tokio::test]
async fn input_that_would_expand_is_rejected_and_errors_are_short() {
    let (_router, client) = Router::with_client(WILL).await;
    let table =
        json!({"jsonrpc": "2.0", "id": 1, "method": "ping", "params": {"t": vec![1; 200_000]}});
    let reply = client.post("/mcp", table.to_string()).await;
    assert!(reply.text().contains("too many JSON values"), "{}", reply.text());
    let commas = "\",".repeat(200_000);
    let text = json!({"jsonrpc": "2.0", "id": 1, "method": "ping", "params": {"t": commas}});
    assert_eq!(client.post("/mcp", text.to_string()).await.status.as_u16(), 200);
    client.post("/api/v2/query", "a/b,".repeat(100_001)).await.with_status(413);
    let long = "ä".repeat(100_000);
    for (path, body) in [
        ("/api/v2/batch", json!({ &long: 1 })),
        ("/mcp", json!({"jsonrpc": "2.0", "id": 1, "method": long})),
    ] {
        let reply = client.post(path, body.to_string()).await;
        assert!(reply.text().contains("ä…ä") && reply.body.len() < 3_000, "{path}");
    }
}
