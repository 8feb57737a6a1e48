//! `ttl_s`, `touch`, and the time left in responses.

use serde_json::json;

use crate::support::client::Reply;
use crate::support::{READER, Router, WILL};

const DAY: u64 = 86_400;

/// The days until a scroll expires, so that the speed of the test does not matter.
fn days(seconds: Option<u64>) -> Option<u64> {
    seconds.map(|seconds| seconds.div_ceil(DAY))
}

fn days_left(reply: &Reply) -> Option<u64> {
    assert_eq!(reply.status, 200, "{}", reply.text());
    days(reply.headers.get("x-ranch-ttl").map(|value| value.to_str().unwrap().parse().unwrap()))
}

#[tokio::test]
async fn every_write_sets_keeps_or_removes_the_expiry() {
    let (_router, client) = Router::with_client(WILL).await;
    for (target, expected) in [
        ("write/a?ttl_s=86400", Some(1)),
        ("insert?c=a", Some(1)),
        ("insert?c=a&ttl_s=172800", Some(2)),
        ("update?c=a&keep_ttl=true", Some(2)),
        ("update?c=a", None),
        ("restore/a?at=1&ttl_s=259200", Some(3)),
        ("touch/a?ttl_s=0", None),
        ("touch/a?ttl_s=315360000", Some(3_650)),
    ] {
        let written = client.post(&format!("/api/v2/{target}"), "hay").await;
        assert_eq!(days_left(&written), expected, "{target}");
        for read in ["/api/v2/read/a", "/api/v2/select?c=a", "/api/v2/read/a?consistency=stale"] {
            assert_eq!(days_left(&client.get(read).await), expected, "{target}, {read}");
        }
        let list = client.with("accept", "application/json").get("/api/v2/list").await.json();
        assert_eq!(days(list["results"][0]["ttl_s"].as_u64()), expected, "{target}");
        let line = client.get("/api/v2/list?long=true").await;
        let column = line.text().trim_end().split('\t').nth(4).map(|text| text.parse().unwrap());
        assert_eq!(days(column), expected, "{target}");
    }
}

#[tokio::test]
async fn touch_keeps_the_revision_and_respects_conditions() {
    let (router, client) = Router::with_client(WILL).await;
    let (touch, keyed) = ("/api/v2/touch/a?ttl_s=86400", client.with("idempotency-key", "k"));
    assert_eq!(client.post(touch, "").await.status, 404);
    for _ in 0..2 {
        assert_eq!(days_left(&keyed.post("/api/v2/write/a?ttl_s=172800", "hay").await), Some(2));
    }
    assert_eq!(keyed.post("/api/v2/write/a?ttl_s=5", "hay").await.status, 422);
    assert_eq!(client.with("if-match", "\"2\"").post(touch, "").await.status, 412);
    assert_eq!(router.client(READER).post(touch, "").await.status, 403);
    assert_eq!(client.get(touch).await.status, 405);
    let touched = client.with("if-match", "\"1\"").post(touch, "").await;
    touched.is(200, "Expires in 86400 s");
    assert_eq!(touched.header("x-ranch-revision"), "1");
}

#[tokio::test]
async fn an_invalid_ttl_is_named_and_changes_nothing() {
    let (_router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/write/a", "hay").await.is(200, "Updated 3 bytes");
    let mut replies = Vec::new();
    for ttl in ["-1", "315360001", "18446744073709551615", "99999999999999999999", "1.5", "1h", ""]
    {
        for target in ["write/a?", "insert?c=a&", "touch/a?", "restore/a?at=1&"] {
            replies.push(client.post(&format!("/api/v2/{target}ttl_s={ttl}"), "oats").await);
        }
    }
    replies.push(client.post("/api/v2/touch/a", "").await);
    replies.push(client.post("/api/v2/write/a?ttl_s=5&keep_ttl=true", "oats").await);
    replies.push(client.delete("/api/v2/delete/a?ttl_s=5").await);
    for op in [
        json!({"op": "write", "c": "a", "text": "oats", "ttl_s": -1}),
        json!({"op": "write", "c": "a", "text": "oats", "ttl_s": u64::MAX}),
        json!({"op": "append", "c": "a", "text": "oats", "ttl_s": "5"}),
        json!({"op": "touch", "c": "a"}),
        json!({"op": "delete", "c": "a", "ttl_s": 5}),
    ] {
        replies.push(client.post("/api/v2/batch", json!({"ops": [op]}).to_string()).await);
    }
    for reply in replies {
        assert!(reply.status == 400 && reply.text().contains("ttl_s"), "{}", reply.text());
    }
    let read = client.get("/api/v2/read/a").await;
    assert_eq!((read.text(), read.header("etag"), days_left(&read)), ("hay", "\"1\"", None));
}

#[tokio::test]
async fn an_idempotency_key_covers_all_conditions_and_an_age() {
    let (_router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/write/a", "hay").await.is(200, "Updated 3 bytes");
    for (revisions, status) in [("\"99\", \"1\"", 200), ("\"99\", \"2\"", 422)] {
        let keyed = client.with("idempotency-key", "5").with("if-match", revisions);
        assert_eq!(keyed.post("/api/v2/write/a", "oats").await.status, status, "{revisions}");
    }
    // An age leads to another version in the retry.
    let keyed = client.with("idempotency-key", "6");
    let first = keyed.post("/api/v2/restore/a?at=0s", "").await;
    client.post("/api/v2/write/a", "corn").await.is(200, "Updated 4 bytes");
    let retry = keyed.post("/api/v2/restore/a?at=0s", "").await;
    assert_eq!(retry.header("x-ranch-revision"), first.header("x-ranch-revision"));
    client.get("/api/v2/read/a").await.is(200, "corn");
}
