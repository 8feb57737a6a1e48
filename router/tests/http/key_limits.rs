//! A tenant's limits on child keys, through the API and the tenants file.

use serde_json::{Value, json};

use crate::child_keys::{create, revoke};
use crate::support::{ADMIN, ANN, Router, WILL, succeed};
use crate::tenants_file::{FileDirectory, follow, wait_until};

async fn limits(router: &Router, id: &str) -> Value {
    let shown = succeed(&router.client(ADMIN), &format!("GET admin/tenants/{id}")).await.json();
    json!([shown["child_keys_per_hour"], shown["child_keys_max"]])
}

fn file_with(mut entry: Value) -> String {
    (entry["id"], entry["api_key"]) = (json!("will"), json!(WILL));
    json!({ "tenants": [entry] }).to_string()
}

#[tokio::test]
async fn a_refusal_says_how_to_raise_the_limit() {
    let (router, will) = Router::with_client(WILL).await;
    let (session, mut keys) = (json!({"label": "session"}), Vec::new());
    for _ in 0..100 {
        keys.push(create(&router, &will, session.clone()).await.1);
    }
    let another = async || will.post("/api/v2/keys", session.to_string()).await;
    another().await.says(409, "--child-keys-max 1000");
    assert_eq!(revoke(&will, &keys[0]).await.status, 200);
    let refused = another().await;
    refused.says(429, "can raise this limit up to 3000");
    assert!(refused.header("retry-after").parse::<u64>().unwrap() > 3_000);

    let raised = json!({"child_keys_per_hour": 3_000, "child_keys_max": 1_000});
    assert_eq!(router.patch_tenant("will", raised).await.status, 200);
    // This exceeds the commands that a router lets other tenants send without a pause.
    for _ in 0..250 {
        create(&router, &will, session.clone()).await;
    }
    assert_eq!(limits(&router, "ann").await, json!([100, 100]));
    create(&router, &router.client(ANN), session.clone()).await;
    router.patch_tenant("will", json!({"child_keys_max": null})).await;
    assert_eq!(limits(&router, "will").await, json!([3_000, 100]));
    another().await.says(409, "limit of 100 keys");
}

#[tokio::test]
async fn limits_have_a_range_and_need_the_cluster_version() {
    let router = Router::start().await;
    let add = async |mut body: Value| {
        body["tenant_id"] = json!("barn");
        router.client(ADMIN).post("/api/v2/admin/tenants/add", body.to_string()).await
    };
    for (name, highest) in [("child_keys_per_hour", 3_000), ("child_keys_max", 1_000)] {
        for value in [0, highest + 1, (1_u64 << 32) + 5] {
            let expected = format!("{name} must be a whole number from 1 to {highest}");
            router.patch_tenant("will", json!({ name: value })).await.says(400, &expected);
            add(json!({ name: value })).await.says(400, &expected);
        }
    }
    router.set_version(10);
    add(json!({"child_keys_max": 500})).await.says(409, "cluster version 11");
    router.patch_tenant("will", json!({"child_keys_max": 500})).await.says(409, "version 11");
    let defaults = json!({"child_keys_max": 100, "child_keys_per_hour": null, "weight": 2});
    assert_eq!(router.patch_tenant("will", defaults).await.json()["weight"], 2);
    router.set_version(11);
    assert_eq!(add(json!({"child_keys_max": 500})).await.status, 201);
    assert_eq!(limits(&router, "barn").await, json!([100, 500]));
}

#[tokio::test]
async fn a_tenants_file_and_the_api_agree_on_each_limit() {
    let router = Router::start().await;
    router.patch_tenant("will", json!({"child_keys_max": 700})).await;
    let place = FileDirectory::with(&file_with(json!({})));
    let file = follow(&router.shards, &place.path()).await;
    for (entry, expected) in [
        (json!({"child_keys_per_hour": 3_000}), [3_000, 700]),
        (json!({}), [100, 700]),
        (json!({"child_keys_per_hour": 200, "child_keys_max": 100}), [200, 100]),
    ] {
        place.write(&file_with(entry));
        file.reload().await.unwrap();
        assert_eq!(limits(&router, "will").await, json!(expected));
    }
    router.patch_tenant("will", json!({"child_keys_max": 900})).await;
    wait_until("the file follows", || place.json()["tenants"][0]["child_keys_max"] == 900).await;
    place.write(&file_with(json!({"child_keys_max": 1_001})));
    let error = file.reload().await.unwrap_err().to_string();
    assert!(error.contains("child_keys_max") && error.contains("1 to 1000"), "{error}");
    assert_eq!(limits(&router, "will").await, json!([200, 900]));
}

#[tokio::test]
async fn the_limits_in_a_tenants_file_wait_for_the_upgrade() {
    let router = Router::start().await;
    router.set_version(10);
    let place = FileDirectory::with(&file_with(json!({"child_keys_max": 700})));
    let file = follow(&router.shards, &place.path()).await;
    file.reload().await.unwrap();
    assert_eq!(limits(&router, "will").await, json!([100, 100]));
    assert_eq!(place.json()["tenants"][0]["child_keys_max"], 700);
    router.set_version(11);
    file.reload().await.unwrap();
    assert_eq!(limits(&router, "will").await, json!([100, 700]));
}
