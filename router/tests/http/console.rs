//! The endpoints that the explorer and its console use besides those of the API.

use std::time::Duration;

use ranch_proto::Shards;
use ranch_proto::schema::TenantRecord;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::{ADMIN, ANN, READER, Router, WILL};

#[tokio::test]
async fn markdown_is_parsed_within_limits() {
    let (router, reader) = Router::with_client(READER).await;
    let tree = reader.post("/api/v2/markdown", "*hay* [[Mill]]").await.json();
    let link = json!(["link", { "target": "Mill", "wiki": true }, "Mill"]);
    assert_eq!(tree, json!({ "nodes": [["p", ["em", "hay"], " ", link]] }));
    assert_eq!(reader.post("/api/v2/markdown", "").await.json(), json!({ "nodes": [] }));
    let old_mac = reader.post("/api/v2/markdown", "---\ra: 1\rb: 2\r\n---\rhay").await.json();
    assert_eq!(old_mac["properties"], json!([["a", "1"], ["b", "2"]]));
    let dense = reader.post("/api/v2/markdown", "[".repeat(256 << 10)).await;
    assert_eq!(dense.json()["nodes"][0][0], "source");
    assert_eq!(reader.post("/api/v2/markdown", &b"\xff"[..]).await.status, 400);
    assert_eq!(router.client("").post("/api/v2/markdown", "x").await.status, 401);
    assert_eq!(reader.post("/api/v2/markdown", "x".repeat((256 << 10) + 1)).await.status, 413);
}

#[tokio::test]
async fn the_overview_counts_only_requests_of_tenants() {
    let router = Router::start().await.backed_up().await;
    let (will, admin) = (router.client(WILL), router.client(ADMIN));
    will.post("/api/v2/write/a/b", "x").await;
    will.get("/api/v2/read/a/missing").await;
    assert_eq!(will.get("/api/v2/admin/overview").await.status, 403);
    let overview = admin.get("/api/v2/admin/overview").await.json();
    let requests = &overview["requests"];
    let counters = ["total", "client_errors", "server_errors"].map(|name| &requests[name]);
    assert_eq!(counters, [2, 1, 0]);
    let counts = requests["counts"].as_array().unwrap().iter();
    assert_eq!(counts.map(|count| count.as_u64().unwrap()).sum::<u64>(), 2);
    assert_eq!(overview["status"], "ok");
    assert_eq!(overview["resources"].as_object().unwrap().len(), 3);
    assert!(overview["cluster"]["shards"].is_array() && overview["tenants"].is_u64());
}

fn ids(page: &Value) -> Vec<&str> {
    let tenants = page["tenants"].as_array().unwrap().iter();
    tenants.map(|tenant| tenant["tenant_id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn tenants_are_found_and_sorted_among_100_000() {
    let request_deadline = Duration::from_secs(30);
    let router = Router::with(Options { request_deadline, ..Options::default() }).await;
    router.client(WILL).post("/api/v2/write/a/b", "x").await;
    router.client(ANN).post("/api/v2/write/a/b", "a longer text").await;
    let admin = router.client(ADMIN);
    let page = async |query: &str| admin.get(&format!("/api/v2/admin/usage?{query}")).await.json();
    {
        let tenants = &mut router.shards.directory().write().tenants;
        let template = tenants["will"].clone();
        for number in 0..100_000 {
            let id = format!("t{number:05}");
            let tenant = TenantRecord { id, created_ms: number, ..template.clone() };
            tenants.insert(tenant);
        }
    }
    let largest = page("sort=storage&descending=true&limit=2").await;
    assert_eq!(ids(&largest), ["ann", "will"]);
    assert_eq!(largest["tenants"][0]["scrolls"], 1);
    assert_eq!(largest["shards_missing"], json!([]));
    let found = page("find=T9999&descending=true&offset=1&limit=2").await;
    assert_eq!((ids(&found), &found["total"]), (vec!["t99998", "t99997"], &json!(10)));
    assert_eq!(ids(&page("find=t0&sort=created&descending=true&limit=1").await), ["t09999"]);
    assert_eq!(page("shard=999").await["total"], 0);
    assert_eq!(page("sort=size").await["field"], "sort");
    assert_eq!(page("limit=201").await["field"], "limit");
}
