//! R14, R16: child keys never exceed or outlive their parents, do not return, and are limited.

use std::ops::Range;

use prost::Message as _;
use ranch_meta::apply_to_directory;
use ranch_proto::Pattern;
use ranch_proto::child_key::{CREATIONS_MAX, DEPTH_MAX, KEYS_MAX, RECORDS_MAX, WINDOW_MS};
use ranch_proto::directory::Directory;
use ranch_proto::grant::GRANTS_MAX;
use ranch_proto::schema::{
    AddGrant, ChangeCluster, FinishRestore, KeyRecord, Parent, PatchTenant, PutTenant, Recover,
    RemoveKey, ReplaceKey, RestoreTenant, RestoredFrom, RevokeDescendant, Role, ScopeRule,
    TenantPurged, TenantRecord, meta_command::Action, meta_refusal::Code, patch_tenant::Field,
};
use ranch_proto::versions::{FORMATS, Feature};

use crate::meta_support::{Meta, add, bootstrap, key, tenant};

const ROOT: u16 = 2;
const OTHER: u16 = 3;

/// A key of the tenant `will`, whose id is its number.
fn numbered(number: u16) -> KeyRecord {
    let (hash, name) = (format!("{number:032}").into(), number.to_string());
    KeyRecord { hash, label: name.clone(), ..key(0, "will", &name) }
}

fn child(number: u16, parent: u16) -> KeyRecord {
    let parent = Some(Box::new(Parent { hash: numbered(parent).hash }));
    KeyRecord { parent, manages_keys: Some(true), ..numbered(number) }
}

fn create(number: u16, parent: u16) -> Action {
    Action::AddChildKey(child(number, parent))
}

fn grant(number: u16, parent: u16) -> Action {
    let (KeyRecord { hash: id, key_id, .. }, parent) = (numbered(number), numbered(parent).hash);
    Action::AddGrant(AddGrant { id, key_id, parent, ..AddGrant::default() })
}

fn revoke(number: u16, by: u16) -> Action {
    let (ancestor, key_id) = (numbered(by).hash, number.to_string());
    Action::RevokeDescendant(RevokeDescendant { ancestor, key_id })
}

fn remove(number: u16, forget: bool) -> Action {
    Action::RemoveKey(RemoveKey { tenant: "will".into(), key_id: number.to_string(), forget })
}

/// A cluster in which `ROOT` has the descendants 10, 11 and 12 in a chain, and `OTHER` has 20.
fn family() -> Meta {
    let mut meta = Meta::at_version(FORMATS.max, bootstrap());
    meta.accepted(add("will", vec![numbered(ROOT), numbered(OTHER)]));
    for (number, parent) in [(10, ROOT), (11, 10), (12, 11), (20, OTHER)] {
        meta.accepted(create(number, parent));
    }
    meta
}

fn unrevoked(meta: &Meta) -> Vec<u16> {
    let directory = meta.directory();
    let mut all: Vec<_> = directory.keys_of("will").map(|it| it.key_id.parse().unwrap()).collect();
    all.sort_unstable();
    all
}

/// The command that restores the present keys, with children before their parents.
fn backup(directory: &Directory) -> Action {
    let mut all: Vec<_> = directory.all_keys_of("will").cloned().collect();
    all.reverse();
    let (child_keys, keys) = all.into_iter().partition(|key| key.parent.is_some());
    let restored = Some(RestoredFrom { backup: vec![9; 32].into(), ..Default::default() });
    let tenant = Some(TenantRecord { restored, ..tenant("will") });
    Action::RestoreTenant(RestoreTenant { tenant, keys, child_keys, ..Default::default() })
}

/// The reason for a refusal; empty for a success.
fn run_at(directory: &mut Directory, action: Action, now_ms: u64) -> String {
    apply_to_directory(directory, Some(action), now_ms).reason
}

#[test]
fn a_key_revokes_only_its_descendants_and_takes_theirs_along() {
    let mut meta = family();
    meta.accepted(grant(13, 12));
    for (number, by) in [(ROOT, 10), (10, 10), (20, ROOT), (OTHER, ROOT), (12, 13)] {
        meta.refused(revoke(number, by));
    }
    meta.accepted(revoke(11, ROOT));
    meta.reopen();
    assert_eq!(unrevoked(&meta), [ROOT, OTHER, 10, 20]);
    // These commands were sent before the revocation, or by a router that has missed it.
    for late in [create(14, 12), grant(14, 12), revoke(12, 11), create(11, 10)] {
        meta.refused(late);
    }
}

#[test]
fn descendants_do_not_return_with_a_key_of_a_tenants_file() {
    let mut meta = family();
    meta.accepted(remove(ROOT, true));
    meta.accepted(Action::AddKey(numbered(ROOT)));
    assert_eq!(unrevoked(&meta), [ROOT, OTHER, 20], "a descendant has outlived its ancestor");
}

#[test]
fn a_restore_brings_back_no_descendant_of_a_revoked_key() {
    let mut meta = family();
    let restore = backup(&meta.directory());
    let mut fresh = Meta::at_version(FORMATS.max, bootstrap());
    fresh.accepted(restore.clone());
    assert_eq!(unrevoked(&fresh), [ROOT, OTHER, 10, 11, 12, 20]);
    fresh.accepted(remove(10, false));
    assert_eq!(unrevoked(&fresh), [ROOT, OTHER, 20]);

    meta.accepted(revoke(12, ROOT));
    meta.purge("will");
    meta.accepted(restore.clone());
    assert_eq!(unrevoked(&meta), [ROOT, OTHER, 10, 11, 20]);

    // This cluster has never seen the descendants.
    for forget in [false, true] {
        let mut other = Meta::at_version(FORMATS.max, bootstrap());
        other.accepted(add("will", vec![numbered(ROOT)]));
        other.accepted(remove(ROOT, forget));
        other.purge("will");
        other.accepted(restore.clone());
        assert_eq!(unrevoked(&other), [OTHER, 20], "a descendant has outlived its ancestor");
    }
}

#[test]
fn a_recovery_keeps_child_keys_and_their_revocations() {
    let mut meta = family();
    meta.accepted(revoke(11, 10));
    let epoch = meta.directory().epoch;
    meta.accepted(Action::Recover(Recover { epoch, planned_ms: 1, ..Recover::default() }));
    assert_eq!(unrevoked(&meta), [ROOT, OTHER, 10, 20]);
}

#[test]
fn an_older_cluster_version_stores_no_child_key() {
    let mut meta = Meta::at_version(Feature::ChildKeys.since() - 1, bootstrap());
    meta.accepted(backup(&family().directory()));
    assert_eq!(meta.directory().all_keys_of("will").count(), 2);
    assert!(meta.refused(create(10, ROOT)).1.contains("cluster version 8"));
}

#[test]
fn the_meta_group_checks_the_switch_the_permission_and_the_depth() {
    let mut meta = family();
    assert_eq!(DEPTH_MAX, 4);
    assert!(meta.refused(create(13, 12)).1.contains("levels deep"));
    meta.accepted(Action::AddChildKey(KeyRecord { manages_keys: None, ..child(13, 12) }));
    assert!(meta.refused(create(14, 13)).1.contains("may not create keys"));
    let off = ChangeCluster { forbids_child_keys: Some(true), ..ChangeCluster::default() };
    meta.accepted(Action::ChangeCluster(off));
    assert!(meta.refused(create(14, ROOT)).1.contains("turned off"));
    let Action::AddGrant(reading) = grant(14, ROOT) else { panic!("not a grant") };
    let writing = AddGrant { may_write: true, ..reading.clone() };
    assert!(meta.refused(Action::AddGrant(writing)).1.contains("turned off"));
    meta.accepted(Action::AddGrant(reading));
    meta.accepted(revoke(13, ROOT));
}

#[test]
fn a_child_expires_with_its_parent() {
    let directory = &mut family().directory();
    let mut expiry = |number, parent, expires_ms| {
        let request = Action::AddChildKey(KeyRecord { expires_ms, ..child(number, parent) });
        assert_eq!(run_at(directory, request, 2_000), "");
        directory.keys_of("will").find(|it| it.key_id == number.to_string()).unwrap().expires_ms
    };
    assert_eq!(expiry(30, ROOT, Some(5_000)), Some(5_000));
    assert_eq!(expiry(31, 30, None), Some(5_000));
    assert_eq!(expiry(32, 30, Some(9_000)), Some(5_000));
    assert_eq!(expiry(33, 30, Some(3_000)), Some(3_000));
    assert!(run_at(directory, create(34, 30), 5_000).contains("valid key"));
    // R27: the keys work again once a clock that was ahead is corrected.
    assert_eq!(run_at(directory, create(35, ROOT), 1 << 40), "");
    assert_eq!(run_at(directory, create(34, 30), 2_000), "");
}

#[test]
fn child_keys_share_the_grant_limit_of_their_root() {
    let directory = &mut family().directory();
    for number in 100..100 + GRANTS_MAX as u16 {
        assert_eq!(run_at(directory, grant(number, 12), 2_000), "");
    }
    assert_eq!(run_at(directory, revoke(11, ROOT), 2_000), "");
    assert!(run_at(directory, grant(30, 10), 2_000).contains("limit of 100"));
    assert_eq!(run_at(directory, grant(30, 20), 2_000), "");
}

#[test]
fn the_number_the_rate_and_the_records_are_limited() {
    // Version 11 forgets only the oldest 500 keys, which are 12, 104 to 199, and 200 to 602.
    for (version, kept) in [(10, 0..0), (11, 603..1_100)] {
        check_default_limits(version, kept);
    }
}

fn check_default_limits(version: u32, kept: Range<u16>) {
    let directory = &mut family().directory();
    directory.cluster.as_mut().unwrap().version = version;
    let mut run = |action, hours| run_at(directory, action, 2_000 + hours * WINDOW_MS);
    assert_eq!((KEYS_MAX, CREATIONS_MAX, RECORDS_MAX), (100, 100, 1_000));
    for number in 104..200 {
        assert_eq!(run(create(number, 10), 0), "");
    }
    assert!(run(create(30, OTHER), 0).contains("limit of 100 keys"));
    for number in 104..200 {
        assert_eq!(run(revoke(number, 10), 0), "");
    }
    assert!(run(create(30, OTHER), 0).contains("try again in 3600 s"));
    for number in 200..1_100 {
        let hours = u64::from(number / 100);
        assert_eq!(run(create(number, 10), hours) + &run(revoke(number, 10), hours), "");
    }
    // The record of 10 now keeps backups from bringing back its descendants.
    assert_eq!(run(revoke(10, ROOT), 20) + &run(create(30, OTHER), 20), "");
    let left = directory.all_keys_of("will").map(|key| key.key_id.parse().unwrap());
    let expected: Vec<_> = [2, 3, 10, 11, 20].into_iter().chain(kept).chain([30]).collect();
    assert_eq!(left.collect::<Vec<u16>>(), expected);
}

fn set_limits(child_keys_per_hour: u32, child_keys_max: u32) -> Action {
    let values = Some(TenantRecord { child_keys_per_hour, child_keys_max, ..<_>::default() });
    let fields = vec![Field::ChildKeysPerHour.into(), Field::ChildKeysMax.into()];
    Action::PatchTenant(PatchTenant { id: "will".into(), fields, values })
}

/// Creates a key that expires after a second.
fn session(directory: &mut Directory, number: u16, now_ms: u64) -> String {
    let key = KeyRecord { expires_ms: Some(now_ms + 1_000), ..child(number, ROOT) };
    run_at(directory, Action::AddChildKey(key), now_ms)
}

#[test]
fn forgotten_keys_count_towards_a_raised_hourly_limit() {
    let directory = &mut family().directory();
    assert_eq!(run_at(directory, set_limits(3_000, 100), 0), "");
    let at = |number: u16| 2 * WINDOW_MS + u64::from(number) * 1_000;
    for number in 100..3_100 {
        assert_eq!(session(directory, number, at(number)), "");
        assert!(directory.all_keys_of("will").count() <= 1_002);
    }
    let refusal = session(directory, 3_100, at(3_100));
    assert!(refusal.ends_with("3000 an hour; try again in 600 s"), "too many keys: {refusal:?}");
    // The last sessions still have their labels, and no backup has lost its child keys.
    assert!(directory.all_keys_of("will").any(|key| key.label == "2700"));
    assert!(directory.withdrawn_keys.is_empty());
    assert_eq!(session(directory, 3_100, at(100) + WINDOW_MS), "");
    assert!(session(directory, 3_101, at(100) + WINDOW_MS).contains("try again in 1 s"));
}

#[test]
fn recent_expired_keys_are_forgotten_before_old_revoked_ones() {
    for (version, forgotten, marks) in [(11, "2000", 0), (10, "100", 1)] {
        let directory = &mut family().directory();
        directory.cluster.as_mut().unwrap().version = version;
        for number in 100..1_095 {
            let now_ms = u64::from(number / 50) * WINDOW_MS;
            assert_eq!(run_at(directory, create(number, 10), now_ms), "");
            assert_eq!(run_at(directory, revoke(number, 10), now_ms), "");
        }
        let later_ms = 100 * WINDOW_MS;
        assert_eq!(session(directory, 2_000, later_ms), "");
        assert_eq!(session(directory, 2_001, later_ms + 1_000), "");
        let is_known = |id: &&str| directory.all_keys_of("will").any(|key| key.key_id == *id);
        let gone: Vec<_> = ["100", "2000"].into_iter().filter(|id| !is_known(id)).collect();
        assert_eq!((gone, directory.withdrawn_keys.len()), (vec![forgotten], marks));
    }
}

#[test]
fn version_10_stores_neither_limits_nor_their_refusals() {
    let mut meta = Meta::at_version(10, bootstrap());
    let raised = TenantRecord { child_keys_max: 500, child_keys_per_hour: 500, ..tenant("will") };
    let put = PutTenant { tenant: Some(raised), keys: vec![numbered(ROOT)], ..<_>::default() };
    meta.accepted(Action::AddTenant(put));
    meta.refused(set_limits(500, 500));
    for number in 100..200 {
        meta.accepted(create(number, ROOT));
    }
    let code = |meta: &mut Meta| meta.run(create(200, ROOT)).refusal.unwrap().code.unwrap();
    assert_eq!(code(&mut meta), Code::ChildTooMany(()));
    meta.accepted(revoke(100, ROOT));
    assert!(matches!(code(&mut meta), Code::ChildTooOften(_)));
}

#[test]
fn details_that_follow_a_restore_revive_and_widen_no_key() {
    let mut meta = family();
    let pattern = Pattern::parse("notes/").unwrap().to_wire();
    let scoped = |number| KeyRecord {
        role: Role::ScopedReadWrite.into(),
        scope: vec![ScopeRule { pattern: pattern.clone(), ..<_>::default() }],
        ..child(number, ROOT)
    };
    for number in 30..33 {
        meta.accepted(Action::AddChildKey(scoped(number)));
    }
    let Action::RestoreTenant(mut request) = backup(&meta.directory()) else { panic!() };
    for key in &mut request.child_keys {
        (key.label, key.scope) = Default::default();
    }
    let mut other = Meta::at_version(FORMATS.max, bootstrap());
    other.refused(Action::RestoreTenant(request.clone()));
    other.accepted(Action::RestoreTenant(RestoreTenant { details_follow: true, ..request }));
    other.accepted(remove(31, false));
    let details = |detailed_keys| {
        Action::RestoreTenant(RestoreTenant { detailed_keys, ..RestoreTenant::default() })
    };
    other.accepted(details(vec![scoped(30), scoped(31), scoped(40)]));
    other.accepted(details(vec![KeyRecord { scope: vec![ScopeRule::default()], ..scoped(30) }]));
    let generation = other.directory().tenants["will"].generation;
    other.accepted(Action::FinishRestore(FinishRestore { id: "will".into(), generation }));
    other.accepted(details(vec![scoped(32)]));
    assert_eq!(unrevoked(&other), [ROOT, OTHER, 10, 11, 12, 20, 30, 32], "a key has returned");
    let directory = other.directory();
    let scope = |id| &directory.keys_of("will").find(|key| key.key_id == id).unwrap().scope;
    assert_eq!([scope("30"), scope("32")], [&scoped(30).scope, &Vec::new()]);
}

#[test]
fn past_keys_block_no_new_one_and_never_return() {
    let directory = &mut family().directory();
    // A leader whose clock is years ahead creates one key.
    assert_eq!(run_at(directory, create(21, OTHER), 1 << 40), "");
    let mut first_backup = None;
    for number in 100..2_000 {
        let now_ms = 2_000 + u64::from(number / 50) * WINDOW_MS;
        assert_eq!(run_at(directory, create(number, 10), now_ms), "");
        first_backup.get_or_insert_with(|| backup(directory));
        assert_eq!(run_at(directory, revoke(number, 10), now_ms), "");
    }
    assert!(directory.all_keys_of("will").count() <= RECORDS_MAX + 2);
    let all = ["2", "3", "10", "11", "12", "20", "21"];
    for (restore, expected) in
        [(backup(directory), &all[..]), (first_backup.unwrap(), &["2", "3", "20", "21"][..])]
    {
        let purged =
            TenantPurged { id: "will".into(), generation: directory.tenants["will"].generation };
        for action in [Action::PurgeTenant("will".into()), Action::TenantPurged(purged), restore] {
            assert_eq!(run_at(directory, action, 0), "");
        }
        let valid: Vec<_> = directory.keys_of("will").map(|key| key.key_id.as_str()).collect();
        assert_eq!(valid, expected, "a forgotten key has returned, or a valid one has not");
    }
}

#[test]
fn version_8_revokes_expired_keys_early_and_forgets_no_revoked_key() {
    let directory = &mut family().directory();
    directory.cluster.as_mut().unwrap().version = Feature::ChildKeys.since();
    let brief = KeyRecord { expires_ms: Some(3_000), ..child(30, OTHER) };
    assert_eq!(run_at(directory, Action::AddChildKey(brief), 2_000), "");
    assert_eq!(run_at(directory, create(31, OTHER), 3_000), "");
    assert!(directory.keys_of("will").all(|key| key.key_id != "30"));
    let refusal = (100..2_000).find_map(|number| {
        let now_ms = u64::from(number / 50) * WINDOW_MS;
        let reason = run_at(directory, create(number, 10), now_ms);
        run_at(directory, revoke(number, 10), now_ms);
        (!reason.is_empty()).then_some(reason)
    });
    assert!(refusal.unwrap().contains("including revoked ones"));
}

#[test]
fn a_successor_must_allow_all_that_the_descendants_may_do() {
    let mut meta = family();
    let replace = |successor: u16| {
        let (key_id, successor) = (ROOT.to_string(), successor.to_string());
        Action::ReplaceKey(ReplaceKey { tenant: "will".into(), key_id, successor })
    };
    meta.accepted(Action::AddKey(KeyRecord { role: Role::ReadOnly.into(), ..numbered(4) }));
    meta.accepted(Action::AddKey(KeyRecord { expires_ms: Some(1 << 50), ..numbered(5) }));
    for unsuitable in [ROOT, 4, 5, 6, 10, 20] {
        meta.refused(replace(unsuitable));
    }
    meta.accepted(replace(OTHER));
    meta.reopen();
    assert_eq!(unrevoked(&meta), [OTHER, 4, 5, 10, 11, 12, 20]);
    let mut ended = meta.run(remove(OTHER, false)).descendants;
    ended.sort();
    assert_eq!(ended, ["10", "11", "12", "20"]);
    meta.accepted(Action::AddKey(KeyRecord { expires_ms: Some(1), ..numbered(7) }));
    let (tenant, key_id, successor) = ("will".into(), "5".into(), "7".into());
    meta.refused(Action::ReplaceKey(ReplaceKey { tenant, key_id, successor }));
}

#[test]
fn only_an_inherited_expiry_follows_the_successor() {
    let (end, since) = (Some(1 << 50), Feature::InheritedExpiry.since());
    for (version, inherited) in [(since - 1, end), (since, None)] {
        let mut meta = Meta::at_version(version, bootstrap());
        let root = KeyRecord { expires_ms: end, ..numbered(ROOT) };
        meta.accepted(add("will", vec![root, numbered(OTHER)]));
        for (number, parent, expires_ms) in
            [(10, ROOT, None), (11, 10, None), (20, ROOT, Some(1 << 51)), (21, 20, None)]
        {
            meta.accepted(Action::AddChildKey(KeyRecord { expires_ms, ..child(number, parent) }));
        }
        let (tenant, key_id, successor) = ("will".into(), ROOT.to_string(), OTHER.to_string());
        meta.accepted(Action::ReplaceKey(ReplaceKey { tenant, key_id, successor }));
        let directory = meta.directory();
        let expiry = |id| directory.keys_of("will").find(|it| it.key_id == id).unwrap().expires_ms;
        assert_eq!(["10", "11", "20", "21"].map(expiry), [inherited, inherited, end, end]);
    }
}

#[test]
fn the_largest_keys_within_the_default_limits_fit_into_one_restore_command() {
    let directory = &mut family().directory();
    let pattern = Pattern::parse(&format!("{:a<54}/", "").repeat(12)).unwrap().to_wire();
    let rule = |phext: &str| ScopeRule { phext: phext.into(), pattern: pattern.clone(), access: 0 };
    for number in 100..1_096 {
        let now_ms = 2_000 + u64::from(number / 90) * WINDOW_MS;
        let large = KeyRecord {
            role: Role::ScopedReadWrite.into(),
            scope: ["a", "b", "c"].map(rule).into(),
            label: "\u{1f40e}".repeat(100),
            expires_ms: Some(now_ms + WINDOW_MS),
            ..child(number, ROOT)
        };
        assert_eq!(run_at(directory, Action::AddChildKey(large), now_ms), "");
    }
    let Action::RestoreTenant(request) = backup(directory) else { panic!("not a restore") };
    assert_eq!(request.child_keys.len(), RECORDS_MAX);
    // The limit is 1 MiB. Longer tenant ids and a few more valid keys need the rest.
    assert!(request.encoded_len() < 800 << 10, "{}", request.encoded_len());
    Meta::at_version(FORMATS.max, bootstrap()).accepted(Action::RestoreTenant(request));
}
