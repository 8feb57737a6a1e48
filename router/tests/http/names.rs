//! Names mean one thing: those of phexts, tenants and keys.

use ranch_proto::Shards;
use ranch_proto::ids::RESERVED_TENANT_ID;
use ranch_proto::schema::record::Entity;
use ranch_proto::schema::{KeyRecord, Record, TenantRecord};
use serde_json::json;

use crate::child_keys::create;
use crate::mcp::{answer_of, refusal_of};
use crate::support::{ADMIN, Router, WILL, send, succeed};

#[tokio::test]
async fn a_change_needs_the_name_of_one_phext() {
    let (_router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/a/b hay").await;
    for name in ["", "*"] {
        for request in [
            "PUT write/a/b?p=NAME x",
            "PUT files/a/b?p=NAME&media_type=a/b x",
            "PUT uploads/a/b?p=NAME&upload=u&size=1",
            "POST restore/a/b?p=NAME&at=1",
            "DELETE delete/a/?recursive=true&p=NAME",
            "DELETE history/a/?recursive=true&p=NAME",
            "POST copy?from=a/&to=c/&to_p=NAME",
            r#"POST batch?p=NAME {"ops":[{"op":"append","c":"a/b","text":"x"}]}"#,
            r#"POST batch?p=index {"ops":[{"op":"write","p":"NAME","c":"a/b","text":"x"}]}"#,
        ] {
            send(&will, &request.replace("NAME", name)).await.says(400, "nothing was changed");
        }
        for (tool, arguments) in [
            ("write_scroll", json!({"phext": name, "coordinate": "a/b", "text": "x"})),
            ("delete_scrolls", json!({"phext": name, "pattern": "a/"})),
            ("move_scrolls", json!({"from": "a/", "to": "c/", "to_phext": name})),
        ] {
            assert!(refusal_of(&will, tool, arguments).await.contains("nothing was changed"));
        }
    }
    send(&will, "GET read/a/b?p=").await.is(200, "hay");
    answer_of(&will, "scroll_history", json!({"phext": "", "coordinate": "a/b"})).await;
    // SQ's API accepts the name, so such a phext needs a way out.
    succeed(&will, "POST update?p=*&c=a/b oats").await;
    succeed(&will, "POST move?p=*&to_p=star").await;
    send(&will, "GET read/a/b?p=star").await.is(200, "oats");
}

#[tokio::test]
async fn no_new_tenant_is_named_add_and_an_old_one_is_reachable() {
    let (router, admin) = Router::with_client(ADMIN).await;
    send(&admin, r#"POST admin/tenants/add {"tenant_id":"add"}"#).await.says(400, "tenant_id");
    for request in ["GET", "PATCH", "DELETE"] {
        let body = if request == "PATCH" { r#" {"quota_mb":1}"# } else { "" };
        assert_eq!(send(&admin, &format!("{request} admin/tenants/add{body}")).await.status, 404);
    }
    let will = router.shards.directory().read().tenants.get("will").unwrap().clone();
    let old = TenantRecord { id: RESERVED_TENANT_ID.to_owned(), ..will };
    let record = Record { entity: Some(Entity::Tenant(old)), removed: false };
    router.shards.directory().write().apply(record);
    assert_eq!(succeed(&admin, "GET admin/tenants/add").await.json()["tenant_id"], "add");
}

#[tokio::test]
async fn no_label_passes_for_the_owner_or_the_operator() {
    let (router, will) = Router::with_client(WILL).await;
    let admin = router.client(ADMIN);
    for (label, by_operator) in [("you", 400), ("You.", 400), ("the operator", 400), ("Owner", 201)]
    {
        let body = json!({"label": label}).to_string();
        will.post("/api/v2/keys", body.clone()).await.says(400, "the owner or the operator");
        assert_eq!(admin.post("/api/v2/admin/tenants/will/keys", body).await.status, by_operator);
    }
    succeed(&admin, "PUT write/note?tenant=will hay").await;
    assert_eq!(
        succeed(&will, "GET history/note").await.json()["results"][0]["key_label"],
        "operator"
    );
    let undone = succeed(&will, "POST restore/*?recursive=true&at=0&by=operator").await;
    assert_eq!(undone.json()["deleted"], 1);

    // An earlier release has allowed the label.
    let (agent, key) = create(&router, &will, json!({"label": "agent"})).await;
    let secret = key["api_key"].as_str().unwrap();
    let record = router.shards.directory().read().find_key(secret).unwrap().clone();
    let entity = Some(KeyRecord { label: "operator".into(), ..record }.into_entity());
    router.shards.directory().write().apply(Record { entity, removed: false });
    succeed(&agent, "PUT write/other hay").await;
    assert!(succeed(&will, "GET history/other").await.json()["results"][0]["key_label"].is_null());
}
