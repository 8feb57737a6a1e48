//! A read-only rule inside a writable one protects its scrolls.

use ranch_proto::versions::Feature;
use serde_json::{Value, json};

use super::add_key;
use crate::child_keys::create;
use crate::support::{ADMIN, Client, Router, WILL, send, succeed};

fn scope() -> Value {
    json!([{"in": "n/"}, {"in": "n/diary/", "role": "ro"}, {"in": "n/diary/inbox/"}, {"in": "o/"}])
}

async fn may_write(client: &Client, path: &str) -> bool {
    let status = send(client, &format!("PUT write/{path} spoilt")).await.status;
    assert!(status == 200 || status == 403, "{path}: {status}");
    status == 200
}

#[tokio::test]
async fn no_operation_changes_a_protected_scroll_or_its_history() {
    let since = Feature::WriteExceptions.since();
    for version in [since - 1, since] {
        let (router, will) = Router::with_client(WILL).await;
        let (anna, _) = add_key(&router, scope()).await;
        router.set_version(version);
        for request in [
            "PUT write/n/diary/out.md first",
            "PUT write/n/diary/a.md first",
            "PUT write/n/diary/a.md [[plan]]",
            "POST move?from=n/diary/out.md&to=n/out.md",
            "PUT write/n/plan.md hay",
            "PUT write/o/a hay",
        ] {
            succeed(&will, request).await;
        }
        for request in [
            "PUT write/n/diary/a.md x",
            "PUT files/n/diary/new?media_type=a/b x",
            "PUT uploads/n/diary/a.md?upload=u&size=1",
            "POST touch/n/diary/a.md?ttl_s=1",
            r#"POST batch {"ops":[{"op":"delete","c":"n/diary/a.md"}]}"#,
            "POST restore/n/diary/a.md?at=2",
            "POST restore/n/?recursive=true&at=2",
            "DELETE delete/n/?recursive=true",
            "DELETE history/n/diary/a.md",
            "DELETE history/n/?recursive=true",
            "POST move?from=n/&to=o/",
            "POST move?from=n/plan.md&to=n/goals.md&update_links=true",
            "POST copy?from=o/a&to=n/diary/a.md&overwrite=true",
            r#"POST moves {"moves":[{"from":"n/diary/a.md","to":"n/a.md"}]}"#,
        ] {
            send(&anna, request).await.says(403, "scope");
        }
        // The erasure follows the move into the protected folder, and ends there.
        send(&anna, "DELETE history/n/out.md").await;
        send(&anna, "GET read/n/diary/out.md?at=1").await.is(200, "first");
        send(&anna, "GET read/n/diary/a.md?at=2").await.is(200, "first");
        send(&anna, "GET read/n/diary/a.md").await.is(200, "[[plan]]");
        succeed(&anna, "PUT write/n/b hay").await;
        succeed(&anna, "PUT write/n/diary/inbox/a hay").await;
        succeed(&anna, "POST copy?from=n/diary/&to=o/diary/").await;
        let moved = send(&anna, "POST move?from=n/b&to=n/diary/inbox/b").await;
        assert_eq!(moved.status, if version == since { 200 } else { 403 });
    }
}

#[tokio::test]
async fn only_a_rule_that_lies_wholly_inside_protects() {
    let (router, will) = Router::with_client(WILL).await;
    for (writable, read_only, path, is_protected) in [
        ("*", "**/*.secret", "a/b.secret", true),
        ("a/", "a/b.md", "a/b.md", true),
        ("a/", "a/**/*.secret", "a/b/c.secret", true),
        ("*/", "*/diary/", "ann/diary/a", true),
        ("**/*.md", "a/**/todo.md", "a/b/todo.md", true),
        ("2026/", "2026/01/", "2026/01/a", true),
        ("example.com/", "example.com/inbox/", "example.com/inbox/a", true),
        ("2.1", "2.1.5", "2.1.5/1.1.1/1.1.1", true),
        ("a/", "./a/", "a/b", true),
        ("a/b/", "a/", "a/b/c", false),
        ("a/", "*", "a/b", false),
        ("a/", "**/*.secret", "a/b.secret", false),
        ("7/", "07/", "7/a", false),
    ] {
        let scope = json!([{"in": writable}, {"in": read_only, "role": "ro"}]);
        let (key, _) = create(&router, &will, json!({"label": "a", "scope": scope})).await;
        assert_eq!(may_write(&key, path).await, !is_protected, "{scope}");
    }
}

#[tokio::test]
async fn descendants_keep_the_protection() {
    let (router, will) = Router::with_client(WILL).await;
    let scope =
        json!([{"in": "*"}, {"in": "n/diary/", "role": "ro"}, {"in": "**/pin", "role": "ro"}]);
    let body = json!({"label": "parent", "scope": scope, "manages_keys": true});
    let (parent, _) = create(&router, &will, body).await;
    for folder in ["*", "n/", "n/diary/", "n/diary/may/", "n/*/may/"] {
        if folder.contains("diary") {
            let only = json!({"label": "child", "scope": [{"in": folder}]});
            parent.post("/api/v2/keys", only.to_string()).await.says(403, "role ro");
        }
        let scope = json!([{"in": folder}, {"in": "other/"}]);
        let body = json!({"label": "child", "scope": scope, "manages_keys": true});
        let (child, _) = create(&router, &parent, body).await;
        let (grandchild, _) = create(&router, &child, json!({"label": folder})).await;
        for key in [&child, &grandchild] {
            assert!(!may_write(key, "n/diary/may/a").await, "{folder}");
            assert!(!may_write(key, "n/farm/may/pin").await, "{folder}");
            assert_eq!(may_write(key, "n/farm/may/a").await, !folder.contains("diary"), "{folder}");
        }
    }
}

#[tokio::test]
async fn a_successor_must_keep_the_protection() {
    let router = Router::with_client(WILL).await.0;
    let (admin, keys) = (router.client(ADMIN), "admin/tenants/will/keys");
    let add =
        async |body: Value| admin.post(&format!("/api/v2/{keys}"), body.to_string()).await.json();
    let body = json!({"scope": scope(), "manages_keys": true});
    let (old, same, wide) = (add(body.clone()).await, add(body).await, add(json!({})).await);
    let parent = router.client(old["api_key"].as_str().unwrap());
    let body = json!({"label": "child", "scope": [{"in": "n/diary/"}]});
    let (child, _) = create(&router, &parent, body).await;
    for (heir, status) in [(wide, 409), (same, 200)] {
        let [old, heir] = [&old, &heir].map(|key| key["key_id"].as_str().unwrap());
        let response = send(&admin, &format!("DELETE {keys}/{old}?successor={heir}")).await;
        assert_eq!(response.status, status);
        assert!(!may_write(&child, "n/diary/a").await);
    }
}

#[tokio::test]
async fn a_child_that_would_lose_its_own_protection_is_refused() {
    let (router, will) = Router::with_client(WILL).await;
    let body = json!({"label": "parent", "scope": [{"in": "a/b/"}], "manages_keys": true});
    let (parent, _) = create(&router, &will, body).await;
    let asking =
        |path: &str| json!({"label": "c", "scope": [{"in": "*"}, {"in": path, "role": "ro"}]});
    parent.post("/api/v2/keys", asking("a/").to_string()).await.says(403, "rule 2");
    let (child, _) = create(&router, &parent, asking("a/b/c/")).await;
    assert!(may_write(&child, "a/b/x").await && !may_write(&child, "a/b/c/x").await);
}
