//! Writing to files of every shape, and leaving them alone if nothing differs.

use ranch_proto::schema::{ClusterRecord, KeyRecord, Record, record::Entity};

use super::*;

const SALT: [u8; 32] = [7; 32];

fn hash(key: &str) -> String {
    hash_text(&KeyHash::of(&SALT, key))
}

/// Tenants with a key named after each.
fn directory(tenants: &[TenantRecord]) -> Directory {
    let mut directory = Directory::default();
    let mut put = |entity| directory.apply(Record { entity: Some(entity), removed: false });
    put(Entity::Cluster(ClusterRecord { key_salt: SALT.to_vec().into(), ..Default::default() }));
    for tenant in tenants {
        put(Entity::Tenant(tenant.clone()));
        let mut key = KeyRecord {
            hash: KeyHash::of(&SALT, &format!("key-{}", tenant.id)).0.to_vec().into(),
            key_id: "k".into(),
            tenant: tenant.id.clone(),
            from_file: true,
            ..Default::default()
        };
        key.set_role(Role::ReadWrite);
        put(Entity::Key(key));
    }
    directory
}

fn tenant(id: &str, quota_bytes: Option<u64>) -> TenantRecord {
    TenantRecord { id: id.into(), shard: 3, enabled: true, quota_bytes, ..Default::default() }
}

fn rendered(file: &Value, directory: &Directory, before: &Generations) -> Value {
    let mut file = file.clone();
    render(&mut file, directory, before, &[]);
    let mut again = file.clone();
    assert!(!render(&mut again, directory, before, &[]), "a second time changes nothing");
    file
}

#[test]
fn new_tenants_have_the_shape_of_the_file() {
    let directory = directory(&[tenant("a", None), tenant("b", Some(3 << 19))]);
    let (key_b, dir) = (hash("key-b"), "shard-3/b");
    for (file, at, expected) in [
        (
            json!({"tenants": [{"id": "a", "api_key": "key-a"}]}),
            "/tenants/1",
            json!({"id": "b", "api_key_hash": key_b, "quota_mb": 1.5}),
        ),
        (
            json!([{"token": "key-a", "data_dir": "/x/a"}]),
            "/1",
            json!({"token": key_b, "data_dir": dir, "quota_mb": 1.5}),
        ),
        (
            json!({"tenants": [{"token": "key-a", "data_dir": "/x/a"}]}),
            "/tenants/1",
            json!({"token": key_b, "data_dir": dir, "quota_mb": 1.5}),
        ),
        (
            json!({"tenants": {"key-a": {"name": "a", "data_dir": "/x"}}}),
            &format!("/tenants/{key_b}"),
            json!({"name": "b", "data_dir": dir, "quota_mb": 1.5}),
        ),
    ] {
        let file = rendered(&file, &directory, &Generations::new());
        assert_eq!(file.pointer(at), Some(&expected), "{file}");
        // The parser reads it as the same tenants.
        let contents = ranch_api::tenants_file::parse(file.to_string().as_bytes()).unwrap();
        let ids: Vec<_> = contents.tenants.iter().map(|tenant| tenant.id.as_str()).collect();
        assert_eq!(ids, ["a", "b"]);
        assert!(contents.warnings.is_empty());
    }
}

#[test]
fn a_disabled_tenant_is_disabled_in_every_shape() {
    let directory = directory(&[TenantRecord { enabled: false, ..tenant("a", None) }]);
    for file in [
        json!({"tenants": [{"id": "a", "api_key": "key-a"}]}),
        json!({"tenants": [{"id": "a", "api_key": "key-a", "active": null}]}),
        json!([{"token": "key-a", "data_dir": "/x/a"}]),
        json!({"tenants": {"key-a": {"name": "a", "data_dir": "/x"}}}),
    ] {
        let file = rendered(&file, &directory, &Generations::new());
        let contents = ranch_api::tenants_file::parse(file.to_string().as_bytes()).unwrap();
        assert_eq!(contents.tenants[0].enabled, Some(false), "{file}");
    }
}

#[test]
fn absent_fields_stay_absent() {
    let enabled = directory(&[tenant("a", Some(5))]);
    let directory = directory(&[TenantRecord { enabled: false, ..tenant("a", Some(5)) }]);
    let without_settings =
        json!({"tenants": [{"id": "a", "api_key": "key-a", "extra": [1]}], "more": {}});
    assert_eq!(rendered(&without_settings, &enabled, &Generations::new()), without_settings);
    let with_settings =
        json!({"tenants": [{"id": "a", "api_key": "key-a", "quota_mb": 1, "enabled": true}]});
    let file = rendered(&with_settings, &directory, &Generations::new());
    assert_eq!(file["tenants"][0]["enabled"], false);
    assert_eq!(file["tenants"][0]["quota_mb"], json!(5.0 / MB));
}

#[test]
fn purged_tenants_are_removed_and_unknown_ones_stay() {
    let directory = directory(&[TenantRecord { generation: 9, ..tenant("again", None) }]);
    let file = json!({"tenants": [
        {"id": "purged", "api_key": "key-purged"},
        {"id": "seen", "api_key_hash": hash("key-seen")},
        {"id": "unknown", "api_key_hash": hash("key-unknown")},
        {"id": "again", "api_key": "key-of-the-first"},
    ]});
    let before = Generations::from([("seen".to_owned(), 1), ("again".to_owned(), 2)]);
    let file = rendered_with(&file, &directory, &before);
    let ids: Vec<_> = file["tenants"].as_array().unwrap().iter().map(|t| &t["id"]).collect();
    assert_eq!(ids, ["unknown", "again"]);
    assert_eq!(file["tenants"][1]["api_key_hash"], hash("key-again"));
    assert!(file["tenants"][1].get("api_key").is_none());
}

/// Like [`rendered`], for changes that depend on the generations.
fn rendered_with(file: &Value, directory: &Directory, before: &Generations) -> Value {
    let mut file = file.clone();
    assert!(render(&mut file, directory, before, &[]));
    file
}

#[test]
fn revoked_keys_are_replaced_by_valid_ones() {
    let mut directory = directory(&[tenant("a", None)]);
    let revoked_key = KeyRecord {
        hash: KeyHash::of(&SALT, "old").0.to_vec().into(),
        tenant: "a".into(),
        revoked: true,
        ..Default::default()
    };
    directory.apply(Record { entity: Some(Entity::Key(revoked_key)), removed: false });
    let valid_key = hash("key-a");
    for (file, expected) in [
        (
            json!({"tenants": [{"id": "a", "api_key": "old"}]}),
            json!({"tenants": [{"id": "a", "api_key_hash": valid_key}]}),
        ),
        (
            json!([{"token": "old", "data_dir": "/a"}]),
            json!([{"token": valid_key, "data_dir": "/a"}]),
        ),
        (
            json!({"tenants": {"old": {"name": "a"}}}),
            json!({"tenants": {valid_key.as_str(): {"name": "a"}}}),
        ),
    ] {
        assert_eq!(rendered(&file, &directory, &Generations::new()), expected);
    }
}
