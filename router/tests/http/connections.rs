//! Protocols, limits, slow and misbehaving clients, shutdown.

use std::time::{Duration, Instant};

use http::Method;
use ranch_router::Options;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::client::{Client, EventStream, raw, read_to_end};
use crate::support::{Fault, LIMIT, NEVER, Router, TINY, WILL};

#[tokio::test]
async fn http_1_0_1_1_and_2() {
    let router = Router::start().await;
    let request = |version: &str| {
        format!("GET /api/v2/update?s=hi {version}\r\nHost: x\r\nAuthorization: {WILL}\r\n")
    };
    let answer = raw(router.addr, format!("{}\r\n", request("HTTP/1.0")).as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.0 200 OK"), "{answer}");
    assert!(answer.ends_with("Updated 2 bytes"), "{answer}");
    // Two pipelined requests are answered in order.
    let first = format!("{}\r\n", request("HTTP/1.1"));
    let second =
        first.replace("update?s=hi", "select").replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n");
    let answer = raw(router.addr, format!("{first}{second}").as_bytes()).await;
    assert_eq!(answer.matches("HTTP/1.1 200 OK").count(), 2, "{answer}");
    assert!(answer.ends_with("hi"), "{answer}");
    let client = Client::http2(router.addr, WILL);
    client.get("/api/v2/select").await.is(200, "hi");
    let writes = (0..50).map(|n| {
        let client = &client;
        async move { client.get(&format!("/api/v2/update?c=1.1.1/1.1.1/2.1.{}&s=x", n + 1)).await }
    });
    for reply in futures_util::future::join_all(writes).await {
        reply.is(200, "Updated 1 bytes");
    }
}

#[tokio::test]
async fn head_is_get_without_a_body() {
    let (_router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/update", "twelve bytes").await.is(200, "Updated 12 bytes");
    for path in ["/api/v2/select", "/api/v2/read/1.1.1/1.1.1/1.1.1"] {
        let head = client.send(Method::HEAD, path, "").await;
        head.is(200, "");
        assert_eq!(head.header("content-length"), "12", "{path}");
    }
    for endpoint in ["version", "load", "select", "toc", "get", "checksum"] {
        let path = format!("/api/v2/{endpoint}");
        let (get, head) = (client.get(&path).await, client.send(Method::HEAD, &path, "").await);
        head.is(200, "");
        assert_eq!(head.header("content-type"), get.header("content-type"), "{path}");
    }
    client.send(Method::HEAD, "/api/v2/delete", "").await.with_status(405);
    client.get("/api/v2/select").await.is(200, "twelve bytes");
}

#[tokio::test]
async fn a_scroll_over_the_limit_is_refused_before_it_is_read() {
    let router = Router::with(Options { scroll_max_bytes: 100, ..Router::options() }).await;
    let client = router.client(WILL);
    let text = "the scroll is larger than the 100 bytes a scroll may have";
    client.post("/api/v2/update", "x".repeat(100)).await.is(200, "Updated 100 bytes");
    client.post("/api/v2/update", "x".repeat(101)).await.is(413, text);
    client.get(&format!("/api/v2/update?s={}", "x".repeat(101))).await.is(413, text);
    // The router does not wait for an announced body that is too large.
    let head = format!(
        "POST /api/v2/update HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n\
         Content-Length: 99999999999\r\n\r\n"
    );
    let answer = raw(router.addr, head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    // A chunked body is read no further than the limit.
    let mut chunked = format!(
        "POST /api/v2/update HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n\
         Transfer-Encoding: chunked\r\n\r\n"
    );
    for _ in 0..3 {
        chunked.push_str("32\r\n");
        chunked.push_str(&"x".repeat(0x32));
        chunked.push_str("\r\n");
    }
    let answer = raw(router.addr, chunked.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    client.get("/api/v2/select").await.is(200, &"x".repeat(100));
}

#[tokio::test]
async fn a_body_whose_stream_is_reset_changes_nothing() {
    let (router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/update", "whole").await.is(200, "Updated 5 bytes");
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream][..], payload].concat()
    };
    // HPACK: POST, http, the path, and the authorization.
    let key = format!("Bearer {WILL}");
    let head = [&b"\x83\x86\x04\x0e/api/v2/update\x57"[..], &[key.len() as u8], key.as_bytes()];
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let (settings, headers) = (frame(4, 0, 0, b""), frame(1, 4, 1, &head.concat()));
    let (data, reset_with_no_error) = (frame(0, 0, 1, b"half"), frame(3, 0, 1, &[0; 4]));
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    for bytes in [[preface, settings, headers, data].concat(), reset_with_no_error] {
        stream.write_all(&bytes).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    client.get("/api/v2/select").await.is(200, "whole");
}

#[tokio::test]
async fn heads_that_are_too_large_or_broken_are_refused() {
    let router = Router::start().await;
    let many = (0..200).map(|n| format!("X-{n}: y\r\n")).collect::<Vec<_>>().concat();
    let head = format!("GET /health/live HTTP/1.1\r\nHost: x\r\n{many}\r\n");
    let answer = raw(router.addr, head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 431"), "{answer}");
    for broken in [
        "nonsense\r\n\r\n",
        "GET /health/live HTTP/1.1\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\nabcde",
        "POST /api/v2/update HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n",
    ] {
        let answer = raw(router.addr, broken.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{broken}: {answer}");
    }
    router.client(WILL).get("/api/v2/select").await.is(200, "");
}

fn short_timeouts() -> Options {
    Options {
        head_timeout: Duration::from_millis(200),
        body_timeout: Duration::from_millis(200),
        idle_timeout: Duration::from_millis(600),
        ..Router::options()
    }
}

#[tokio::test]
async fn slow_clients_are_cut_off() {
    let router = Router::with(short_timeouts()).await;
    // Half a head.
    let answer = raw(router.addr, b"GET /health/live HTTP/1.1\r\nHost: x\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 408 Request Timeout"), "{answer}");
    assert!(answer.contains("access-control-allow-origin: *"), "{answer}");
    assert!(answer.contains("cache-control: no-store"), "{answer}");
    // Half an HTTP/2 preface, and nothing at all.
    assert!(raw(router.addr, b"PRI * HT").await.len() < 300);
    assert_eq!(raw(router.addr, b"").await, "");
    // Half a body.
    let head = format!(
        "POST /api/v2/update HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n\
         Content-Length: 10\r\n\r\nhalf"
    );
    let answer = raw(router.addr, head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    assert!(answer.ends_with("the body arrived too slowly"), "{answer}");
}

#[tokio::test]
async fn an_unused_connection_ends_quietly_and_later_than_a_slow_head() {
    let router = Router::with(short_timeouts()).await;
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let started = Instant::now();
    stream.write_all(b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert!(answer.ends_with("{\"status\":\"ok\"}"), "{answer}");
    assert!(started.elapsed() >= Duration::from_millis(550), "{:?}", started.elapsed());
    // The second head on a connection has a deadline of its own.
    let answer =
        raw(router.addr, b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\nGET /health/live HTT");
    let answer = answer.await;
    assert!(answer.contains("{\"status\":\"ok\"}"), "{answer}");
}

#[tokio::test]
async fn a_slow_shard_is_not_a_slow_client() {
    let router = Router::with(short_timeouts()).await;
    router.shards.fail_next(&[Fault::Hang]);
    router.client(WILL).post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
}

#[tokio::test]
async fn too_many_connections_are_told_to_come_back() {
    let router = Router::with(Options { max_connections: 1, ..Router::options() }).await;
    let first = router.client(WILL);
    first.get("/api/v2/select").await.is(200, "");
    let second = router.client(WILL).get("/api/v2/select").await;
    second.is(503, "too many connections; try again in a moment");
    assert_eq!(second.header("retry-after"), "1");
    assert_eq!(second.header("access-control-allow-origin"), "*");
    first.get("/api/v2/select").await.is(200, "");
    drop(first);
    let deadline = Instant::now() + LIMIT;
    while router.client(WILL).get("/api/v2/select").await.status.as_u16() != 200 {
        assert!(Instant::now() < deadline, "a slot becomes free");
    }
}

/// Repeats a read on new connections until the router admits one. Returns its client.
async fn admitted(router: &Router, key: &str) -> Client {
    let deadline = Instant::now() + LIMIT;
    loop {
        let client = router.client(key);
        if client.get("/api/v2/select").await.status == 200 {
            return client;
        }
        assert!(Instant::now() < deadline, "idle connections lock another tenant out");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn router_for_one_connection() -> Router {
    Router::with(Options { max_connections: 1, idle_timeout: NEVER, ..Router::options() }).await
}

#[tokio::test]
async fn an_idle_connection_makes_room_for_a_tenant_with_fewer() {
    let (router, started) = (router_for_one_connection().await, Instant::now());
    let mut idle = TcpStream::connect(router.addr).await.unwrap();
    let request =
        format!("GET /api/v2/select HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n\r\n");
    idle.write_all(request.as_bytes()).await.unwrap();
    idle.peek(&mut [0]).await.unwrap();
    admitted(&router, TINY).await;
    assert!(started.elapsed() >= Duration::from_secs(3), "{:?}", started.elapsed());
    let received = read_to_end(&mut idle).await;
    assert!(received.starts_with("HTTP/1.1 200") && received.ends_with("\r\n\r\n"), "{received}");
}

#[tokio::test]
async fn an_idle_http_2_connection_gets_goaway_first() {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;

    async fn wait_for_frame(stream: &mut TcpStream, kind: u8) {
        let mut head = [u8::MAX; 9];
        while head[3] != kind {
            stream.read_exact(&mut head).await.unwrap();
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
        }
    }

    let router = router_for_one_connection().await;
    let mut fields = Vec::new();
    let pseudo = [(":method", "GET"), (":scheme", "http"), (":path", "/api/v2/select")];
    for (name, value) in [&pseudo[..], &[(":authority", "x"), ("authorization", WILL)]].concat() {
        let [name, value] = [name, value].map(|it| [&[it.len() as u8], it.as_bytes()].concat());
        fields.extend([vec![0], name, value].concat());
    }
    let mut request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    request.extend([0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]);
    // The flags end the stream and its headers.
    request.extend([0, 0, fields.len() as u8, HEADERS, 0b101, 0, 0, 0, 1]);
    let mut idle = TcpStream::connect(router.addr).await.unwrap();
    idle.write_all(&[request, fields].concat()).await.unwrap();
    wait_for_frame(&mut idle, HEADERS).await;
    admitted(&router, TINY).await;
    tokio::time::timeout(LIMIT, wait_for_frame(&mut idle, GOAWAY)).await.unwrap();
}

#[tokio::test]
async fn a_watch_or_a_begun_request_keeps_its_connection() {
    let (watched, begun) = (router_for_one_connection().await, router_for_one_connection().await);
    let client = watched.client(WILL).with("accept", "text/event-stream");
    let _watch = EventStream::open(&client, Method::GET, "/api/v2/watch", String::new()).await;
    let mut slow = TcpStream::connect(begun.addr).await.unwrap();
    let head = format!("GET /api/v2/select HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n");
    slow.write_all(format!("{head}\r\n").as_bytes()).await.unwrap();
    slow.peek(&mut [0]).await.unwrap();
    slow.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    for router in [&watched, &begun] {
        router.client(TINY).get("/api/v2/select").await.says(503, "too many connections");
    }
}

#[tokio::test]
async fn stopping_lets_running_requests_finish() {
    // The router closes the idle connection first, so TIME_WAIT keeps its port from other tests.
    let (mut router, idle) = Router::with_client(WILL).await;
    idle.get("/api/v2/select").await.is(200, "");
    router.shards.take_calls();
    router.shards.fail_next(&[Fault::Hang]);
    let client = router.client(WILL);
    let write = tokio::spawn(async move { client.post("/api/v2/insert", "late").await });
    while router.shards.calls.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    router.ask_to_stop();
    let (shards, addr) = (router.shards.clone(), router.addr);
    router.stop().await;
    write.await.unwrap().is(200, "Inserted 4 bytes");
    assert_eq!(shards.state.lock().applied, 1);
    assert!(TcpStream::connect(addr).await.is_err(), "nobody listens any more");
}

#[tokio::test]
async fn stopping_takes_a_bounded_time() {
    let options = Options {
        drain_timeout: Duration::from_millis(100),
        request_deadline: NEVER,
        ..Router::options()
    };
    let router = Router::with(options).await;
    *router.shards.leader.lock() = None;
    let client = router.client(WILL);
    let write =
        tokio::spawn(async move { client.try_send(Method::POST, "/api/v2/insert", "never").await });
    while router.shards.calls.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    tokio::time::timeout(LIMIT, router.stop()).await.unwrap();
    assert!(write.await.unwrap().is_err());
}
