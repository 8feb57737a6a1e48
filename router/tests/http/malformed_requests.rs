//! Malformed, ambiguous or oversized requests, byte by byte. The client gets a readable error, and
//! nothing of the request is stored or mistaken for another request.

use ranch_router::Options;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::client::{raw, read_to_end};
use crate::support::{NEVER, Router, WILL};

/// The start of a write without its framing headers.
fn request_head() -> String {
    format!("POST /api/v2/update HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n")
}

#[tokio::test]
async fn ambiguous_framing_is_refused_or_read_in_one_way() {
    let router = Router::start().await;
    let smuggled =
        format!("GET /api/v2/delete HTTP/1.1\r\nHost: x\r\nAuthorization: {WILL}\r\n\r\n");
    let (te, cl) = ("Transfer-Encoding: chunked\r\n", "Content-Length: 3\r\n");
    for (name, framing, body) in [
        ("a length that is no number", "Content-Length: three\r\n", "abc"),
        ("a negative length", "Content-Length: -3\r\n", "abc"),
        ("a signed length", "Content-Length: +3\r\n", "abc"),
        ("a length in hex", "Content-Length: 0x3\r\n", "abc"),
        ("an empty length", "Content-Length:\r\n", "abc"),
        ("two lengths", "Content-Length: 3\r\nContent-Length: 4\r\n", "abcd"),
        ("two lengths in one", "Content-Length: 3, 4\r\n", "abcd"),
        ("a length beyond all numbers", "Content-Length: 99999999999999999999999\r\n", "abc"),
        ("an encoding that is not the last", "Transfer-Encoding: chunked, gzip\r\n", "0\r\n\r\n"),
        ("an unknown encoding", "Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"),
        ("a blank before the colon", "Content-Length : 3\r\n", "abc"),
        ("a folded header", "X-A: b\r\n Content-Length: 3\r\n", "abc"),
        ("a bare line feed in a value", "X-A: b\nc\r\n", ""),
        ("a null in a value", "X-A: b\0c\r\n", ""),
        ("a chunk size that is none", te, "zz\r\nabc\r\n0\r\n\r\n"),
        ("a negative chunk size", te, "-3\r\nabc\r\n0\r\n\r\n"),
        ("a chunk size beyond all numbers", te, "fffffffffffffffff\r\nabc\r\n0\r\n\r\n"),
        ("a chunk that is too long", te, "3\r\nabcdef\r\n0\r\n\r\n"),
    ] {
        let bytes = format!("{}{framing}\r\n{body}{smuggled}", request_head());
        let answer = raw(router.addr, bytes.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{name}: {answer}");
        assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{name}: {answer}");
        assert_eq!(router.shards.state.lock().applied, 0, "{name}");
    }
    // If a request has both kinds of framing, chunked takes precedence and the connection is
    // closed. So bytes that another server may treat as a body are never a request here.
    for framing in [format!("{cl}{te}"), format!("{te}{cl}")] {
        let bytes = format!("{}{framing}\r\n2\r\nok\r\n0\r\n\r\n{smuggled}", request_head());
        let answer = raw(router.addr, bytes.as_bytes()).await;
        assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{answer}");
        assert!(answer.ends_with("Updated 2 bytes"), "{answer}");
    }
    router.client(WILL).get("/api/v2/select").await.is(200, "ok");
    let old = request_head().replace("HTTP/1.1", "HTTP/1.0");
    let answer = raw(router.addr, format!("{old}{te}\r\n2\r\nno\r\n0\r\n\r\n").as_bytes()).await;
    assert!(answer.contains(" 400 Bad Request"), "{answer}");
}

#[tokio::test]
async fn a_body_that_ends_early_stores_nothing() {
    let router = Router::start().await;
    for cut in [
        format!("{}Content-Length: 10\r\n\r\nhalf", request_head()),
        format!("{}Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n", request_head()),
        format!("{}Transfer-Encoding: chunked\r\n\r\n9\r\nhalf", request_head()),
    ] {
        let mut stream = TcpStream::connect(router.addr).await.unwrap();
        stream.write_all(cut.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let answer = read_to_end(&mut stream).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
        assert!(answer.ends_with("the body ended early"), "{answer}");
    }
    assert_eq!(router.shards.state.lock().applied, 0);
}

#[tokio::test]
async fn a_client_that_reads_only_after_sending_gets_its_413() {
    let router = Router::start().await;
    let length = 65 << 20;
    for framing in
        [format!("Content-Length: {length}\r\n"), "Transfer-Encoding: chunked\r\n".into()]
    {
        let chunked = framing.starts_with('T');
        let mut stream = TcpStream::connect(router.addr).await.unwrap();
        stream.write_all(format!("{}{framing}\r\n", request_head()).as_bytes()).await.unwrap();
        let piece = vec![b'x'; 1 << 20];
        for _ in 0..length >> 20 {
            if chunked {
                // 1 MiB in hexadecimal.
                stream.write_all(b"100000\r\n").await.unwrap();
            }
            stream.write_all(&piece).await.unwrap();
            if chunked {
                stream.write_all(b"\r\n").await.unwrap();
            }
        }
        let answer = read_to_end(&mut stream).await;
        assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
        assert!(answer.contains("connection: close"), "{answer}");
        assert!(answer.ends_with("bytes a scroll may have"), "{answer}");
    }
    assert_eq!(router.shards.state.lock().applied, 0);
}

#[tokio::test]
async fn a_client_that_sends_a_huge_head_gets_its_431() {
    let router = Router::start().await;
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    stream.write_all(b"GET /health/live HTTP/1.1\r\n").await.unwrap();
    let line = format!("X-Filler: {}\r\n", "y".repeat(1000));
    for _ in 0..4_000 {
        stream.write_all(line.as_bytes()).await.unwrap();
    }
    let answer = read_to_end(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 431") && answer.ends_with("100 headers"), "{answer}");
}

#[tokio::test]
async fn a_url_is_accepted_up_to_its_limit_and_then_explained() {
    let router = Router::start().await;
    let ask = async |bytes| {
        let url = format!("{:x<bytes$}", "/api/v2/update?s=");
        let head = request_head().replace("/api/v2/update", &url);
        raw(router.addr, format!("{head}Connection: close\r\n\r\n").as_bytes()).await
    };
    let answer = ask(65_534).await;
    assert!(answer.ends_with("Updated 65517 bytes"), "{answer}");
    let answer = ask(65_535).await;
    assert!(answer.starts_with("HTTP/1.1 414") && answer.contains("65,534 bytes"), "{answer}");
    assert!(answer.contains("cache-control: no-store"), "{answer}");
}

#[tokio::test]
async fn no_transfer_coding_is_stored() {
    let (router, client) = Router::with_client(WILL).await;
    let send = async |codings: &str| {
        let codings = codings.replace('\n', "\r\nTransfer-Encoding: ");
        let rest = "Connection: close\r\n\r\n3\r\nhay\r\n0\r\n\r\n";
        let request = format!("{}Transfer-Encoding: {codings}\r\n{rest}", request_head());
        raw(router.addr, request.as_bytes()).await
    };
    for codings in [
        "gzip, chunked",
        "X-GZIP ,\tChunked",
        "deflate;level=1,chunked",
        "gzip\nchunked",
        "gzip,\nidentity\nchunked",
        "chunked, chunked",
        "chunked\nchunked",
        "chunked\ngzip",
    ] {
        let answer = send(codings).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{codings}: {answer}");
        assert_eq!(router.shards.state.lock().applied, 0, "{codings}");
    }
    for codings in ["CHUNKED", ", chunked", "identity, chunked"] {
        let answer = send(codings).await;
        assert!(answer.ends_with("Updated 3 bytes"), "{codings}: {answer}");
    }
    client.get("/api/v2/select").await.is(200, "hay");
}

#[tokio::test]
async fn expect_continue_is_answered_before_the_body() {
    let router = Router::start().await;
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let head = format!("{}Expect: 100-continue\r\nContent-Length: 5\r\n\r\n", request_head());
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut message = [0; 25];
    stream.read_exact(&mut message).await.unwrap();
    assert_eq!(&message, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"hello").await.unwrap();
    let mut answer = String::new();
    while !answer.ends_with("Updated 5 bytes") {
        let mut buffer = [0; 512];
        let read = stream.read(&mut buffer).await.unwrap();
        assert!(read > 0, "{answer}");
        answer.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
    }
    // A body that is too large is refused without `100 Continue`.
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let head =
        format!("{}Expect: 100-continue\r\nContent-Length: 67108865\r\n\r\n", request_head());
    stream.write_all(head.as_bytes()).await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    router.client(WILL).get("/api/v2/select").await.is(200, "hello");
}

#[tokio::test]
async fn a_proxy_that_uses_http_1_0_gets_http_1_0() {
    let (router, client) = Router::with_client(WILL).await;
    for scroll in 1..=10 {
        client.post(&format!("/api/v2/update?c=1.1.1/1.1.1/1.1.{scroll}"), "text").await;
    }
    // As nginx sends requests by default, also for a response of unknown length.
    for (path, end) in [("select", "text"), ("get", "text"), ("json-export", "]")] {
        let head = format!(
            "GET /api/v2/{path} HTTP/1.0\r\nHost: x\r\nConnection: close\r\n\
             Authorization: {WILL}\r\n\r\n"
        );
        let answer = raw(router.addr, head.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.0 200 OK"), "{answer}");
        assert!(!answer.to_lowercase().contains("transfer-encoding"), "{answer}");
        assert!(answer.ends_with(end), "{answer}");
    }
    let head = format!(
        "POST /api/v2/insert HTTP/1.0\r\nHost: x\r\nConnection: close\r\nContent-Length: 5\r\n\
         Authorization: {WILL}\r\n\r\nagain"
    );
    let answer = raw(router.addr, head.as_bytes()).await;
    assert!(answer.ends_with("Inserted 5 bytes"), "{answer}");
    let kept = format!(
        "GET /api/v2/select HTTP/1.0\r\nConnection: keep-alive\r\nAuthorization: {WILL}\r\n\r\n"
    );
    let twice = format!("{kept}{}", kept.replace("keep-alive", "close"));
    let answer = raw(router.addr, twice.as_bytes()).await;
    assert_eq!(answer.matches("HTTP/1.0 200 OK").count(), 2, "{answer}");
}

#[tokio::test]
async fn idle_connections_do_not_block_requests() {
    let options = Options { head_timeout: NEVER, idle_timeout: NEVER, ..Router::options() };
    let router = Router::with(options).await;
    let mut idle = Vec::new();
    for _ in 0..600 {
        idle.push(TcpStream::connect(router.addr).await.unwrap());
    }
    router.client(WILL).post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
    for stream in &mut idle {
        stream.write_all(b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    }
    for stream in &mut idle {
        let mut start = [0; 15];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 200 OK");
    }
}
