//! Uploads in several requests, lists of parts, and what else works without copying a large file.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use ranch_proto::schema::Op;
use ranch_proto::{Coordinate, hex, parts};
use ranch_router::Options;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use xxhash_rust::xxh3::xxh3_128;

use crate::old_cluster::store_at_version;
use crate::scopes::add_key;
use crate::support::client::{Reply, raw, read_to_end};
use crate::support::{ADMIN, Client, Fault, READER, Router, Trigger, WILL, send, succeed};

const FILM: &str = "v/film.mp4";
const NO_UPLOAD: &str =
    "there is no such upload: it was committed or abandoned, has expired, or never began";

/// Bytes that are no text, and in which no part repeats.
fn noise(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(7).fill(&mut bytes);
    bytes.into()
}

pub fn hash_of(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}

async fn put(client: &Client, target: &str, body: Bytes) -> Reply {
    client.send(Method::PUT, &format!("/api/v2/{target}"), body).await
}

/// Adds a range of `all` to the upload `u` of a path.
async fn add(client: &Client, path: &str, all: &Bytes, range: Range<usize>) -> Reply {
    let target = format!("uploads/{path}?upload=u&size={}&offset={}", all.len(), range.start);
    put(client, &target, all.slice(range)).await
}

/// Checks the state of an upload in a response.
fn has(reply: &Reply, size: usize, ranges: &[(usize, usize)]) {
    let ranges = ranges.iter().map(|(start, end)| json!({"start": start, "end": end}));
    reply.is(200, &json!({"size": size, "received": ranges.collect::<Value>()}).to_string());
}

/// Checks the status, the type and the message of an error.
pub fn is_problem(reply: &Reply, status: u16, kind: &str, detail: &str) {
    let (problem, kind) = (reply.json(), format!("urn:ranch:error:{kind}"));
    let found = (reply.status.as_u16(), problem["type"].as_str(), problem["detail"].as_str());
    assert_eq!(found, (status, Some(&*kind), Some(detail)));
}

async fn is_stored(client: &Client, path: &str, bytes: &[u8]) {
    let reply = succeed(client, &format!("GET files/{path}")).await;
    assert!(reply.body == bytes, "{path} has other bytes");
    assert_eq!(reply.header("x-ranch-hash"), hash_of(bytes));
}

async fn configure(router: &Router, settings: &str) {
    succeed(&router.client(ADMIN), &format!("PATCH admin/tenants/will?force=true {settings}"))
        .await;
}

#[tokio::test]
async fn ranges_arrive_in_any_order_and_at_any_router() {
    let router = Router::start().await;
    let other = Router::over(router.shards.clone(), Router::options()).await;
    let (will, film, size) = (router.client(WILL), noise(1_500_000), 1_500_000);
    has(&add(&will, FILM, &film, 0..0).await, size, &[]);
    has(&add(&will, FILM, &film, 900_000..size).await, size, &[(900_000, size)]);
    let both = [(0, 300_000), (900_000, size)];
    has(&add(&other.client(WILL), FILM, &film, 0..300_000).await, size, &both);
    has(&send(&will, "GET uploads/v/film.mp4?upload=u").await, size, &both);
    let commit = format!("PUT files/v/film.mp4?upload=u&hash={}", hash_of(&film));
    let lacks = "the upload lacks the bytes from 300000 up to 900000; nothing was changed";
    is_problem(&send(&will, &commit).await, 409, "upload-incomplete", lacks);
    assert_eq!(send(&will, "GET files/v/film.mp4").await.status, 404);
    // Both requests overlap each other, and the bytes that have arrived.
    let (one, two) = (add(&will, FILM, &film, 1..800_000), add(&will, FILM, &film, 400_000..size));
    let replies = tokio::join!(one, two);
    assert_eq!((replies.0.status.as_u16(), replies.1.status.as_u16()), (200, 200));
    let written = send(&other.client(WILL), &commit).await;
    written.is(200, "Updated 1500000 bytes");
    assert_eq!(written.header("x-ranch-media-type"), "video/mp4");
    is_stored(&will, FILM, &film).await;
    is_problem(&send(&will, "GET uploads/v/film.mp4?upload=u").await, 404, "no-upload", NO_UPLOAD);
}

#[tokio::test]
async fn a_file_may_exceed_the_memory_of_the_router_and_is_not_read_back() {
    let (memory_bytes, scroll_max_bytes) = (20 << 20, 1_000);
    let router =
        Router::with(Options { memory_bytes, scroll_max_bytes, ..Router::options() }).await;
    let (will, film) = (router.client(WILL), noise(21 << 20));
    router.learn_leaders().await;
    add(&will, FILM, &film, 0..1 << 20).await;
    has(&add(&will, FILM, &film, 1 << 20..21 << 20).await, 21 << 20, &[(0, 21 << 20)]);
    router.shards.take_calls();
    send(&will, "PUT files/v/film.mp4?upload=u").await.is(200, "Updated 22020096 bytes");
    assert_eq!(router.shards.take_calls().len(), 2, "the state of the upload, and the write");
    is_stored(&will, FILM, &film).await;
}

/// Begins a request with all of `film`, and sends the first bytes.
async fn begin_request(router: &Router, film: &Bytes, sent: usize) -> TcpStream {
    let size = film.len();
    let head = format!(
        "PUT /api/v2/uploads/{FILM}?upload=u&size={size} HTTP/1.1\r\nhost: x\r\n\
         authorization: {WILL}\r\ncontent-length: {size}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(router.addr).await.unwrap();
    stream.write_all(&[head.as_bytes(), &film[..sent]].concat()).await.unwrap();
    stream
}

fn in_complete_parts(film: &Bytes, sent: usize) -> usize {
    sent - parts::cut(film.slice(..sent)).last().unwrap().length as usize
}

#[tokio::test]
async fn complete_parts_survive_a_broken_connection() {
    let router = Router::start().await;
    let (will, film, sent) = (router.client(WILL), noise(2_000_000), 700_000);
    let mut stream = begin_request(&router, &film, sent).await;
    stream.shutdown().await.unwrap();
    assert!(read_to_end(&mut stream).await.contains("the body ended early"));
    let kept = in_complete_parts(&film, sent);
    has(&send(&will, "GET uploads/v/film.mp4?upload=u").await, film.len(), &[(0, kept)]);
    add(&will, FILM, &film, kept..film.len()).await;
    succeed(&will, "PUT files/v/film.mp4?upload=u").await;
    is_stored(&will, FILM, &film).await;
}

#[tokio::test]
async fn a_slow_shard_gets_the_parts_of_a_client_that_has_left() {
    let router = Router::with(patient()).await;
    let (will, film, sent) = (router.client(WILL), noise(2_000_000), 300_000);
    add(&will, FILM, &film, 0..0).await;
    router.shards.fail_at(Trigger::Command, &[Fault::Hang]);
    drop(begin_request(&router, &film, sent).await);
    while !router.shards.script.lock().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    has(&add(&will, FILM, &film, 0..0).await, film.len(), &[(0, in_complete_parts(&film, sent))]);
}

#[tokio::test]
async fn an_upload_begins_although_the_reply_of_its_shard_is_lost() {
    let router = Router::start().await;
    let film = noise(100);
    router.shards.fail_at(Trigger::Command, &[Fault::LostAnswer]);
    has(&add(&router.client(WILL), FILM, &film, 0..100).await, 100, &[(0, 100)]);
}

fn patient() -> Options {
    Options { request_deadline: Duration::from_mins(1), ..Router::options() }
}

/// Sends half of a request, and asks for the state of its upload while the other half follows.
async fn state_during_a_request(options: Options, is_silent: bool) -> Value {
    let router = Router::with(options).await;
    let (will, film) = (router.client(WILL), noise(2_000_000));
    let mut stream = begin_request(&router, &film, 1_000_000).await;
    while !send(&will, "GET uploads/v/film.mp4?upload=u").await.status.is_success() {}
    let rest = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        stream.write_all(if is_silent { &[] } else { &film[1_000_000..] }).await.unwrap();
    };
    tokio::join!(add(&will, FILM, &film, 0..0), rest).0.json()
}

#[tokio::test]
async fn a_request_without_bytes_waits_briefly_for_those_with_bytes() {
    let state = state_during_a_request(patient(), false).await;
    assert_eq!(state["received"], json!([{"start": 0, "end": 2_000_000}]));
    assert_eq!(state_during_a_request(Router::options(), true).await["size"], 2_000_000);
}

#[tokio::test]
async fn the_bytes_decide_between_a_text_and_a_file() {
    let router = Router::with(Options { scroll_max_bytes: 90_000, ..Router::options() }).await;
    let will = router.client(WILL);
    let long = "Grüße\n".repeat(10_000);
    for (name, bytes, media_type) in [
        ("empty.md", Vec::new(), "text/markdown"),
        ("short.md", "ü".into(), ""),
        ("long.md", long.clone().into(), ""),
        ("delimiter.md", format!("{long}\u{17}").into(), "text/markdown"),
        ("cut.md", [long.as_bytes(), b"\xc3"].concat(), "text/markdown"),
        ("larger.md", long.repeat(2).into(), "text/markdown"),
    ] {
        let (path, bytes) = (format!("a/{name}"), Bytes::from(bytes));
        // Some of these positions are within a character.
        let cut = bytes.len().min(bytes.len() / 2 + 3);
        add(&will, &path, &bytes, 0..cut).await;
        add(&will, &path, &bytes, cut..bytes.len()).await;
        let written = succeed(&will, &format!("PUT files/{path}?upload=u")).await;
        assert_eq!(written.header("x-ranch-media-type"), media_type, "{name}");
        is_stored(&will, &path, &bytes).await;
    }
    send(&will, "GET read/a/long.md").await.is(200, &long);
    assert!(succeed(&will, "GET toc").await.text().contains("* a/long.md: Grüße...\n"));
}

#[tokio::test]
async fn a_commit_is_a_write_with_conditions_and_an_idempotency_key() {
    let router = Router::start().await;
    let (will, film) = (router.client(WILL), noise(100_000));
    let commit = "PUT files/v/film.mp4?upload=u&ttl_s=60";
    add(&will, FILM, &film, 0..film.len()).await;
    let changed = "the scroll is at revision 0, not the one asked for";
    is_problem(&send(&will.with("if-match", "7"), commit).await, 412, "changed", changed);
    let once = will.with("idempotency-key", "k");
    router.shards.fail_at(Trigger::Command, &[Fault::LostAnswer]);
    for sends_again in [false, false, true] {
        if sends_again {
            add(&will, FILM, &film, 0..film.len()).await;
        }
        let reply = send(&once, commit).await;
        reply.is(200, "Updated 100000 bytes");
        let headers = ["x-ranch-revision", "x-ranch-media-type"].map(|name| reply.header(name));
        assert_eq!(headers, ["1", "video/mp4"]);
        assert_eq!(send(&will, "GET uploads/v/film.mp4?upload=u").await.status, 404);
    }
    assert_eq!(send(&once, "PUT files/v/film.mp4?upload=other&ttl_s=60").await.status, 422);
    let ended = format!("{NO_UPLOAD}; nothing was changed. Send its bytes again");
    for client in [&will, &will.with("idempotency-key", "new")] {
        is_problem(&send(client, commit).await, 409, "no-upload", &ended);
    }

    add(&will, FILM, &film, 0..film.len()).await;
    let wrong = send(&will, &format!("{commit}&hash={}", hash_of(b"other"))).await;
    let found = hash_of(&film);
    let detail =
        format!("the uploaded bytes have the hash {found}; nothing was changed. Send them again");
    is_problem(&wrong, 422, "upload-hash", &detail);
    is_problem(&send(&will, commit).await, 409, "no-upload", &ended);
}

#[tokio::test]
async fn invalid_requests_name_their_fault_and_begin_no_upload() {
    let (router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/a/old hay").await;
    let name = "upload must be a name of 1 to 128 letters, digits, _ and -";
    let size = "size must be at least offset plus the bytes to add";
    let copy = "PUT uploads/a/b?upload=u&size=9&from=a/old";
    for (request, detail) in [
        ("PUT uploads/a/b?size=3", name),
        ("DELETE uploads/a/b?upload=a.b", name),
        ("PUT uploads/a/b?upload=u", "size must be given: the bytes of the whole contents"),
        ("PUT uploads/a/b?upload=u&size=3&offset=1 hay", size),
        ("PUT uploads/a/b?upload=u&size=3&offset=18446744073709551615 hay", size),
        ("PUT uploads/a/b?upload=u&size=3&length=3", "length must be given with from"),
        (&format!("{copy}&length=3"), "from_revision must be given with from"),
        (&format!("{copy}&from_revision=1&length=3 hay"), "body must be omitted with from"),
        (
            &format!("{copy}&from_revision=1&from_offset=1&length=3"),
            "length must be at most the bytes that the version has after from_offset",
        ),
        (
            "PUT files/a/b?upload=u hay",
            "body must be omitted with upload; send the bytes to uploads/",
        ),
        ("PUT files/a/b?upload=u&s=hay", "s must be omitted with upload"),
        ("PUT files/a/b?hash=00 hay", "hash must be given with upload"),
        (
            "PUT files/a/b?upload=u&hash=00",
            "hash must be the XXH3-128 of the contents, in 32 hexadecimal digits",
        ),
        ("GET parts/a/old?digest=md5", "digest must be blake3 or sha256"),
    ] {
        is_problem(&send(&will, request).await, 400, "parameter", detail);
    }
    assert_eq!(send(&will, &format!("{copy}&from_revision=0&length=3")).await.status, 404);
    assert_eq!(send(&router.client(READER), "PUT uploads/a/b?upload=u&size=3").await.status, 403);
    assert_eq!(send(&will, "GET uploads/a/b?upload=u").await.status, 404);
    succeed(&will, "PUT uploads/a/b?upload=u&size=3").await;
    let other = "the upload with this name has the size 3; abandon it, or use another name";
    is_problem(&send(&will, "PUT uploads/a/b?upload=u&size=4").await, 409, "upload-size", other);
    for _ in 0..2 {
        send(&will, "DELETE uploads/a/b?upload=u").await.is(200, "Abandoned");
    }
    has(&send(&will, "PUT uploads/a/b?upload=u&size=4").await, 4, &[]);
}

#[tokio::test]
async fn limits_apply_before_the_body_is_read() {
    let router = Router::with(Options { file_max_bytes: 70 << 20, ..Router::options() }).await;
    let will = router.client(WILL);
    assert_eq!(succeed(&will, "GET identity").await.json()["file_max_bytes"], 70 << 20);
    configure(&router, r#"{"quota_mb":1}"#).await;
    for (size, status) in [(80 << 20, "413"), (2 << 20, "507")] {
        let head = format!(
            "PUT /api/v2/uploads/a/b?upload=u&size={size} HTTP/1.1\r\nhost: x\r\n\
             authorization: {WILL}\r\ncontent-length: {size}\r\nexpect: 100-continue\r\n\r\n"
        );
        let answer = raw(router.addr, head.as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
    }
    // The scroll that an upload replaces does not count.
    let film = noise(600_000);
    add(&will, FILM, &film, 0..film.len()).await;
    assert_eq!(succeed(&will, "GET usage").await.json()["storage"]["upload_bytes"], 600_000);
    succeed(&will, "PUT files/v/film.mp4?upload=u").await;
    let storage = json!({
        "scrolls": 1, "used_bytes": 600_064, "upload_bytes": 0, "uploads": 0,
        "quota_bytes": 1 << 20,
    });
    let mut usage = succeed(&will, "GET usage").await.json();
    assert!(usage["storage"].as_object_mut().unwrap().remove("history_bytes").is_some());
    assert_eq!(usage["storage"], storage);
    add(&will, FILM, &film, 0..film.len()).await;
    assert_eq!(succeed(&will, "GET usage").await.json()["storage"]["upload_bytes"], 600_000);
    succeed(&will, "PUT files/v/film.mp4?upload=u").await;
}

#[tokio::test]
async fn the_limit_for_files_applies_on_every_route() {
    let router = Router::with(Options { file_max_bytes: 2, ..Router::options() }).await;
    let will = router.client(WILL);
    succeed(&will, "PUT uploads/a/b?upload=u&size=3 hay").await;
    for request in [
        "PUT files/a/b?media_type=a/b hay",
        "PUT files/a/b?media_type=a/b&upload=u",
        r#"POST batch {"ops":[{"op":"write","c":"a/b","base64":"aGF5","media_type":"a/b"}]}"#,
    ] {
        let reply = send(&will, request).await;
        assert!(reply.status == 413 && reply.text().contains("than the 2 bytes"), "{reply:?}");
    }
    send(&will, "PUT files/a/b?upload=u").await.is(200, "Updated 3 bytes");
}

/// The list of parts that contents get when they are cut as a whole.
fn listed(bytes: &Bytes, digest: fn(&[u8]) -> Vec<u8>) -> Value {
    let described =
        |bytes: Bytes| json!({"size": bytes.len(), "digest": hex::encode(&digest(&bytes)[..16])});
    parts::cut(bytes.clone()).map(|part| described(part.bytes)).collect()
}

/// Stores [`FILM`] in the format of release 0.4.0.
async fn store_without_parts(router: &Router, film: Bytes) {
    let op = Op { text: film, media_type: "video/mp4".into(), ..Op::default() };
    store_at_version(router, 5, &Coordinate::parse(FILM).unwrap(), op).await;
}

#[tokio::test]
async fn every_version_has_a_list_of_parts() {
    let router = Router::start().await;
    let (will, film) = (router.client(WILL), noise(1_300_000));
    let blake3 = |bytes: &[u8]| parts::hash(bytes).to_vec();
    let sha256 =
        |bytes: &[u8]| ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().to_vec();
    store_without_parts(&router, film.clone()).await;
    put(&will, "files/v/film.mp4", film.clone()).await;
    succeed(&will, "PUT files/v/film.mp4 hay").await;
    succeed(&will, "PUT files/v/film.mp4").await;
    for (revision, bytes) in [(1, film.clone()), (2, film), (3, "hay".into()), (4, Bytes::new())] {
        let request = format!("GET parts/v/film.mp4?at={revision}");
        let expected =
            json!({"revision": revision, "size": bytes.len(), "parts": listed(&bytes, blake3)});
        assert_eq!(succeed(&will, &request).await.json(), expected);
        let other = succeed(&will, &format!("{request}&digest=sha256")).await.json();
        assert_eq!(other["parts"], listed(&bytes, sha256));
    }
    is_problem(&send(&will, "GET parts/v/none").await, 404, "no-scroll", "no scroll at v/none");
}

#[tokio::test]
async fn ranges_of_a_version_are_copied_by_reference() {
    let router = Router::start().await;
    let (will, old) = (router.client(WILL), noise(4 << 20));
    router.learn_leaders().await;
    put(&will, "files/v/old.mp4?p=other", old.clone()).await;
    let cut = 700_000;
    let new = Bytes::from([&old[..cut], b"a new line\n", &old[cut..]].concat());
    router.shards.take_calls();
    for (offset, range) in [(0, 0..cut), (cut + 11, cut..old.len())] {
        let source = "from=v/old.mp4&from_p=other&from_revision=1";
        let (size, start, length) = (new.len(), range.start, range.len());
        let query = format!("size={size}&offset={offset}&from_offset={start}&length={length}");
        succeed(&will, &format!("PUT uploads/v/film.mp4?upload=u&{source}&{query}")).await;
    }
    let calls = router.shards.take_calls();
    let commands = calls.iter().filter(|call| !call.request_id.is_empty()).count();
    assert_eq!(commands, 5, "the beginning, and for each range its whole parts and its edge");
    has(&add(&will, FILM, &new, cut..cut + 11).await, new.len(), &[(0, new.len())]);
    succeed(&will, "PUT files/v/film.mp4?upload=u").await;
    is_stored(&will, FILM, &new).await;
}

#[tokio::test]
async fn a_key_can_neither_use_nor_detect_the_bytes_of_others() {
    let router = Router::start().await;
    let (will, secret) = (router.client(WILL), noise(300_000));
    let (anna, _) = add_key(&router, json!([{"in": "anna/"}])).await;
    configure(&router, r#"{"quota_mb":0.5}"#).await;
    succeed(&will, "PUT uploads/anna/a?upload=u&size=3 hay").await;
    assert_eq!(send(&anna, "GET uploads/anna/a?upload=u").await.status, 404);
    assert_eq!(send(&anna, "PUT files/anna/a?upload=u").await.status, 409);
    succeed(&anna, "DELETE uploads/anna/a?upload=u").await;
    assert_eq!(send(&will, "PUT files/anna/b?upload=u").await.status, 409);
    succeed(&will, "PUT files/anna/a?upload=u").await;
    // Bytes that the tenant has need as much room as any others.
    put(&will, "files/bob/secret", secret.clone()).await;
    assert_eq!(add(&anna, "anna/guess", &secret, 0..0).await.status, 507);
    assert_eq!(succeed(&anna, "GET usage").await.json()["storage"], Value::Null);
}

#[tokio::test]
async fn a_restore_refers_to_the_parts_of_its_version() {
    let router = Router::start().await;
    let (will, film) = (router.client(WILL), noise(4 << 20));
    router.learn_leaders().await;
    put(&will, "files/v/film.mp4?mtime_ms=5&executable=true", film.clone()).await;
    succeed(&will, "PUT files/v/film.mp4?executable=false hay").await;
    send(&will.with("if-match", "1"), "POST restore/v/film.mp4?at=1").await.with_status(412);
    router.shards.take_calls();
    send(&will, "POST restore/v/film.mp4?at=1").await.is(200, "Restored 4194304 bytes");
    assert_eq!(router.shards.take_calls().len(), 6, "the revision, version, list, and 3 commands");
    is_stored(&will, FILM, &film).await;
    let head = succeed(&will, "HEAD files/v/film.mp4").await;
    assert_eq!((head.header("x-ranch-mtime-ms"), head.header("x-ranch-executable")), ("5", "true"));
    assert_eq!(succeed(&will, "GET usage").await.json()["storage"]["upload_bytes"], 0);
}

#[tokio::test]
async fn a_download_continues_through_a_rename() {
    for keeps_history in [true, false] {
        let router = Router::start().await;
        let (will, film) = (router.client(WILL), noise(7 << 20));
        if !keeps_history {
            configure(&router, r#"{"history_s":0}"#).await;
        }
        put(&will, "files/v/film.mp4", film.clone()).await;
        // The window of a stream holds back most of the file.
        let slow = Client::http2(router.addr, WILL);
        let download = slow.begin(Method::GET, "/api/v2/files/v/film.mp4", "").await.unwrap();
        succeed(&will, "POST move?from=v/&to=w/").await;
        succeed(&will, "POST move?from=w/&to=x/").await;
        router.shards.state.lock().advance_clock(3 * 3_600_000);
        router.shards.expire();
        for path in ["v/film.mp4", "x/film.mp4"].into_iter().filter(|_| keeps_history) {
            let rest =
                send(&will.with("range", "bytes=7000000-"), &format!("GET files/{path}?at=1"))
                    .await;
            assert!(rest.status == 206 && rest.body == film[7_000_000..], "{path}");
        }
        let old = send(&will, "HEAD files/v/film.mp4?at=1").await;
        assert_eq!(old.status, if keeps_history { 200 } else { 410 });
        assert!(download.into_body().collect().await.unwrap().to_bytes() == film);
    }
}

#[tokio::test]
async fn a_deletion_says_if_it_cannot_be_undone() {
    let (router, will) = Router::with_client(WILL).await;
    let mut rest = noise(905_000);
    for (name, bytes) in [("fits", 5_000), ("single", 300_000), ("listed", 400_000)] {
        put(&will, &format!("files/{name}"), rest.split_to(bytes)).await;
    }
    put(&will, "files/stays", rest).await;
    configure(&router, r#"{"quota_mb":0.2}"#).await;
    let batch = r#"POST batch {"ops":[{"op":"delete","c":"listed"}]}"#;
    for (request, undoable) in
        [("DELETE delete/fits", ""), (batch, "false"), ("DELETE delete/single", "false")]
    {
        assert_eq!(succeed(&will, request).await.header("x-ranch-undoable"), undoable, "{request}");
    }
}

#[tokio::test]
async fn a_deleted_folder_is_restored_after_the_history_has_moved_on() {
    let (router, will) = Router::with_client(WILL).await;
    configure(&router, r#"{"quota_mb":0.02}"#).await;
    succeed(&will, "PUT write/notes/a hay").await;
    for member in ["revision", "modified"] {
        let history = succeed(&will, "GET history/notes/a").await.json();
        let moment = history["results"][0][member].to_string().replace('"', "");
        router.shards.state.lock().advance_clock(60_000);
        succeed(&will, "DELETE delete/notes/a").await;
        for turn in 0..10 {
            succeed(&will, &format!("PUT write/state {turn:03000}")).await;
        }
        assert_eq!(send(&will, &format!("GET list?at={moment}")).await.status, 410);
        send(&will, &format!("GET list?deleted=true&at={moment}")).await.is(200, "notes/a\n");
        succeed(&will, &format!("POST restore/notes/?recursive=true&at={moment}")).await;
        send(&will, "GET read/notes/a").await.is(200, "hay");
    }
}

#[tokio::test]
async fn results_say_whether_an_undo_can_work() {
    let router = Router::start().await;
    let (will, film) = (router.client(WILL), noise(600_000));
    configure(&router, r#"{"quota_mb":1}"#).await;
    succeed(&will, "PUT write/v/note hay").await;
    succeed(&will, "PUT write/v/note oats").await;
    put(&will, "files/v/film.mp4", film.clone()).await;
    assert_eq!(succeed(&will, "POST move?from=v/&to=w/").await.json()["undoable"], true);
    assert_eq!(succeed(&will, "GET usage").await.json()["history_complete_from"], 0);

    put(&will, "files/x/other.mp4", film.iter().rev().take(400_000).copied().collect()).await;
    let replacing = "POST move?from=w/note&to=w/film.mp4&overwrite=true";
    assert_eq!(
        succeed(&will, &format!("{replacing}&dry_run=true")).await.json().get("undoable"),
        None
    );
    configure(&router, r#"{"quota_mb":0.5}"#).await;
    let report = succeed(&will, replacing).await.json();
    assert_eq!(report["undoable"], false);
    let undo = format!("POST restore/*?recursive=true&at={}", report["undo_at"]);
    assert_eq!(send(&will, &undo).await.status, 410);
    let usage = succeed(&will, "GET usage").await.json();
    assert!(usage["history_complete_from"].as_u64() > report["undo_at"].as_u64(), "{usage}");
    let history = succeed(&will, "GET history/w/film.mp4").await.json();
    let mut versions = history["results"].as_array().unwrap().iter();
    assert!(versions.all(|it| (it["bytes"] == 600_000) == (it["dropped"] == true)), "{history}");
    send(&will, "GET read/v/note?at=1").await.is(200, "hay");
}

#[tokio::test]
async fn a_large_version_without_parts_is_restored() {
    let router = Router::start().await;
    let (will, film) = (router.client(WILL), noise(1_300_000));
    store_without_parts(&router, film.clone()).await;
    succeed(&will, "DELETE delete/v/?recursive=true").await;
    send(&will, "POST restore/v/film.mp4?at=1").await.is(200, "Restored 1300000 bytes");
    is_stored(&will, FILM, &film).await;
}

#[tokio::test]
async fn a_body_that_differs_from_its_hash_changes_nothing() {
    let (_router, will) = Router::with_client(WILL).await;
    let batch = r#"{"ops":[{"op":"write","c":"a/b","text":"hay"}]}"#;
    let long = "hay ".repeat(300_000);
    for (method, target, body) in [
        (Method::PUT, "write/a/b", "hay"),
        (Method::PUT, "write/a/b", ""),
        (Method::PUT, "files/a/b", &long),
        (Method::POST, "insert?c=a/b", "hay"),
        (Method::POST, "batch", batch),
    ] {
        succeed(&will, "PUT write/a/b old").await;
        let (target, found) = (format!("/api/v2/{target}"), hash_of(body.as_bytes()));
        let damaged = will.with("accept", "application/json").with("x-ranch-hash", &hash_of(b"x"));
        let detail = format!(
            "the body has the hash {found}, which differs from X-Ranch-Hash; nothing was changed. \
             Send it again"
        );
        let reply = damaged.send(method.clone(), &target, body.to_owned()).await;
        is_problem(&reply, 422, "body-hash", &detail);
        is_stored(&will, "a/b", b"old").await;
        let intact = will.with("x-ranch-hash", &found.to_uppercase());
        let reply = intact.send(method, &target, body.to_owned()).await;
        assert_eq!(reply.status, 200, "{target}");
        assert_eq!(reply.header("x-ranch-hash"), hash_of(&reply.body));
    }
}

#[tokio::test]
async fn a_request_with_a_hash_gets_the_hash_of_its_response() {
    let (_router, will) = Router::with_client(WILL).await;
    let batch = r#"{"ops":[{"op":"read","c":"a/b"}]}"#;
    for text in ["hay".to_owned(), "\"hay\"\n".repeat(300_000)] {
        put(&will, "write/a/b", text.clone().into()).await;
        let asking = will.with("x-ranch-hash", &hash_of(b""));
        for request in ["GET read/a/b", "GET files/a/b"] {
            let reply = succeed(&asking, request).await;
            assert_eq!(reply.header("x-ranch-hash"), hash_of(text.as_bytes()));
        }
        let asking = will.with("x-ranch-hash", &hash_of(batch.as_bytes()));
        let reply = asking.post("/api/v2/batch", batch).await;
        assert!(reply.json()["results"][0]["text"] == text);
        assert_eq!(reply.header("x-ranch-hash"), hash_of(&reply.body));
    }
}
