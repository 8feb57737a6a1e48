//! Unchanged tenants are not read, and every kind of change is noticed.

use http::Method;
use ranch_chaos::Layout;
use serde_json::{Value, json};

use crate::backup::{admin, at, back_up, backups, empty, fill, out, path, tenant_data, ttl_s};
use crate::support::launch;

#[tokio::test]
async fn only_changed_tenants_are_read() {
    let layout = Layout { nodes: 1, replicas: 1, shards: 2, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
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
    let shard = admin(&ranch, Method::GET, "tenants/t3", Value::Null).await.1["shard"].clone();
    out(&ranch, &["tenant", "move", "t3", "--wait", "--shard", if shard == 1 { "2" } else { "1" }])
        .await;
    assert_eq!(unchanged().await, 12);
    // A new tenant with the same id and totals.
    out(&ranch, &["tenant", "purge", "t0", "--yes"]).await;
    fill(&ranch, &ranch.add_tenant("t0").await.unwrap(), 4..8, 100).await;
    assert_eq!(unchanged().await, 11);

    out(&ranch, &["backup", path(&dir), "--keep", "2", "--keep-monthly", "1"]).await;
    assert_eq!(out(&ranch, &["verify", path(&dir)]).await.lines().count(), 2);
    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir)]).await;
    for id in ["t0", "t3", "t9", "t10"] {
        let expected = tenant_data(&ranch, id, &["barn"]).await;
        assert_eq!(tenant_data(&other, id, &["barn"]).await, expected, "{id}");
    }
    assert!((4_000..=5_000).contains(&ttl_s(&other, &keys[0], &at(1)).await.unwrap()));
    assert_eq!(admin(&other, Method::GET, "tenants/will", Value::Null).await.1["weight"], 7);
    let mut client = other.client(scoped["api_key"].as_str());
    assert_eq!(client.read("barn", &at(0)).await.unwrap().status, 403);
    assert_eq!(client.write("barn", "notes/todo", "hay").await.unwrap().status, 200);
}
