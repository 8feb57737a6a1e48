//! Large batches that are not atomic reach their shard as several commands.

use serde_json::{Value, json};

use crate::support::{Fault, Router, TINY, WILL};

/// Appends to these scrolls, not atomically.
fn appends(scrolls: impl Iterator<Item = usize>) -> String {
    let append = |(index, scroll)| {
        let c = format!("1.1.1/1.1.1/1.1.{scroll}");
        json!({"op": "append", "c": c, "text": format!("{index},")})
    };
    json!({"atomic": false, "ops": scrolls.enumerate().map(append).collect::<Vec<_>>()}).to_string()
}

fn statuses(response: &Value) -> Vec<u64> {
    let results = response["results"].as_array().unwrap();
    results.iter().map(|result| result["status"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn operations_on_one_scroll_keep_their_order_through_retries() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    // The first attempt of the second command fails, so the third one could overtake it.
    router.shards.fail_next(&[Fault::None, Fault::Overloaded, Fault::LostAnswer]);
    let reply = client.post("/api/v2/batch", appends(std::iter::repeat_n(1, 1_000))).await;
    assert_eq!(statuses(&reply.json()), [200; 1_000]);
    assert_eq!(router.shards.state.lock().applied, 4);
    let expected: Vec<_> = (0..1_000).map(|index| format!("{index},")).collect();
    client.get("/api/v2/select").await.is(200, &expected.concat());
}

#[tokio::test]
async fn a_retry_with_the_same_key_completes_a_batch() {
    let router = Router::start().await;
    let client = router.client(WILL).with("idempotency-key", "k");
    router.learn_leaders().await;
    router.shards.fail_next(&[Fault::None, Fault::DiskFull]);
    let first = client.post("/api/v2/batch", appends(1..=1_000)).await.json();
    assert_eq!(statuses(&first), [[200; 250], [507; 250], [200; 250], [200; 250]].concat());
    let second = client.post("/api/v2/batch", appends(1..=1_000)).await.json();
    assert_eq!(statuses(&second), [200; 1_000]);
    assert_eq!(first["results"][999], second["results"][999]);
    assert_eq!(client.post("/api/v2/batch", appends(1..=1_000)).await.json(), second);
    client.get("/api/v2/select?c=1.1.1/1.1.1/1.1.1000").await.is(200, "999,");
    assert_eq!(client.post("/api/v2/batch", appends(2..=2_000)).await.status.as_u16(), 422);
    client.get("/api/v2/select?c=1.1.1/1.1.1/1.1.2000").await.is(200, "");
}

#[tokio::test]
async fn the_limit_of_refusals_leaves_a_batch_open_for_a_retry() {
    let router = Router::start().await;
    let client = router.client(WILL).with("idempotency-key", "k");
    router.learn_leaders().await;
    router.shards.fail_next(&[Fault::None, Fault::TooManyRefusals]);
    let first = client.post("/api/v2/batch", appends(1..=300)).await;
    assert_eq!(first.header("x-ranch-error"), "outcome-unknown");
    let second = client.post("/api/v2/batch", appends(1..=300)).await.json();
    assert_eq!(statuses(&second), [200; 300]);
}

#[tokio::test]
async fn a_batch_that_is_interrupted_is_not_reported_as_failed() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    let interrupt = || {
        router.shards.script.lock().clear();
        router.shards.fail_next(&[Fault::None]);
        router.shards.keep_failing(Fault::Overloaded);
    };
    interrupt();
    let reply = client.post("/api/v2/batch", appends(1..=300)).await;
    assert_eq!(statuses(&reply.json()), [[200; 150], [503; 150]].concat());
    interrupt();
    let reply = client.with("idempotency-key", "k").post("/api/v2/batch", appends(1..=300)).await;
    assert_eq!((reply.status.as_u16(), &reply.json()["outcome"]), (503, &json!("unknown")));
}

#[tokio::test]
async fn commands_are_sent_in_order_near_the_quota() {
    let router = Router::start().await;
    router.learn_leaders().await;
    // The second call reads the tenant's usage.
    router.shards.fail_next(&[Fault::None, Fault::None, Fault::Overloaded]);
    let op = |index: usize| {
        let c = format!("1.1.1/1.1.1/1.1.{}", index + 1);
        json!({"op": "write", "c": c, "text": if index < 250 { "" } else { "x" }})
    };
    let batch = json!({"atomic": false, "ops": (0..1_000).map(op).collect::<Vec<_>>()});
    let reply = router.client(TINY).post("/api/v2/batch", batch.to_string()).await;
    assert_eq!(statuses(&reply.json()), [&[200; 253][..], &[507; 747]].concat());
}
