//! What `/health/serving` tells a client about its own tenant (R23).

use std::time::Duration;

use ranch_proto::Shards as _;
use ranch_proto::directory::Freshness;
use ranch_router::Options;

use crate::support::{ADMIN, ANN, Fault, GONE, READER, Router, WILL};

const SERVING: &str = r#"{"status":"serving"}"#;
const NOT_SERVING: &str = r#"{"status":"not serving"}"#;

#[tokio::test]
async fn a_key_selects_the_group_that_is_probed() {
    let router = Router::start().await;
    for (key, query, group) in [
        (WILL, "", Some(1)),
        (READER, "", Some(1)),
        (ANN, "tenant=will", Some(2)),
        (ADMIN, "", Some(0)),
        (ADMIN, "tenant=ann", Some(2)),
        (GONE, "", None),
        ("mistyped", "tenant=ann", None),
        ("", "tenant=ann", None),
    ] {
        router.client(key).get(&format!("/health/serving?{query}")).await.is(200, SERVING);
        let asked = router.shards.take_calls().last().map(|call| call.group);
        // A router may ask the meta group before it refuses a key.
        assert_eq!(asked.filter(|it| *it != 0 || key == ADMIN), group, "{key} {query}");
    }
}

#[tokio::test]
async fn a_router_does_not_serve_a_tenant_whose_leader_it_cannot_read_from() {
    let request_deadline = Duration::from_millis(200);
    let router = Router::with(Options { request_deadline, ..Options::default() }).await;
    router.shards.fail_next(&[Fault::Hang; 10]);
    router.client(WILL).get("/health/serving").await.is(503, NOT_SERVING);
    router.client("").get("/health/serving").await.is(200, SERVING);
}

#[tokio::test]
async fn elections_and_overload_do_not_fail_a_probe() {
    for faults in [&[Fault::NotLeader(None); 5][..], &[Fault::Overloaded; 100]] {
        let router = Router::start().await;
        router.shards.fail_next(faults);
        router.client(WILL).get("/health/serving").await.is(200, SERVING);
    }
}

#[tokio::test]
async fn a_router_that_cannot_judge_a_key_does_not_serve_it() {
    let router = Router::start().await;
    router.shards.directory().write().freshness = Freshness::Unconfirmed;
    router.client("new").get("/health/serving").await.is(503, NOT_SERVING);
    router.client(WILL).get("/health/serving").await.is(200, SERVING);
}

#[tokio::test]
async fn a_padded_request_gets_a_response_that_fills_a_packet() {
    let (_router, will) = Router::with_client(WILL).await;
    let response = will.get("/health/serving?padding=x").await;
    assert_eq!(response.json()["status"], "serving");
    assert!(response.text().len() > 1_500);
}
