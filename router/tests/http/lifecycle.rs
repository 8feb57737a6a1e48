//! Draining nodes, removing them, transferring leadership, and moving tenants.

use ranch_proto::Shards as _;
use ranch_proto::schema::DiskStatus;

use crate::support::{ADMIN, Router, WILL};

#[tokio::test]
async fn a_node_is_drained_by_number_or_name_and_undrained() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let drained = admin.post("/api/v2/admin/cluster/nodes/2/drain", "").await;
    let expected = serde_json::json!({
        "id": 2, "name": "node2", "draining": true, "leaving": false, "leads": 0,
    });
    assert_eq!((drained.status.as_u16(), drained.json()), (200, expected));
    let back = admin.post("/api/v2/admin/cluster/nodes/node2/undrain", "").await;
    assert_eq!(back.json()["draining"], false);
    let nobody = admin.post("/api/v2/admin/cluster/nodes/9/drain", "").await.with_status(404);
    assert_eq!(nobody.json()["detail"], "no node \"9\"; `ranch status` lists them");
    admin.get("/api/v2/admin/cluster/nodes/2/drain").await.with_status(405);
    router.client(WILL).post("/api/v2/admin/cluster/nodes/2/drain", "").await.with_status(403);
}

#[tokio::test]
async fn leadership_is_transferred_or_the_reason_is_given() {
    let (_router, admin) = Router::with_client(ADMIN).await;
    let at = "/api/v2/admin/cluster/shards/1/transfer";
    for (path, body, leader) in [
        (at.to_owned(), "", 2),
        (format!("{at}?to=1"), "", 1),
        (format!("{at}?to=node2"), "", 2),
        (at.to_owned(), r#"{"to":1}"#, 1),
        (at.to_owned(), r#"{"to":"node2"}"#, 2),
    ] {
        let reply = admin.post(&path, body).await;
        let expected = serde_json::json!({"shard": 1, "leader": leader});
        assert_eq!((reply.status.as_u16(), reply.json()), (200, expected), "{path} {body}");
    }
    for (path, body, status, detail) in [
        (format!("{at}?to=3"), "", 409, "node 3 is 9 entries behind"),
        (format!("{at}?to=7"), "", 404, "no node \"7\""),
        (at.to_owned(), r#"{"node":1}"#, 400, "unknown field `node`"),
        ("/api/v2/admin/cluster/shards/9/transfer".to_owned(), "", 404, "no shard 9"),
        ("/api/v2/admin/cluster/shards/x/transfer".to_owned(), "", 400, "the number of a shard"),
    ] {
        let reply = admin.post(&path, body).await;
        assert_eq!(reply.status.as_u16(), status, "{path} {body}");
        assert!(reply.text().contains(&detail.replace('"', "\\\"")), "{}", reply.text());
    }
}

/// A cluster of three nodes that needs only two.
async fn with_a_spare_node() -> Router {
    let router = Router::start().await;
    for shard in ranch_proto::Shards::directory(&*router.shards).write().shards.values_mut() {
        shard.replicas.truncate(2);
    }
    router
}

#[tokio::test]
async fn a_node_is_removed_unless_too_few_remain() {
    let router = with_a_spare_node().await;
    let admin = router.client(ADMIN);
    let leaving = admin.post("/api/v2/admin/cluster/nodes/node2/remove", "").await;
    assert_eq!((leaving.status.as_u16(), &leaving.json()["leaving"]), (202, &true.into()));
    let refused = admin.post("/api/v2/admin/cluster/nodes/3/remove", "").await;
    refused.says(409, "there would be 1 nodes for 2 copies");
    let nodes = admin.get("/api/v2/admin/cluster").await.json()["nodes"].clone();
    assert_eq!((&nodes[0]["duty"], &nodes[1]["duty"]), (&"serving".into(), &"leaving".into()));
}

#[tokio::test]
async fn the_status_shows_a_change_as_soon_as_it_is_answered() {
    let router = with_a_spare_node().await;
    *router.shards.directory_lags.lock() = true;
    let admin = router.client(ADMIN);
    for (action, duty) in [("drain", "draining"), ("undrain", "serving"), ("remove", "leaving")] {
        admin.post(&format!("/api/v2/admin/cluster/nodes/2/{action}"), "").await;
        assert_eq!(admin.get("/api/v2/admin/cluster").await.json()["nodes"][1]["duty"], duty);
    }
}

#[tokio::test]
async fn a_tenant_does_not_move_to_nodes_without_space_for_it() {
    let router = Router::start().await;
    let written = router.client(WILL).post("/api/v2/write/notes/a", "x".repeat(2_000)).await;
    assert!(written.status.is_success(), "{}", written.text());
    let disk = DiskStatus { free_bytes: 5_000, reserve_bytes: 4_000, full: false };
    *router.shards.disk.lock() = Some(disk);
    let refused = router.client(ADMIN).post("/api/v2/admin/tenants/will/move?shard=2", "").await;
    assert_eq!(refused.status.as_u16(), 409, "{}", refused.text());
    assert!(refused.text().contains("node1 has too little disk space"), "{}", refused.text());
    let forced = "/api/v2/admin/tenants/will/move?shard=2&force=true";
    router.client(ADMIN).post(forced, "").await.with_status(200);
}

#[tokio::test]
async fn the_status_names_tenants_that_a_recovery_has_found() {
    let router = Router::start().await;
    router.shards.directory().write().tenants.update("gone", |it| it.unclaimed = true);
    let problems =
        router.client(ADMIN).get("/api/v2/admin/cluster").await.json()["problems"].clone();
    assert!(problems.to_string().contains("`ranch tenant purge gone --yes`"), "{problems}");
}
