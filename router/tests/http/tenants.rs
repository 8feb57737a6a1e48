//! Keys, changes, deletion and archives of tenants.

use std::collections::BTreeMap;
use std::io::Read;

use http::Method;
use ranch_api::admin::ClusterResponse;
use ranch_proto::Shards;
use ranch_proto::schema::TenantRecord;
use serde_json::{Value, json};

use crate::support::{ADMIN, Client, LIMIT, READER, Router, TINY, WILL, new_shards};

const WILL_KEYS: &str = "/api/v2/admin/tenants/will/keys";

async fn make_key(admin: &Client, body: &Value) -> Value {
    let reply = admin.post(WILL_KEYS, body.to_string()).await.with_status(201);
    reply.json()
}

#[tokio::test]
async fn a_key_is_replaced_without_a_gap_on_every_router() {
    let shards = new_shards();
    let one = Router::over(shards.clone(), Router::options()).await;
    let two = Router::over(shards, Router::options()).await;
    let admin = one.client(ADMIN);
    let made = make_key(&admin, &json!({"label": "rotation of May"})).await;
    let key = made["api_key"].as_str().unwrap();
    assert!(key.starts_with("pmb-v1-") && key.len() >= 39, "{key}");
    for router in [&one, &two] {
        router.client(key).post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
        router.client(WILL).get("/api/v2/select").await.is(200, "x");
    }
    let listed = admin.get(WILL_KEYS).await;
    assert!(!listed.text().contains("pmb-v1") && !listed.text().contains("hash"));
    let keys = listed.json()["keys"].as_array().unwrap().clone();
    assert_eq!(keys.len(), 3);
    let old = keys.iter().find(|k| k["label"].is_null() && k["role"] == "rw").unwrap();
    let path = format!("{WILL_KEYS}/{}", old["key_id"].as_str().unwrap());
    let revoked = admin.delete(&path).await;
    assert_eq!((revoked.status.as_u16(), &revoked.json()["status"]), (200, &json!("revoked")));
    for router in [&one, &two] {
        router.client(WILL).get("/api/v2/select").await.is(401, "Unauthorized");
        router.client(key).get("/api/v2/select").await.is(200, "x");
    }
    assert_eq!(admin.delete(&path).await.status.as_u16(), 404);
    // A revoked key cannot be used again.
    let again = admin.post(WILL_KEYS, json!({"key": WILL}).to_string()).await.with_status(409);
    assert!(!again.text().contains(WILL));
}

#[tokio::test]
async fn keys_have_roles_labels_and_an_expiry() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let wanted = json!({"role": "ro", "label": "backup", "key": "correct-horse-battery",
                        "expires_at": "2099-12-31T23:59:59+00:00"});
    let made = make_key(&admin, &wanted).await;
    assert_eq!(made["api_key"], "correct-horse-battery");
    assert_eq!((&made["role"], &made["label"]), (&json!("ro"), &json!("backup")));
    assert_eq!(made["expires_at"], "2099-12-31T23:59:59.000Z");
    assert_eq!((&made["tenant_id"], &made["status"]), (&json!("will"), &json!("active")));
    let reader = router.client("correct-horse-battery");
    reader.get("/api/v2/select").await.is(200, "");
    reader.post("/api/v2/insert", "x").await.is(403, "Forbidden: this key may only read");
    assert_eq!(make_key(&admin, &json!({})).await["role"], "rw");
    for (body, field) in [
        (json!({"role": "admin"}), "body"),
        (json!({"expires_at": "2001-01-01T00:00:00Z"}), "expires_at"),
        (json!({"expires_at": "soon"}), "expires_at"),
        (json!({"key": "short"}), "key"),
        (json!({"label": "x".repeat(101)}), "label"),
        (json!({"lable": "x"}), "body"),
    ] {
        let reply = admin.post(WILL_KEYS, body.to_string()).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["field"]), (400, &json!(field)), "{body}");
    }
    for key in ["correct-horse-battery", READER, TINY] {
        let reply = admin.post(WILL_KEYS, json!({"key": key}).to_string()).await;
        assert_eq!(reply.status.as_u16(), 409, "{key}");
    }
    let nobody = "/api/v2/admin/tenants/nobody/keys";
    assert_eq!(admin.get(nobody).await.status.as_u16(), 404);
    assert_eq!(admin.post(nobody, "{}").await.status.as_u16(), 404);
    assert_eq!(admin.delete(&format!("{WILL_KEYS}/k-nothing")).await.status.as_u16(), 404);
    assert_eq!(router.client(WILL).get(WILL_KEYS).await.status.as_u16(), 403);
}

#[tokio::test]
async fn an_expired_key_opens_nothing() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let expires = std::time::SystemTime::now() + std::time::Duration::from_secs(5);
    let expires = expires.duration_since(std::time::UNIX_EPOCH).unwrap();
    let text = chrono::DateTime::from_timestamp_millis(expires.as_millis() as i64).unwrap();
    let made = make_key(&admin, &json!({"expires_at": text.to_rfc3339()})).await;
    let client = router.client(made["api_key"].as_str().unwrap());
    client.get("/api/v2/select").await.is(200, "");
    let deadline = tokio::time::Instant::now() + LIMIT;
    while client.get("/api/v2/select").await.status.as_u16() != 401 {
        assert!(tokio::time::Instant::now() < deadline, "the key outlives its end");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let listed = admin.get(WILL_KEYS).await.json();
    assert!(listed["keys"].as_array().unwrap().iter().any(|key| key["status"] == "expired"));
}

#[tokio::test]
async fn a_patch_changes_only_the_given_fields() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let patch = async |body: Value| {
        let reply = admin.send(Method::PATCH, "/api/v2/admin/tenants/tiny", body.to_string()).await;
        (reply.status.as_u16(), reply.json())
    };
    let (status, tiny) =
        patch(json!({"quota_mb": 0.5, "rate_per_s": 5, "profile": "memory"})).await;
    assert_eq!((status, &tiny["quota_mb"], &tiny["rate_per_s"]), (200, &json!(0.5), &json!(5.0)));
    assert_eq!((&tiny["profile"], &tiny["status"]), (&json!("memory"), &json!("active")));
    router.client(TINY).get("/api/v2/select").await.is(404, "no scroll at 1.1.1/1.1.1/1.1.1");
    let (_, tiny) = patch(json!({"quota_mb": null, "enabled": false})).await;
    assert_eq!((&tiny["quota_mb"], &tiny["rate_per_s"]), (&Value::Null, &json!(5.0)));
    assert_eq!(router.client(TINY).get("/api/v2/select").await.status.as_u16(), 403);
    let (_, same) = patch(json!({})).await;
    assert_eq!(same, tiny);
    assert_eq!(admin.get("/api/v2/admin/tenants/tiny").await.json(), tiny);
    assert_eq!(admin.get("/api/v2/admin/tenants/nobody").await.status.as_u16(), 404);
    for body in
        [json!({"quota": 1}), json!({"tenant_id": "x"}), json!({"enabled": null}), json!([])]
    {
        assert_eq!(patch(body.clone()).await.0, 400, "{body}");
    }
    admin.send(Method::PATCH, "/api/v2/admin/tenants/nobody", "{}").await.with_status(404);
}

#[tokio::test]
async fn concurrent_patches_lose_nothing() {
    let router = Router::start().await;
    let bodies = (1..=20).flat_map(|n| {
        [json!({"quota_mb": n}), json!({"calls_per_day": n}), json!({"admin_email": n.to_string()})]
    });
    let admin = router.client(ADMIN);
    let sends = bodies.map(|body| {
        let admin = &admin;
        async move {
            let path = "/api/v2/admin/tenants/will";
            admin.send(Method::PATCH, path, body.to_string()).await.with_status(200);
        }
    });
    futures_util::future::join_all(sends).await;
    let directory = router.shards.directory().read();
    let will = &directory.tenants["will"];
    assert!(will.quota_bytes.is_some() && will.calls_per_day.is_some());
    assert!(!will.admin_email.is_empty() && will.enabled);
}

#[tokio::test]
async fn a_purged_id_is_free_and_empty() {
    let (router, admin) = Router::with_client(ADMIN).await;
    router.client(WILL).post("/api/v2/update", "old").await.is(200, "Updated 3 bytes");
    let gone = admin.delete("/api/v2/admin/tenants/will?purge=true").await;
    assert_eq!(gone.json(), json!({"tenant_id": "will", "status": "purged"}));
    router.client(WILL).get("/api/v2/select").await.is(401, "Unauthorized");
    assert_eq!(admin.delete("/api/v2/admin/tenants/will?purge=true").await.status.as_u16(), 404);
    let body = json!({"tenant_id": "will", "key": WILL}).to_string();
    admin.post("/api/v2/admin/tenants/add", body).await.says(409, "its tenant was purged");
    let added = admin.post("/api/v2/admin/tenants/add", r#"{"tenant_id":"will"}"#).await.json();
    router.client(added["api_key"].as_str().unwrap()).get("/api/v2/select").await.is(200, "");
}

/// The files of an archive, by name.
fn files(archive: &[u8]) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(archive);
    let files = archive.entries().unwrap().map(|entry| {
        let mut entry = entry.unwrap();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        (entry.path().unwrap().to_str().unwrap().to_owned(), text)
    });
    files.collect()
}

#[tokio::test]
async fn an_archive_has_everything_and_nothing_else() {
    let router = Router::start().await;
    let (admin, will) = (router.client(ADMIN), router.client(WILL));
    let big = "b".repeat(600_000);
    for (phext, at, text) in [
        ("index", "1.1.1/1.1.1/1.1.2", "two"),
        ("index", "notes/todo", "named\n\"quoted\""),
        ("q%C3%BC%20-%20%2A", "2.1.1/1.1.1/1.1.1", "odd name"),
        ("only-named", "notes/x", "alone"),
        ("far", "4294967295.1.1/1.1.1/1.1.1", "behind 4 GB of delimiters"),
    ] {
        let path = format!("/api/v2/write/{at}?p={phext}");
        assert_eq!(will.send(Method::PUT, &path, text).await.status.as_u16(), 200, "{path}");
    }
    for n in 1..=8 {
        let path = format!("/api/v2/write/1.1.1/1.1.1/1.1.{n}?p=big");
        will.send(Method::PUT, &path, big.clone()).await;
    }
    router.client(TINY).post("/api/v2/update", "tiny's own").await;
    admin.delete("/api/v2/admin/tenants/will").await;
    let archive = admin.get("/api/v2/admin/tenants/will/archive").await;
    assert_eq!(archive.header("content-type"), "application/x-tar");
    assert_eq!(archive.header("content-disposition"), "attachment; filename=\"will.tar\"");
    let files = files(&archive.body);
    let names: Vec<_> = files.keys().map(String::as_str).collect();
    assert_eq!(
        names,
        [
            "will/big.phext",
            "will/index.phext",
            "will/named-scrolls.jsonl",
            "will/qü - *.phext",
            "will/tenant.json"
        ]
    );
    assert_eq!(files["will/index.phext"], "\u{17}two");
    assert_eq!(files["will/big.phext"], vec![big; 8].join("\u{17}"));
    let lines = files["will/named-scrolls.jsonl"].lines();
    let written: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(written.len(), 3);
    assert!(
        written.contains(&json!({"p": "index", "c": "notes/todo",
                                   "text": "named\n\"quoted\""})),
        "{written:?}"
    );
    assert!(written.iter().any(|line| line["c"] == "4294967295.1.1/1.1.1/1.1.1"));
    let about: Value = serde_json::from_str(&files["will/tenant.json"]).unwrap();
    assert_eq!((&about["tenant_id"], &about["status"]), (&json!("will"), &json!("disabled")));
    assert!(!archive.body.windows(6).any(|window| window == b"tiny's"));
    admin.get("/api/v2/admin/tenants/nobody/archive").await.with_status(404);
    assert_eq!(will.get("/api/v2/admin/tenants/will/archive").await.status.as_u16(), 403);
}

#[tokio::test]
async fn an_archive_that_cannot_be_completed_is_aborted() {
    let router = Router::start().await;
    for n in 1..=20 {
        let path = format!("/api/v2/write/1.1.1/1.1.1/1.1.{n}");
        router.client(WILL).send(Method::PUT, &path, "x").await;
    }
    *router.shards.pages_until_silence.lock() = Some(3);
    let admin = router.client(ADMIN);
    let archive = admin.try_send(Method::GET, "/api/v2/admin/tenants/will/archive", "").await;
    assert!(archive.is_err(), "{archive:?}");
    *router.shards.pages_until_silence.lock() = None;
    admin.delete("/api/v2/admin/tenants/will?purge=true").await.says(409, "has failed");
}

#[tokio::test]
async fn only_a_confirmed_download_permits_a_purge() {
    let (router, admin) = Router::with_client(ADMIN).await;
    let (archive, purge) =
        ("/api/v2/admin/tenants/will/archive", "/api/v2/admin/tenants/will?purge=true");
    router.client(WILL).post("/api/v2/write/notes/a", "hay").await;
    let revision = admin.get(archive).await.header("x-ranch-revision").to_owned();
    let confirmation = format!("{archive}?revision={revision}");
    admin.delete(purge).await.says(409, "not known to be saved");
    admin.post(&confirmation, "").await.with_status(200);
    // This download may have overwritten the confirmed one.
    admin.get(archive).await;
    admin.delete(purge).await.says(409, "not known to be saved");
    admin.post(&confirmation, "").await.with_status(200);
    admin.send(Method::HEAD, archive, "").await.with_status(200);
    admin.delete(purge).await.with_status(200);
}

#[tokio::test]
async fn lists_have_pages_and_are_whole_without_a_limit() {
    let router = Router::start().await;
    let (admin, directory) = (router.client(ADMIN), router.shards.directory());
    for number in 0..2_100 {
        let id = format!("many-{number}");
        directory.write().tenants.insert(TenantRecord { id, shard: 1, ..TenantRecord::default() });
    }
    let count = directory.read().tenants.len();
    for path in ["/api/v2/admin/tenants", "/api/v2/admin/restore"] {
        let whole = admin.get(path).await.json();
        assert!(whole.get("next").is_none() && whole["tenants"][count - 1].is_object());
        let (mut paged, mut after) = (Vec::new(), Some(String::new()));
        while let Some(id) = after {
            let page = admin.get(&format!("{path}?limit=700&after={id}")).await.json();
            assert!(page["tenants"][700].is_null());
            paged.extend(page["tenants"].as_array().unwrap().iter().cloned());
            after = page["next"].as_str().map(str::to_owned);
        }
        assert!(whole["tenants"] == Value::from(paged), "{path}");
        assert_eq!(admin.get(&format!("{path}?limit=1001")).await.status, 400);
    }
    for (query, listed) in [("", count), ("?count_tenants=true", 0)] {
        let status = admin.get(&format!("/api/v2/admin/cluster{query}")).await.json();
        let status: ClusterResponse = serde_json::from_value(status).unwrap();
        assert_eq!((status.tenants.len(), status.count_tenants(None)), (listed, count));
        assert!(status.count_tenants(Some(1)) >= 2_100);
    }
}
