//! Files: downloads and uploads, what other endpoints say about them, and that endpoints for texts
//! never return their bytes.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use serde_json::{Value, json};

use crate::support::client::Reply;
use crate::support::{ADMIN, Client, READER, Router, WILL};

const PNG: &[u8] = b"\x89PNG\r\n\x1a\n\x00\xff secret";

async fn put(client: &Client, path: &str, bytes: &[u8]) -> Reply {
    client.send(Method::PUT, &format!("/api/v2/files/{path}"), bytes.to_vec()).await
}

async fn get(client: &Client, path: &str) -> Reply {
    client.get(&format!("/api/v2/{path}")).await
}

async fn get_json(client: &Client, path: &str) -> Value {
    get(&client.with("accept", "application/json"), path).await.json()
}

async fn post(client: &Client, path: &str, body: impl ToString) -> Reply {
    client.post(&format!("/api/v2/{path}"), body.to_string()).await
}

/// The media type of a file; `None` for a text.
fn stored_type(reply: &Reply) -> Option<&str> {
    reply.headers.get("x-ranch-media-type").map(|value| value.to_str().unwrap())
}

fn noise(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at * 7 + at / 251) as u8).collect()
}

#[tokio::test]
async fn any_bytes_come_back_and_only_valid_texts_become_texts() {
    let (_router, will) = Router::with_client(WILL).await;
    for (path, declared, bytes, expected) in [
        ("a/p.png", "application/x-www-form-urlencoded", PNG, Some("image/png")),
        ("a/p.bin", "", PNG, Some("application/octet-stream")),
        ("a/q.png", "Image/WebP; x=Y", PNG, Some("image/webp; x=Y")),
        ("a/empty.md", "", b"", Some("text/markdown")),
        ("a/break.md", "", b"a\x17b", Some("text/markdown")),
        ("a/mark.md", "image/png", "\u{feff}ä".as_bytes(), None),
        ("a/forced.md?media_type=a/b", "image/png", b"text", Some("a/b")),
    ] {
        let written = put(&will.with("content-type", declared), path, bytes).await;
        written.is(200, &format!("Updated {} bytes", bytes.len()));
        let read = get(&will, &format!("files/{}", path.split('?').next().unwrap())).await;
        assert_eq!((&read.body[..], stored_type(&read)), (bytes, expected), "{path}");
        assert_eq!(stored_type(&written), expected, "{path}");
        assert_eq!(read.header("content-type"), expected.unwrap_or("text/markdown; charset=utf-8"));
    }
    let head = will.send(Method::HEAD, "/api/v2/files/a/p.png", "").await;
    assert_eq!(head.header("content-length"), PNG.len().to_string());
    assert_eq!(get(&will.with("if-none-match", "\"1\""), "files/a/p.png").await.status, 304);
    assert_eq!(get(&will.with("if-match", "\"2\""), "files/a/p.png").await.status, 412);
    // An empty write of a text still deletes, and an append fills an empty note.
    post(&will, "write/a/p.png", "").await.is(200, "Updated 0 bytes");
    assert_eq!(get(&will, "files/a/p.png").await.status, 404);
    post(&will, "insert?c=a/empty.md", "hay").await.is(200, "Inserted 3 bytes");
    get(&will, "read/a/empty.md").await.is(200, "hay");
}

#[tokio::test]
async fn invalid_uploads_change_nothing() {
    let (router, will) = Router::with_client(WILL).await;
    for (client, path, status, message) in [
        (router.client(WILL), "a/p?media_type=png", 400, "like image/png"),
        (router.client(WILL), "a/p?mediatype=image/png", 400, "unknown parameter"),
        (will.with("content-type", "image/png, text/html"), "a/p", 400, "Content-Type"),
        (will.with("content-type", "multipart/form-data; boundary=x"), "a/p", 400, "not in a form"),
        (will.with("content-range", "bytes 0-1/5"), "a/p", 400, "Content-Range"),
        (will.with("if-match", "7"), "a/p", 412, "revision"),
        (router.client(WILL), "1.1.1/1.1.1/1.1.1", 400, "numeric coordinate"),
        (router.client(READER), "a/p", 403, "only read"),
    ] {
        let reply = put(&client, path, PNG).await;
        assert!(reply.status == status && reply.text().contains(message), "{path}: {reply:?}");
    }
    get(&will, "list").await.is(200, "");
}

#[tokio::test]
async fn ranges_are_read_across_parts_and_from_earlier_versions() {
    let router = Router::start().await;
    let (will, bytes) = (router.client(WILL), noise((3 << 20) + 5));
    let length = bytes.len();
    put(&will, "v/film.mp4", &bytes).await;
    assert!(get(&will, "files/v/film.mp4").await.body == bytes);
    put(&will, "v/film.mp4", PNG).await;
    post(&will, "move?from=v/film.mp4&to=v/moved.mp4", "").await;
    let path = "files/v/moved.mp4?at=1";
    let head = will.send(Method::HEAD, &format!("/api/v2/{path}"), "").await;
    assert_eq!(head.header("content-length"), length.to_string());
    for (range, expected) in [
        ("bytes=0-0", 0..1),
        ("bytes=1048570-2097160", 1_048_570..2_097_161),
        ("bytes=2097152-", 2 << 20..length),
        ("bytes=-7", length - 7..length),
        ("bytes=5-99999999999999999999999", 5..length),
    ] {
        let reply = get(&will.with("range", range), path).await;
        let sent = format!("bytes {}-{}/{length}", expected.start, expected.end - 1);
        assert_eq!((reply.status.as_u16(), reply.header("content-range")), (206, &*sent));
        assert!(reply.body == bytes[expected], "{range}");
    }
    let small = |range| will.with("range", range);
    assert_eq!(&get(&small("bytes=1-3"), "files/v/moved.mp4").await.body[..], b"PNG");
    for ignored in [small("bytes=0-1,4-5"), small("bytes=3-1"), small("lines=1-2")] {
        assert_eq!(get(&ignored, "files/v/moved.mp4").await.body, PNG);
    }
    let outdated = small("bytes=1-3").with("if-range", "\"1\"");
    assert_eq!(get(&outdated, "files/v/moved.mp4").await.body, PNG);
    let beyond = get(&small("bytes=17-"), "files/v/moved.mp4").await;
    assert_eq!((beyond.status.as_u16(), beyond.header("content-range")), (416, "bytes */17"));
}

#[tokio::test]
async fn no_download_can_run_as_a_page() {
    let (_router, will) = Router::with_client(WILL).await;
    for (path, query, disposition) in [
        ("w/a.html", "", "attachment; filename*=UTF-8''a.html"),
        ("w/a.svg", "", "attachment; filename*=UTF-8''a.svg"),
        ("w/a.png", "?media_type=text/html", "attachment; filename*=UTF-8''a.png"),
        ("w/%22%C3%A4.png", "", "inline; filename*=UTF-8''%22%C3%A4.png"),
    ] {
        put(&will, &format!("{path}{query}"), b"<script>alert(1)</script>").await;
        let reply = get(&will, &format!("files/{path}")).await;
        assert!(reply.header("content-security-policy").starts_with("sandbox; default-src 'none'"));
        assert_eq!(reply.header("x-content-type-options"), "nosniff");
        assert_eq!(reply.header("content-disposition"), disposition);
    }
}

#[tokio::test]
async fn endpoints_for_texts_refuse_or_omit_files() {
    let (_router, will) = Router::with_client(WILL).await;
    post(&will, "write/1.1.1/1.1.1/1.1.1", "one").await;
    put(&will, "a/p.png", PNG).await;
    put(&will, "a/q.png", b"").await;
    post(&will, "write/a/z", "last").await;
    for path in ["a/p.png", "a/q.png"] {
        let read = json!({"op": "read", "c": path});
        let write = json!({"op": "write", "c": "a/other", "text": "x"});
        for reply in [
            get(&will, &format!("read/{path}")).await,
            get(&will, &format!("read/{path}?at=4")).await,
            get(&will, &format!("select?c={path}")).await,
            get(&will, &format!("select?c={path}&at=4")).await,
            get(&will, &format!("fetch?c={path}")).await,
            post(&will, &format!("insert?c={path}"), "x").await,
            post(&will, "batch", json!({"ops": [read]})).await,
            post(&will, "batch?at=4", json!({"ops": [read]})).await,
            post(&will, "batch", json!({"ops": [write, read]})).await,
        ] {
            assert!(reply.status == 409 && reply.text().contains("is a file"), "{reply:?}");
        }
    }
    for reply in [
        get(&will, "json-export").await,
        get(&will, "json-export?at=4").await,
        get(&will, "toc").await,
        get(&will, "seed").await,
        get(&will, "query?from=a/p.png&to=a/z").await,
        get(&will, "query?set=a/p.png,a/q.png,a/z").await,
        post(&will, "fetch", json!([{"coordinate": "a/p.png"}, {"coordinate": "a/z"}])).await,
    ] {
        let text = reply.text();
        assert!(text.contains("a/z") && !text.contains(".png"), "{text}");
    }
    post(&will, "fetch", json!([{"coordinate": "a/p.png"}])).await.is(200, "[]");
    let whole = get(&will, "get").await;
    assert_eq!((whole.text(), whole.header("x-ranch-omitted")), ("one", "3"));
    let changes = get_json(&will, "watch?from=1&wait=0&texts=true").await;
    let described = |at: usize| {
        let change = &changes["changes"][at];
        (change["media_type"].as_str(), change["text"].as_str())
    };
    let file = (Some("image/png"), None);
    assert_eq!([0, 1, 2].map(described), [file, file, (None, Some("last"))]);
}

#[tokio::test]
async fn batches_write_and_read_files() {
    let router = Router::start().await;
    let (will, large) = (router.client(WILL), BASE64_STANDARD.encode(noise(1_200_001)));
    let ops = json!([
        {"op": "write", "c": "b/large.pdf", "base64": large},
        {"op": "write", "c": "b/empty", "base64": ""},
        {"op": "write", "c": "b/text", "base64": "aGF5"},
        {"op": "write", "c": "b/typed", "base64": "aGF5", "media_type": "a/b"},
        {"op": "read", "c": "b/typed"},
    ]);
    let written = post(&will, "batch", json!({"ops": ops, "files": true})).await.json();
    let typed = json!({"status": 200, "revision": 4, "media_type": "a/b", "base64": "aGF5"});
    assert_eq!(written["results"][4], typed);
    let ops = ["large.pdf", "empty", "text"].map(|c| json!({"op": "read", "c": format!("b/{c}")}));
    let read = post(&will, "batch", json!({"ops": ops, "files": true})).await.json();
    assert!(read["results"][0]["base64"] == large);
    assert_eq!(read["results"][1]["base64"], "");
    assert_eq!(read["results"][2], json!({"status": 200, "revision": 3, "text": "hay"}));
    let without = post(&will, "batch", json!({"ops": ops, "atomic": false})).await.json();
    assert_eq!([0, 1, 2].map(|at| without["results"][at]["status"].clone()), [409, 409, 200]);
    for op in [
        json!({"op": "write", "c": "b/x", "base64": "a"}),
        json!({"op": "write", "c": "b/x", "base64": "aGF5", "text": "hay"}),
        json!({"op": "write", "c": "b/x", "text": "hay", "media_type": "a/b"}),
        json!({"op": "append", "c": "b/x", "base64": "aGF5"}),
    ] {
        assert_eq!(post(&will, "batch", json!({"ops": [op]})).await.status, 400, "{op}");
    }
}

#[tokio::test]
async fn moves_copies_and_restores_keep_bytes_and_types() {
    let router = Router::start().await;
    let (will, large) = (router.client(WILL), noise(70_000));
    let files: [(&str, &[u8]); 3] = [("empty", b""), ("large", &large), ("small", PNG)];
    for (name, bytes) in files {
        put(&will, &format!("a/{name}?media_type=x/{name}&ttl_s=900"), bytes).await;
        post(&will, &format!("touch/a/{name}?ttl_s=0"), "").await.is(200, "Does not expire");
    }
    let expect_files = async |folder: &str| {
        let listed = get_json(&will, &format!("list/{folder}/")).await;
        for (at, (name, bytes)) in files.into_iter().enumerate() {
            let reply = get(&will, &format!("files/{folder}/{name}")).await;
            assert!(reply.body == bytes, "{folder}/{name}");
            assert_eq!(stored_type(&reply).unwrap(), format!("x/{name}"));
            assert_eq!(listed["results"][at]["media_type"], format!("x/{name}"));
        }
    };
    post(&will, "copy?from=a/&to=b/", "").await;
    post(&will, "move?from=b/&to=c/", "").await;
    expect_files("c").await;
    let history = get_json(&will, "history/c/large").await;
    assert_eq!(history["results"][1]["media_type"], "x/large");
    assert_eq!(post(&will, "move?from=a/small&to=1.1.1/1.1.1/1.1.1", "").await.status, 400);
    for is_recursive in [true, false] {
        put(&will, "a/small?media_type=x/other", PNG).await;
        post(&will, "write/a/large", "text").await;
        assert_eq!(stored_type(&will.delete("/api/v2/delete/a/empty").await), Some("x/empty"));
        let diff = get_json(&will, "diff/a/?at=3").await;
        let types = |at: usize| {
            ["before", "after"].map(|it| diff["results"][at][it]["media_type"].as_str())
        };
        assert_eq!(types(1), [Some("x/large"), None]);
        assert_eq!(types(2), [Some("x/small"), Some("x/other")]);
        if is_recursive {
            post(&will, "restore/a/?at=3&recursive=true", "").await;
        } else {
            for (name, _) in files {
                post(&will, &format!("restore/a/{name}?at=3"), "").await;
            }
        }
        expect_files("a").await;
    }
    let archive = router.client(ADMIN).get("/api/v2/admin/tenants/will/archive").await;
    let line = format!(r#""media_type":"x/large","base64":"{}"}}"#, BASE64_STANDARD.encode(&large));
    assert!(String::from_utf8_lossy(&archive.body).contains(&line));
}

#[tokio::test]
async fn an_idempotency_key_covers_the_media_type() {
    let router = Router::start().await;
    let will = router.client(WILL).with("idempotency-key", "k");
    for (media_type, status) in [("a/b", 200), ("a/b", 200), ("a/c", 422)] {
        assert_eq!(put(&will, &format!("a/p?media_type={media_type}"), PNG).await.status, status);
    }
}

#[tokio::test]
async fn a_search_finds_names_and_never_bytes() {
    let (_router, will) = Router::with_client(WILL).await;
    put(&will, "album/brown%20horse.png", PNG).await;
    // The second round has a tenant that is large enough for an index.
    for large in [&b"secret \xff"[..], &b"secret \xff ".repeat(200_000)] {
        put(&will, "album/large.pdf", large).await;
        for mode in ["q", "titles=true&q", "match=any&q", "match=auto&q", "re"] {
            let found = get_json(&will, &format!("search?{mode}=horse")).await;
            let [hit] = &found["results"].as_array().unwrap()[..] else { panic!("{found}") };
            assert_eq!(hit["media_type"], "image/png");
            assert_eq!(hit["parts"], json!(["brown ", "horse", ".png"]), "{mode}");
            let found = get_json(&will, &format!("search?{mode}=secret")).await;
            assert_eq!(found["results"], json!([]), "{mode}");
        }
    }
}

#[tokio::test]
async fn agents_see_pictures() {
    let (_router, will) = Router::with_client(WILL).await;
    put(&will, "a/p.png", PNG).await;
    put(&will, "a/p.pdf", PNG).await;
    let ask = async |method, params| crate::mcp::ask(&will, method, params).await.json();
    let tool = async |name: &str, arguments: Value| {
        ask("tools/call", json!({"name": name, "arguments": arguments})).await["result"].take()
    };
    let picture =
        json!({"type": "image", "mimeType": "image/png", "data": BASE64_STANDARD.encode(PNG)});
    for revision in [None, Some(1)] {
        let read =
            tool("read_scroll", json!({"coordinate": "a/p.png", "revision": revision})).await;
        assert_eq!(read["content"][1], picture);
    }
    let other = tool("read_scroll", json!({"coordinate": "a/p.pdf"})).await.to_string();
    assert!(other.contains("application/pdf") && !other.contains("secret"), "{other}");
    let resource = ask("resources/read", json!({"uri": "ranch://index/a/p.pdf"})).await;
    assert_eq!(resource["result"]["contents"][0]["blob"], picture["data"]);
    for (name, arguments) in [
        ("write_scroll", json!({"coordinate": "a/p.png", "text": "x"})),
        ("append_scroll", json!({"coordinate": "a/p.png", "text": "x"})),
        ("edit_scroll", json!({"coordinate": "a/p.png", "old_text": "PNG", "new_text": "x"})),
    ] {
        let refused = tool(name, arguments).await;
        assert!(refused["isError"] == true && refused.to_string().contains("is a file"));
    }
    assert_eq!(get(&will, "files/a/p.png").await.body, PNG);
    let chosen = json!({"coordinate": "a/p.png", "text": "x", "if_revision": 1});
    assert_eq!(tool("write_scroll", chosen).await["isError"], false);

    // A repeat gets its first answer, even if a file has replaced the text.
    let keyed = will.with("idempotency-key", "k");
    let write =
        json!({"name": "write_scroll", "arguments": {"coordinate": "a/p.png", "text": "y"}});
    let first = crate::mcp::ask(&keyed, "tools/call", write.clone()).await.json();
    assert_eq!(first["result"]["isError"], false);
    put(&will, "a/p.png", PNG).await;
    assert_eq!(crate::mcp::ask(&keyed, "tools/call", write).await.json(), first);
    assert_eq!(get(&will, "files/a/p.png").await.body, PNG);
}
