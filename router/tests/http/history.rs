//! Earlier versions of scrolls: listed, read and restored.

use serde_json::json;

use crate::mcp::refusal_of;
use crate::support::{Client, READER, Router, WILL, send, succeed};

/// A router with a scroll that was written, extended and deleted.
async fn edited() -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/write/notes/todo", "hay").await.is(200, "Updated 3 bytes");
    client.post("/api/v2/insert?c=notes/todo", " and oats").await.is(200, "Inserted 9 bytes");
    client.post("/api/v2/write/notes/other", "x").await.is(200, "Updated 1 bytes");
    client.delete("/api/v2/delete/notes/todo").await.is(200, "Removed 12 bytes");
    (router, client)
}

#[tokio::test]
async fn versions_are_listed_newest_first() {
    let (_router, client) = edited().await;
    let version = |revision: u64, op: &str, bytes: u64| {
        let modified = format!("2026-03-01T12:00:00.00{revision}Z");
        json!({ "revision": revision, "op": op, "bytes": bytes, "modified": modified,
            "key_id": "k-01" })
    };
    let first = client.get("/api/v2/history/notes/todo?limit=2").await.json();
    let newest = [version(4, "delete", 0), version(2, "append", 12)];
    assert_eq!(first, json!({ "results": newest, "next": "2" }));
    let rest = client.get("/api/v2/history/notes/todo?limit=2&after=2").await.json();
    assert_eq!(rest, json!({ "results": [version(1, "write", 3)], "next": null }));
    let never = client.get("/api/v2/history/notes/never").await;
    never.is(200, "{\"results\":[],\"next\":null}");
}

#[tokio::test]
async fn a_long_history_comes_in_large_pages() {
    let (_router, client) = Router::with_client(WILL).await;
    let ops = vec![json!({"op": "append", "c": "log", "text": "x"}); 1_000];
    for _ in 0..12 {
        succeed(&client, &format!("POST batch {}", json!({"ops": ops}))).await;
    }
    for (query, revisions, next) in [
        ("limit=99999", 2_001..=12_000, json!("2001")),
        ("after=2001", 1..=2_000, json!(null)),
        ("after=2001&limit=1500", 501..=2_000, json!("501")),
    ] {
        let page = client.get(&format!("/api/v2/history/log?{query}")).await.json();
        let found = page["results"].as_array().unwrap().iter().map(|it| it["revision"].as_u64());
        assert!(found.eq(revisions.rev().map(Some)), "{query}");
        assert_eq!(page["next"], next);
    }
}

#[tokio::test]
async fn a_scroll_is_read_and_restored_as_it_was() {
    let (_router, client) = edited().await;
    for (at, text, revision) in [
        ("1", "hay", "1"),
        ("3", "hay and oats", "2"),
        ("2026-03-01T12:00:00.001Z", "hay", "1"),
        ("2026-03-01T13:00:00.002+01:00", "hay and oats", "2"),
    ] {
        let reply = client.get(&format!("/api/v2/read/notes/todo?at={at}")).await;
        reply.is(200, text);
        assert_eq!(reply.header("x-ranch-revision"), revision, "{at}");
        assert_eq!(reply.header("etag"), format!("\"{revision}\""));
        assert_eq!(reply.header("last-modified"), "Sun, 01 Mar 2026 12:00:00 GMT");
    }
    let restored = client.post("/api/v2/restore/notes/todo?at=2", "").await;
    restored.is(200, "Restored 12 bytes");
    assert_eq!(restored.header("x-ranch-revision"), "5");
    client.get("/api/v2/read/notes/todo").await.is(200, "hay and oats");
    client.with("if-match", "4").post("/api/v2/restore/notes/todo?at=1", "").await.with_status(412);
}

#[tokio::test]
async fn a_restore_is_recognized_in_a_retry_after_its_version_is_gone() {
    let (_router, client) = edited().await;
    let restore = async |key| {
        client.with("idempotency-key", key).post("/api/v2/restore/notes/todo?at=1", "").await
    };
    let first = restore("one").await;
    assert_eq!(client.delete("/api/v2/history/notes/todo").await.status, 200);
    let again = restore("one").await;
    again.is(200, "Restored 3 bytes");
    assert_eq!(again.header("x-ranch-revision"), first.header("x-ranch-revision"));
    assert_eq!(restore("two").await.status, 410);
    client.get("/api/v2/read/notes/todo").await.is(200, "hay");
}

#[tokio::test]
async fn a_large_text_is_restored_whole() {
    let (_router, client) = Router::with_client(WILL).await;
    let text = "0123456789".repeat(300_000);
    client.post("/api/v2/write/a/b", text.clone()).await.is(200, "Updated 3000000 bytes");
    client.post("/api/v2/write/a/b", "short").await.is(200, "Updated 5 bytes");
    assert!(client.get("/api/v2/read/a/b?at=1").await.text() == text);
    client.post("/api/v2/restore/a/b?at=1", "").await.is(200, "Restored 3000000 bytes");
    assert!(client.get("/api/v2/read/a/b").await.text() == text);
}

#[tokio::test]
async fn versions_that_do_not_exist_are_refused_with_the_reason() {
    let (router, client) = edited().await;
    let refused = async |path: &str, status: u16, field: &str, detail: &str| {
        let reply = match path.strip_prefix("restore/") {
            Some(_) => client.post(&format!("/api/v2/{path}"), "").await,
            None => client.get(&format!("/api/v2/{path}")).await,
        };
        let problem = reply.json();
        assert_eq!((reply.status.as_u16(), &problem["field"]), (status, &json!(field)), "{path}");
        assert!(problem["detail"].as_str().unwrap().starts_with(detail), "{path}: {problem}");
    };
    let deleted = "notes/todo had no text at revision 4; `history` lists its versions";
    refused("read/notes/todo?at=4", 404, "at", deleted).await;
    refused("restore/notes/todo?at=4", 404, "at", deleted).await;
    let before = "notes/todo had no text at 2026-01-02T03:04:05.000Z";
    refused("read/notes/todo?at=2026-01-02T03:04:05Z", 404, "at", before).await;
    refused("read/notes/todo?at=soon", 400, "at", "at must be a revision, like 17, or").await;
    refused("restore/notes/todo", 400, "at", "at must be").await;
    refused("read/notes/todo?at=1&phext=x", 400, "query", "unknown parameter \"phext\".").await;
    refused("restore/notes/todo?at=1&c=x", 400, "query", "unknown parameter \"c\"; noth").await;
    refused("history/notes/todo?limit=0", 400, "limit", "limit must be").await;
    refused("history/5", 400, "c", "malformed coordinate").await;
    router.shards.state.lock().dropped_until = 3;
    let dropped = "the history of notes/todo does not reach back to revision 1";
    refused("read/notes/todo?at=1", 410, "at", dropped).await;
    router.client(READER).post("/api/v2/restore/notes/todo?at=3", "").await.with_status(403);
}

#[tokio::test]
async fn endpoints_without_earlier_versions_reject_at() {
    let (_router, client) = edited().await;
    for endpoint in ["checksum", "toc"] {
        let reply = client.get(&format!("/api/v2/{endpoint}?at=2026-03-01T12:00:00Z")).await;
        assert_eq!(reply.status.as_u16(), 400, "{endpoint}");
        assert!(reply.text().contains("json-export and batch"), "{endpoint}: {}", reply.text());
        let blank = client.get(&format!("/api/v2/{endpoint}?at=")).await;
        assert_eq!(blank.status.as_u16(), 200, "{endpoint}");
    }
}

#[tokio::test]
async fn a_scroll_that_was_replaced_by_its_copy_has_the_same_versions_in_pages_of_any_size() {
    let (_router, client) = Router::with_client(WILL).await;
    for (request, body) in [
        ("write/plan", "hay"),
        ("copy?from=plan&to=draft", ""),
        ("insert?c=draft", " and oats"),
        ("move?from=draft&to=plan&overwrite=true", ""),
    ] {
        assert_eq!(client.post(&format!("/api/v2/{request}"), body).await.status, 200, "{request}");
    }
    for limit in 1..=4 {
        let (mut revisions, mut after) = (Vec::new(), Some(String::new()));
        while let Some(query) = after {
            let page =
                client.get(&format!("/api/v2/history/plan?limit={limit}{query}")).await.json();
            let versions = page["results"].as_array().unwrap();
            revisions.extend(versions.iter().map(|version| version["revision"].clone()));
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        assert_eq!(revisions, [4, 1], "pages of {limit}");
    }
}

#[tokio::test]
async fn a_future_revision_is_refused() {
    let (_router, client) = edited().await;
    for request in [
        "GET read/notes/other?at=#",
        "GET select?c=notes/other&at=#",
        "GET files/notes/other?at=#",
        "GET parts/notes/other?at=#",
        "GET list?at=#",
        "GET list?at=#&consistency=stale",
        "GET list?at=#&deleted=true",
        "GET list?at=#&group=3",
        "GET phexts?at=#",
        "GET get?at=#",
        "GET json-export?at=#",
        "GET diff?at=#",
        "GET diff?at=1&until=#",
        r#"POST batch?at=# {"ops":[{"op":"read","c":"notes/other"}]}"#,
        "POST restore/*?recursive=true&dry_run=true&at=#",
        "POST restore/*?recursive=true&at=#&by=k-01",
        "POST restore/*?recursive=true&at=4&until=#",
        "POST restore/notes/other?at=#",
    ] {
        let retrying = client.with("idempotency-key", &request.replace(' ', "-"));
        for (client, revision) in [(&client, 5), (&retrying, 1_799_121_056), (&client, u64::MAX)] {
            let reply = send(client, &request.replace('#', &revision.to_string())).await;
            let said = format!("revision {revision} does not exist yet; the latest is 4. Write a");
            assert!(reply.status == 400 && reply.text().contains(&said), "{request}: {revision}");
        }
        succeed(&client, &request.replace('#', "4")).await;
    }
    let now = client.get(&format!("/api/v2/diff?at={}&limit=0", u64::MAX)).await.json();
    assert_eq!(now["at"], 5);
    for (tool, arguments) in [
        ("read_scroll", json!({"coordinate": "notes/other", "revision": 6})),
        ("restore_scrolls", json!({"pattern": "*", "at": 6})),
        ("restore_scrolls", json!({"pattern": "*", "at": 1, "until": "6"})),
    ] {
        assert!(refusal_of(&client, tool, arguments).await.contains("does not exist yet"));
    }
}

#[tokio::test]
async fn a_restore_to_a_future_time_is_refused() {
    let (_router, client) = edited().await;
    for target in ["notes/other?", "*?recursive=true&"] {
        let reply = send(&client, &format!("POST restore/{target}at=2200-01-01T00:00:00Z")).await;
        assert!(reply.status == 400 && reply.text().contains("in the past"), "{target}");
    }
}

#[tokio::test]
async fn an_empty_phext_or_pattern_destroys_nothing() {
    let (_router, client) = edited().await;
    for request in [
        "DELETE delete/notes/other?p=",
        "DELETE delete/*?recursive=true&p=",
        "DELETE history/notes/todo?p=",
        "PUT write/notes/other?p=",
        "POST touch/notes/other?ttl_s=1&p=",
        "POST restore/notes/todo?at=1&p=",
        "POST restore/*?recursive=true&at=1&p=",
        "POST restore/%20?recursive=true&at=1",
        "POST move?from=notes/&to=old/&p=",
        "POST copy?from=notes/&to=old/&to_p=",
        r#"POST batch?p= {"ops":[{"op":"delete","c":"notes/other"}]}"#,
        r#"POST batch?p=index {"ops":[{"op":"write","p":"","c":"notes/other","text":""}]}"#,
    ] {
        assert_eq!(send(&client, request).await.status, 400, "{request}");
    }
    refusal_of(&client, "restore_scrolls", json!({"pattern": " ", "at": 1})).await;
    client.get("/api/v2/read/notes/other").await.is(200, "x");
    client.get("/api/v2/delete?p=&c=notes/other").await.is(200, "Removed 1 bytes");
}
