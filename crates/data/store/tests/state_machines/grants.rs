//! R16: the grants of OAuth clients end with their keys, do not return, and are limited in number.

use ranch_proto::grant::{COUNTED_MS, GRANTS_MAX};
use ranch_proto::schema::{
    AddGrant, KeyRecord, PutTenant, Recover, RenewGrant, RestoreTenant, RestoredFrom, Role,
    TenantPurged, TenantRecord, meta_command::Action, record::Entity,
};
use ranch_proto::versions::{FORMATS, Feature};

use crate::meta_support::{Meta, add, bootstrap, command, key, remove, tenant};

const FIRST: u8 = 2;
const SECOND: u8 = 3;

/// A cluster whose tenant `will` has two keys.
fn cluster(version: u32) -> Meta {
    let mut meta = Meta::at_version(version, bootstrap());
    meta.accepted(add("will", vec![key(FIRST, "will", "first"), key(SECOND, "will", "second")]));
    meta
}

fn grant(id: u8, parent: u8) -> Action {
    Action::AddGrant(AddGrant {
        id: vec![id; 32].into(),
        key_id: format!("g{id}"),
        parent: vec![parent; 32].into(),
        code_hash: vec![id; 32].into(),
        ..AddGrant::default()
    })
}

fn redeem(id: u8) -> Action {
    Action::RenewGrant(RenewGrant {
        id: vec![id; 32].into(),
        presented_hash: vec![id; 32].into(),
        refresh_hash: vec![0; 32].into(),
        access_hash: vec![0; 32].into(),
        seed: vec![0; 32].into(),
    })
}

/// The ids of all records of grants, also of those that have ended.
fn grants(meta: &Meta) -> Vec<String> {
    let directory = meta.directory();
    let grants = directory.records().filter_map(|record| match record.entity {
        Some(Entity::Grant(key)) => Some(key.key_id),
        _ => None,
    });
    let mut ids: Vec<_> = grants.collect();
    ids.sort();
    ids
}

#[test]
fn grants_need_their_cluster_version() {
    let (_, reason) = cluster(Feature::Grants.since() - 1).refused(grant(10, FIRST));
    assert!(reason.contains("cluster version 5"), "{reason}");
}

#[test]
fn a_refresh_has_a_grace_period_from_its_cluster_version_on() {
    let since = Feature::RefreshGrace.since();
    for version in [since - 1, since] {
        let mut meta = cluster(version);
        meta.accepted(grant(10, FIRST));
        meta.accepted(redeem(10));
        let Action::RenewGrant(redeemed) = redeem(10) else { unreachable!() };
        let presented_hash = redeemed.refresh_hash.clone();
        let refresh = RenewGrant { presented_hash, refresh_hash: vec![1; 32].into(), ..redeemed };
        meta.accepted(Action::RenewGrant(refresh.clone()));
        let repeated = meta.run(Action::RenewGrant(refresh)).record.unwrap().entity;
        assert!(matches!(repeated, Some(Entity::Grant(key)) if key.revoked == (version < since)));
    }
}

#[test]
fn a_grant_does_not_return_with_its_key() {
    let mut meta = cluster(FORMATS.max);
    for (id, parent) in [(10, FIRST), (11, FIRST), (12, SECOND)] {
        meta.accepted(grant(id, parent));
    }
    meta.refused(grant(13, 10));
    meta.accepted(remove("will", "g11", false));
    meta.reopen();
    assert_eq!(grants(&meta), ["g10", "g12"]);
    // A tenants file drops the key, and lists it again.
    meta.accepted(remove("will", "first", true));
    meta.accepted(Action::AddKey(key(FIRST, "will", "first")));
    meta.reopen();
    meta.refused(redeem(10));
    assert_eq!(meta.run(remove("will", "second", false)).descendants, ["g12"]);
    assert!(meta.directory().keys_of("will").all(|key| key.grant.is_none()));
}

#[test]
fn a_purge_leaves_no_grant() {
    let mut meta = cluster(FORMATS.max);
    for action in [grant(10, FIRST), grant(11, FIRST), redeem(11), redeem(11)] {
        meta.accepted(action);
    }
    let generation = meta.directory().tenants["will"].generation;
    meta.accepted(Action::PurgeTenant("will".into()));
    meta.refused(grant(12, FIRST));
    meta.accepted(Action::TenantPurged(TenantPurged { id: "will".into(), generation }));
    meta.reopen();
    assert_eq!(meta.directory().all_keys_of("will").count(), 0);
    meta.accepted(add("will", vec![key(FIRST, "will", "first")]));
    meta.refused(redeem(10));
}

#[test]
fn no_command_changes_a_key_that_has_grants() {
    let mut meta = cluster(FORMATS.max);
    meta.accepted(grant(10, FIRST));
    let first =
        |meta: &Meta| meta.directory().keys_of("will").find(|it| it.key_id == "first").cloned();
    let before = first(&meta);
    let weaker = |id| KeyRecord { role: Role::ReadOnly.into(), ..key(FIRST, id, "first") };
    let (will, keys) = (Some(tenant("will")), vec![weaker("will")]);
    meta.accepted(Action::SetTenant(PutTenant { tenant: will, keys, ..PutTenant::default() }));
    meta.refused(Action::AddKey(weaker("will")));
    meta.refused(add("ann", vec![weaker("ann")]));
    for id in ["will", "ann"] {
        let restored = Some(RestoredFrom { backup: vec![9; 32].into(), ..Default::default() });
        let (tenant, keys) = (Some(TenantRecord { restored, ..tenant(id) }), vec![weaker(id)]);
        meta.refused(Action::RestoreTenant(RestoreTenant { tenant, keys, ..Default::default() }));
    }
    assert!(before.is_some() && first(&meta) == before);
}

#[test]
fn a_recovery_ends_all_grants() {
    let mut meta = cluster(FORMATS.max);
    meta.accepted(grant(10, FIRST));
    meta.accepted(redeem(10));
    let epoch = meta.directory().epoch;
    meta.accepted(Action::Recover(Recover { epoch, planned_ms: 1, ..Recover::default() }));
    assert!(grants(&meta).is_empty());
    assert_eq!(meta.directory().keys_of("will").count(), 2);
}

#[test]
fn ended_grants_count_for_an_hour_and_are_then_deleted() {
    let mut meta = cluster(FORMATS.max);
    for id in 100..100 + GRANTS_MAX as u8 {
        meta.accepted(grant(id, FIRST));
    }
    for action in [redeem(100), redeem(101), redeem(101)] {
        meta.accepted(action);
    }
    assert!(meta.refused(grant(10, FIRST)).1.contains("limit of 100"));
    meta.accepted(grant(11, SECOND));

    meta.apply(2 * COUNTED_MS, vec![command(grant(10, FIRST))]);
    assert_eq!(grants(&meta), ["g10", "g100"]);
}
