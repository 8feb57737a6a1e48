//! The keys that tenants create: their access, their end, labels, retries and refusals.

use http::Method;
use ranch_proto::versions::Feature;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::client::Reply;
use crate::support::{ADMIN, ANN, Client, READER, Router, WILL, send, succeed};

const KEYS: &str = "/api/v2/keys";

async fn request(parent: &Client, body: &Value) -> Reply {
    parent.post(KEYS, body.to_string()).await
}

/// Returns a client with the new key, and the response.
pub async fn create(router: &Router, parent: &Client, body: Value) -> (Client, Value) {
    let reply = request(parent, &body).await;
    assert_eq!(reply.status, 201, "{body}: {}", reply.text());
    (router.client(reply.json()["api_key"].as_str().unwrap()), reply.json())
}

pub async fn revoke(client: &Client, key: &Value) -> Reply {
    client.delete(&format!("{KEYS}/{}", key["key_id"].as_str().unwrap())).await
}

async fn labels(client: &Client) -> Vec<String> {
    let list = succeed(client, "GET keys").await.json();
    let keys = list["keys"].as_array().unwrap().iter();
    let mut labels: Vec<_> = keys.map(|key| key["label"].as_str().unwrap().to_owned()).collect();
    labels.sort();
    labels
}

#[tokio::test]
async fn a_key_sees_and_ends_its_descendants() {
    let (router, will) = Router::with_client(WILL).await;
    let scope = json!([{"in": "notes/"}, {"in": "shared/", "role": "ro"}]);
    let body = json!({"label": "laptop", "scope": scope, "manages_keys": true});
    let (laptop, parent) = create(&router, &will, body).await;
    let (claude, child) = create(&router, &laptop, json!({"label": "claude"})).await;
    assert_eq!((&child["scope"], &child["parent"]), (&scope, &parent["key_id"]));
    succeed(&claude, "PUT write/notes/a hay").await;
    for path in ["shared/a", "diary/a"] {
        assert_eq!(send(&claude, &format!("PUT write/{path} hay")).await.status, 403);
    }
    assert_eq!(labels(&will).await, ["claude", "laptop"]);
    assert_eq!(labels(&laptop).await, ["claude"]);
    for stranger in [&claude, &router.client(READER), &router.client(ANN)] {
        assert!(labels(stranger).await.is_empty());
        revoke(stranger, &parent).await.says(404, "no descendant");
    }
    let all = succeed(&router.client(ADMIN), "GET admin/tenants/will/keys").await;
    assert!(all.text().contains("claude") && !all.text().contains("pmb-"), "{}", all.text());
    assert_eq!(revoke(&will, &parent).await.status, 200);
    assert_eq!(send(&claude, "GET read/notes/a").await.status, 401);
    assert!(labels(&will).await.is_empty());
    // The label still selects the changes.
    let undone = succeed(&will, "POST restore/*?recursive=true&at=0&by=claude").await;
    assert_eq!(undone.json()["deleted"], 1);
}

#[tokio::test]
async fn only_unrestricted_keys_of_the_operator_create_keys_by_default() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let body = json!({"label": "new", "role": "ro"});
    for (settings, status) in [
        (json!({"role": "ro"}), 403),
        (json!({"scope": [{"in": "*"}]}), 403),
        (json!({"manages_keys": false}), 403),
        (json!({"role": "ro", "manages_keys": true}), 201),
    ] {
        let key = admin.post("/api/v2/admin/tenants/will/keys", settings.to_string()).await.json();
        let client = router.client(key["api_key"].as_str().unwrap());
        assert_eq!(request(&client, &body).await.status, status, "{settings}");
        assert_eq!(key["manages_keys"], status == 201);
        assert_eq!(request(&client, &json!({"label": "writer"})).await.status, 403);
    }
    let (agent, _) = create(&router, &router.client(WILL), json!({"label": "agent"})).await;
    request(&agent, &body).await.says(403, "may not create keys");
    let as_tenant = admin.post("/api/v2/keys?tenant=will", body.to_string()).await;
    as_tenant.says(403, "ranch tenant key");
}

#[tokio::test]
async fn a_refusal_names_its_reason_and_creates_nothing() {
    let (router, will) = Router::with_client(WILL).await;
    let scope = json!([{"in": "notes/"}, {"in": "shared/", "role": "ro"}]);
    let body = json!({"label": "laptop", "scope": scope, "manages_keys": true});
    let (laptop, _) = create(&router, &will, body).await;
    let long: Vec<_> = (0..9).map(|it| json!({"in": format!("notes/{it:x<250}/")})).collect();
    for (body, status, words) in [
        (json!({}), 400, "label"),
        (json!({"label": ""}), 400, "label"),
        (json!({"label": "laptop "}), 400, "label"),
        (json!({"label": "a\nb"}), 400, "label"),
        (json!({"label": "k-0123abcd"}), 400, "label"),
        (json!({"label": "k-ff"}), 400, "label"),
        (json!({"label": "lap\u{200b}top"}), 400, "label"),
        (json!({"label": "laptop"}), 409, "choose another label"),
        (json!({"label": "a", "key": "a-secret-of-my-own-choice"}), 400, "json"),
        (json!({"label": "a", "role": "metrics"}), 400, "json"),
        (json!({"label": "a", "expires_at": "2001-01-01T00:00:00Z"}), 400, "future"),
        (json!({"label": "a", "scope": []}), 400, "scope is empty"),
        (json!({"label": "a", "scope": null}), 400, "list of rules"),
        (json!({"label": "a", "scope": long}), 400, "fewer rules"),
        (json!({"label": "a", "scope": [{"in": "notes/a/"}, {"in": "diary/"}]}), 403, "rule 2"),
        (json!({"label": "a", "scope": [{"in": "shared/"}]}), 403, "role ro"),
    ] {
        request(&laptop, &body).await.says(status, words);
    }
    // Siblings may share a label.
    create(&router, &will, json!({"label": "laptop"})).await;
    assert_eq!(labels(&will).await, ["laptop", "laptop"]);
}

#[tokio::test]
async fn a_retry_gets_the_first_result() {
    let (router, will) = Router::with_client(WILL).await;
    let (adding, body) = (will.with("idempotency-key", "1"), json!({"label": "claude"}));
    let (_, first) = create(&router, &adding, body.clone()).await;
    assert_eq!(create(&router, &adding, body.clone()).await.1, first);
    assert_eq!(request(&adding, &json!({"label": "other"})).await.status, 422);
    assert_eq!(labels(&will).await, ["claude"]);
    let (_, of_ann) = create(&router, &router.client(ANN).with("idempotency-key", "1"), body).await;
    assert_ne!(of_ann["api_key"], first["api_key"]);
    let revoking = will.with("idempotency-key", "2");
    for (client, status) in [(&revoking, 200), (&revoking, 200), (&will, 404)] {
        assert_eq!(revoke(client, &first).await.status, status);
    }
}

#[tokio::test]
async fn a_key_can_neither_flood_the_meta_group_nor_block_its_revocation() {
    let (router, will) = Router::with_client(WILL).await;
    let (agent, key) = create(&router, &will, json!({"label": "a", "manages_keys": true})).await;
    let (_, child) = create(&router, &agent, json!({"label": "b"})).await;
    let keyed = agent.with("idempotency-key", "1");
    let mut reply = revoke(&keyed, &child).await;
    for _ in 0..1_000 {
        if reply.status == 200 {
            reply = revoke(&keyed, &child).await;
        }
    }
    assert_eq!((reply.status.as_u16(), reply.header("retry-after")), (429, "1"));
    assert_eq!(revoke(&will, &key).await.status, 200);
    create(&router, &router.client(ANN), json!({"label": "claude"})).await;
}

#[tokio::test]
async fn a_tenant_without_calls_left_revokes_keys_but_creates_none() {
    let (router, will) = Router::with_client(WILL).await;
    assert_eq!(router.patch_tenant("will", json!({"calls_per_day": 1})).await.status, 200);
    let (_, key) = create(&router, &will, json!({"label": "first"})).await;
    request(&will, &json!({"label": "second"})).await.says(429, "no calls left");
    assert_eq!(labels(&will).await, ["first"]);
    assert_eq!(revoke(&will, &key).await.status, 200);
    let all = succeed(&router.client(ADMIN), "GET admin/tenants/will/keys").await;
    assert!(!all.text().contains("first") && !all.text().contains("second"), "{}", all.text());
}

#[tokio::test]
async fn an_owner_revokes_an_agent_that_has_all_connections() {
    let router = Router::with(Options { max_connections: 8, ..Router::options() }).await;
    let (_, key) = create(&router, &router.client(WILL), json!({"label": "agent"})).await;
    let mut watches = Vec::new();
    for _ in 0..16 {
        let agent = router.client(key["api_key"].as_str().unwrap());
        watches.push((agent.begin(Method::GET, "/api/v2/watch", "").await.unwrap(), agent));
    }
    assert_ne!(send(&router.client(WILL), "GET list").await.status, 200);
    assert_eq!(labels(&router.client(WILL)).await, ["agent"]);
    assert_eq!(revoke(&router.client(WILL), &key).await.status, 200);
}

#[tokio::test]
async fn the_operator_can_turn_creation_off() {
    let (router, will) = Router::with_client(WILL).await;
    let (admin, body) = (router.client(ADMIN), json!({"label": "claude"}));
    let switch = async |is_on: bool| {
        let body = json!({"child_keys": is_on}).to_string();
        admin.send(Method::PATCH, "/api/v2/admin/cluster", body).await
    };
    let (claude, key) = create(&router, &will, body.clone()).await;
    assert_eq!(switch(false).await.json()["child_keys"], false);
    request(&will, &body).await.says(403, "turned off");
    succeed(&claude, "PUT write/a hay").await;
    assert_eq!(revoke(&will, &key).await.status, 200);
    assert_eq!(switch(true).await.json()["child_keys"], true);
    create(&router, &will, body.clone()).await;

    // An old cluster serves this route, but its nodes may not know the field.
    router.set_version(Feature::ChildKeys.since() - 1);
    switch(false).await.says(409, "cluster version 8");
}

#[tokio::test]
async fn erasing_is_a_right_that_a_parent_gives() {
    let (router, will) = Router::with_client(WILL).await;
    let (agent, key) = create(&router, &will, json!({"label": "a", "manages_keys": true})).await;
    let trusted = json!({"label": "b", "erases_history": true});
    let (eraser, erasing) = create(&router, &will, trusted.clone()).await;
    assert_eq!([&key["erases_history"], &erasing["erases_history"]], [false, true]);
    request(&agent, &trusted).await.says(403, "may not erase");
    let reader = json!({"label": "c", "role": "ro", "erases_history": true});
    request(&will, &reader).await.says(400, "erases_history");
    let limited = r#"POST admin/tenants/will/keys {"erases_history":false}"#;
    let limited = send(&router.client(ADMIN), limited).await.json();
    let limited = router.client(limited["api_key"].as_str().unwrap());
    succeed(&will, "PUT write/note old").await;
    succeed(&agent, "PUT write/note new").await;
    for client in [&agent, &limited, &will.with("x-ranch-agent", "mcp")] {
        for erasure in ["DELETE history/note", "DELETE history/*?recursive=true"] {
            send(client, erasure).await.says(403, "--erase-history on");
        }
    }
    send(&will, "GET read/note?at=1").await.is(200, "old");
    succeed(&eraser, "DELETE history/note").await;
}

#[tokio::test]
async fn a_key_and_its_children_share_their_room_in_the_history() {
    let (router, will) = Router::with_client(WILL).await;
    router.patch_tenant("will", json!({"quota_mb": 1})).await.with_status(200);
    let (agent, _) = create(&router, &will, json!({"label": "a", "manages_keys": true})).await;
    let (child, _) = create(&router, &agent, json!({"label": "b"})).await;
    let (other, _) = create(&router, &will, json!({"label": "c"})).await;
    succeed(&will, "PUT write/note original").await;
    // Each key overwrites the other one's version, which its own undo needs.
    let mut random = fastrand::Rng::with_seed(1);
    for client in [&agent, &child].repeat(4) {
        let text: String = std::iter::repeat_with(|| random.alphanumeric()).take(200_000).collect();
        succeed(client, &format!("PUT write/note {text}")).await;
    }
    let batch = r#"POST batch {"atomic":false,"ops":[{"op":"delete","c":"note"}]}"#;
    for request in ["PUT write/note x", "POST move?from=note&to=away", batch] {
        send(&child, request).await.says(507, "can keep for an undo");
    }
    succeed(&child, "GET read/note").await;
    for client in [&other, &will] {
        succeed(client, "PUT write/diary hay").await;
    }
    succeed(&will, "POST restore/*?recursive=true&at=1&by=a").await;
    send(&will, "GET read/note").await.is(200, "original");
}

#[tokio::test]
async fn an_agent_with_a_login_has_its_own_identity() {
    let (router, will) = Router::with_client(WILL).await;
    let (laptop, _) = create(&router, &will, json!({"label": "laptop"})).await;
    for (login, by) in [(&will, "mcp"), (&laptop, "laptop"), (&laptop, "id")] {
        succeed(&will, "PUT write/mine hay").await;
        succeed(&login.with("x-ranch-agent", "mcp"), "PUT write/note wrong").await;
        let version = &succeed(&will, "GET history/note").await.json()["results"][0];
        assert_eq!(version["key_label"], "mcp");
        let by = if by == "id" { version["key_id"].as_str().unwrap() } else { by };
        succeed(&will, &format!("POST restore/*?recursive=true&at=0&by={by}")).await;
        assert_eq!(send(&will, "GET read/note").await.status, 404);
        send(&will, "GET read/mine").await.is(200, "hay");
    }
}
