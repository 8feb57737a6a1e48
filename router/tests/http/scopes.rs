//! Keys with a scope: how they are created, what they may do, and what records them.

mod every_route;
mod protected;

use std::time::Duration;

use http::Method;
use ranch_proto::Shards;
use ranch_proto::schema::record::Entity;
use ranch_proto::schema::{KeyRecord, Record, Role};
use ranch_proto::versions::Feature;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::old_cluster::write_at_version;
use crate::support::{ADMIN, Client, Router, WILL, send, succeed};
use crate::tenants_file::{FileDirectory, follow};

const KEYS: &str = "/api/v2/admin/tenants/will/keys";
const ANNA: &str = "pmb-v1-annas-key-with-a-scope";

fn scope() -> Value {
    json!([
        {"p": "index", "in": "agents/anna/"},
        {"in": "shared/", "role": "ro"},
        {"p": "index", "in": "2.1"},
        {"p": "diary"},
    ])
}

/// Creates the key [`ANNA`], which may erase. Returns a client with it, and the key's id.
pub async fn add_key(router: &Router, scope: Value) -> (Client, String) {
    let body = json!({"scope": scope, "key": ANNA, "label": "Anna", "erases_history": true});
    let made = router.client(ADMIN).post(KEYS, body.to_string()).await.with_status(201);
    (router.client(ANNA), made.json()["key_id"].as_str().unwrap().to_owned())
}

/// A member of each element of a list.
fn each(list: &Value, member: &str) -> Value {
    list.as_array().unwrap().iter().map(|element| element[member].clone()).collect()
}

#[tokio::test]
async fn a_scope_is_listed_as_it_was_given() {
    let router = Router::start().await;
    let (_, id) = add_key(&router, scope()).await;
    let keys = router.client(ADMIN).get(KEYS).await.json();
    for key in keys["keys"].as_array().unwrap() {
        assert_eq!(key.get("scope"), (key["key_id"] == id).then(scope).as_ref(), "{key}");
        assert!(key["role"] == "rw" || key["role"] == "ro", "{key}");
    }
}

#[tokio::test]
async fn an_invalid_scope_is_named_and_creates_no_key() {
    let (_router, admin) = Router::with_client(ADMIN).await;
    let before = admin.get(KEYS).await.json();
    let rule = json!({"in": "a/"});
    for (body, expected) in [
        (json!({"scope": []}), "scope is empty"),
        (json!({"scope": null}), "scope must be a list"),
        (json!({"scope": "a/"}), "scope must be a list"),
        (json!({"scope": rule}), "scope must be a list"),
        (json!({"scope": ["a/"]}), "scope[0] must be an object"),
        (json!({"scope": [rule, {}]}), "scope[1] is empty"),
        (json!({"scope": [{"in": ""}]}), "scope[0].in is empty"),
        (json!({"scope": [{"in": " "}]}), "scope[0].in is empty"),
        (json!({"scope": [{"in": null, "p": "a"}]}), "scope[0] must be an object"),
        (json!({"scope": [{"in": "a/../b/"}]}), "scope[0].in: malformed pattern"),
        (json!({"scope": [{"on": "a/"}]}), "scope[0] must be an object"),
        (json!({"scope": [{"p": ""}]}), "scope[0].p: malformed phext name"),
        (json!({"scope": [{"p": "../b"}]}), "scope[0].p"),
        (json!({"scope": [{"p": "*"}]}), "omit `p` for all phexts"),
        (json!({"scope": [{"in": "a/", "role": "admin"}]}), "the role is rw or ro"),
        (json!({"role": "ro", "scope": [{"in": "a/", "role": "rw"}]}), "scope[0].role is rw"),
        (json!({"role": "metrics", "scope": [rule]}), "cannot have a scope"),
        (json!({"scope": vec![rule.clone(); 65]}), "the limit is 64"),
    ] {
        let refused = admin.post(KEYS, body.to_string()).await;
        let problem = refused.json();
        assert_eq!((refused.status.as_u16(), &problem["field"]), (400, &json!("scope")), "{body}");
        assert!(problem["detail"].as_str().unwrap().contains(expected), "{body}: {problem}");
    }
    let of_admin = admin.post("/api/v2/admin/keys", json!({"scope": [rule]}).to_string()).await;
    assert!(of_admin.text().contains("unknown field `scope`"), "{}", of_admin.text());
    assert_eq!(admin.get(KEYS).await.json(), before);
}

/// An older router drops the rules from the record, and does not know its role.
#[tokio::test]
async fn a_key_whose_scope_is_not_understood_has_no_access() {
    let router = Router::start().await;
    let (anna, _) = add_key(&router, scope()).await;
    let record = router.shards.directory().read().find_key(ANNA).unwrap().clone();
    assert!(record.role > i32::from(Role::Metrics), "version 0.2.0 knows the roles up to this one");
    for (role, status) in [(record.role, 403), (record.role + 100, 401)] {
        let key = KeyRecord { role, scope: Vec::new(), ..record.clone() };
        let record = Record { entity: Some(Entity::Key(key)), removed: false };
        router.shards.directory().write().apply(record);
        for request in ["GET list", "GET read/agents/anna/a", "PUT write/agents/anna/a x"] {
            assert_eq!(send(&anna, request).await.status, status, "{request}");
        }
    }
}

#[tokio::test]
async fn the_history_names_the_key_of_each_change() {
    let router = Router::start().await;
    let (anna, id) = add_key(&router, scope()).await;
    let (will, admin) = (router.client(WILL), router.client(ADMIN));
    succeed(&will, "PUT write/agents/anna/a one").await;
    succeed(&anna, "POST insert?c=agents/anna/a two").await;
    succeed(&admin, "DELETE delete/agents/anna/a?tenant=will").await;
    succeed(&anna, &format!("PUT write/agents/anna/a {}", "x".repeat(3 << 20))).await;
    succeed(&will, "DELETE delete/agents/?recursive=true").await;
    admin.delete(&format!("{KEYS}/{id}")).await;
    let history = succeed(&will, "GET history/agents/anna/a").await.json();
    assert_eq!(each(&history["results"], "key_id"), json!(["k-01", id, "k-ff", id, "k-01"]));
    assert_eq!(
        each(&history["results"], "key_label"),
        json!([null, "Anna", "operator", "Anna", null])
    );
    let changes = succeed(&will, "GET watch?from=3&every=true&wait=0").await.json();
    assert_eq!(each(&changes["changes"], "key_id"), json!([id, "k-01"]));
}

#[tokio::test]
async fn a_batch_fails_at_the_operation_outside_the_scope() {
    let router = Router::start().await;
    let (anna, _) = add_key(&router, scope()).await;
    let write = |c: &str| json!({"op": "write", "c": c, "text": "x"});
    let ops = json!([write("agents/anna/a"), write("shared/a"), {"op": "read", "c": "other/a"}]);
    let refused = anna.post("/api/v2/batch", json!({"ops": ops}).to_string()).await;
    assert_eq!((refused.status.as_u16(), &refused.json()["failed"]), (403, &json!(1)));
    router.client(WILL).get("/api/v2/list").await.is(200, "");
    let batch = json!({"ops": ops, "atomic": false});
    let results = anna.post("/api/v2/batch", batch.to_string()).await.json();
    assert_eq!(each(&results["results"], "status"), json!([200, 403, 403]));
    router.client(WILL).get("/api/v2/list").await.is(200, "agents/anna/a\n");
}

/// Watchers of a tenant share one reader of its changes.
#[tokio::test]
async fn watchers_with_and_without_a_scope_each_get_their_changes() {
    let router = Router::start().await;
    let (anna, _) = add_key(&router, scope()).await;
    let will = router.client(WILL);
    let mut streams = Vec::new();
    for client in [&anna, &will, &anna] {
        streams.push(client.begin(Method::GET, "/api/v2/watch", "").await.unwrap().into_body());
    }
    let mut texts = vec![String::new(); streams.len()];
    for (paths, awaited) in [
        (&[][..], "event: ready"),
        (&["other/a", "agents/anna/a"], "agents/anna/a"),
        (&["other/b", "agents/anna/b"], "agents/anna/b"),
    ] {
        for path in paths {
            succeed(&will, &format!("PUT write/{path} x")).await;
        }
        for (stream, text) in streams.iter_mut().zip(&mut texts) {
            while !text.contains(awaited) {
                let next = timeout(Duration::from_secs(10), http_body_util::BodyExt::frame(stream));
                let frame = next.await.expect("a watcher misses a change").unwrap().unwrap();
                text.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
            }
        }
    }
    let others: Vec<_> = texts.iter().map(|text| text.matches("other/").count()).collect();
    assert_eq!(others, [0, 2, 0], "a watcher gets a change outside its scope: {texts:?}");
}

#[tokio::test]
async fn watchers_with_different_scopes_share_one_reader() {
    let router = Router::start().await;
    let mut streams = Vec::new();
    for number in 0..30 {
        let body = json!({"role": "ro", "scope": [{"in": format!("agents/{number}/")}]});
        let made = router.client(ADMIN).post(KEYS, body.to_string()).await.json();
        let agent = router.client(made["api_key"].as_str().unwrap());
        let stream = agent.begin(Method::GET, "/api/v2/watch", "").await.unwrap().into_body();
        streams.push(stream);
    }
    let mut await_text = async |number: usize, awaited: &str| {
        let next = http_body_util::BodyExt::frame(&mut streams[number]);
        let frame = timeout(Duration::from_secs(10), next).await.unwrap().unwrap().unwrap();
        let text = std::str::from_utf8(frame.data_ref().unwrap()).unwrap();
        assert!(text.contains(awaited), "{text}");
    };
    for number in 0..30 {
        await_text(number, "event: ready").await;
    }
    router.learn_leaders().await;
    for number in 0..30 {
        let path = format!("agents/{number}/todo");
        succeed(&router.client(WILL), &format!("PUT write/{path} x")).await;
        await_text(number, &path).await;
    }
    let calls = router.shards.take_calls().len();
    assert!(calls <= 3 * 30, "{calls} calls for 30 writes");
}

/// Before exact paths, `agents/anna/1` and `agents/anna` were one scroll.
#[tokio::test]
async fn a_path_does_not_lead_to_a_shared_scroll_outside_the_scope() {
    let (router, will) = Router::with_client(WILL).await;
    write_at_version(&router, Feature::ExactPaths.since() - 1, "agents/anna", "outside").await;
    succeed(&will, "PUT write/other/a x").await;
    will.get("/api/v2/read/agents/anna/1").await.is(200, "outside");
    let (anna, _) = add_key(&router, scope()).await;
    assert_eq!(anna.get("/api/v2/read/agents/anna/1").await.status, 404);
    assert_eq!(succeed(&anna, "GET history/agents/anna/1").await.json()["results"], json!([]));
    anna.get("/api/v2/list").await.is(200, "");
    anna.delete("/api/v2/delete/agents/anna/1").await.is(200, "Removed 0 bytes");
    succeed(&anna, "POST insert?c=agents/anna/1 own").await;
    anna.get("/api/v2/read/agents/anna/1").await.is(200, "own");
    succeed(&anna, "DELETE delete/agents/anna/?recursive=true").await;
    let outside = will.get("/api/v2/read/agents/anna").await;
    assert_eq!((outside.text(), outside.header("etag")), ("outside", "\"1\""));
}

#[tokio::test]
async fn a_tenants_file_never_widens_a_scoped_key() {
    let router = Router::start().await;
    let (anna, _) = add_key(&router, scope()).await;
    for id in ["k-01", "k-03"] {
        assert_eq!(router.client(ADMIN).delete(&format!("{KEYS}/{id}")).await.status, 200);
    }
    let place = FileDirectory::with(r#"{"tenants":[]}"#);
    let file = follow(&router.shards, &place.path()).await;
    let hash = router.shards.directory().read().hash_key(ANNA).unwrap();
    let mut contents = place.json();
    assert!(!contents.to_string().contains(&ranch_proto::hex::encode(&hash.0)), "{contents}");
    let mut tenants = contents["tenants"].as_array_mut().unwrap().iter_mut();
    *tenants.find(|entry| entry["id"] == "will").unwrap() = json!({"id": "will", "api_key": ANNA});
    place.write(&contents.to_string());
    file.reload().await.unwrap();
    succeed(&anna, "PUT write/agents/anna/a x").await;
    assert_eq!(send(&anna, "PUT write/other/a x").await.status, 403);
}

#[tokio::test]
async fn a_folder_move_is_recorded_and_shown_only_for_keys_with_both_folders() {
    let router = Router::start().await;
    let rules = json!([{"in": "a/"}, {"in": "b/"}, {"in": "c/x"}]);
    let (will, (anna, _)) = (router.client(WILL), add_key(&router, rules).await);
    send(&will, "PUT write/a/x hay").await;
    // The key, the folders, and whether the changes name them for the owner and for Anna.
    for (client, from, to, is_shown) in [
        (&anna, "a/", "b/", [true, true]),
        (&anna, "b/", "c/", [false, false]),
        (&will, "c/", "a/", [true, false]),
        (&will, "a/x", "b/x", [false, false]),
        (&will, "b/*", "a/", [false, false]),
        (&will, "/a/*", "b/", [false, false]),
        (&will, "b/", "secret/", [true, false]),
    ] {
        let revision = will.get("/api/v2/watch?from=0&wait=0").await.json()["revision"].clone();
        let target = format!("/api/v2/watch?from={revision}&wait=10");
        // Waiting watchers share a feed, and later ones read from the shard.
        let request = format!("POST move?from={from}&to={to}");
        let moving = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            send(client, &request).await.with_status(200)
        };
        let (of_will, of_anna, _) = tokio::join!(will.get(&target), anna.get(&target), moving);
        let polls = [of_will, of_anna, will.get(&target).await, anna.get(&target).await];
        for (poll, is_shown) in polls.iter().zip(is_shown.repeat(2)) {
            let expected = if is_shown { json!({"from": from, "to": to}) } else { Value::Null };
            let mut found =
                each(&poll.json()["changes"], "folder_move").as_array().unwrap().clone();
            found.dedup();
            assert_eq!(found, [expected], "{request}");
        }
    }
}

#[tokio::test]
async fn a_key_with_a_scope_erases_only_on_request() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let scope = json!([{"in": "a/"}]);
    for (body, may_erase) in [
        (json!({}), true),
        (json!({"scope": scope}), false),
        (json!({"scope": scope, "erases_history": true}), true),
    ] {
        let key = admin.post(KEYS, body.to_string()).await.json();
        assert_eq!(key["erases_history"], may_erase, "{body}");
        let client = router.client(key["api_key"].as_str().unwrap());
        succeed(&client, "PUT write/a/note hay").await;
        let status = if may_erase { 200 } else { 403 };
        assert_eq!(send(&client, "DELETE history/a/note").await.status, status, "{body}");
    }
}
