//! Weights of tenants, and the metrics and rates of their load.

use std::time::Duration;

use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::{ADMIN, ANN, Fault, Router, WILL};
use crate::tenants_file::{FileDirectory, follow};

async fn patch(router: &Router, body: Value) -> (u16, Value) {
    let reply = router.patch_tenant("will", body).await;
    (reply.status.as_u16(), reply.json())
}

async fn add(router: &Router, body: Value) -> u16 {
    let reply = router.client(ADMIN).post("/api/v2/admin/tenants/add", body.to_string()).await;
    reply.status.as_u16()
}

async fn weight(router: &Router, id: &str) -> Value {
    router.client(ADMIN).get(&format!("/api/v2/admin/tenants/{id}")).await.json()["weight"].clone()
}

#[tokio::test]
async fn weights_are_set_validated_and_reset() {
    let router = Router::start().await;
    assert_eq!(weight(&router, "will").await, 1);
    assert_eq!(add(&router, json!({"tenant_id": "heavy", "weight": 1_000})).await, 201);
    assert_eq!(weight(&router, "heavy").await, 1_000);
    assert_eq!(patch(&router, json!({"weight": 4})).await.1["weight"], 4);
    assert_eq!(patch(&router, json!({"quota_mb": 1})).await.1["weight"], 4);
    for invalid in [json!(0), json!(1_001), json!(-1), json!(1.5), json!("2"), json!(1_u64 << 32)] {
        assert_eq!(patch(&router, json!({"weight": invalid})).await.0, 400, "{invalid}");
        assert_eq!(add(&router, json!({"tenant_id": "a", "weight": invalid})).await, 400);
    }
    assert_eq!(patch(&router, json!({"weight": null})).await.1["weight"], 1);
}

#[tokio::test]
async fn a_tenants_file_keeps_the_weight() {
    let router = Router::start().await;
    patch(&router, json!({"weight": 4})).await;
    let entry = json!({"id": "will", "api_key": WILL, "quota_mb": 2});
    let directory = FileDirectory::with(&json!({"tenants": [entry]}).to_string());
    let _file = follow(&router.shards, &directory.path()).await;
    let (_, will) = patch(&router, json!({})).await;
    assert_eq!((&will["quota_mb"], &will["weight"]), (&json!(2.0), &json!(4)));
}

#[tokio::test]
async fn a_loud_tenant_has_metrics_although_it_stores_nothing() {
    let router = Router::with(Options { metrics_max_tenants: 1, ..Router::options() }).await;
    router.client(WILL).post("/api/v2/update", "the largest tenant").await;
    let (seconds, load) = (Duration::from_secs, &router.shards.tenant_load);
    load.record("ann", seconds(9), seconds(2));
    load.reject("ann");
    load.record("will", seconds(1), seconds(50));
    load.record("tiny", seconds(2), seconds(0));
    load.record("purged", seconds(99), seconds(0));
    let metrics = router.client(ADMIN).get("/api/v2/metrics").await;
    let lines = metrics.text().lines();
    let lines: Vec<_> = lines.filter(|line| line.contains("_total{node=\"1\",tenant=")).collect();
    let expected = [
        "ranch_tenant_work_seconds_total{node=\"1\",tenant=\"_other\"} 3",
        "ranch_tenant_work_seconds_total{node=\"1\",tenant=\"ann\"} 9",
        "ranch_tenant_wait_seconds_total{node=\"1\",tenant=\"_other\"} 50",
        "ranch_tenant_wait_seconds_total{node=\"1\",tenant=\"ann\"} 2",
        "ranch_tenant_rejections_total{node=\"1\",tenant=\"_other\"} 0",
        "ranch_tenant_rejections_total{node=\"1\",tenant=\"ann\"} 1",
    ];
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn the_router_charges_tenants_for_computations_and_pauses() {
    let router = Router::start().await;
    router.learn_leaders().await;
    router.shards.fail_next(&[Fault::Overloaded]);
    router.client(WILL).get("/api/v2/select").await.is(200, "");
    assert_eq!(router.client(ANN).get("/api/v2/search?re=a(").await.status.as_u16(), 400);
    let metrics = router.client(ADMIN).get("/api/v2/metrics").await;
    let seconds = |kind: &str, tenant: &str| {
        let series = format!("ranch_router_tenant_{kind}_seconds_total{{tenant=\"{tenant}\"}} ");
        let value = metrics.text().lines().find_map(|line| line.strip_prefix(&series));
        value.map_or(0.0, |value| value.parse().unwrap())
    };
    assert!(seconds("wait", "will") > 0.0 && seconds("work", "ann") > 0.0, "{}", metrics.text());
}

#[tokio::test]
async fn the_load_lists_active_tenants_loudest_first() {
    let router = Router::start().await;
    router.shards.down.lock().insert(3);
    let (admin, load) = (router.client(ADMIN), &router.shards.tenant_load);
    load.record("tiny", Duration::from_hours(1), Duration::ZERO);
    let working = async {
        loop {
            load.record("ann", Duration::from_millis(1), Duration::ZERO);
            load.record("will", Duration::from_millis(9), Duration::ZERO);
            tokio::task::yield_now().await;
        }
    };
    let response = tokio::select! {
        reply = admin.get("/api/v2/admin/load?seconds=1") => reply.json(),
        () = working => unreachable!(),
    };
    let tenants = response["tenants"].as_array().unwrap().iter();
    assert_eq!(tenants.map(|tenant| &tenant["tenant_id"]).collect::<Vec<_>>(), ["will", "ann"]);
    assert_eq!(response["nodes_missing"], json!([3]));
    for seconds in ["0", "31", "soon"] {
        let reply = admin.get(&format!("/api/v2/admin/load?seconds={seconds}")).await;
        assert_eq!(reply.status.as_u16(), 400, "{seconds}");
    }
    assert_eq!(router.client(WILL).get("/api/v2/admin/load").await.status.as_u16(), 403);
}
