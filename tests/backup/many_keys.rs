//! R4: a tenant with the most and the largest child keys keeps them wherever it goes.

use futures_util::future::join_all;
use http::Method;
use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};

use crate::backup::{back_up, backups, empty, out, path};
use crate::support::{LIMIT, launch, parse_json};

/// As long as an id may be, because each key's record has it.
const TENANT: &str = "a-service-with-a-key-for-each-session-and-the-longest-id-of-all";
const CLIENTS: usize = 10;

/// Creates keys concurrently, and returns the last response of each client.
async fn create(ranch: &Ranch, parent: &str, count: usize, body: &Value) -> Vec<Value> {
    let clients = (0..CLIENTS.min(count)).map(async |first| {
        let (mut client, mut last) = (ranch.client(Some(parent)), Value::Null);
        for _ in (first..count).step_by(CLIENTS) {
            let response = client.send_json(Method::POST, "/api/v2/keys", body).await.unwrap();
            assert_eq!(response.status, 201, "{}", response.text());
            last = response.json();
        }
        last
    });
    join_all(clients).await
}

/// The tenant's keys, including the revoked ones, and its limits.
async fn keys(ranch: &Ranch, key: &str) -> [Value; 4] {
    let get = async |target| ranch.client(Some(key)).get(target).await.unwrap().json();
    let tenant = parse_json(&out(ranch, &["tenant", "show", TENANT, "--json"]).await);
    let [per_hour, valid] = ["child_keys_per_hour", "child_keys_max"].map(|it| tenant[it].clone());
    [get("/api/v2/keys").await, get("/api/v2/authors").await, per_hour, valid]
}

#[tokio::test]
async fn the_most_and_largest_keys_survive_a_move_a_new_router_and_a_restore() {
    let (mut ranch, key) = launch(&Layout { shards: 2, ..Layout::default() }, TENANT).await;
    let limits = ["--child-keys-per-hour", "3000", "--child-keys-max", "1000"];
    out(&ranch, &[&["tenant", "set", TENANT][..], &limits].concat()).await;
    let label = "\u{1f40e}".repeat(100);
    let manager = json!({"label": "manager", "manages_keys": true});
    let manager = &create(&ranch, &key, 1, &manager).await[0];
    let secret = |key: &Value| key["api_key"].as_str().unwrap().to_owned();
    let revoked = create(&ranch, &secret(manager), 899, &json!({ "label": label })).await;
    out(&ranch, &["tenant", "key", "revoke", TENANT, manager["key_id"].as_str().unwrap()]).await;
    let folder = format!("{:a<54}/", "").repeat(12);
    let scope = ["a", "b", "c"].map(|phext| json!({"p": phext, "in": folder}));
    let largest = json!({"label": label, "scope": scope, "expires_at": "2200-01-01T00:00:00Z"});
    let valid = create(&ranch, &key, 1_000, &largest).await;
    let expected = keys(&ranch, &key).await;
    assert_eq!(expected[0]["keys"].as_array().unwrap().len(), 1_000);
    assert!(expected[1].to_string().matches("key_id").count() > 1_900);
    assert_eq!(expected[2..], [3_000, 1_000]);

    let check = async |ranch: &Ranch, what: &str| {
        assert!(keys(ranch, &key).await == expected, "the keys differ after {what}");
        let inside = format!("{folder}x");
        for (key, phext, status) in
            [(&valid[0], "c", 200), (&valid[0], "d", 403), (&revoked[0], "c", 401)]
        {
            let written = ranch.client(Some(&secret(key))).write(phext, &inside, "hay").await;
            assert_eq!(written.unwrap().status, status, "after {what}");
        }
    };
    for shard in ["1", "2"] {
        out(&ranch, &["tenant", "move", TENANT, "--shard", shard, "--wait"]).await;
    }
    check(&ranch, "a move").await;
    ranch.router().stop(LIMIT).await.unwrap();
    ranch.router().start().unwrap();
    ranch.wait_ready().await.unwrap();
    check(&ranch, "a new copy of the metadata").await;

    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let other = empty(1, 1).await;
    for attempt in ["a restore", "a repeated restore"] {
        out(&other, &["restore", path(&dir)]).await;
        check(&other, attempt).await;
    }
}
