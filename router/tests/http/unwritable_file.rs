//! Changes made through the API persist although the tenants file differs: it cannot be written, it
//! is an independent copy, or an entry was removed and added again.

use std::sync::Arc;

use http::Method;
use ranch_control::TenantsFile;
use ranch_proto::Shards;
use ranch_proto::schema::TenantRecord;
use serde_json::{Value, json};

use crate::support::{ADMIN, Client, MemoryShards, Router, new_shards};
use crate::tenants_file::{FileDirectory, follow, wait_until};

const FILE: &str = r#"{"tenants":[
    {"id":"one","api_key":"the-key-of-one","quota_mb":2,"enabled":true},
    {"id":"two","api_key":"the-key-of-two"},
    {"id":"three","api_key":"the-key-of-three"}
]}"#;

/// Prevents a router from writing, even if it runs as root, by putting a directory where a file
/// belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    /// Like a file that is bind-mounted on its own into a writable directory.
    File,
    /// As with a directory that is mounted read-only.
    Directory,
}

impl Obstacle {
    fn stand_in(self, place: &FileDirectory) {
        std::fs::create_dir(place.dir.path().join(".tenants.json.ranch-new")).unwrap();
        if self == Self::Directory {
            let _ = std::fs::remove_file(place.dir.path().join(".tenants.json.ranch"));
            std::fs::create_dir(place.dir.path().join(".tenants.json.ranch")).unwrap();
        }
    }
}

fn tenant(shards: &MemoryShards, id: &str) -> Option<TenantRecord> {
    shards.directory().read().tenants.get(id).cloned()
}

async fn patch(admin: &Client, id: &str, body: Value) {
    let path = format!("/api/v2/admin/tenants/{id}");
    admin.send(Method::PATCH, &path, body.to_string()).await.with_status(200);
}

/// The changes by the administrator: another quota for `one`, no access for `two`, and `three`
/// purged.
fn is_as_by_api(shards: &MemoryShards) -> bool {
    let quota = tenant(shards, "one").map(|one| one.quota_bytes);
    let closed = tenant(shards, "two").is_some_and(|two| !two.enabled);
    quota == Some(Some(5 << 20)) && closed && tenant(shards, "three").is_none()
}

async fn change_by_api(router: &Router) {
    let admin = router.client(ADMIN);
    patch(&admin, "one", json!({"quota_mb": 5})).await;
    admin.delete("/api/v2/admin/tenants/two").await;
    admin.delete("/api/v2/admin/tenants/three?purge=true").await;
    assert!(is_as_by_api(&router.shards));
}

/// Reloads the file, and returns the warnings.
async fn reload(file: &TenantsFile) -> String {
    file.reload().await.unwrap().warnings.join("\n")
}

#[tokio::test]
async fn changes_persist_when_the_file_cannot_be_written() {
    for obstacle in [Obstacle::File, Obstacle::Directory] {
        let place = FileDirectory::with(FILE);
        obstacle.stand_in(&place);
        let router = Router::start().await;
        let shards = &router.shards;
        let file = follow(shards, &place.path()).await;
        change_by_api(&router).await;
        assert!(reload(&file).await.contains("cannot write changes"), "{obstacle:?}");
        assert!(is_as_by_api(shards), "{obstacle:?}: after another look");

        // An edit of something else takes effect, and nothing but that edit.
        let edited = FILE.replace("the-key-of-two", "another-key-of-two");
        place.write(&edited);
        reload(&file).await;
        assert!(is_as_by_api(shards), "{obstacle:?}: after an edit");
        assert!(shards.directory().read().find_key("another-key-of-two").is_some());
        drop(file);

        let file = follow(shards, &place.path()).await;
        assert!(is_as_by_api(shards), "{obstacle:?}: after a restart");
        drop(file);

        // Edited while no router was running.
        place.write(&edited.replace("\"quota_mb\":2", "\"quota_mb\":3"));
        let file = follow(shards, &place.path()).await;
        assert_eq!(tenant(shards, "one").unwrap().quota_bytes, Some(3 << 20));
        assert!(!tenant(shards, "two").unwrap().enabled && tenant(shards, "three").is_none());

        // Once it can be written, it is updated.
        std::fs::remove_dir(place.dir.path().join(".tenants.json.ranch-new")).unwrap();
        if obstacle == Obstacle::Directory {
            std::fs::remove_dir(place.dir.path().join(".tenants.json.ranch")).unwrap();
        }
        assert_eq!(reload(&file).await, "", "{obstacle:?}");
        let file = place.json();
        let ids: Vec<&Value> =
            file["tenants"].as_array().unwrap().iter().map(|tenant| &tenant["id"]).collect();
        assert!(ids.contains(&&json!("one")) && !ids.contains(&&json!("three")), "{file}");
    }
}

#[tokio::test]
async fn the_response_to_a_reload_has_the_warning() {
    let place = FileDirectory::with(FILE);
    Obstacle::Directory.stand_in(&place);
    let router = Router::with(place.options()).await;
    let admin = router.client(ADMIN);
    assert_eq!(admin.post("/api/v2/reload", "").await.status, 200);
    change_by_api(&router).await;
    let reply = admin.post("/api/v2/reload", "").await;
    reply.says(200, "cannot write changes");
}

/// A full disk leaves an empty sidecar.
#[tokio::test]
async fn changes_persist_when_the_sidecar_is_lost() {
    let place = FileDirectory::with(FILE);
    let router = Router::start().await;
    drop(follow(&router.shards, &place.path()).await);
    change_by_api(&router).await;
    place.write(FILE);
    std::fs::write(place.dir.path().join(".tenants.json.ranch"), "").unwrap();
    let _file = follow(&router.shards, &place.path()).await;
    assert!(is_as_by_api(&router.shards));
    wait_until("the file follows", || place.json()["tenants"][0]["quota_mb"] == 5).await;
}

#[tokio::test]
async fn routers_with_copies_of_their_own_do_not_undo_changes() {
    let (writable, fixed) = (FileDirectory::with(FILE), FileDirectory::with(FILE));
    Obstacle::Directory.stand_in(&fixed);
    let router = Router::start().await;
    let shards = &router.shards;
    let one = follow(shards, &writable.path()).await;
    let two = follow(shards, &fixed.path()).await;
    change_by_api(&router).await;
    let add = json!({"tenant_id": "added", "quota_mb": 1}).to_string();
    router.client(ADMIN).post("/api/v2/admin/tenants/add", add).await;
    let has_added = || writable.json().to_string().contains("added");
    wait_until("the writable copy follows", has_added).await;
    reload(&one).await;
    reload(&two).await;
    let is_unchanged =
        || is_as_by_api(shards) && tenant(shards, "added").is_some_and(|added| added.enabled);
    assert!(is_unchanged());
    drop(two);
    let two = follow(shards, &fixed.path()).await;
    assert!(is_unchanged(), "after a restart of the other router");

    // A copy that is distributed late is not an edit.
    let before = std::fs::read_to_string(writable.path()).unwrap();
    patch(&router.client(ADMIN), "one", json!({"quota_mb": 6})).await;
    wait_until("the writable copy follows", || writable.json()["tenants"][0]["quota_mb"] == 6)
        .await;
    fixed.write(&before);
    reload(&two).await;
    assert_eq!(tenant(shards, "one").unwrap().quota_bytes, Some(6 << 20));
}

#[tokio::test]
async fn an_entry_removed_and_added_again_has_access_and_keeps_changes() {
    let place = FileDirectory::with(FILE);
    let router = Router::start().await;
    let shards = &router.shards;
    let mut file = follow(shards, &place.path()).await;
    for restarted in [false, true] {
        if restarted {
            Obstacle::Directory.stand_in(&place);
        }
        let admin = router.client(ADMIN);
        patch(&admin, "one", json!({"quota_mb": 5})).await;
        admin.delete("/api/v2/admin/tenants/two").await;
        let without = r#"{"confirm_removals":true,"tenants":[
            {"id":"three","api_key":"the-key-of-three"}]}"#;
        for text in [without, FILE] {
            if restarted {
                drop(file);
                place.write(text);
                file = follow(shards, &place.path()).await;
            } else {
                place.write(text);
                reload(&file).await;
            }
            let is_listed = text == FILE;
            let one = tenant(shards, "one").unwrap();
            assert_eq!((one.enabled, one.quota_bytes), (is_listed, Some(5 << 20)), "{restarted}");
            assert!(
                !tenant(shards, "two").unwrap().enabled,
                "{restarted}: an administrator said so"
            );
        }
        let answer = router.client("the-key-of-one").get("/api/v2/select").await;
        answer.is(200, "");
    }
}

#[tokio::test]
async fn active_means_enabled_in_every_shape() {
    for text in [
        r#"{"tenants":[{"id":"off","api_key":"the-key-of-off","active":false}]}"#,
        r#"{"tenants":{"the-key-of-off":{"name":"off","active":false}}}"#,
        r#"[{"token":"the-key-of-off","data_dir":"/x/off","active":false}]"#,
    ] {
        // As an editor on Windows saves it.
        let place = FileDirectory::with(&format!("\u{feff}{text}"));
        let router = Router::start().await;
        let _file = follow(&router.shards, &place.path()).await;
        let client = router.client("the-key-of-off");
        client.get("/api/v2/select").await.is(403, "Forbidden: this tenant is disabled");
        // The change through the API is written under the same name.
        router.client(ADMIN).post("/api/v2/admin/tenants/off/restore", "").await;
        client.get("/api/v2/select").await.is(200, "");
        let says = || std::fs::read_to_string(place.path()).unwrap().contains("\"active\": true");
        wait_until("the file follows", says).await;
        assert!(Arc::clone(&router.shards).directory().read().tenants["off"].enabled);
    }
}

#[tokio::test]
async fn a_list_confirms_removals_by_an_element() {
    let element =
        |n: u32| json!({"token": format!("the-key-of-{n}"), "data_dir": format!("/x/t{n}")});
    let all: Vec<Value> = (0..8).map(element).collect();
    let place = FileDirectory::with(&Value::from(all.clone()).to_string());
    let shards = new_shards();
    let file = follow(&shards, &place.path()).await;
    let mut few = all[..1].to_vec();
    place.write(&Value::from(few.clone()).to_string());
    let error = file.reload().await.unwrap_err().to_string();
    assert!(error.contains(r#"the element {"confirm_removals": true}"#), "{error}");
    few.insert(0, json!({"confirm_removals": true}));
    place.write(&Value::from(few).to_string());
    file.reload().await.unwrap();
    assert!(tenant(&shards, "t0").unwrap().enabled && !tenant(&shards, "t7").unwrap().enabled);
    assert!(!place.json().to_string().contains("confirm_removals"), "it was for once");
}

#[tokio::test]
async fn an_entry_with_an_unknown_access_field_is_rejected() {
    let place = FileDirectory::with(FILE);
    let router = Router::start().await;
    let shards = &router.shards;
    let file = follow(shards, &place.path()).await;
    wait_until("all are written back", || place.json()["tenants"].as_array().unwrap().len() == 6)
        .await;
    let mut text = place.json();
    text["tenants"][0]["quota_mb"] = json!(7);
    text["tenants"][0]["suspended"] = json!(true);
    text["tenants"][1]["quota_mb"] = json!(8);
    let new = json!({"id": "new", "api_key": "the-key-of-new", "disabled": true});
    text["tenants"].as_array_mut().unwrap().push(new);
    place.write(&text.to_string());
    let summary = file.reload().await.unwrap();
    let rejected = summary.rejected.join("\n");
    assert!(rejected.contains("tenants[0].suspended: this field is not known"), "{rejected}");
    assert!(rejected.contains("tenants[6].disabled"), "{rejected}");
    wait_until("they are counted", || file.errors() == 2).await;
    // Nobody gains or loses access, and the other entries take effect.
    assert!(tenant(shards, "new").is_none());
    let one = tenant(shards, "one").unwrap();
    assert_eq!((one.enabled, one.quota_bytes), (true, Some(2 << 20)));
    assert_eq!(tenant(shards, "two").unwrap().quota_bytes, Some(8 << 20));
    assert_eq!(place.json()["tenants"][0]["quota_mb"], 7, "left to the operator");
    text["tenants"][0].as_object_mut().unwrap().remove("suspended");
    text["tenants"][0]["enabled"] = json!(false);
    place.write(&text.to_string());
    file.reload().await.unwrap();
    let one = tenant(shards, "one").unwrap();
    assert_eq!((one.enabled, one.quota_bytes), (false, Some(7 << 20)));
}
