//! Synchronisation between a tenants file and the directory.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use ranch_control::{TenantsFile, TenantsFileError};
use ranch_memory_shards::apply_to_directory;
use ranch_platform::host::processor_time;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{
    FinishRestore, KeyRecord, RestoreTenant, RestoredFrom, Role, TenantPurged, TenantRecord,
    meta_command::Action,
};
use ranch_proto::{Directory, Shards};
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::{ADMIN, Fault, LIMIT, MemoryShards, Router, WILL, new_shards};

const FILE: &str = r#"{"tenants":[
    {"id":"will","api_key":"pmb-v1-0000000000000000000000000000000000000001","quota_mb":2},
    {"id":"ann","api_key":"pmb-v1-anns-second-key"},
    {"id":"new","api_key":"pmb-v1-new-key","quota_mb":0.5},
    {"id":"off","api_key":"pmb-v1-off-key","enabled":false}
],"admin_key":"the-file-admin-key"}"#;

/// A directory with a tenants file in it.
pub struct FileDirectory {
    pub dir: tempfile::TempDir,
}

impl FileDirectory {
    pub fn with(text: &str) -> Self {
        let place = Self { dir: tempfile::tempdir().unwrap() };
        place.write(text);
        place
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("tenants.json")
    }

    pub fn write(&self, text: &str) {
        std::fs::write(self.path(), text).unwrap();
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.path()).unwrap()).unwrap_or_default()
    }

    /// Saves as most editors do: by replacing the file.
    pub fn rename_over(&self, text: &str) {
        let aside = self.dir.path().join("tenants.json.swp");
        std::fs::write(&aside, text).unwrap();
        std::fs::rename(aside, self.path()).unwrap();
    }

    pub fn options(&self) -> Options {
        Options { tenants_file: Some(self.path()), ..Router::options() }
    }
}

/// Waits until a condition holds.
pub async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn shows(shards: &Arc<MemoryShards>, what: &str, holds: impl Fn(&Directory) -> bool) {
    wait_until(what, || holds(&shards.directory().read())).await;
}

/// Follows a file, and waits until it has taken effect.
pub async fn follow(shards: &Arc<MemoryShards>, path: &Path) -> TenantsFile {
    let file = TenantsFile::start(Arc::clone(shards), path.to_owned());
    file.reload().await.unwrap();
    file
}

#[tokio::test]
async fn a_file_adds_and_changes_what_differs() {
    let place = FileDirectory::with(FILE);
    let shards = new_shards();
    shards.fail_next(&[Fault::LostRequest, Fault::NotLeader(None)]);
    let router = Router::over(shards, place.options()).await;
    let again = router.client(ADMIN).post("/api/v2/reload", "").await.with_status(200);
    assert_eq!((&again.json()["added"], &again.json()["unchanged"]), (&json!(0), &json!(5)));
    {
        let directory = router.shards.directory().read();
        assert_eq!(directory.tenants["new"].quota_bytes, Some(524_288));
        assert_eq!(directory.tenants["will"].quota_bytes, Some(2 << 20));
        assert!(directory.tenants["new"].from_file && directory.tenants["will"].from_file);
    }
    for (key, path, status) in [
        (WILL, "/api/v2/select", 200),
        ("pmb-v1-new-key", "/api/v2/select", 200),
        ("pmb-v1-anns-second-key", "/api/v2/load", 200),
        ("pmb-v1-off-key", "/api/v2/select", 403),
        ("the-file-admin-key", "/api/v2/admin/tenants", 200),
    ] {
        assert_eq!(router.client(key).get(path).await.status.as_u16(), status, "{key}");
    }
    let metrics = router.client(ADMIN).get("/api/v2/metrics").await;
    assert!(metrics.text().contains("\nranch_tenants_file_errors_total 0"), "{}", metrics.text());
    // The tenant `tiny` was not in the file. Now it is, with the hash of its key.
    let tiny = place.json()["tenants"][4].clone();
    assert_eq!(tiny["id"], "tiny");
    assert!(tiny["api_key_hash"].as_str().unwrap().starts_with("blake3:"));
    assert!(tiny.get("api_key").is_none());
}

#[tokio::test]
async fn every_way_of_saving_is_detected() {
    let place = FileDirectory::with(r#"{"tenants":[]}"#);
    let shards = new_shards();
    let _file = follow(&shards, &place.path()).await;
    let with = |id: &str| format!(r#"{{"tenants":[{{"id":"{id}","api_key":"key-of-{id}"}}]}}"#);
    place.write(&with("written"));
    shows(&shards, "a plain write", |d| d.tenants.contains_key("written")).await;
    place.rename_over(&with("renamed"));
    shows(&shards, "a rename", |d| {
        d.tenants.contains_key("renamed") && !d.tenants["written"].enabled
    })
    .await;
    // Two writes in a row, the first of them cut short.
    place.write("{\"tenants\":[");
    place.write(&with("second"));
    shows(&shards, "the second of two", |d| d.tenants.contains_key("second")).await;
    std::fs::remove_file(place.path()).unwrap();
    place.write(&with("anew"));
    shows(&shards, "a new file", |d| d.tenants.contains_key("anew")).await;
    let directory = shards.directory().read();
    assert!(directory.tenants.contains_key("written"), "disabled is not deleted");
}

#[tokio::test]
async fn an_invalid_file_changes_nothing_and_is_reported_once_without_keys() {
    let place = FileDirectory::with(r#"{"tenants":[]}"#);
    let shards = new_shards();
    let file = follow(&shards, &place.path()).await;
    let mut errors = 0;
    for (text, words) in [
        ("{", "changes nothing: the file: this is not JSON"),
        (r#"[{"token":"SECRET-1","id":"new"},{"token":"SECRET-2","id":"Bad"}]"#, "[1]: \"Bad\""),
        (
            r#"[{"token":"pmb-v1-0000000000000000000000000000000000000001","id":"new"}]"#,
            "the key given for tenant \"new\" is in use for another tenant",
        ),
    ] {
        let before = shards.directory().read().epoch;
        place.write(text);
        errors += 1;
        wait_until("the error is counted", || file.errors() == errors).await;
        let error = file.reload().await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert!(!error.contains("SECRET") && !error.contains("pmb-v1"), "{error}");
        let dir = place.dir.path().to_str().unwrap();
        assert!(!error.contains(dir), "{error}");
        assert_eq!(file.errors(), errors, "reported once");
        assert_eq!(shards.directory().read().epoch, before);
        assert_eq!(std::fs::read_to_string(place.path()).unwrap(), text, "left alone");
    }
    std::fs::remove_file(place.path()).unwrap();
    wait_until("its absence is counted", || file.errors() == errors + 1).await;
    assert!(matches!(file.reload().await, Err(TenantsFileError::Missing)));
    assert!(!place.path().exists(), "a file that went is not made again");
    place.write(r#"{"tenants":[{"id":"mended","api_key":"key-mended"}]}"#);
    shows(&shards, "the mended file", |d| d.tenants.contains_key("mended")).await;
}

#[tokio::test]
async fn a_missing_file_is_created_for_its_owner_only() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tenants.json");
    let shards = new_shards();
    let _file = follow(&shards, &path).await;
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&path), 0o600);
    let listed = || {
        let text = std::fs::read(&path).unwrap();
        let file: Value = serde_json::from_slice(&text).unwrap_or_default();
        file["tenants"].as_array().map_or(0, Vec::len)
    };
    wait_until("its tenants are written into it", || listed() == 3).await;
    assert_eq!(mode(&path), 0o600);
}

#[tokio::test]
async fn changes_by_the_api_are_written_back_and_stay() {
    let place = FileDirectory::with(
        r#"{"admin_key":"the-file-admin-key","note":"mine","tenants":[
            {"id":"will","api_key":"key-of-will","quota_mb":2,"port":7},
            {"id":"gone","api_key":"key-of-gone","enabled":false}]}"#,
    );
    std::fs::set_permissions(place.path(), PermissionsExt::from_mode(0o640)).unwrap();
    let router = Router::with(place.options()).await;
    let admin = router.client(ADMIN);
    admin.post("/api/v2/reload", "").await;
    let add = json!({"tenant_id": "added", "quota_mb": 3, "key": "the-key-of-added-1"});
    admin.post("/api/v2/admin/tenants/add", add.to_string()).await;
    let change = json!({"quota_mb": 2.5}).to_string();
    admin.send(Method::PATCH, "/api/v2/admin/tenants/will", change).await;
    admin.post("/api/v2/admin/tenants/gone/restore", "").await;
    let entry = |id: &str| {
        let file = place.json();
        let list = file["tenants"].as_array().cloned().unwrap_or_default();
        list.into_iter().find(|tenant| tenant["id"] == id).unwrap_or_default()
    };
    wait_until("all are written back", || {
        entry("will")["quota_mb"] == 2.5
            && entry("gone")["enabled"] == true
            && entry("added")["quota_mb"] == 3
    })
    .await;
    let text = std::fs::read_to_string(place.path()).unwrap();
    assert!(!text.contains("the-key-of-added-1"), "{text}");
    assert!(text.find("admin_key").unwrap() < text.find("note").unwrap(), "in its own order");
    assert_eq!(
        (&entry("will")["port"], &entry("will")["api_key"]),
        (&json!(7), &json!("key-of-will"))
    );
    assert_eq!(std::fs::metadata(place.path()).unwrap().permissions().mode() & 0o777, 0o640);

    // A revoked key and a purged tenant are removed. The tenant's other keys stay unlisted.
    let keys = admin.get("/api/v2/admin/tenants/will/keys").await.json();
    let from_file =
        router.shards.directory().read().find_key("key-of-will").unwrap().key_id.clone();
    assert_eq!(keys["keys"].as_array().unwrap().len(), 3);
    admin.delete(&format!("/api/v2/admin/tenants/will/keys/{from_file}")).await;
    admin.delete("/api/v2/admin/tenants/gone?purge=true").await;
    wait_until("dead keys leave", || {
        entry("will").get("api_key").is_none()
            && entry("will").get("api_key_hash") == Some(&Value::Null)
            && entry("gone").is_null()
    })
    .await;
    // Another edit restores neither the key nor the tenant.
    let text = std::fs::read_to_string(place.path()).unwrap();
    place.write(&text.replace("\"mine\"", "\"yours\""));
    let summary = admin.post("/api/v2/reload", "").await.json();
    assert_eq!((&summary["added"], &summary["changed"]), (&json!(0), &json!(0)), "{summary}");
    router.client("key-of-will").get("/api/v2/select").await.is(401, "Unauthorized");
    // An added tenant whose entry is removed is disabled.
    let mut file = place.json();
    file["tenants"].as_array_mut().unwrap().retain(|tenant| tenant["id"] != "added");
    place.rename_over(&file.to_string());
    let shards = &router.shards;
    shows(shards, "added is disabled", |d| !d.tenants["added"].enabled).await;
    router
        .client("the-key-of-added-1")
        .get("/api/v2/select")
        .await
        .is(403, "Forbidden: this tenant is disabled");
}

#[tokio::test]
async fn a_key_replaced_in_the_file_is_revoked() {
    let place = FileDirectory::with(r#"[{"token":"first-key-of-new","data_dir":"/x/new"}]"#);
    let router = Router::with(place.options()).await;
    router.client(ADMIN).post("/api/v2/reload", "").await;
    router.client("first-key-of-new").get("/api/v2/select").await.is(200, "");
    let text = std::fs::read_to_string(place.path()).unwrap();
    assert!(text.contains("\"token\": \"blake3:"), "in its own shape: {text}");
    place.write(&text.replace("first-key-of-new", "second-key-of-new"));
    router.client(ADMIN).post("/api/v2/reload", "").await;
    router.client("first-key-of-new").get("/api/v2/select").await.is(401, "Unauthorized");
    router.client("second-key-of-new").get("/api/v2/select").await.is(200, "");
    place.write(&text);
    router.client(ADMIN).post("/api/v2/reload", "").await;
    router.client("first-key-of-new").get("/api/v2/select").await.is(401, "Unauthorized");
    router.client("second-key-of-new").get("/api/v2/select").await.is(200, "");
}

#[tokio::test]
async fn a_namesake_from_sq_gets_no_access_and_keeps_its_entry() {
    let place = FileDirectory::with(r#"{"tenants":{}}"#);
    let shards = new_shards();
    let entry = |name: &str, dir: &str| json!({"name": name, "data_dir": dir});
    let save = |tenants: Value| {
        place.write(&json!({"tenants": tenants, "confirm_removals": true}).to_string());
    };
    let has = |key: &str| shards.directory().read().find_key(key).is_some();
    // The tenant `will` exists, and no file has listed it.
    let (first, second) = (entry("eve", "1"), entry("eve", "2"));
    save(json!({"other": entry("will", "w"), "first": first, "too": entry("eve", "./1/")}));
    let file = follow(&shards, &place.path()).await;
    assert_eq!(file.reload().await.unwrap().rejected.len(), 1, "even after a write-back");
    assert!(!has("other") && has("first") && has("too") && has(WILL));
    for (tenants, rejected) in [
        (json!({"first": first, "second": second}), 1),
        (json!({}), 0),
        // The removed customer's directory may have been given to a new one.
        (json!({"second": first}), 1),
    ] {
        save(tenants);
        for _ in 0..2 {
            assert_eq!(file.reload().await.unwrap().rejected.len(), rejected);
        }
        assert!(!has("second") && has("first"));
        assert_eq!(place.json()["tenants"]["second"].is_object(), rejected > 0);
    }
    assert!(!shards.directory().read().tenants["eve"].enabled);
    save(json!({"first": first, "second": entry("eve-2", "2")}));
    assert!(file.reload().await.unwrap().rejected.is_empty());
    assert!(has("second") && shards.directory().read().tenants["eve"].enabled);
}

#[tokio::test]
async fn a_dropped_key_ends_although_its_entry_is_rejected() {
    let entry = |key: &str, dir: &str| {
        let tenants = json!({key: {"name": "eve", "data_dir": dir}});
        json!({"tenants": tenants, "confirm_removals": true})
    };
    let place = FileDirectory::with(&entry("first", "1").to_string());
    let shards = new_shards();
    let has = |key: &str| shards.directory().read().find_key(key).is_some();
    let file = follow(&shards, &place.path()).await;
    assert!(has("first"));
    place.write(&entry("second", "2").to_string());
    for _ in 0..2 {
        assert_eq!(file.reload().await.unwrap().rejected.len(), 1);
        assert!(!has("first") && !has("second"));
    }
}

#[tokio::test]
async fn renaming_an_entry_separates_two_customers_of_one_tenant() {
    let place = FileDirectory::with(r#"{"tenants":{}}"#);
    let shards = new_shards();
    let save = |name: &str, dir: &str| {
        let first = json!({"name": "eve", "data_dir": "1"});
        let tenants = json!({"first": first, "second": {"name": name, "data_dir": dir}});
        place.write(&json!({"tenants": tenants, "confirm_removals": true}).to_string());
    };
    let owner = |key: &str| shards.directory().read().find_key(key).map(|it| it.tenant.clone());
    save("eve", "1");
    let file = follow(&shards, &place.path()).await;
    assert_eq!(owner("second").as_deref(), Some("eve"));
    save("eve-2", "2");
    file.reload().await.unwrap();
    assert_ne!(owner("second").as_deref(), Some("eve"));
    assert!(file.reload().await.unwrap().rejected.is_empty());
    assert_eq!(owner("second").as_deref(), Some("eve-2"));
    assert_eq!(owner("first").as_deref(), Some("eve"));
}

fn run_action(shards: &MemoryShards, action: Action) {
    let result = apply_to_directory(&mut shards.directory().write(), Some(action), 1);
    assert_eq!(result.reason, "");
}

/// Begins to restore the tenant `eve`, and returns the action that finishes the restore.
fn begin_restore(shards: &MemoryShards, keys: Vec<KeyRecord>) -> Action {
    let restored =
        Some(RestoredFrom { backup: vec![9; 32].into(), enabled: true, complete: false });
    let tenant = Some(TenantRecord { id: "eve".into(), restored, ..<_>::default() });
    run_action(shards, Action::RestoreTenant(RestoreTenant { tenant, keys, ..<_>::default() }));
    let generation = shards.directory().read().tenants["eve"].generation;
    Action::FinishRestore(FinishRestore { id: "eve".into(), generation })
}

#[tokio::test]
async fn an_entry_applies_to_a_tenant_that_is_restored_later() {
    let list =
        |mb: u64| json!([{"id": "eve", "api_key_hash": null, "quota_mb": mb, "enabled": false}]);
    let text = |mb| json!({"tenants": list(mb)}).to_string();
    // With 2 MB, the entry is edited before its router sees the complete tenant.
    for mb in [1, 2] {
        let shards = new_shards();
        let copy = FileDirectory::with(&text(3));
        let outdated = follow(&shards, &copy.path()).await;
        let place = FileDirectory::with(&text(1));
        let file = follow(&shards, &place.path()).await;
        let key = KeyRecord {
            hash: vec![8; 32].into(),
            key_id: "dropped".into(),
            tenant: "eve".into(),
            role: Role::ReadWrite.into(),
            from_file: true,
            ..<_>::default()
        };
        let finish = begin_restore(&shards, vec![key]);
        file.reload().await.unwrap();
        drop(file);
        run_action(&shards, finish);
        outdated.reload().await.unwrap();
        drop(outdated);
        if mb == 2 {
            let mut edited = place.json();
            edited["tenants"][0]["quota_mb"] = json!(mb);
            place.write(&edited.to_string());
        }
        let _file = follow(&shards, &place.path()).await;
        let directory = shards.directory().read();
        let eve = &directory.tenants["eve"];
        assert_eq!((eve.enabled, eve.quota_bytes, eve.from_file), (false, Some(mb << 20), true));
        assert_eq!(directory.keys_of("eve").count(), 0);
        assert_eq!(place.json()["tenants"][0], list(mb)[0]);
    }
}

#[tokio::test]
async fn after_a_restore_no_file_adds_a_dropped_key() {
    const SALT: [u8; 32] = [77; 32];
    let keys = ["pmb-v1-dropped-key", "pmb-v1-restored-key", "pmb-v1-newer-key"];
    let hash = |key: &str| KeyHash::of(&SALT, key).0.to_vec();
    let text = |key: &str| json!({"tenants": [{"id": "eve", "api_key": key}]}).to_string();
    // The file is older or newer than the backup.
    for (listed, expected) in [(keys[0], [false, true, false]), (keys[2], [false, false, true])] {
        let shards = new_shards();
        let restored =
            Some(RestoredFrom { backup: vec![9; 32].into(), enabled: true, complete: false });
        let key = KeyRecord {
            hash: hash(keys[1]).into(),
            key_id: "restored".into(),
            tenant: "eve".into(),
            role: Role::ReadWrite.into(),
            from_file: true,
            ..<_>::default()
        };
        let request = RestoreTenant {
            tenant: Some(TenantRecord { id: "eve".into(), restored, ..<_>::default() }),
            keys: vec![key],
            salts: vec![SALT.to_vec().into()],
            withdrawn_keys: vec![hash(keys[0]).into()],
            ..<_>::default()
        };
        run_action(&shards, Action::RestoreTenant(request));
        let generation = shards.directory().read().tenants["eve"].generation;
        run_action(&shards, Action::FinishRestore(FinishRestore { id: "eve".into(), generation }));
        let valid = || keys.map(|key| shards.directory().read().find_key(key).is_some());
        let place = FileDirectory::with(&text(listed));
        let file = follow(&shards, &place.path()).await;
        assert_eq!(valid(), expected, "{listed}");

        let mut edited = place.json();
        let entries = edited["tenants"].as_array_mut().unwrap();
        entries[0] = json!({"id": "eve", "api_key": keys[0]});
        place.write(&edited.to_string());
        assert_eq!(file.reload().await.unwrap().rejected.len(), 1);
        assert_eq!(valid(), expected, "{listed}");
    }
}

#[tokio::test]
async fn a_purged_tenants_entry_gives_no_key_to_a_restored_namesake() {
    let place = FileDirectory::with(r#"{"tenants":[{"id":"eve","api_key":"pmb-v1-eves-key"}]}"#);
    let shards = new_shards();
    drop(follow(&shards, &place.path()).await);
    let generation = shards.directory().read().tenants["eve"].generation;
    run_action(&shards, Action::PurgeTenant("eve".into()));
    run_action(&shards, Action::TenantPurged(TenantPurged { id: "eve".into(), generation }));
    run_action(&shards, begin_restore(&shards, Vec::new()));
    let _file = follow(&shards, &place.path()).await;
    assert_eq!(shards.directory().read().keys_of("eve").count(), 0);
}

#[tokio::test]
async fn most_tenants_are_not_disabled_by_accident() {
    let list = |range: std::ops::Range<u32>| {
        let tenants =
            range.map(|n| json!({"id": format!("t{n}"), "api_key": format!("key-{n:020}")}));
        tenants.collect::<Vec<_>>()
    };
    let place = FileDirectory::with(&json!({"tenants": list(0..8)}).to_string());
    let shards = new_shards();
    let file = follow(&shards, &place.path()).await;
    let all = || place.json()["tenants"].as_array().cloned().unwrap_or_default();
    wait_until("those of the API are there, too", || all().len() == 11).await;
    let few = all()[..5].to_vec();
    place.write(&json!({"tenants": few}).to_string());
    let error = file.reload().await.unwrap_err().to_string();
    assert!(error.contains("6 of 11") && error.contains("confirm_removals"), "{error}");
    assert!(shards.directory().read().tenants.values().filter(|t| t.enabled).count() == 11);
    place.write(&json!({"tenants": few, "confirm_removals": true}).to_string());
    file.reload().await.unwrap();
    assert_eq!(shards.directory().read().tenants.values().filter(|t| t.enabled).count(), 5);
    wait_until("it was for once", || place.json().get("confirm_removals").is_none()).await;
}

#[tokio::test]
async fn two_routers_share_a_file_without_conflicts() {
    let place =
        FileDirectory::with(r#"{"tenants":[{"id":"will","api_key":"key-of-will","quota_mb":1}]}"#);
    let shards = new_shards();
    let one = Router::over(Arc::clone(&shards), place.options()).await;
    let two = Router::over(Arc::clone(&shards), place.options()).await;
    for router in [&one, &two] {
        router.client(ADMIN).post("/api/v2/reload", "").await;
    }
    for n in 1..=20 {
        let router = if n % 2 == 0 { &one } else { &two };
        router.patch_tenant("will", json!({"quota_mb": n})).await;
        let id = format!("t{n}");
        let add = json!({"tenant_id": id, "quota_mb": 1}).to_string();
        router.client(ADMIN).post("/api/v2/admin/tenants/add", add).await;
    }
    let quota = || place.json()["tenants"][0]["quota_mb"].clone();
    let count = || place.json()["tenants"].as_array().map_or(0, Vec::len);
    wait_until("the last word is in the file", || quota() == 20 && count() == 23).await;
    let (text, stamp) = (std::fs::read(place.path()).unwrap(), modified(&place));
    for router in [&one, &two] {
        let summary = router.client(ADMIN).post("/api/v2/reload", "").await.json();
        assert_eq!((&summary["changed"], &summary["written_back"]), (&json!(0), &json!(false)));
    }
    assert_eq!((std::fs::read(place.path()).unwrap(), modified(&place)), (text, stamp));
    assert_eq!(shards.directory().read().tenants["will"].quota_bytes, Some(20 << 20));
    let mut file = place.json();
    file["tenants"][0]["quota_mb"] = json!(7);
    place.rename_over(&file.to_string());
    shows(&shards, "an edit wins", |d| d.tenants["will"].quota_bytes == Some(7 << 20)).await;
}

fn modified(place: &FileDirectory) -> std::time::SystemTime {
    std::fs::metadata(place.path()).unwrap().modified().unwrap()
}

#[tokio::test]
async fn a_file_may_require_a_request() {
    let place = FileDirectory::with(r#"{"tenants":[],"reload_on_change":false}"#);
    let router = Router::with(place.options()).await;
    let local = router.client(WILL);
    assert_eq!(local.post("/api/v2/reload", "").await.status.as_u16(), 200);
    let mut file = place.json();
    file["tenants"][0]["quota_mb"] = json!(5);
    let first = file["tenants"][0]["id"].as_str().unwrap().to_owned();
    place.write(&file.to_string());
    // A later change of the directory wakes the task, which must ignore the edit.
    let add = json!({"tenant_id": "later"}).to_string();
    router.client(ADMIN).post("/api/v2/admin/tenants/add", add).await;
    let quota = || router.shards.directory().read().tenants[&first].quota_bytes;
    let before = quota();
    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        assert_eq!(quota(), before);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let answer = local.post("/api/v2/reload", "").await.json();
    assert_eq!((&answer["changed"], quota()), (&json!(1), Some(5 << 20)), "{answer}");
}

#[tokio::test]
async fn reload_without_a_file_or_a_key() {
    let router = Router::start().await;
    let answer = router.client(ADMIN).post("/api/v2/reload", "").await.with_status(409);
    assert!(answer.json()["detail"].as_str().unwrap().contains("--tenants"));
    router.client("nobody").post("/api/v2/reload", "").await.is(401, "Unauthorized");
    assert_eq!(router.client(ADMIN).get("/api/v2/reload").await.status.as_u16(), 405);
}

#[test]
fn hundreds_of_tenants_take_a_moment() {
    let entries: Vec<String> = (0..500)
        .map(|n| format!(r#""pmb-v1-{n:032}":{{"name":"founding-{n:03}","data_dir":"/d"}}"#))
        .collect();
    let place = FileDirectory::with(&format!(r#"{{"tenants":{{{}}}}}"#, entries.join(",")));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let shards = runtime.block_on(async { new_shards() });
    let (_file, used) = processor_time(|| runtime.block_on(follow(&shards, &place.path())));
    assert!(used < Duration::from_secs(1), "{used:?} of CPU time");
    assert_eq!(shards.directory().read().tenants.len(), 504);
}
