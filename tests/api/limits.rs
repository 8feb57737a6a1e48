//! Call limits, quotas and abandoned searches.
//! `tests/sim/tests/cluster/limits.rs` checks exact rates and counts.

use std::time::Duration;

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Layout, Ranch};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::support::{LIMIT, admin, admin_get, launch, metric_values, ranch_with, routers};

const AT: &str = "1.1.1/1.1.1/1.1.1";

/// Adds the tenant described by `tenant` and returns its key.
async fn tenant(ranch: &Ranch, tenant: &Value) -> String {
    let (status, added) = admin(ranch, Method::POST, "tenants/add", tenant.clone()).await;
    assert_eq!(status, 201, "{added}");
    added["api_key"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn every_router_enforces_call_limits() {
    let (ranch, _) = launch(&Layout { embedded: true, ..Layout::default() }, "first").await;
    for (id, limit) in [("rate", "rate_per_s"), ("day", "calls_per_day")] {
        let key = tenant(&ranch, &json!({"tenant_id": id, limit: 1})).await;
        assert_eq!(ranch.client(Some(&key)).select("q", AT).await.unwrap().status, 200);
        for router in routers(&ranch) {
            let mut client = Client::new(router, Some(&key));
            let refusal = async || client.select("q", AT).await.ok().filter(|it| it.status == 429);
            let refusal = until("a call to be refused", LIMIT, refusal).await.unwrap();
            let wait_s: u64 = refusal.header("retry-after").parse().unwrap();
            assert!((1..=86_400).contains(&wait_s), "{limit}: {wait_s}");
        }
    }
}

/// R5: 50 concurrent writers never exceed a quota, and writes succeed again after a delete.
#[tokio::test]
async fn fifty_writers_do_not_exceed_a_quota() {
    const WRITERS: usize = 50;
    const COST: usize = 1_000 + 64;
    let (ranch, _) = ranch_with("first").await;
    let key = tenant(&ranch, &json!({"tenant_id": "edge", "quota_mb": 0.1})).await;
    // 0.1 MB of 2^20 bytes, rounded.
    let most = 104_858 / COST;
    let mut writers = JoinSet::new();
    for writer in 1..=WRITERS {
        let mut client = ranch.client(Some(&key));
        writers.spawn(async move {
            let mut stored = Vec::new();
            for nth in 1..=6 {
                let at = format!("{writer}.1.1/1.1.1/1.1.{nth}");
                match client.write("q", &at, "x".repeat(1_000)).await.unwrap().status {
                    200 => stored.push(at),
                    status => assert_eq!(status, 507),
                }
            }
            stored
        });
    }
    let stored: Vec<String> = writers.join_all().await.into_iter().flatten().collect();
    assert_eq!(stored.len(), most, "exactly as many as fit");
    assert_eq!(admin_get(&ranch, "tenants/edge/stats").await["scrolls"], most);
    assert_eq!(admin_get(&ranch, "tenants/edge/stats").await["storage_used_bytes"], most * COST);

    let mut client = ranch.client(Some(&key));
    for at in &stored[..3] {
        assert_eq!(
            client.write("q", "99.1.1/1.1.1/1.1.1", "x".repeat(1_000)).await.unwrap().status,
            507
        );
        assert_eq!(client.delete("q", at).await.unwrap().status, 200);
        let again = client.write("q", at, "y".repeat(1_000)).await.unwrap();
        assert_eq!(again.status, 200, "{}", again.text());
    }
    assert_eq!(admin_get(&ranch, "tenants/edge/stats").await["storage_used_bytes"], most * COST);
}

/// R14: without its client, this search would take all of its two seconds.
#[tokio::test]
async fn a_search_stops_when_its_client_leaves() {
    for embedded in [false, true] {
        let layout = Layout { nodes: 1, shards: 1, replicas: 1, embedded, ..Layout::default() };
        let (ranch, key) = launch(&layout, "ann").await;
        let text: String = (0..4 << 20).map(|_| fastrand::char('a'..='b')).collect();
        assert_eq!(ranch.client(Some(&key)).write("q", AT, text).await.unwrap().status, 200);
        let router = routers(&ranch)[0];
        let metric = "ranch_tenant_work_seconds_total";
        let work_s = async || metric_values(&ranch, metric).await.iter().sum::<f64>();
        // On a busy machine, a client may leave before its search begins, or be noticed too late.
        let stops_early = async || {
            let before = work_s().await;
            let client = Client::new(router, Some(&key));
            let mut client = client.with_limit(Duration::from_millis(300));
            client.get("/api/v2/search?p=q&re=a%5Bab%5D%7B900%7D%5Bcd%5D").await.unwrap_err();
            let ended = async || Some(work_s().await - before).filter(|took| *took > 0.1);
            let took = until("the search to end", Duration::from_secs(5), ended).await;
            took.ok().filter(|took| *took < 1.5)
        };
        until("a search to stop early", LIMIT, stops_early).await.unwrap();
    }
}
