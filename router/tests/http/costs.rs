//! Sizes and checksums of phexts: the reads that they take, and that they are never outdated.

use serde_json::json;

use crate::support::{ADMIN, ANN, Client, Router, WILL};

const SCOPED: &str = "pmb-v1-a-key-with-a-scope";

/// A router whose tenant `will` has scrolls for several pages, and the key [`SCOPED`].
async fn start() -> Router {
    let router = Router::start().await;
    let numeric = (1..=12).map(|number| format!("{}.1.1/1.2.1/1.1.{number}", 1 + number % 3));
    for place in numeric.chain(["notes/todo".to_owned()]) {
        let reply = router.client(WILL).post(&format!("/api/v2/update?c={place}"), "text").await;
        assert_eq!(reply.status, 200);
    }
    let key = json!({"scope": [{"in": "2"}], "key": SCOPED}).to_string();
    router.client(ADMIN).post("/api/v2/admin/tenants/will/keys", key).await.with_status(201);
    router.learn_leaders().await;
    router
}

/// Checks the checksum against the text. Returns whether the router has read texts for it.
async fn is_computed(router: &Router, client: &Client, query: &str) -> bool {
    let text = client.get("/api/v2/get").await;
    router.shards.state.lock().texts_read = 0;
    let reply = client.get(&format!("/api/v2/checksum{query}")).await;
    reply.is(200, &libphext::phext::checksum(text.text()));
    assert_eq!(reply.headers.get("x-ranch-omitted"), text.headers.get("x-ranch-omitted"));
    router.shards.state.lock().texts_read > 0
}

#[tokio::test]
async fn a_checksum_is_computed_once_for_each_version_and_scope() {
    let router = start().await;
    let (will, scoped, stale) = (router.client(WILL), router.client(SCOPED), "?consistency=stale");
    assert!(is_computed(&router, &will, stale).await);
    for client in [&will, &scoped] {
        assert!(is_computed(&router, client, "").await);
    }
    will.post("/api/v2/update?p=other&c=2.1.1/1.2.1/1.1.1", "else").await;
    for (client, query) in [(&will, ""), (&scoped, ""), (&will, stale)] {
        assert!(!is_computed(&router, client, query).await);
    }
    is_computed(&router, &router.client(ANN), "").await;
    will.post("/api/v2/update?c=2.1.1/1.2.1/1.1.1", "same").await;
    for client in [&will, &scoped] {
        assert!(is_computed(&router, client, "").await);
    }
}

#[tokio::test]
async fn a_size_takes_one_read() {
    let router = start().await;
    let client = router.client(WILL);
    let sizes = [("", 12), ("2", 4), ("2.1.1/1", 4), ("3.1.1/1.2.1/1.1.2", 1), ("1.2", 0)];
    for (at, scrolls) in sizes {
        let summary = client.get(&format!("/api/v2/toc?mode=summary&at={at}")).await.json();
        let found = (&summary["scrolls"], &summary["bytes"], router.shards.take_calls().len());
        assert_eq!(found, (&json!(scrolls), &json!(4 * scrolls), 1), "{at}");
    }
    let status = client.get("/api/v2/status").await;
    assert!(status.text().contains("Scrolls: 13"), "{}", status.text());
    assert_eq!(router.shards.take_calls().len(), 1);
}
