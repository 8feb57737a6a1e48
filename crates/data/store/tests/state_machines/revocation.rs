//! R16: revoked keys and certificates do not return, and one admin key always remains.

use ranch_proto::api_key::KeyHash;
use ranch_proto::ended_keys::KeySource;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    FinishRestore, KeyRecord, MetaStatus, PatchTenant, Recover, RestoreTenant, RestoredFrom,
    Revocation, Role, TenantRecord, meta_command::Action,
};
use ranch_proto::versions::Feature;

use crate::meta_support::{Meta, add, bootstrap, join_token, key, node, remove, tenant};

/// A cluster whose nodes 4 and 5 have no replicas.
fn cluster(version: u32) -> Meta {
    let mut bootstrap = bootstrap();
    bootstrap.nodes.extend([node(4, 4), node(5, 5)]);
    Meta::at_version(version, bootstrap)
}

fn admin(hash: u8, name: &str) -> KeyRecord {
    KeyRecord { role: Role::Admin.into(), ..key(hash, "", name) }
}

fn valid(meta: &Meta, tenant: &str) -> Vec<String> {
    let mut names: Vec<_> =
        meta.directory().keys_of(tenant).map(|key| key.key_id.clone()).collect();
    names.sort();
    names
}

fn keys(id: &str) -> Vec<KeyRecord> {
    vec![key(2, id, "kept"), key(3, id, "revoked"), key(4, id, "withdrawn")]
}

fn restore(id: &str) -> Action {
    let restored = Some(RestoredFrom { backup: vec![9; 32].into(), ..RestoredFrom::default() });
    let tenant = Some(TenantRecord { restored, ..tenant(id) });
    Action::RestoreTenant(RestoreTenant { tenant, keys: keys(id), ..RestoreTenant::default() })
}

/// Adds the tenant `will`, revokes one of its keys, removes one from its file, and purges it.
fn after_purge(version: u32) -> Meta {
    let mut meta = cluster(version);
    meta.accepted(add("will", keys("will")));
    meta.accepted(remove("will", "revoked", false));
    meta.accepted(remove("will", "withdrawn", true));
    meta.purge("will");
    meta.reopen();
    meta
}

#[test]
fn a_restore_brings_back_no_revoked_key() {
    let mut meta = after_purge(Feature::Revocations.since());
    for id in ["will", "other"] {
        meta.accepted(restore(id));
        assert_eq!(valid(&meta, id), ["kept"]);
        meta.purge(id);
    }
    assert_eq!(meta.refused(add("ann", vec![key(3, "ann", "k")])).0, MetaStatus::MetaExists);

    // An operator may add a dropped key again.
    meta.accepted(add("will", vec![key(4, "will", "withdrawn")]));
    meta.purge("will");
    meta.accepted(restore("will"));
    assert_eq!(valid(&meta, "will"), ["kept", "withdrawn"]);
}

#[test]
fn a_dropped_key_names_its_tenant_and_is_restored_as_dropped_from_cluster_version_10_on() {
    for (version, expected) in [(9, vec![""]), (10, vec!["will", "ann"])] {
        let mut meta = after_purge(version);
        let restored = Some(RestoredFrom { backup: vec![9; 32].into(), ..RestoredFrom::default() });
        meta.accepted(Action::RestoreTenant(RestoreTenant {
            tenant: Some(TenantRecord { restored, ..tenant("ann") }),
            withdrawn_keys: vec![vec![5; 32].into()],
            ..RestoreTenant::default()
        }));
        let directory = meta.directory();
        let owners: Vec<_> = directory.withdrawn_keys.values().map(|it| &*it.tenant).collect();
        assert_eq!(owners, expected);
    }
}

#[test]
fn a_purged_key_returns_only_with_its_tenant_from_cluster_version_11_on() {
    for (version, is_recorded) in [(10, false), (11, true)] {
        let mut meta = after_purge(version);
        let is_ended = |meta: &Meta| {
            let hash = KeyHash([2; 32]);
            meta.directory().check_return(&[hash], KeySource::Listing).is_err()
        };
        assert_eq!(is_ended(&meta), is_recorded);
        // The restored tenant is disabled, and no tenants file may enable it.
        meta.accepted(restore("will"));
        let generation = meta.directory().tenants["will"].generation;
        meta.accepted(Action::FinishRestore(FinishRestore { id: "will".into(), generation }));
        assert_eq!(valid(&meta, "will"), ["kept"]);
        assert_eq!(meta.directory().purged_keys_of("will").count(), usize::from(is_recorded));
        let values = Some(TenantRecord { enabled: true, ..TenantRecord::default() });
        let fields = vec![Field::Enabled.into()];
        meta.accepted(Action::PatchTenant(PatchTenant { id: "will".into(), fields, values }));
        assert!(!is_ended(&meta));
    }
}

#[test]
fn ended_keys_of_a_backup_end_no_working_key_and_cannot_be_added() {
    let mut meta = cluster(Feature::EndedKeys.since());
    meta.accepted(add("will", vec![key(2, "will", "kept")]));
    let end = |(hash, cause): (u8, Cause)| Revocation {
        id: vec![hash; 32].into(),
        cause: cause.into(),
        ..<_>::default()
    };
    let ends = [(2, Cause::Revoked), (3, Cause::Revoked), (4, Cause::Dropped)];
    let request = RestoreTenant { ended_keys: ends.map(end).into(), ..<_>::default() };
    assert_eq!(meta.run(Action::RestoreTenant(request)).status(), MetaStatus::MetaOk);
    meta.reopen();
    let listed = KeyRecord { from_file: true, ..key(4, "will", "dropped") };
    for refused in [key(3, "will", "revoked"), listed] {
        assert_eq!(meta.refused(Action::AddKey(refused)).0, MetaStatus::MetaExists);
    }
    meta.accepted(Action::AddKey(key(4, "will", "dropped")));
    assert_eq!(valid(&meta, "will"), ["dropped", "kept"]);
}

/// R12: replicas of the previous release must have the same rows.
#[test]
fn an_older_cluster_version_keeps_nothing_of_a_purged_tenant() {
    let directory = after_purge(Feature::Revocations.since() - 1).directory();
    assert_eq!((directory.all_keys_of("will").count(), directory.withdrawn_keys.len()), (0, 0));
}

#[test]
fn a_revoked_admin_key_stays_revoked_and_the_last_one_stays_valid() {
    let mut meta = cluster(Feature::Revocations.since());
    meta.accepted(Action::AddKey(KeyRecord { expires_ms: Some(1), ..admin(2, "expired") }));
    for forget in [false, true] {
        let (status, reason) = meta.refused(remove("", "admin", forget));
        assert!(status == MetaStatus::MetaExists && reason.contains("last valid"), "{reason}");
    }
    meta.accepted(Action::AddKey(admin(3, "new")));
    meta.accepted(remove("", "admin", true));
    meta.accepted(remove("", "expired", false));
    meta.reopen();
    let again = KeyRecord { nodes: vec![1], ..admin(1, "again") };
    assert_eq!(meta.refused(Action::AddKey(again)).0, MetaStatus::MetaExists);
    assert_eq!(valid(&meta, ""), ["new"]);
}

#[test]
fn an_admin_key_is_revoked_with_the_last_node_that_has_it() {
    let mut meta = cluster(Feature::Revocations.since());
    let held =
        |hash, name, node| Action::AddKey(KeyRecord { nodes: vec![node], ..admin(hash, name) });
    for action in [held(2, "own", 4), held(3, "shared", 4), held(3, "shared", 5)] {
        meta.accepted(action);
    }
    meta.accepted(Action::RemoveNode(4));
    meta.accepted(Action::ForgetNode(4));
    assert_eq!(valid(&meta, ""), ["admin", "shared"]);
    meta.accepted(remove("", "admin", false));
    meta.accepted(Action::RemoveNode(5));
    meta.accepted(Action::ForgetNode(5));
    assert_eq!(valid(&meta, ""), ["shared"], "it is the last one");
}

#[test]
fn a_recovery_revokes_the_lost_nodes_admin_keys_unless_no_other_is_valid() {
    let version = Feature::EndedAccess.since();
    for (version, has_other, left) in
        [(version, true, "admin"), (version, false, "own"), (version - 1, true, "admin own")]
    {
        let mut meta = cluster(version);
        meta.accepted(Action::AddKey(KeyRecord { nodes: vec![4], ..admin(2, "own") }));
        if !has_other {
            meta.accepted(remove("", "admin", false));
        }
        let (epoch, lost) = (meta.directory().epoch, vec![4]);
        meta.accepted(Action::Recover(Recover { epoch, lost, planned_ms: 1, ..<_>::default() }));
        assert_eq!(valid(&meta, "").join(" "), left);
    }
}

#[test]
fn revoked_certificates_are_stored_and_sent_to_followers() {
    let mut meta = cluster(Feature::Revocations.since());
    let revoke = |bytes: usize| Action::RevokeCertificate(vec![7; bytes].into());
    assert_eq!(meta.refused(revoke(15)).0, MetaStatus::MetaInvalid);
    meta.accepted(revoke(16));
    meta.accepted(revoke(16));
    meta.reopen();
    let mut copy = ranch_proto::Directory::default();
    meta.directory().records().for_each(|record| copy.apply(record));
    assert_eq!(copy.revoked_certificates.into_keys().collect::<Vec<_>>(), [vec![7; 16]]);
}

#[test]
fn all_join_tokens_are_revoked_at_once() {
    let mut meta = cluster(Feature::Revocations.since());
    for hash in [1, 2] {
        meta.accepted(Action::AddToken(join_token(hash, u64::MAX)));
    }
    meta.accepted(Action::RevokeTokens(true));
    meta.reopen();
    assert!(meta.directory().tokens.is_empty());
}
