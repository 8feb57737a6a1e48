//! Unsupported requests are refused instead of partly ignored, and connections stay usable after a
//! body that nobody has read.

use http::Method;
use ranch_proto::Shards;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{ADMIN, Router, WILL};

#[tokio::test]
async fn a_request_with_an_unknown_parameter_is_refused() {
    let (router, will) = Router::with_client(WILL).await;
    let at = "notes/todo";
    for (method, target, names) in [
        (Method::GET, "update?phext=foo&c=notes/todo&s=x", "\"phext\""),
        (Method::POST, "insert?coord=1.1.1/1.1.1/1.1.1&p=foo&C=x", "\"C\", \"coord\""),
        (Method::DELETE, "delete?phext=foo", "\"phext\""),
        (Method::PUT, "write/notes/todo?phext=foo", "\"phext\""),
        // The path names the coordinate.
        (Method::POST, "write/notes/todo?c=notes/other", "\"c\""),
        (Method::DELETE, "delete/notes/todo?ph%0Aext=foo", r#""ph\next""#),
        (Method::POST, "batch?atomic=true", "atomic"),
        (Method::GET, "read/notes/todo?phext=foo", "\"phext\""),
        (Method::GET, "list?prefix=notes/", "\"prefix\""),
    ] {
        let answer = will.send(method.clone(), &format!("/api/v2/{target}"), "text").await;
        let text = answer.text();
        assert_eq!(answer.status.as_u16(), 400, "{method} {target}: {text}");
        assert!(text.contains(names) && text.lines().count() == 1, "{method} {target}: {text}");
    }
    assert_eq!(router.shards.state.lock().applied, 0);
    let admin = router.client(ADMIN);
    for (method, target) in [
        (Method::DELETE, "tenants/will?purg=true"),
        (Method::PATCH, "tenants/will?quota_mb=1"),
        (Method::POST, "tenants/add?tenant_id=x"),
        (Method::POST, "tenants/will/keys?role=ro"),
        (Method::POST, "cluster/shards/1/transfer?node=2"),
    ] {
        let answer = admin.send(method, &format!("/api/v2/admin/{target}"), "{}").await;
        assert_eq!(answer.status.as_u16(), 400, "{target}: {}", answer.text());
        assert!(answer.text().contains("unknown parameter"), "{target}: {}", answer.text());
    }
    assert!(router.shards.directory().read().tenants["will"].enabled);

    // Documented parameters, and those that SQ's clients send, are accepted.
    for (method, target) in [
        (Method::GET, format!("update?p=foo&c={at}&s=x")),
        (Method::POST, format!("insert?p=foo&c={at}&s=x&tenant=will&consistency=linearizable")),
        (Method::PUT, format!("write/{at}?p=foo&s=x")),
        (Method::POST, format!("delete?p=foo&c={at}&s=")),
        // SQ's reads ignore unknown parameters.
        (Method::GET, "select?phext=foo&_=1".to_owned()),
        (Method::GET, "toc?colour=red".to_owned()),
        (Method::POST, "where?algo=checksum&limit=1&more=2".to_owned()),
    ] {
        let answer = will.send(method.clone(), &format!("/api/v2/{target}"), "").await;
        assert_eq!(answer.status.as_u16(), 200, "{method} {target}: {}", answer.text());
    }
    admin.post("/api/v2/admin/cluster/shards/1/transfer?to=2", "").await.with_status(200);
}

#[tokio::test]
async fn a_part_of_a_text_or_an_encoded_one_is_refused() {
    let (_router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/update", "the first half, the second").await.is(200, "Updated 26 bytes");
    // As `curl -C 15 -T FILE` resumes an upload.
    let resumed = client.with("content-range", "bytes 15-25/26");
    for path in ["/api/v2/write/1.1.1/1.1.1/1.1.1", "/api/v2/update", "/api/v2/batch"] {
        let method = if path.contains("write") { Method::PUT } else { Method::POST };
        let answer = resumed.send(method.clone(), path, "the second").await;
        assert_eq!(answer.status.as_u16(), 400, "{path}");
        assert!(answer.text().contains("Content-Range"), "{}", answer.text());
        for coding in ["gzip, gzip", "identity, br"] {
            let encoded = client.with("content-encoding", coding);
            let answer = encoded.send(method.clone(), path, "\u{1f}\u{8b}").await;
            assert_eq!(answer.status.as_u16(), 415, "{path} {coding}");
            assert_eq!(answer.header("accept-encoding"), "gzip");
        }
    }
    // Reads reject an encoded body, too.
    client.with("content-encoding", "br").post("/api/v2/delta", "x").await.with_status(415);
    client.get("/api/v2/select").await.is(200, "the first half, the second");
    let plain = client.with("content-encoding", "Identity");
    plain.post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
}

/// Reads one response, and returns its head in lower case.
async fn answer(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    head
}

/// Clients such as Python's `requests` reuse a connection unless the response says that it ends.
#[tokio::test]
async fn a_connection_is_reused_after_an_unread_body_or_announces_its_end() {
    let router = Router::start().await;
    let next = b"GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n";
    for (request, key, status) in [
        ("POST /api/v2/insert", "wrong-key", 401),
        ("POST /api/v2/insert?c=2.2.2", WILL, 400),
        ("POST /api/v2/nothing", WILL, 404),
        ("DELETE /api/v2/delete", WILL, 200),
        ("GET /api/v2/select", WILL, 200),
    ] {
        for (length, chunked) in
            [(1, false), (9_000, false), (60_000, false), (60_000, true), (200_000, false)]
        {
            let what = format!("{request} with {length} bytes, chunked {chunked}");
            let mut stream = TcpStream::connect(router.addr).await.unwrap();
            let framing = if chunked {
                "Transfer-Encoding: chunked".to_owned()
            } else {
                format!("Content-Length: {length}")
            };
            let head = format!(
                "{request} HTTP/1.1\r\nHost: x\r\nAuthorization: {key}\r\n{framing}\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).await.unwrap();
            let mut body = vec![b'x'; length];
            if chunked {
                body.splice(0..0, format!("{length:x}\r\n").into_bytes());
                body.extend_from_slice(b"\r\n0\r\n\r\n");
            }
            stream.write_all(&body).await.unwrap();
            let message = answer(&mut stream).await;
            assert!(message.starts_with(&format!("http/1.1 {status}")), "{what}: {message}");
            let ends = message.contains("connection: close");
            assert_eq!(ends, length > 65_536, "{what}: {message}");
            if ends {
                let mut rest = Vec::new();
                stream.read_to_end(&mut rest).await.unwrap();
                assert_eq!(rest, b"", "{what}");
            } else {
                stream.write_all(next).await.unwrap();
                assert!(answer(&mut stream).await.starts_with("http/1.1 200"), "{what}");
            }
        }
    }
    // A client that waits for `100 Continue` and is refused may not send its body at all.
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    let head = "POST /api/v2/insert HTTP/1.1\r\nHost: x\r\nAuthorization: wrong-key\r\n\
                Expect: 100-continue\r\nContent-Length: 5\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let message = answer(&mut stream).await;
    assert!(
        message.starts_with("http/1.1 401") && message.contains("connection: close"),
        "{message}"
    );
}

#[tokio::test]
async fn one_revision_of_a_list_must_match() {
    let (_router, client) = Router::with_client(WILL).await;
    let path = "/api/v2/write/notes/todo";
    client.post(path, "a").await.is(200, "Updated 1 bytes");
    client.with("if-match", "99, \"1\"").post(path, "b").await.is(200, "Updated 1 bytes");
    let twice = client.with("if-match", "98").with("if-match", "W/\"2\"");
    let once = twice.with("idempotency-key", "k");
    for _ in 0..2 {
        let answer = once.post(path, "c").await;
        answer.is(200, "Updated 1 bytes");
        assert_eq!(answer.header("x-ranch-revision"), "3");
    }
    let text = "the scroll is at revision 3, not the one asked for";
    twice.post(path, "d").await.is(412, text);
    client.get("/api/v2/read/notes/todo").await.is(200, "c");
}
