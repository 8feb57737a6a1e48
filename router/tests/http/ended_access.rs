//! R15, R16 and R25: edits of a tenants file that would bring back ended access or drop history.

use http::Method;
use ranch_memory_shards::apply_to_directory;
use ranch_proto::Shards as _;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    RestoreTenant, RestoredFrom, Revocation, TenantRecord, meta_command::Action, record::Entity,
};
use serde_json::{Value, json};

use crate::support::{ADMIN, Router, send, succeed};
use crate::tenants_file::FileDirectory;

const OLD: &str = "the-leaked-key-of-eve";
const NEW: &str = "the-second-key-of-eve";

/// A router that follows a file.
struct Farm {
    router: Router,
    file: FileDirectory,
}

impl Farm {
    async fn with(entry: Value) -> Self {
        let file = FileDirectory::with(&json!({"tenants": [entry]}).to_string());
        let farm = Self { router: Router::with(file.options()).await, file };
        farm.admin("POST reload").await;
        farm
    }

    async fn admin(&self, request: &str) -> Value {
        succeed(&self.router.client(ADMIN), request).await.json()
    }

    /// Replaces the entry of `eve`, and keeps those that the router has added.
    async fn save(&self, entry: Option<Value>) {
        // The router must not write its changes over this edit.
        self.admin("POST reload").await;
        let mut file = self.file.json();
        let entries = file["tenants"].as_array_mut().unwrap();
        entries.retain(|it| it["id"] != "eve");
        entries.extend(entry);
        self.file.rename_over(&file.to_string());
        self.admin("POST reload").await;
    }

    async fn statuses(&self) -> [u16; 2] {
        let status =
            async |key| self.router.client(key).get("/api/v2/select").await.status.as_u16();
        [status(OLD).await, status(NEW).await]
    }

    /// What the status says about the file.
    async fn finding(&self) -> String {
        let cluster = self.router.client(ADMIN).get("/api/v2/admin/cluster").await.json();
        let mut checks = cluster["checks"].as_array().unwrap().iter();
        let Some(finding) = checks.find(|it| it["code"] == "tenants_file") else {
            return String::new();
        };
        assert_eq!(finding["severity"], "problem", "a warning notifies nobody");
        finding["message"].as_str().unwrap().to_owned()
    }

    /// Asserts a problem that outlasts a change of something else, or that there is none.
    async fn assert_problem(&self, words: Option<&str>) {
        for email in ["one@example.org", "two@example.org"] {
            self.router.patch_tenant("will", json!({"admin_email": email})).await;
            self.admin("POST reload").await;
            let finding = self.finding().await;
            assert!(words.map_or(finding.is_empty(), |it| finding.contains(it)), "{finding}");
        }
    }

    fn quota_mb(&self) -> Option<u64> {
        self.router.shards.directory().read().tenants["eve"].quota_bytes.map(|bytes| bytes >> 20)
    }
}

fn eve(key: &str) -> Value {
    json!({"id": "eve", "api_key": key})
}

fn with(mut entry: Value, field: &str, value: impl Into<Value>) -> Value {
    entry[field] = value.into();
    entry
}

#[tokio::test]
async fn only_an_operator_brings_back_a_replaced_key() {
    for version in [10, 11] {
        let farm = Farm::with(eve(OLD)).await;
        farm.router.set_version(version);
        farm.save(Some(eve(NEW))).await;
        farm.save(Some(with(eve(OLD), "quota_mb", 7))).await;
        assert_eq!(farm.statuses().await, [401, 200], "a replaced key has returned");
        farm.assert_problem(Some("`ranch tenant key add eve --tenant-key KEY`")).await;
        assert_eq!(farm.quota_mb(), Some(7));

        // The entry is missing for a while, and returns from an old copy.
        farm.save(None).await;
        assert_eq!(farm.statuses().await, [401, 403]);
        farm.save(Some(eve(OLD))).await;
        assert_eq!(farm.statuses().await, [401, 200]);
        farm.save(Some(with(eve(OLD), "enabled", false))).await;
        assert_eq!(farm.statuses().await, [401, 403]);
        farm.save(Some(eve(OLD))).await;

        let admin = farm.router.client(ADMIN);
        for request in [
            format!(r#"POST admin/tenants/add {{"tenant_id":"bob","key":"{OLD}"}}"#),
            format!(r#"POST admin/tenants/eve/keys?if_new=true {{"key":"{OLD}"}}"#),
        ] {
            send(&admin, &request).await.says(409, "was revoked or replaced");
        }
        let request = format!(r#"POST admin/tenants/eve/keys {{"key":"{OLD}"}}"#);
        assert_eq!(send(&admin, &request).await.status, 201);
        farm.assert_problem(None).await;
        assert_eq!(farm.statuses().await, [200, 401]);
    }
}

#[tokio::test]
async fn an_ended_key_does_not_delay_the_replacement_of_another() {
    let (dropped, file) = ("the-dropped-key-of-eve", |keys: &[&str]| {
        let entry = |key: &&str| json!({"token": key, "data_dir": "/srv/eve"});
        keys.iter()
            .map(entry)
            .chain([json!({"confirm_removals": true})])
            .collect::<Value>()
            .to_string()
    });
    let place = FileDirectory::with(&file(&[OLD, dropped]));
    let farm = Farm { router: Router::with(place.options()).await, file: place };
    farm.admin("POST reload").await;
    for keys in [&[OLD][..], &[OLD, dropped], &[NEW, dropped]] {
        farm.file.rename_over(&file(keys));
        farm.admin("POST reload").await;
        assert_eq!(farm.router.client(dropped).get("/api/v2/select").await.status, 401);
    }
    assert_eq!(farm.statuses().await, [401, 200]);
}

#[tokio::test]
async fn a_reserved_id_is_a_problem() {
    let farm = Farm::with(json!({"id": "add", "api_key": OLD})).await;
    farm.assert_problem(Some("reserved")).await;
}

#[tokio::test]
async fn a_purged_id_needs_a_new_key() {
    for version in [10, 11] {
        let farm = Farm::with(eve(OLD)).await;
        farm.router.set_version(version);
        farm.admin("DELETE admin/tenants/eve?purge=true").await;
        farm.assert_problem(None).await;
        farm.save(Some(eve(OLD))).await;
        farm.assert_problem(Some("belonged to a purged tenant")).await;
        assert!(!farm.router.shards.directory().read().tenants.contains_key("eve"));
        farm.save(Some(eve(NEW))).await;
        farm.assert_problem(None).await;
        if version == 11 {
            farm.save(Some(eve(OLD))).await;
        }
        assert_eq!(farm.statuses().await, [401, 200]);
    }
}

#[tokio::test]
async fn keys_that_a_backup_shows_as_ended_stay_invalid() {
    const SALT: [u8; 32] = [77; 32];
    for cause in [Cause::Dropped, Cause::Purged, Cause::Revoked] {
        let farm = Farm::with(eve(NEW)).await;
        let id = KeyHash::of(&SALT, OLD).0.to_vec().into();
        let ended_keys = vec![Revocation { id, cause: cause.into(), ..<_>::default() }];
        let request =
            RestoreTenant { ended_keys, salts: vec![SALT.to_vec().into()], ..<_>::default() };
        let action = Some(Action::RestoreTenant(request));
        assert_eq!(
            apply_to_directory(&mut farm.router.shards.directory().write(), action, 1).reason,
            ""
        );
        farm.save(Some(eve(OLD))).await;
        farm.assert_problem(Some("its key")).await;
        assert_eq!(farm.statuses().await, [401, 200], "{cause:?}");
    }
}

#[tokio::test]
async fn a_rejected_entry_disables_its_tenant_if_it_says_so() {
    for (field, value) in [("suspended", true), ("active", true)] {
        let farm = Farm::with(eve(OLD)).await;
        farm.save(Some(with(with(eve(OLD), "enabled", false), field, value))).await;
        farm.assert_problem(Some("the entry is ignored")).await;
        assert_eq!(farm.statuses().await, [403, 401], "{field}");
        farm.save(Some(eve(OLD))).await;
        farm.assert_problem(None).await;
        assert_eq!(farm.statuses().await, [200, 401], "{field}");
    }
}

#[tokio::test]
async fn a_missing_entry_returns_even_if_it_is_rejected_at_first() {
    let farm = Farm::with(eve(OLD)).await;
    farm.save(None).await;
    farm.save(Some(with(eve(OLD), "quota_gb", 1))).await;
    assert_eq!(farm.statuses().await, [403, 401]);
    farm.save(Some(eve(OLD))).await;
    assert_eq!(farm.statuses().await, [200, 401]);
}

#[tokio::test]
async fn a_copy_that_lags_behind_the_api_is_no_problem() {
    let farm = Farm::with(eve(OLD)).await;
    std::fs::create_dir(farm.file.dir.path().join(".tenants.json.ranch-new")).unwrap();
    let keys = farm.admin("GET admin/tenants/eve/keys").await;
    let id = keys["keys"][0]["key_id"].as_str().unwrap();
    for request in [
        format!("DELETE admin/tenants/eve/keys/{id}"),
        "DELETE admin/tenants/eve?purge=true".to_owned(),
    ] {
        farm.admin(&request).await;
        farm.assert_problem(None).await;
        assert_eq!(farm.statuses().await, [401, 401]);
    }
}

#[tokio::test]
async fn a_rejected_file_stays_a_problem_while_edits_wait_for_a_request() {
    let farm = Farm::with(eve(OLD)).await;
    let file = with(farm.file.json(), "reload_on_change", false).to_string();
    farm.file.rename_over(&file);
    farm.admin("POST reload").await;
    farm.file.rename_over(&format!("{file},,"));
    assert_eq!(send(&farm.router.client(ADMIN), "POST reload").await.status, 422);
    farm.router.patch_tenant("will", json!({"weight": 2})).await;
    // The router looks at the file after each change. There is nothing to observe.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert!(farm.finding().await.contains("this is not JSON"));
}

#[tokio::test]
async fn a_lower_or_first_quota_waits_until_it_has_room_for_the_history() {
    for (first, forces) in [(json!(100), true), (Value::Null, false)] {
        let farm = Farm::with(with(eve(OLD), "quota_mb", first.clone())).await;
        let (old, new) = (farm.router.client(OLD), farm.router.client(NEW));
        let mut revision = String::new();
        for number in 0..30 {
            let text: String =
                std::iter::repeat_with(fastrand::alphanumeric).take(50_000).collect();
            let written = old.send(Method::PUT, &format!("/api/v2/write/n/{number}"), text).await;
            written.header("x-ranch-revision").clone_into(&mut revision);
        }
        for number in 0..30 {
            succeed(&old, &format!("DELETE delete/n/{number}")).await;
        }
        farm.save(Some(with(eve(NEW), "quota_mb", 1))).await;
        assert_eq!(farm.statuses().await, [401, 200], "the key's replacement does not wait");
        succeed(&new, "PUT write/todo hay").await;
        for number in 0..30 {
            let read = new.get(&format!("/api/v2/read/n/{number}?at={revision}")).await;
            assert_eq!(read.status, 200, "a quota has dropped a version");
        }
        farm.assert_problem(Some("`ranch tenant quota eve MB --force`")).await;
        assert_eq!(farm.quota_mb(), first.as_u64());

        // A later change through the API ends the wait, whatever its value.
        let mb = if forces { 1 } else { 50 };
        farm.admin(&format!(r#"PATCH admin/tenants/eve?force={forces} {{"quota_mb":{mb}}}"#)).await;
        farm.assert_problem(None).await;
        assert_eq!(farm.quota_mb(), Some(mb));
    }
}

#[tokio::test]
async fn a_new_tenant_with_a_purged_id_can_be_disabled_in_the_file() {
    let farm = Farm::with(eve(OLD)).await;
    for request in ["DELETE admin/tenants/eve", "DELETE admin/tenants/eve?purge=true"] {
        farm.admin(request).await;
        farm.admin("POST reload").await;
    }
    farm.save(Some(eve(NEW))).await;
    assert_eq!(farm.statuses().await, [401, 200]);
    farm.save(Some(with(eve(NEW), "enabled", false))).await;
    assert_eq!(farm.statuses().await, [401, 403]);
}

#[tokio::test]
async fn an_operator_enables_a_restored_tenant_that_its_entry_has_disabled() {
    let farm = Farm::with(eve(OLD)).await;
    let restored = Some(RestoredFrom { complete: true, enabled: true, ..<_>::default() });
    let tenant = farm.router.shards.directory().read().tenants["eve"].clone();
    farm.router.shards.put(Entity::Tenant(TenantRecord { restored, ..tenant }));
    farm.save(Some(with(eve(OLD), "enabled", false))).await;
    farm.admin("POST admin/tenants/eve/restore").await;
    farm.admin("POST reload").await;
    assert_eq!(farm.statuses().await, [200, 401]);
}
