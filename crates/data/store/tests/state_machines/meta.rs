//! The state machine of the meta group: the effect of each command on the directory.

use ranch_placement::ShardRing;
use ranch_proto::ids::{GroupId, NodeId, ReplicaId};
use ranch_proto::schema::{
    Bootstrap, KeyRecord, MetaCommand, MetaStatus, NodeRecord, PatchTenant, PutTenant,
    TenantPurged, TenantRecord, meta_command::Action, patch_tenant::Field, record::Entity as Is,
};
use ranch_proto::versions::Feature;
use ranch_store::keys::{self, Kind};

use crate::meta_support::*;

#[test]
fn commands_need_a_bootstrap_which_succeeds_once() {
    let mut meta = Meta::new();
    assert_eq!(meta.refused(add("will", Vec::new())).0, MetaStatus::MetaNotBootstrapped);
    assert_eq!(meta.refused(join(node(1, 1))).0, MetaStatus::MetaNotBootstrapped);
    meta.accepted(Action::Bootstrap(bootstrap()));
    assert_eq!(meta.refused(Action::Bootstrap(bootstrap())).0, MetaStatus::MetaExists);
    let directory = meta.directory();
    assert_eq!((directory.epoch, directory.nodes.len(), directory.shards.len()), (1, 3, 4));
    assert_eq!(directory.keys_of("").count(), 1);
}

#[test]
fn invalid_bootstraps_are_refused() {
    let broken: [fn(&mut Bootstrap); 9] = [
        |b| b.cluster = None,
        |b| b.cluster.as_mut().unwrap().key_salt = vec![1].into(),
        |b| b.nodes.clear(),
        |b| b.nodes[1] = NodeRecord { name: "other".into(), addr: "x:1".into(), ..node(1, 1) },
        |b| b.nodes[1].addr.clone_from(&node(1, 1).addr),
        |b| b.shards.clear(),
        |b| b.shards[1].id = 1,
        |b| b.shards[1].replicas = vec![replica(4, 1)],
        |b| b.keys[0].tenant = "will".into(),
    ];
    for (at, change) in broken.into_iter().enumerate() {
        let mut requested = bootstrap();
        change(&mut requested);
        let mut meta = Meta::new();
        assert_eq!(meta.refused(Action::Bootstrap(requested)).0, MetaStatus::MetaInvalid, "{at}");
    }
}

#[test]
fn a_restarted_node_keeps_its_incarnation_and_replicas() {
    let mut meta = Meta::bootstrapped();
    let before = meta.directory();
    let again = meta.run(join(node(1, 1)));
    assert_eq!(node_record_of(&again), &before.nodes[&NodeId(1)]);
    assert_eq!(meta.directory().epoch, before.epoch, "nothing to change");
    let moved = NodeRecord { addr: "10.0.0.1:7".into(), version: "0.2".into(), ..node(1, 1) };
    assert_eq!(node_record_of(&meta.run(join(moved.clone()))), &moved);
    assert_eq!(meta.directory().shards, before.shards);
    // Node 2 was listed at bootstrap but has not started yet, so its first nonce begins no new
    // incarnation.
    assert_eq!(node_record_of(&meta.run(join(node(2, 9)))), &node(2, 9));
    assert_eq!(meta.directory().shards, before.shards);
}

#[test]
fn a_node_without_its_data_gets_a_new_incarnation() {
    let mut meta = Meta::bootstrapped();
    let back = meta.run(join(NodeRecord { incarnation: 0, ..node(1, 99) }));
    assert_eq!(node_record_of(&back).incarnation, 2);
    let directory = meta.directory();
    for shard in directory.shards.values() {
        assert_eq!(shard.replicas, [replica(2, 1), replica(3, 1), replica(1, 2)]);
    }
    assert_eq!(directory.replica_on(NodeId(1)), Some(ReplicaId::new(NodeId(1), 2)));
    assert_eq!(
        node_record_of(&meta.run(join(node(1, 99)))).incarnation,
        2,
        "a restart keeps the incarnation"
    );
    assert_eq!(node_record_of(&meta.run(join(node(1, 98)))).incarnation, 3);
}

#[test]
fn a_new_node_must_not_conflict_with_another() {
    let mut meta = Meta::bootstrapped();
    let before = meta.directory();
    let added = meta.run(join(NodeRecord { incarnation: 7, ..node(4, 4) }));
    assert_eq!(node_record_of(&added).incarnation, 1);
    assert_eq!(meta.directory().shards, before.shards, "a new node has no replicas yet");
    for (bad, word) in [
        (NodeRecord { name: "node1".into(), ..node(5, 5) }, "name"),
        (NodeRecord { addr: "127.0.0.1:1".into(), ..node(5, 5) }, "address"),
        (NodeRecord { addr: "127.0.0.1:2".into(), ..node(1, 1) }, "address"),
        (NodeRecord { boot_nonce: vec![1].into(), ..node(5, 5) }, "nonce"),
        (node(0, 5), "id"),
    ] {
        let (status, reason) = meta.refused(join(bad));
        assert_eq!(status, MetaStatus::MetaInvalid);
        assert!(reason.contains(word), "{reason}");
    }
}

#[test]
fn tenants_get_the_shard_of_the_ring() {
    let mut meta = Meta::bootstrapped();
    let ring = ShardRing::new((1..=4).map(GroupId));
    for id in ["will", "0", "a-b_c", "mesh"] {
        let result = meta.run(add(id, Vec::new()));
        let Some(Is::Tenant(added)) = result.record.unwrap().entity else { panic!("no tenant") };
        assert_eq!(
            (added.shard, added.created_ms),
            (ring.shard_for_new_tenant(id).0, 1_000 + meta.next - 1)
        );
        assert_eq!(meta.directory().tenants[id], added);
    }
    assert_eq!(meta.refused(add("will", Vec::new())).0, MetaStatus::MetaExists);
    for bad in ["", "Will", "-a", "a b", "a\0"] {
        assert_eq!(meta.refused(add(bad, Vec::new())).0, MetaStatus::MetaInvalid);
    }
}

#[test]
fn setting_a_tenant_does_not_change_its_shard() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", vec![key(2, "will", "first")]));
    let before = meta.directory().tenants["will"].clone();
    let requested = TenantRecord {
        quota_bytes: Some(5),
        shard: 99,
        created_ms: 99,
        enabled: false,
        ..tenant("will")
    };
    let keys = vec![key(2, "will", "first"), key(3, "will", "second")];
    let put = PutTenant { tenant: Some(requested.clone()), keys, ..PutTenant::default() };
    meta.accepted(Action::SetTenant(put.clone()));
    let TenantRecord { shard, created_ms, generation, .. } = before;
    let expected = TenantRecord { shard, created_ms, generation, ..requested };
    assert_eq!(meta.directory().tenants["will"], expected);
    assert_eq!(meta.directory().keys_of("will").count(), 2);
    let epoch = meta.directory().epoch;
    meta.accepted(Action::SetTenant(put));
    assert_eq!(meta.directory().epoch, epoch, "the directory is unchanged");
    let unknown =
        PutTenant { tenant: Some(tenant("nobody")), keys: Vec::new(), ..PutTenant::default() };
    assert_eq!(meta.refused(Action::SetTenant(unknown)).0, MetaStatus::MetaNotFound);
}

#[test]
fn key_hashes_are_unique_and_keys_can_be_removed() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", vec![key(2, "will", "k")]));
    let taken = |keys| add("other", keys);
    assert_eq!(meta.refused(taken(vec![key(2, "other", "k")])).0, MetaStatus::MetaExists);
    let twice = vec![key(5, "other", "a"), key(5, "other", "b")];
    assert_eq!(meta.refused(taken(twice)).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(taken(vec![key(5, "will", "a")])).0, MetaStatus::MetaInvalid);
    assert!(!meta.directory().tenants.contains_key("other"), "all or nothing");
    assert_eq!(meta.refused(Action::AddKey(key(3, "will", "k"))).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(Action::AddKey(key(3, "nobody", "k"))).0, MetaStatus::MetaNotFound);
    assert_eq!(meta.refused(Action::AddKey(key(3, "", "k"))).0, MetaStatus::MetaInvalid);
    let short = KeyRecord { hash: vec![1].into(), ..key(3, "will", "s") };
    assert_eq!(meta.refused(Action::AddKey(short)).0, MetaStatus::MetaInvalid);
    meta.accepted(Action::AddKey(key(3, "will", "l")));

    meta.accepted(remove("will", "k", false));
    assert_eq!(meta.refused(remove("will", "k", false)).0, MetaStatus::MetaNotFound);
    meta.reopen();
    let names: Vec<_> = meta.directory().keys_of("will").map(|key| key.key_id.clone()).collect();
    assert_eq!(names, ["l"]);
}

#[test]
fn shards_are_initialized_once() {
    let mut meta = Meta::bootstrapped();
    for _ in 0..2 {
        let result = meta.run(Action::ShardInitialized(2));
        let Some(Is::Shard(shard)) = result.record.unwrap().entity else { panic!("no shard") };
        assert!(shard.initialized);
        assert_eq!(meta.directory().epoch, 2);
    }
    assert_eq!(meta.refused(Action::ShardInitialized(9)).0, MetaStatus::MetaNotFound);
}

#[test]
fn a_retry_gets_the_first_answer_even_after_a_restart() {
    let mut meta = Meta::bootstrapped();
    let first = command(add("will", Vec::new()));
    let answer = meta.send(first.clone());
    let refusal = command(add("will", Vec::new()));
    let refused = meta.send(refusal.clone());
    assert_eq!(refused.status(), MetaStatus::MetaExists);
    for _ in 0..2 {
        assert_eq!(meta.send(first.clone()), answer);
        assert_eq!(meta.send(refusal.clone()), refused);
        assert_eq!(meta.directory().epoch, 2);
        meta.reopen();
    }
    let nameless = MetaCommand { request_id: Vec::new().into(), ..first };
    assert_eq!(meta.send(nameless).status(), MetaStatus::MetaInvalid);
}

#[test]
fn a_stored_refusal_has_words_only_below_version_10() {
    let since = Feature::RefusalCodes.since();
    let coded: &[u8] = b"\x08\x03\x3a\x06\xb2\x03\x03ann";
    let of_0_8_0: &[u8] = b"\x08\x03\x1a\x16there is no tenant ann";
    for (version, stored) in [(since - 1, of_0_8_0), (since, coded)] {
        let mut meta = Meta::at_version(version, bootstrap());
        let (_, reason) = meta.refused(Action::PurgeTenant("ann".into()));
        assert_eq!(reason, "there is no tenant ann");
        let mut last = Vec::new();
        let keep = |_: &[u8], row: &[u8]| {
            last = row.to_vec();
            true
        };
        meta.store().visit_rows(keys::kind_bounds(GroupId::META, Kind::MetaDedup), keep).unwrap();
        assert_eq!(&last[1 + 16 + 4..], stored, "after the version, the id and the length");
    }
}

fn patch(id: &str, fields: &[Field], values: TenantRecord) -> Action {
    let fields = fields.iter().map(|&field| field.into()).collect();
    Action::PatchTenant(PatchTenant { id: id.into(), fields, values: Some(values) })
}

#[test]
fn a_patch_changes_only_the_named_fields() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", Vec::new()));
    let first = meta.directory().tenants["will"].clone();
    let values = TenantRecord {
        quota_bytes: Some(5),
        rate_per_s: Some(2.0),
        admin_email: "w@example.org".into(),
        shard: 99,
        generation: 99,
        ..TenantRecord::default()
    };
    meta.run(patch("will", &[Field::QuotaBytes], values.clone()));
    meta.run(patch("will", &[Field::RatePerS, Field::AdminEmail], values.clone()));
    let expected = TenantRecord {
        quota_bytes: Some(5),
        rate_per_s: Some(2.0),
        admin_email: "w@example.org".into(),
        ..first.clone()
    };
    assert_eq!(meta.directory().tenants["will"], expected);
    let epoch = meta.directory().epoch;
    let same = meta.run(patch("will", &[Field::QuotaBytes], values.clone()));
    assert_eq!((same.epoch, meta.directory().epoch), (epoch, epoch), "the directory is unchanged");
    meta.run(patch("will", &[Field::QuotaBytes, Field::RatePerS], TenantRecord::default()));
    let cleared = TenantRecord { admin_email: "w@example.org".into(), ..first };
    assert_eq!(meta.directory().tenants["will"], cleared);

    let unknown = PatchTenant { id: "will".into(), fields: vec![99], values: None };
    assert_eq!(meta.refused(Action::PatchTenant(unknown)).0, MetaStatus::MetaInvalid);
    assert_eq!(meta.refused(patch("nobody", &[], values)).0, MetaStatus::MetaNotFound);
}

#[test]
fn a_revoked_key_cannot_be_added_again() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", vec![key(2, "will", "k"), key(3, "will", "l")]));

    meta.run(remove("will", "k", false));
    meta.run(remove("will", "l", true));
    assert_eq!(meta.refused(remove("will", "k", false)).0, MetaStatus::MetaNotFound);
    assert_eq!(meta.refused(Action::AddKey(key(2, "will", "m"))).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(Action::AddKey(key(9, "will", "k"))).0, MetaStatus::MetaExists);
    meta.accepted(Action::AddKey(key(3, "will", "l")));
    meta.reopen();
    assert_eq!(meta.directory().keys_of("will").count(), 1);
    assert_eq!(meta.directory().all_keys_of("will").count(), 2);
}

#[test]
fn a_purged_tenant_is_disabled_at_once_and_removed_after_its_rows() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", vec![key(2, "will", "k"), key(3, "will", "l")]));
    meta.run(remove("will", "l", false));
    let generation = meta.directory().tenants["will"].generation;
    let purged = |generation| Action::TenantPurged(TenantPurged { id: "will".into(), generation });
    assert_eq!(meta.refused(purged(generation)).0, MetaStatus::MetaInvalid, "no purge has begun");
    for _ in 0..2 {
        meta.accepted(Action::PurgeTenant("will".into()));
        let tenant = meta.directory().tenants["will"].clone();
        assert!(tenant.purging && !tenant.enabled);
        meta.reopen();
    }
    let enable = patch("will", &[Field::Enabled], tenant("will"));
    assert_eq!(meta.refused(enable).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(Action::AddKey(key(4, "will", "m"))).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(add("will", Vec::new())).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(purged(generation + 1)).0, MetaStatus::MetaInvalid);
    meta.accepted(purged(generation));
    meta.reopen();
    assert!(!meta.directory().tenants.contains_key("will"));
    assert_eq!(meta.directory().all_keys_of("will").count(), 0);

    // The id and both keys are free again, and the next tenant has another generation.
    meta.run(add("will", vec![key(2, "will", "k"), key(3, "will", "l")]));
    assert!(meta.directory().tenants["will"].generation > generation);
    assert_eq!(meta.refused(purged(generation)).0, MetaStatus::MetaInvalid);
    assert_eq!(meta.refused(Action::PurgeTenant("nobody".into())).0, MetaStatus::MetaNotFound);
}

/// Replicas store the reasons of refusals and compare their rows, also while some of them run an
/// older version.
#[test]
fn refusals_have_the_released_texts() {
    let mut meta = Meta::bootstrapped();
    meta.accepted(add("will", Vec::new()));
    meta.accepted(add("ann", Vec::new()));
    meta.accepted(Action::PurgeTenant("ann".into()));
    for (action, text) in [
        (add("will", Vec::new()), "there is a tenant will already"),
        (Action::AddKey(key(3, "nobody", "k")), "there is no tenant nobody"),
        (Action::AddKey(key(3, "ann", "k")), "tenant ann is being deleted for good"),
        (
            Action::AddKey(key(3, "", "k")),
            "tenants have keys to read or write, administrators admin keys",
        ),
        (Action::ShardInitialized(9), "there is no shard 9"),
    ] {
        assert_eq!(meta.refused(action).1, text);
    }
}
