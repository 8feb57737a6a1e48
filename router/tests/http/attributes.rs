//! Times of modification, the flag `executable`, and the hashes of contents.

use serde_json::{Value, json};

use crate::support::{Client, Router, WILL, send, succeed};
use crate::uploads::{hash_of, is_problem};

/// The time and the flag in the JSON of a scroll.
fn attributes(scroll: &Value) -> (Option<i64>, Option<bool>) {
    (scroll["mtime_ms"].as_i64(), scroll["executable"].as_bool())
}

/// Checks that all routes report these attributes for the only scroll below a folder.
async fn has(client: &Client, path: &str, expected: (Option<i64>, Option<bool>)) {
    let (client, folder) = (client.with("accept", "application/json"), &path[..2]);
    let read = format!(r#"{{"op":"read","c":"{path}"}}"#);
    for (request, member) in [
        (format!("GET list/{folder}"), "results"),
        (format!("GET list/{folder}?at=2200-01-01T00:00:00Z"), "results"),
        (format!("GET history/{path}"), "results"),
        (format!("GET watch?from=0&wait=0&in={folder}"), "changes"),
        (format!(r#"POST batch {{"ops":[{read}]}}"#), "results"),
        (format!(r#"POST batch {{"ops":[{read},{{"op":"delete","c":"no/ne"}}]}}"#), "results"),
    ] {
        let scroll = succeed(&client, &request).await.json()[member][0].take();
        assert_eq!(attributes(&scroll), expected, "{request}: {scroll}");
    }
    let download = succeed(&client, &format!("GET files/{path}")).await;
    let mtime_ms = download.header("x-ranch-mtime-ms").parse().ok();
    assert_eq!((mtime_ms, download.header("x-ranch-executable").parse().ok()), expected);
    let toc = json!({"name": "phext_toc", "arguments": {"pattern": folder}});
    let result = crate::mcp::ask(&client, "tools/call", toc).await.json();
    let toc: Value = result["result"]["content"][0]["text"].as_str().unwrap().parse().unwrap();
    assert_eq!(attributes(&toc["results"][0]), expected);
}

#[tokio::test]
async fn a_write_replaces_the_time_and_keeps_the_flag() {
    let (_router, will) = Router::with_client(WILL).await;
    let batch = r#"POST batch {"ops":[{"op":"write","c":"a/b","text":"x","mtime_ms":9}]}"#;
    for (request, expected) in [
        ("PUT write/a/b hay", (None, None)),
        ("PUT write/a/b?mtime_ms=-5&executable=true hay", (Some(-5), Some(true))),
        ("POST insert?c=a/b s", (None, Some(true))),
        (batch, (Some(9), Some(true))),
        ("PUT files/a/b?mtime_ms=0&executable=false oats", (Some(0), None)),
        ("POST restore/a/b?at=2", (Some(-5), Some(true))),
        ("POST restore/a/b?at=1", (None, None)),
        ("POST restore/a/?at=2&recursive=true", (Some(-5), Some(true))),
    ] {
        succeed(&will, request).await;
        has(&will, "a/b", expected).await;
    }
    succeed(&will, "POST copy?from=a/&to=b/").await;
    succeed(&will, "POST move?from=b/&to=c/").await;
    has(&will, "c/b", (Some(-5), Some(true))).await;
}

#[tokio::test]
async fn invalid_attributes_change_nothing() {
    let (_router, will) = Router::with_client(WILL).await;
    let time =
        "mtime_ms must be a whole number of milliseconds since 1970, within the years 1 to 9999";
    for (request, detail) in [
        ("PUT files/a/b?mtime_ms=1.5 x", time),
        ("PUT files/a/b?mtime_ms=1700000000000000 x", time),
        ("PUT files/a/b?executable=yes x", "executable must be true or false"),
        (
            r#"POST batch {"ops":[{"op":"append","c":"a/b","text":"x","executable":true}]}"#,
            "op 0: executable must be omitted, except for write",
        ),
    ] {
        is_problem(&send(&will, request).await, 400, "parameter", detail);
    }
    send(&will, "GET list").await.is(200, "");
    let once = will.with("idempotency-key", "k");
    for (query, status) in [("mtime_ms=1", 200), ("mtime_ms=1", 200), ("mtime_ms=2", 422)] {
        assert_eq!(send(&once, &format!("PUT files/a/b?{query} x")).await.status, status);
    }
}

#[tokio::test]
async fn lists_and_changes_have_the_hashes_of_texts_and_files() {
    let router = Router::start().await;
    let (will, long) =
        (router.client(WILL).with("accept", "application/json"), "hay ".repeat(9_000));
    succeed(&will, "PUT files/a/file?media_type=a/b oats").await;
    succeed(&will, &format!("PUT write/a/log?ttl_s=900 {long}")).await;
    let changes = succeed(&will, "GET watch?from=0&wait=0").await.json()["changes"].take();
    let described = |at: usize| (changes[at]["hash"].clone(), changes[at]["expires"].as_bool());
    assert_eq!(described(0), (json!(hash_of(b"oats")), None));
    assert_eq!(described(1), (json!(hash_of(long.as_bytes())), Some(true)));
    succeed(&will, "POST insert?c=a/log end").await;
    let appended = json!(hash_of(format!("{long}end").as_bytes()));
    for (query, of_log) in [("", Value::Null), ("?hashes=true", appended)] {
        let list = succeed(&will, &format!("GET list{query}")).await.json()["results"].take();
        assert_eq!([&list[0]["hash"], &list[1]["hash"]], [&json!(hash_of(b"oats")), &of_log]);
    }
}
