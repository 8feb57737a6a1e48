//! Paths that resemble coordinates, and what the upgrade to cluster version 5 does to their scrolls
//! and to the scopes of keys.

use ranch_proto::Shards;
use ranch_proto::pattern::as_given;
use ranch_proto::schema::{Record, record::Entity};
use ranch_proto::versions::Feature;
use serde_json::{Value, json};

use crate::old_cluster::write_at_version;
use crate::support::{ADMIN, Client, Router, WILL, send, succeed};

const LITERAL: u32 = Feature::LiteralPaths.since();
const LIBRARY: &str = "1.2.3/1.1.1/1.1.1";

/// A router with scrolls whose texts are their addresses, written at a cluster version.
async fn with_scrolls(version: u32, addresses: &[&str]) -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    for address in addresses {
        if version < LITERAL {
            write_at_version(&router, version, address, address).await;
        } else {
            write(&client, address).await;
        }
    }
    (router, client)
}

async fn write(client: &Client, address: &str) {
    let reply = client.post(&format!("/api/v2/update?c={address}"), address.to_owned()).await;
    assert_eq!(reply.status, 200, "{address}: {}", reply.text());
}

async fn listed(client: &Client, pattern: &str) -> Vec<String> {
    let reply = succeed(client, &format!("GET list/{pattern}")).await;
    let mut lines: Vec<_> = reply.text().lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

async fn add_key(router: &Router, rules: Value) -> String {
    let body = json!({"role": "rw", "scope": rules}).to_string();
    let made = router.client(ADMIN).post("/api/v2/admin/tenants/will/keys", body).await;
    assert_eq!(made.status, 201, "{}", made.text());
    made.json()["api_key"].as_str().unwrap().to_owned()
}

async fn key_for(router: &Router, rules: Value) -> Client {
    router.client(&add_key(router, rules).await)
}

/// A key whose rules are stored as they were before cluster version 5.
async fn old_key_for(router: &Router, rules: Value) -> Client {
    let secret = add_key(router, rules).await;
    let mut directory = router.shards.directory().write();
    let mut key = directory.find_key(&secret).unwrap().clone();
    for rule in &mut key.scope {
        rule.pattern = as_given(&rule.pattern).to_owned();
    }
    directory.apply(Record { entity: Some(Entity::Key(key)), removed: false });
    router.client(&secret)
}

#[tokio::test]
async fn a_change_of_both_a_folder_and_coordinates_is_rejected() {
    let all = [LIBRARY, "1.2.3/docs/intro.md", "1.2/a"];
    let (_router, client) = with_scrolls(LITERAL, &all).await;
    assert_eq!(listed(&client, "1.2").await, [LIBRARY, "1.2/a"]);
    for request in [
        "DELETE delete/1.2?recursive=true",
        "DELETE delete/1.2?recursive=true&dry_run=true",
        "POST restore/1.2?recursive=true&at=2",
        "POST move?from=1.2&to=7.7",
        "POST copy?from=1.2&to=7.7",
    ] {
        let reply = send(&client, request).await;
        let (status, text) = (reply.status, reply.text());
        assert!(
            status == 409 && text.contains("./1.2") && text.contains("1.2;"),
            "{request}: {text}"
        );
        assert_eq!(listed(&client, "*").await, all);
    }
    succeed(&client, "POST move?from=1.2%3B&to=7.7").await;
    succeed(&client, "DELETE delete/1.2?recursive=true").await;
    assert_eq!(listed(&client, "*").await, ["1.2.3/docs/intro.md", "7.7.3/1.1.1/1.1.1"]);
    succeed(&client, "POST restore/.%2F1.2?recursive=true&at=3").await;
    assert_eq!(listed(&client, "1.2").await, ["1.2/a"]);
}

#[tokio::test]
async fn padded_scrolls_stay_readable_and_move_with_their_folder() {
    let old = ["v1.2.3/docs/intro.md", "v1.2.3/docs/a.007", "1.2.3/docs/a"];
    let (_router, client) = with_scrolls(LITERAL - 1, &old).await;
    send(&client, "GET read/1.2.3/docs/a?at=3").await.is(200, "1.2.3/docs/a");
    write(&client, "v1.2.3/docs/new.md").await;
    write(&client, "v1.2.3/docs.1.1/later.md.1").await;
    for address in old {
        send(&client, &format!("GET read/{address}")).await.is(200, address);
    }
    assert_eq!(send(&client, "GET read/v1.2.3/docs/later.md").await.status, 404);
    assert!(listed(&client, "1.2").await.is_empty());
    assert_eq!(listed(&client, "v1.2.3/docs/").await.len(), 3);
    succeed(&client, "POST move?from=v1.2.3/docs/&to=manual/").await;
    assert_eq!(
        listed(&client, "manual/").await,
        ["manual/a.7", "manual/intro.md", "manual/new.md"]
    );
    assert_eq!(listed(&client, "v1.2.3/").await, ["v1.2.3/docs.1.1/later.md.1"]);
    succeed(&client, "POST restore/*?recursive=true&at=5").await;
    send(&client, "GET read/v1.2.3/docs/intro.md").await.is(200, "v1.2.3/docs/intro.md");
    // The erasure follows the move to `manual/intro.md`.
    assert_eq!(succeed(&client, "DELETE history/v1.2.3/docs/intro.md").await.json()["scrolls"], 2);
}

#[tokio::test]
async fn a_write_never_replaces_the_padded_scroll_of_another_path() {
    let (_router, client) = with_scrolls(LITERAL - 1, &["v1.2.3/logs/app.log.1"]).await;
    write(&client, "v1.2.3/logs/app.log").await;
    send(&client, "GET read/v1.2.3/logs/app.log.1").await.is(200, "v1.2.3/logs/app.log.1");
    succeed(&client, "POST copy?from=v1.2.3/logs/app.log&to=one").await;
    send(&client, "GET read/one").await.is(200, "v1.2.3/logs/app.log");
    succeed(&client, "POST copy?from=v1.2.3/logs/&to=logs/").await;
    assert_eq!(send(&client, "POST copy?from=v1.2.3/logs/&to=logs/").await.status, 409);
    succeed(&client, "POST move?from=v1.2.3/logs/&to=logs/&overwrite=true").await;
    for name in ["app.log", "app.log.1"] {
        send(&client, &format!("GET read/logs/{name}"))
            .await
            .is(200, &format!("v1.2.3/logs/{name}"));
    }
}

#[tokio::test]
async fn no_key_gains_access_through_the_upgrade() {
    let (router, client) =
        with_scrolls(LITERAL - 1, &["v1.2.3/docs/a.md", "1.2.3/docs/a.md"]).await;
    let mut keys = Vec::new();
    for rule in ["v1.2.3/docs/", "1.2", "**/*.md"] {
        keys.push(old_key_for(&router, json!([{"in": rule}])).await);
    }
    old_key_for(&router, json!([{"in": "notes/"}, {"in": "1.2/"}, {"in": "*"}, {"p": "a"}])).await;
    let [folder, sibling, wildcard] = &keys[..] else { unreachable!() };
    write(folder, "v1.2.3/docs/b.md").await;
    send(folder, "GET read/v1.2.3/docs/a.md").await.is(200, "v1.2.3/docs/a.md");
    assert_eq!(listed(folder, "*").await, listed(&client, "v1.2.3/docs/").await);
    assert_eq!(send(sibling, "GET read/1.2.3/docs/a.md").await.status, 403);
    assert_eq!(send(wildcard, "GET read/v1.2.3/docs/b.md").await.status, 403);
    assert!(listed(sibling, "*").await.is_empty() && listed(wildcard, "*").await.is_empty());
    let renewed = key_for(&router, json!([{"in": "**/*.md"}])).await;
    assert_eq!(listed(&renewed, "*").await, ["v1.2.3/docs/b.md"]);
    let cluster = router.client(ADMIN).get("/api/v2/admin/cluster").await.json();
    let mut checks = cluster["checks"].as_array().unwrap().iter();
    let message = checks.find(|it| it["code"] == "scope_changed").unwrap()["message"].to_string();
    assert_eq!(message.matches("of tenant will").count(), 3, "{message}");
}

#[tokio::test]
async fn a_rule_must_name_something() {
    let (router, _) = with_scrolls(LITERAL, &["a/b", LIBRARY]).await;
    let body = json!({"role": "rw", "scope": [{"role": "rw"}]}).to_string();
    assert_eq!(
        router.client(ADMIN).post("/api/v2/admin/tenants/will/keys", body).await.status,
        400
    );
    for rule in ["%2A", "%2A/", "./*", "1.%2A"] {
        assert!(listed(&key_for(&router, json!([{"in": rule}])).await, "*").await.is_empty());
    }
}

/// Shards end a page after a number of rows, which includes rows outside the scope.
#[tokio::test]
async fn pages_do_not_depend_on_many_scrolls_outside_the_scope() {
    let mut responses = Vec::new();
    for hidden in ["a", "n", "z"] {
        let (router, client) = with_scrolls(LITERAL, &["m/pub/a", "s/pub/b"]).await;
        for start in (0..12_000).step_by(4_000) {
            let op = |n| json!({"op": "write", "c": format!("{hidden}/n{n}"), "text": "x"});
            let ops: Vec<_> = (start..start + 4_000).map(op).collect();
            assert_eq!(
                client.post("/api/v2/batch", json!({"ops": ops}).to_string()).await.status,
                200
            );
        }
        let key = key_for(&router, json!([{"in": "*/pub/"}])).await;
        let (key, mut pages) = (key.with("accept", "application/json"), Vec::new());
        for request in ["diff?at=0&p=*", "diff?at=0", "list?", "list?at=2", "list?group=3"] {
            for limit in 1..=3 {
                let page = succeed(&key, &format!("GET {request}&limit={limit}")).await.json();
                assert_eq!(page["results"].as_array().unwrap().len(), limit.min(2), "{request}");
                assert_eq!(page["next"].is_null(), limit > 1, "{request} {limit} beside {hidden}/");
                pages.push(page["next"].clone());
            }
        }
        responses.push(pages);
    }
    assert!(responses.iter().all(|pages| *pages == responses[0]), "{responses:?}");
}

#[tokio::test]
async fn an_erasure_takes_a_padded_coordinate_for_a_path_only_if_they_share_a_scroll() {
    let (path, padded) = ("a.1.1/b.1.1/1", "a.1.1/b.1.1/1.1.1");
    let erase = format!("DELETE history/{path}");
    let (_router, client) = with_scrolls(LITERAL, &[padded, padded]).await;
    send(&client, &erase).await.says(409, "a folder");
    write(&client, path).await;
    send(&client, &erase).await.says(409, "a folder");

    let (_router, client) = with_scrolls(LITERAL - 1, &[path, path]).await;
    let report = succeed(&client, &erase).await.json();
    assert_eq!(report["erasure"]["erased"][0]["versions"], 1, "{report}");
    succeed(&client, &erase).await;
}
