//! gzip in both directions: what is compressed, and what a bad body changes.

use http::Method;
use ranch_compression::{Encoder, compress, decompress};
use ranch_router::Options;

use crate::support::client::{EventStream, Reply, succeed};
use crate::support::{ADMIN, Router, WILL};

const NOTE: &str = "/api/v2/files/note.md";
/// A public address, as a reverse proxy reports it.
const DISTANT: &str = "192.0.2.1";

fn prose(length: usize) -> Vec<u8> {
    (0..u32::MAX)
        .flat_map(|day| format!("On day {day}, we had hay. ").into_bytes())
        .take(length)
        .collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    compress(bytes).unwrap()
}

fn is_gzip(reply: &Reply) -> bool {
    assert!(reply.status.is_success(), "{}", reply.text());
    reply.header("content-encoding") == "gzip"
}

#[tokio::test]
async fn compressed_responses_have_the_same_contents_and_validators() {
    let (_router, will) = Router::with_client(WILL).await;
    let [near, far] = ["10.0.0.1", DISTANT]
        .map(|address| will.with("accept-encoding", "gzip").with("x-forwarded-for", address));
    for length in [900, 4_000, 5_000, 1_500_000, 9 << 20] {
        let sender = will.with("content-encoding", "gzip");
        let written = sender.send(Method::PUT, NOTE, gzip(&prose(length))).await;
        written.is(200, &format!("Updated {length} bytes"));
        assert_eq!(is_gzip(&near.get(NOTE).await), (5_000..8 << 20).contains(&length));
        for path in [NOTE, "/api/v2/read/note.md", "/api/v2/json-export"] {
            let (plain, packed) = (will.get(path).await, far.get(path).await);
            assert_eq!((is_gzip(&plain), is_gzip(&packed)), (false, plain.body.len() >= 1_024));
            for name in ["etag", "x-ranch-hash", "content-type"] {
                assert_eq!(packed.header(name), plain.header(name), "{name} of {path}");
            }
            assert!(length < 5_000 || plain.header("vary") == "Accept-Encoding");
            if is_gzip(&packed) {
                assert!(packed.body.len() < length / 2, "{path}");
                assert!(decompress(&packed.body, usize::MAX).unwrap() == plain.body, "{path}");
                assert_eq!(packed.header("x-ranch-size"), plain.header("content-length"));
                assert_eq!(packed.header("vary"), "Accept-Encoding");
            }
        }
    }
}

#[tokio::test]
async fn a_client_on_loopback_gets_gzip_only_through_a_proxy_or_a_tunnel() {
    let (router, will) = Router::with_client(WILL).await;
    will.send(Method::PUT, NOTE, prose(50_000)).await.with_status(200);
    let port = router.addr.port();
    for (name, value, is_distant) in [
        ("host", format!("127.0.0.1:{port}"), false),
        ("host", format!("localhost:{port}"), false),
        ("host", format!("[::1]:{port}"), false),
        ("host", format!("localhost:{}", port - 1), true),
        ("host", format!("ranch.example.org:{port}"), true),
        ("forwarded", format!("for={DISTANT}"), true),
        ("via", "1.1 proxy".to_owned(), true),
    ] {
        let client = will.with("accept-encoding", "gzip").with(name, &value);
        let (reply, probe) = (client.get(NOTE).await, client.send(Method::OPTIONS, NOTE, "").await);
        assert_eq!(is_gzip(&reply), is_distant, "{value}");
        for reply in [reply, probe] {
            assert_eq!(reply.header("accept-encoding") == "gzip", is_distant, "{value}");
        }
    }
}

#[tokio::test]
async fn weights_decide_the_coding() {
    let (_router, will) = Router::with_client(WILL).await;
    let will = will.with("x-forwarded-for", DISTANT);
    let accepting = ["GZIP", "br, gzip;q=0.1", "*", "x-gzip", "identity;q=0.5, gzip"];
    let declining = ["", "br", "gzip;q=0", "*, gzip; q=0.0", "identity, gzip;q=0.5", "*;q=0"];
    for accepted in accepting.iter().chain(&declining) {
        let reply = will.with("accept-encoding", accepted).get("/reader.js").await;
        assert_eq!(is_gzip(&reply), accepting.contains(accepted), "{accepted}");
        assert_eq!(reply.header("accept-encoding"), "gzip");
    }
}

#[tokio::test]
async fn ranges_events_media_and_credentials_stay_uncompressed() {
    let router = Router::start().await;
    let [will, admin] = [WILL, ADMIN].map(|key| {
        router.client(key).with("accept-encoding", "gzip").with("x-forwarded-for", DISTANT)
    });
    will.send(Method::PUT, NOTE, prose(50_000)).await.is(200, "Updated 50000 bytes");
    let head = will.send(Method::HEAD, NOTE, "").await;
    assert_eq!((is_gzip(&head), head.header("content-length")), (false, "50000"));
    let rest = will.with("range", "bytes=9-").with("if-range", head.header("etag")).get(NOTE).await;
    assert_eq!(rest.body, prose(50_000)[9..]);
    let known = will.with("if-none-match", head.header("etag")).get(NOTE).await;
    let short = will.with("range", "bytes=0-3").get(NOTE).await;
    for (reply, status) in [(&head, 200), (&rest, 206), (&short, 206), (&known, 304)] {
        assert_eq!((reply.status.as_u16(), reply.header("vary")), (status, "Accept-Encoding"));
    }
    let mut events = EventStream::open(&will, Method::GET, "/api/v2/watch", String::new()).await;
    assert!(events.next(crate::support::LIMIT).await.is_some());

    let noise: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(2 << 20).collect();
    will.send(Method::PUT, NOTE, noise.clone()).await.is(200, "Updated 2097152 bytes");
    assert!(will.get(NOTE).await.body == noise);

    let rules = (0..20).map(|it| serde_json::json!({"in": format!("x{it:060}/")}));
    let request = serde_json::json!({"scope": rules.collect::<Vec<_>>()});
    let key = admin.post("/api/v2/admin/tenants/will/keys", request.to_string()).await;
    assert!(!is_gzip(&key), "a response with a key is compressed");
    assert!(key.body.len() > 1_024 && key.text().contains("pmb-v1-"));
    let keys = admin.get("/api/v2/admin/tenants/will/keys").await;
    assert!(!is_gzip(&keys), "an admin response is compressed");
    assert!(keys.status == 200 && keys.body.len() > 1_024);
}

#[tokio::test]
async fn only_complete_gzip_within_the_limit_is_stored() {
    let router = Router::with(Options { scroll_max_bytes: 1 << 20, ..Router::options() }).await;
    let will = router.client(WILL).with("content-encoding", "gzip");
    let packed = gzip(&prose(1_000));
    will.send(Method::PUT, NOTE, packed.repeat(2)).await.is(200, "Updated 2000 bytes");
    for (size, status) in [("1999", 400), ("2001", 400), ("2000000", 413), ("2000", 200)] {
        let reply = will.with("x-ranch-size", size).send(Method::PUT, NOTE, packed.repeat(2)).await;
        assert_eq!(reply.status, status, "{size}");
    }
    for (body, status) in [
        (Vec::new(), 400),
        (prose(1_000), 400),
        (packed[..packed.len() - 1].to_vec(), 400),
        (Encoder::default().finish().repeat(10_000), 400),
        (gzip(&vec![b'x'; 1 << 20]).repeat(50), 413),
    ] {
        let reply = will.send(Method::PUT, NOTE, body).await;
        assert_eq!(reply.status, status, "{}", reply.text());
        assert_eq!(will.get(NOTE).await.body, prose(1_000).repeat(2));
    }
}

#[tokio::test]
async fn an_upload_keeps_nothing_of_a_body_with_a_wrong_checksum() {
    let (_router, will) = Router::with_client(WILL).await;
    let sender = will.with("content-encoding", "gzip");
    let at = |offset| format!("/api/v2/uploads/note.md?upload=u&size=2000000&offset={offset}");
    let mut damaged = gzip(&prose(1_000_000).to_ascii_uppercase());
    let checksum = damaged.len() - 8;
    damaged[checksum] ^= 1;
    assert_eq!(sender.send(Method::PUT, &at(0), damaged).await.status, 400);
    for offset in [0, 1_000_000] {
        sender.send(Method::PUT, &at(offset), gzip(&prose(1_000_000))).await.with_status(200);
    }
    succeed(&will, "PUT files/note.md?upload=u").await;
    assert!(will.get(NOTE).await.body == prose(1_000_000).repeat(2));
}
