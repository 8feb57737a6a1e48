//! Unchanged tenants are not read, and every kind of change is noticed.

use http::Method;
use serde_json::json;

use crate::backup::{
    admin, at, back_up, backups, fill, one_node, out, path, restore_and_compare, tenant_data, ttl_s,
};
use crate::support::{admin_get, launch};

#[tokio::test]
async fn only_changed_tenants_are_read() {
    let (ranch, key) = launch(&one_node(2), "will").await;
    let mut keys = vec![key];
    for number in 0..11 {
        keys.push(ranch.add_tenant(&format!("t{number}")).await.unwrap());
    }
    for (number, key) in (1..).zip(&keys) {
        fill(&ranch, key, 0..number + 2, 100).await;
    }
    let dir = backups(&ranch);
    let unchanged = async || back_up(&ranch, &dir).await["unchanged_tenants"].as_u64().unwrap();
    assert_eq!(unchanged().await, 0);
    tenant_data(&ranch, "will", &["barn"]).await;
    assert_eq!(unchanged().await, 12, "reads change nothing");

    let mut client = ranch.client(Some(&keys[0]));
    client.write("barn", &at(0), format!("1 {}", "hay ".repeat(25))).await.unwrap();
    ranch.client(Some(&keys[10])).delete("barn", &at(0)).await.unwrap();
    assert_eq!(unchanged().await, 10);
    // These changes keep the revision.
    for seconds in [1_000, 5_000] {
        let touch = format!("/api/v2/touch/{}?p=barn&ttl_s={seconds}", at(1));
        assert_eq!(client.send(Method::POST, &touch, &[], "").await.unwrap().status, 200);
        assert_eq!(unchanged().await, 11);
    }
    // Settings, keys and the shard are not part of a tenant's chunks.
    out(&ranch, &["tenant", "set", "will", "--weight", "7"]).await;
    let scoped = json!({"role": "rw", "scope": [{"in": "notes/"}]});
    let scoped = admin(&ranch, Method::POST, "tenants/will/keys", scoped).await.1;
    let shard = admin_get(&ranch, "tenants/t3").await["shard"].clone();
    out(&ranch, &["tenant", "move", "t3", "--wait", "--shard", if shard == 1 { "2" } else { "1" }])
        .await;
    assert_eq!(unchanged().await, 12);
    // A new tenant with the same id and totals.
    out(&ranch, &["tenant", "purge", "t0", "--yes"]).await;
    fill(&ranch, &ranch.add_tenant("t0").await.unwrap(), 4..8, 100).await;
    assert_eq!(unchanged().await, 11);

    out(&ranch, &["backup", path(&dir), "--keep", "2", "--keep-monthly", "1"]).await;
    assert_eq!(out(&ranch, &["verify", path(&dir)]).await.lines().count(), 2);
    let other = restore_and_compare(&ranch, &dir, &["t0", "t3", "t9", "t10"]).await;
    assert!((4_000..=5_000).contains(&ttl_s(&other, &keys[0], &at(1)).await.unwrap()));
    assert_eq!(admin_get(&other, "tenants/will").await["weight"], 7);
    let mut client = other.client(scoped["api_key"].as_str());
    assert_eq!(client.read("barn", &at(0)).await.unwrap().status, 403);
    assert_eq!(client.write("barn", "notes/todo", "hay").await.unwrap().status, 200);
}
