//! Writes that name their base. The suite `sync` tests the merge itself.

use futures_util::future::join_all;
use serde_json::json;

use crate::mcp::{answer_of, refusal_of};
use crate::support::{Client, Router, WILL};

const WRITE: &str = "/api/v2/write/todo";
const MERGE: &str = "/api/v2/write/todo?merge_base=1";
const READ: &str = "/api/v2/read/todo";
const THEIRS: &str = "- [ ] Hay\n- [ ] Oats\n";

/// Revision 1 has one task, and revision 2 another.
async fn changed_list() -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    for text in ["- [ ] Hay\n", THEIRS] {
        assert_eq!(client.post(WRITE, text).await.status, 200);
    }
    (router, client)
}

#[tokio::test]
async fn a_merge_applies_once_and_says_so() {
    let (_router, client) = changed_list().await;
    let keyed = client.with("idempotency-key", "tick");
    for _ in 0..2 {
        let reply = keyed.post(MERGE, "- [x] Hay\n").await;
        reply.is(200, "Updated 21 bytes");
        assert_eq!(
            [reply.header("x-ranch-merged"), reply.header("x-ranch-revision")],
            ["true", "3"]
        );
    }
    assert_eq!(keyed.post(MERGE, "- [x] Straw\n").await.status, 422);
    client.get(READ).await.is(200, "- [x] Hay\n- [ ] Oats\n");
    let current = client.post(&format!("{WRITE}?merge_base=3"), "new").await;
    assert!(current.status == 200 && !current.headers.contains_key("x-ranch-merged"));
}

#[tokio::test]
async fn concurrent_merges_lose_no_line() {
    let (_router, client) = changed_list().await;
    let add = |number| client.post(MERGE, format!("- [ ] Hay\n- [ ] Mend fence {number}\n"));
    for reply in join_all((0..8).map(add)).await {
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    assert_eq!(client.get(READ).await.text().lines().count(), 10, "a merge has lost a line");
}

#[tokio::test]
async fn a_conflict_changes_nothing() {
    let (_router, client) = changed_list().await;
    for (base, text, reason) in [
        (1, "- [ ] Hay\n- [x] oats\n".to_owned(), "the changes conflict"),
        (1, String::new(), "one version is deleted, or is not a text"),
        (1, "\n".repeat(3 << 20), "the texts are too large to merge"),
        (0, "new".to_owned(), "the history does not have the base revision"),
        (99, "new".to_owned(), "the history does not have the base revision"),
    ] {
        let reply = client.post(&format!("{WRITE}?merge_base={base}"), text).await;
        reply.is(412, &format!("the scroll is at revision 2, and nothing was merged: {reason}"));
    }
    assert_eq!(client.with("if-match", "2").post(MERGE, "new").await.status, 400);
    assert_eq!(client.post("/api/v2/update?c=todo&merge_base=1", "new").await.status, 400);
    client.get(READ).await.is(200, THEIRS);
}

#[tokio::test]
async fn an_agent_merges_or_gets_the_current_text() {
    let (_router, client) = changed_list().await;
    let write =
        |text| json!({"coordinate": "todo", "text": text, "if_revision": 1, "merge": "true"});
    assert_eq!(answer_of(&client, "write_scroll", write("- [x] Hay\n")).await["merged"], true);
    let refusal = refusal_of(&client, "write_scroll", write("- [ ] Straw\n")).await;
    assert!(refusal.ends_with("- [x] Hay\n- [ ] Oats\n"), "{refusal}");
}
