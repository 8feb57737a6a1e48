//! A cluster below the oldest version that is served, and the scrolls that such a cluster has left.

use std::time::{Duration, Instant};

use ranch_proto::schema::{Op, Request, op::Kind, reply, request};
use ranch_proto::versions::{Feature, SERVED_MIN};
use ranch_proto::{Command, Coordinate, NodeId, Shards};
use ranch_router::Options;

use crate::support::{ADMIN, Router, WILL};

/// Writes a scroll of `will` as a release at this cluster version did, and upgrades the cluster.
pub async fn write_at_version(router: &Router, version: u32, path: &str, text: &str) {
    let given = Coordinate::parse(path).unwrap();
    let is_exact = version >= Feature::ExactPaths.since();
    let stored = if is_exact { given.to_padded() } else { given.to_legacy() };
    let op = Op { text: text.to_owned().into(), ..Op::default() };
    store_at_version(router, version, &stored.unwrap(), op).await;
}

/// As [`write_at_version`], at exactly this coordinate, and with the contents of `op`.
pub async fn store_at_version(router: &Router, version: u32, at: &Coordinate, op: Op) {
    let op = Op {
        kind: Kind::Write.into(),
        phext: ranch_proto::phext::PhextName::default().into_string(),
        coordinate: at.to_key().into(),
        ..op
    };
    let will = router.shards.directory().read().tenants["will"].clone();
    let command = Command::atomic(will.id, vec![op]).for_generation(will.generation);
    let body = Some(request::Body::Command(command));
    let request =
        Request { group: will.shard, body, relay: true, deadline_ms: 10_000, ..Request::default() };
    router.set_version(version);
    let deadline = Instant::now() + Duration::from_secs(10);
    let reply = router.shards.call(NodeId(1), request, deadline).await.unwrap();
    assert!(matches!(reply.body, Some(reply::Body::Command(_))), "{reply:?}");
    router.set_version(SERVED_MIN);
}

#[tokio::test]
async fn an_old_cluster_refuses_clients_and_says_what_it_waits_for() {
    let request_deadline = Duration::from_millis(200);
    let router = Router::with(Options { request_deadline, ..Router::options() }).await;
    let (will, admin) = (router.client(WILL), router.client(ADMIN));
    router.set_version(SERVED_MIN - 1);
    for refused in [
        will.get("/api/v2/read/a").await,
        will.post("/api/v2/write/a", "x").await,
        will.post("/mcp", "{}").await,
        admin.post("/api/v2/admin/tenants/add", r#"{"tenant_id":"new"}"#).await,
        admin.post("/api/v2/admin/cluster/tokens/revoke", "").await,
    ] {
        assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (503, "1"));
        refused.says(503, &format!("from cluster version {}", SERVED_MIN - 1));
    }
    assert!(router.shards.take_calls().is_empty());
    for path in ["/health", "/health/ready", "/health/serving"] {
        assert_eq!(will.get(path).await.status, 503, "{path}");
    }
    assert!(will.get("/health").await.text().contains("upgrade_pending"));
    assert_eq!(admin.get("/api/v2/admin/cluster").await.json()["status"], "down");
    assert_eq!(admin.get("/api/v2/metrics").await.status, 200);

    router.set_version(SERVED_MIN);
    assert_eq!(will.get("/health/ready").await.status, 200);
}
