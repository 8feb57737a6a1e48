//! Home zones of tenants, through the API and the tenants file.

use ranch_proto::schema::{MoveReason, NodeRecord, TenantRecord, record::Entity};
use ranch_proto::{NodeId, Shards as _};
use serde_json::{Value, json};

use crate::support::{ADMIN, Router, WILL};
use crate::tenants_file::{FileDirectory, follow, wait_until};

async fn with_zones() -> Router {
    let router = Router::start().await;
    for (id, zone) in [(1, "house"), (2, "office")] {
        let node = router.shards.directory().read().nodes[&NodeId(id)].clone();
        router.shards.put(Entity::Node(NodeRecord { zone: zone.to_owned(), ..node }));
    }
    router
}

async fn set_zone(router: &Router, zone: Value) -> (u16, String) {
    let reply = router.patch_tenant("will", json!({ "home_zone": zone })).await;
    (reply.status.as_u16(), reply.text().to_owned())
}

fn will(router: &Router) -> TenantRecord {
    router.shards.directory().read().tenants["will"].clone()
}

fn file_with(zone: Option<&str>) -> String {
    let mut entry = json!({"id": "will", "api_key": WILL});
    if let Some(zone) = zone {
        entry["home_zone"] = json!(zone);
    }
    json!({ "tenants": [entry] }).to_string()
}

#[tokio::test]
async fn a_home_zone_is_set_shown_and_removed() {
    let router = with_zones().await;
    let admin = router.client(ADMIN);
    let shown = async |id: &str| {
        admin.get(&format!("/api/v2/admin/tenants/{id}")).await.json()["home_zone"].clone()
    };
    let new = r#"{"tenant_id":"family","home_zone":"house"}"#;
    assert_eq!(admin.post("/api/v2/admin/tenants/add", new).await.status, 201);
    assert_eq!(shown("family").await, "house");

    let placed_by = MoveReason::Manual.into();
    router.shards.put(Entity::Tenant(TenantRecord { placed_by, ..will(&router) }));
    assert_eq!(set_zone(&router, json!("office")).await.0, 200);
    assert_eq!(shown("will").await, "office");
    assert_ne!(will(&router).placed_by(), MoveReason::Manual, "it may move there");
    assert_eq!(set_zone(&router, Value::Null).await.0, 200);
    assert_eq!(shown("will").await, Value::Null);
}

#[tokio::test]
async fn the_error_for_an_unknown_zone_names_the_zones() {
    let (status, text) = set_zone(&Router::start().await, json!("house")).await;
    assert!(status == 400 && text.contains("no node has one"), "{text}");
    let router = with_zones().await;
    for zone in ["House", ""] {
        let (status, text) = set_zone(&router, json!(zone)).await;
        assert!(status == 400 && text.contains("choose one of house, office"), "{text}");
    }
    let new = r#"{"tenant_id":"family","home_zone":"barn"}"#;
    assert_eq!(router.client(ADMIN).post("/api/v2/admin/tenants/add", new).await.status, 400);
}

#[tokio::test]
async fn a_tenants_file_and_the_api_agree_on_a_home_zone() {
    let router = with_zones().await;
    set_zone(&router, json!("office")).await;
    let place = FileDirectory::with(&file_with(None));
    let file = follow(&router.shards, &place.path()).await;
    assert_eq!(will(&router).home_zone, "office", "the entry says nothing");
    for zone in [Some("house"), None, Some("barn"), Some("house")] {
        place.write(&file_with(zone));
        file.reload().await.unwrap();
        assert_eq!(will(&router).home_zone, zone.unwrap_or_default());
    }
    for zone in [json!("office"), Value::Null] {
        set_zone(&router, zone.clone()).await;
        wait_until("the file follows", || place.json()["tenants"][0]["home_zone"] == zone).await;
    }
}
