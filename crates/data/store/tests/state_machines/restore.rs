//! Backups of shards and their restoration: scrolls keep their revisions and times, and tenants are
//! disabled until they are complete.

use ranch_proto::Command;
use ranch_proto::backup::{Chunk, decode, purge_mark};
use ranch_proto::schema::{
    BackupScroll, ExportedTenant, FinishRestore, GetVersion, KeyRecord, ListChanges, MetaStatus,
    Op, OpStatus, PatchTenant, PutTenant, RestoreTenant, Restored, RestoredFrom, RestoredTotals,
    ShardEntry, TenantRecord, Usage, get_version::At, meta_command::Action, op::Kind,
    patch_tenant::Field,
};
use ranch_proto::versions::Feature;
use ranch_store::{ExportPiece, ShardExport};

use crate::meta_support::{Meta, add, bootstrap, key, tenant};
use crate::support::{
    CommandBuilder as _, GROUP, PHEXT, Replica, TENANT, append, block_on, command, delete, entry,
    in_parts, key as at, refused, setting_totals, write,
};

/// Everything that an export of the replica contains.
fn exported(replica: &Replica) -> (Vec<Chunk>, Vec<ExportedTenant>) {
    block_on(async {
        let mut source = ShardExport::open(replica.store(), GROUP).await.unwrap();
        assert_eq!(source.applied() + 1, replica.next);
        let (mut chunks, mut tenants) = (Vec::new(), Vec::new());
        loop {
            match source.next().await.unwrap() {
                ExportPiece::Chunk(chunk) => chunks.push(chunk),
                ExportPiece::Tenant(tenant) => tenants.push(tenant),
                ExportPiece::Slice(_) | ExportPiece::Unchanged(_) => panic!("not requested"),
                ExportPiece::End => return (chunks, tenants),
            }
        }
    })
}

/// A tenant with many scrolls in several phexts, some of them large and some deleted.
fn original() -> Replica {
    let mut replica = Replica::new();
    for number in 1..400 {
        replica.op(write(&format!("1.1.1/1.1.1/1.1.{number}"), &"x".repeat(number * 9)));
    }
    replica.op(append("1.1.1/1.1.1/1.1.7", " and more"));
    replica.op(write("notes/todo", "feed horses"));
    let large = Op { text: "y".repeat(2_500_000).into(), ..write("notes/large", "") };
    let elsewhere = Op { phext: "other".into(), ..write("1.1.1/1.1.1/1.1.1", "z") };
    for part in in_parts(&command(vec![large, elsewhere])) {
        replica.run(9_000, part);
    }
    replica.op(delete("1.1.1/1.1.1/1.1.9"));
    replica
}

fn op_of(scroll: BackupScroll) -> Op {
    let BackupScroll { phext, coordinate, revision, created_ms, modified_ms, text, .. } = scroll;
    let restored = Some(Restored { revision, created_ms, modified_ms });
    Op { kind: Kind::Write.into(), phext, coordinate, text, restored, ..Op::default() }
}

fn restoring(ops: Vec<Op>, generation: u64) -> Command {
    command(ops).for_generation(generation).restoring().with_scroll_max(64 << 20)
}

fn totals(usage: &Usage, generation: u64) -> Command {
    let totals = RestoredTotals { revision: usage.revision, last_write_ms: usage.last_write_ms };
    restoring(Vec::new(), generation).with_kind(setting_totals(totals).kind)
}

fn restore(replica: &mut Replica, chunks: &[Chunk], generation: u64) {
    for chunk in chunks {
        for scroll in decode(chunk.bytes.clone()).unwrap() {
            let whole = restoring(vec![op_of(scroll)], generation);
            if whole.ops()[0].text.len() < 400_000 {
                let result = replica.run(77_000, whole);
                assert_eq!(result.results[0].status(), OpStatus::OpOk);
                continue;
            }
            for part in in_parts(&whole) {
                let part = part.restoring();
                let result = replica.run(77_000, part);
                assert_eq!(result.results[0].status(), OpStatus::OpOk);
            }
        }
    }
}

#[test]
fn a_restored_tenant_equals_its_backup() {
    let original = original();
    let (chunks, tenants) = exported(&original);
    assert!(chunks.len() > 2, "{}", chunks.len());
    let [ExportedTenant { tenant, generation: 0, totals: Some(usage) }] = &tenants[..] else {
        panic!("{tenants:?}")
    };
    assert_eq!((tenant.as_str(), usage.scrolls, usage.phexts), (TENANT, 401, 2));
    assert_eq!(usage.revision, 404);

    let mut replica = Replica::new();
    restore(&mut replica, &chunks, 9);
    replica.run(77_000, totals(usage, 9));
    let expected = [ExportedTenant { generation: 9, ..tenants[0].clone() }];
    assert_eq!(exported(&replica), (chunks.clone(), expected.to_vec()));
    // Restoring it again changes nothing, also after a restart in between.
    restore(&mut replica, &chunks, 9);
    replica.reopen();
    replica.run(77_000, totals(usage, 9));
    assert_eq!(exported(&replica), (chunks, expected.to_vec()));

    // New revisions follow the restored ones.
    let next = command(vec![append("notes/todo", "!")]).for_generation(9);
    let result = replica.run(99_000, next).results.remove(0);
    assert_eq!((result.status(), result.revision), (OpStatus::OpOk, 405));
    assert_eq!(replica.text("notes/todo").unwrap(), "feed horses!");
    assert_eq!(replica.text("notes/large").unwrap().len(), 2_500_000);
}

/// The feed of a restored tenant begins with its state. Changes from before the backup are unknown.
#[test]
fn a_restored_tenant_has_a_feed_but_no_history() {
    let original = original();
    let (chunks, tenants) = exported(&original);
    let usage = tenants[0].totals.as_ref().unwrap();
    let mut replica = Replica::new();
    // An interrupted restore is repeated from the beginning.
    restore(&mut replica, &chunks[..2], 9);
    replica.reopen();
    restore(&mut replica, &chunks, 9);
    replica.run(77_000, totals(usage, 9));
    let list = |after| {
        let list = ListChanges { after, generation: 9, ..ListChanges::default() };
        replica.reader().changes(TENANT, &list, false).unwrap()
    };
    let all = list(0);
    assert_eq!((all.changes.len() as u64, all.complete_to), (usage.scrolls, usage.revision));
    assert!(all.changes.is_sorted_by_key(|change| change.revision));
    assert!(list(usage.revision - 1).too_old, "deletions from before the backup are unknown");
    assert!(list(usage.revision).changes.is_empty());
    assert_eq!(replica.reader().history_bytes(), 0);

    let next = command(vec![write("notes/large", "small")]).for_generation(9);
    replica.run(99_000, next);
    let version = |revision| {
        let (phext, coordinate) = (PHEXT.to_owned(), at("notes/large").into());
        let at = Some(At::Revision(revision));
        let get = GetVersion { phext, coordinate, at, part: 0 };
        replica.reader().version(TENANT, &get).unwrap()
    };
    assert_eq!(version(usage.revision).version.unwrap().length, 2_500_000);
    assert!(version(1).dropped);
}

/// Scrolls that several paths led to are still shared after a restore.
#[test]
fn shared_paths_are_restored_as_such() {
    let mut original = Replica::new();
    let before = Feature::ExactPaths.since() - 1;
    let old = command(vec![write("issue/7", "seven")]);
    original.apply(&[ShardEntry { version: before, ..entry(500, vec![old]) }]);
    original.op(write("issue/8", "eight"));
    let (chunks, tenants) = exported(&original);
    let scrolls: Vec<_> =
        chunks.iter().flat_map(|chunk| decode(chunk.bytes.clone()).unwrap()).collect();
    assert_eq!(scrolls.iter().map(|s| s.shared_path).collect::<Vec<_>>(), [true, false]);

    let mut replica = Replica::new();
    for scroll in scrolls {
        let shared_path = scroll.shared_path;
        replica.run(77_000, restoring(vec![Op { shared_path, ..op_of(scroll) }], 0));
    }
    replica.run(77_000, totals(tenants[0].totals.as_ref().unwrap(), 0));
    assert_eq!(replica.text("issue/7/1").as_deref(), Some("seven"));
    assert_eq!(replica.text("issue/8/1"), None);
    assert_eq!(exported(&replica), (chunks, tenants));
}

#[test]
fn only_a_restore_may_set_revisions_and_times() {
    let mut replica = Replica::new();
    replica.op(write("notes/todo", "hay"));
    let metadata = Some(Restored { revision: 99, created_ms: 1, modified_ms: 2 });
    let forged = Op { restored: metadata, ..write("notes/todo", "straw") };
    assert_eq!(replica.op(forged.clone()), refused(OpStatus::OpInvalid, 0));
    let append = Op { restored: metadata, ..append("notes/todo", "straw") };
    let result = replica.run(5_000, restoring(vec![append], 0));
    assert_eq!(result.results[0].status(), OpStatus::OpInvalid);
    let totals = RestoredTotals { revision: 99, last_write_ms: 9 };
    replica.run(5_000, setting_totals(totals));
    assert_eq!(replica.op(write("notes/todo", "hay")).revision, 2, "the totals are unchanged");
    // This also holds for a command in parts whose commit lacks the flag `restoring`.
    let large = Op { text: "y".repeat(700_000).into(), ..forged };
    let mut parts = in_parts(&command(vec![large]).restoring());
    let commit = parts.pop().unwrap();
    for part in parts {
        drop(replica.run(5_000, part));
    }
    let result = replica.run(5_000, commit);
    assert_eq!(result.results[0].status(), OpStatus::OpInvalid);
    assert_eq!(replica.text("notes/todo").unwrap(), "hay");
}

#[test]
fn a_backup_shows_one_moment() {
    let mut replica = original();
    let before = exported(&replica);
    block_on(async {
        let mut source = ShardExport::open(replica.store(), GROUP).await.unwrap();
        replica.op(write("1.1.1/1.1.1/1.1.1", "changed"));
        replica.op(write("zzz/new", "new"));
        let mut chunks = Vec::new();
        while let ExportPiece::Chunk(chunk) = source.next().await.unwrap() {
            chunks.push(chunk);
        }
        assert_eq!(chunks, before.0);
    });
    let after = exported(&replica).0;
    let same = after.iter().filter(|chunk| before.0.contains(chunk)).count();
    assert!(same > 0 && after != before.0, "{same} of {}", after.len());
}

#[test]
fn an_export_lists_all_tenants_and_reads_only_selected_ones() {
    let replica = original();
    let (_, tenants) = exported(&replica);
    block_on(async {
        for (bits, selected) in [(vec![], 0), (vec![0], 0), (vec![1], 1)] {
            let mut source = ShardExport::open(replica.store(), GROUP).await.unwrap();
            assert_eq!(source.tenants(), tenants);
            assert!(source.select(bits.into()));
            let (mut chunks, mut read) = (0, Vec::new());
            loop {
                match source.next().await.unwrap() {
                    ExportPiece::Chunk(_) => chunks += 1,
                    ExportPiece::Tenant(tenant) => read.push(tenant),
                    ExportPiece::Slice(_) | ExportPiece::Unchanged(_) => panic!("not requested"),
                    ExportPiece::End => break,
                }
            }
            assert_eq!((&read[..], chunks > 0), (&tenants[..selected], selected > 0));
            assert!(!source.select(vec![1].into()), "a selection must precede the pieces");
        }
    });
}

fn from_backup(id: &str) -> RestoreTenant {
    let restored = RestoredFrom { backup: vec![4; 32].into(), enabled: true, complete: true };
    RestoreTenant {
        tenant: Some(TenantRecord {
            created_ms: 17,
            generation: 3,
            shard: 99,
            quota_bytes: Some(5),
            from_file: true,
            restored: Some(restored),
            ..tenant(id)
        }),
        keys: vec![
            KeyRecord { created_ms: 18, ..key(2, id, "k") },
            KeyRecord { revoked: true, ..key(3, id, "l") },
        ],
        salts: vec![vec![9; 32].into(), vec![8; 32].into()],
        all_keys_or_none: false,
        ..RestoreTenant::default()
    }
}

#[test]
fn a_tenant_is_disabled_until_it_is_completely_restored() {
    let mut meta = Meta::bootstrapped();
    meta.accepted(Action::RestoreTenant(from_backup("will")));
    let directory = meta.directory();
    let will = directory.tenants["will"].clone();
    assert!(!will.enabled && !will.from_file && !will.restored.as_ref().unwrap().complete);
    assert_eq!(
        (will.created_ms, will.quota_bytes, will.generation),
        (17, Some(5), directory.epoch)
    );
    assert!((1..=4).contains(&will.shard));
    assert_eq!((directory.keys_of("will").count(), directory.all_keys_of("will").count()), (1, 2));
    assert_eq!(directory.keys_of("will").next().unwrap().created_ms, 18);
    assert_eq!(directory.cluster.unwrap().other_salts, [vec![9; 32]]);

    // A repeated restore changes nothing, and the tenant cannot be enabled before it is complete.
    meta.run(Action::RestoreTenant(from_backup("will")));
    assert_eq!(meta.directory().epoch, directory.epoch);
    let enable = PatchTenant {
        id: "will".into(),
        fields: vec![Field::Enabled.into()],
        values: Some(tenant("will")),
    };
    let (status, reason) = meta.refused(Action::PatchTenant(enable.clone()));
    assert!(status == MetaStatus::MetaExists && reason.contains("being restored"), "{reason}");
    let set = PutTenant { tenant: Some(tenant("will")), keys: Vec::new(), ..PutTenant::default() };
    assert_eq!(meta.refused(Action::SetTenant(set)).0, MetaStatus::MetaExists);

    meta.reopen();
    let finish =
        |generation| Action::FinishRestore(FinishRestore { id: "will".into(), generation });
    assert_eq!(meta.refused(finish(will.generation + 1)).0, MetaStatus::MetaInvalid);
    for _ in 0..2 {
        meta.accepted(finish(will.generation));
    }
    let now = meta.directory().tenants["will"].clone();
    assert!(now.enabled && now.restored.as_ref().unwrap().complete);
    meta.run(Action::RestoreTenant(from_backup("will")));
    assert_eq!(meta.directory().tenants["will"], now);
    meta.accepted(Action::PatchTenant(enable));
}

#[test]
fn access_ends_during_a_restore_from_cluster_version_10_on() {
    for (version, ends) in [(9, false), (10, true)] {
        let (mut meta, id) = (Meta::at_version(version, bootstrap()), || "will".to_owned());
        let withdrawn_keys = vec![vec![2; 32].into()];
        meta.accepted(Action::RestoreTenant(from_backup("will")));
        meta.accepted(Action::RestoreTenant(RestoreTenant {
            withdrawn_keys,
            ..from_backup("will")
        }));
        let (fields, values) = (vec![Field::Enabled.into()], Some(TenantRecord::default()));
        meta.accepted(Action::PatchTenant(PatchTenant { id: id(), fields, values }));
        let generation = meta.directory().tenants["will"].generation;
        meta.accepted(Action::FinishRestore(FinishRestore { id: id(), generation }));
        let before = meta.directory();
        assert_eq!(
            (before.tenants["will"].enabled, before.keys_of("will").any(|_| true)),
            (!ends, !ends)
        );
        meta.purge("will");
        let mark = purge_mark(&before.tenants["will"]);
        assert_eq!(meta.directory().withdrawn_keys.contains_key(&mark[..]), ends);
    }
}

#[test]
fn a_restore_does_not_overwrite_tenants_or_keys() {
    let mut meta = Meta::bootstrapped();
    meta.run(add("will", vec![key(2, "will", "k")]));
    let requested = from_backup("will");
    assert_eq!(meta.refused(Action::RestoreTenant(requested)).0, MetaStatus::MetaExists);
    // Its key is in use, so under another name it can only be restored without keys.
    let (status, reason) = meta.refused(Action::RestoreTenant(from_backup("old")));
    assert!(status == MetaStatus::MetaExists && reason.contains("in use"), "{reason}");
    let without = RestoreTenant { all_keys_or_none: true, ..from_backup("old") };
    meta.accepted(Action::RestoreTenant(without));
    let directory = meta.directory();
    assert_eq!(directory.all_keys_of("old").count(), 0);
    assert!(directory.cluster.unwrap().other_salts.is_empty(), "salts are only stored with keys");

    let mut other = from_backup("other");
    other.salts = vec![vec![1].into()];
    assert_eq!(meta.refused(Action::RestoreTenant(other)).0, MetaStatus::MetaInvalid);
    let mut other = from_backup("other");
    other.tenant.as_mut().unwrap().restored = None;
    assert_eq!(meta.refused(Action::RestoreTenant(other)).0, MetaStatus::MetaInvalid);
    let mut other = from_backup("Other");
    other.keys.clear();
    assert_eq!(meta.refused(Action::RestoreTenant(other)).0, MetaStatus::MetaInvalid);
    let plain = FinishRestore { id: "will".into(), generation: 2 };
    assert_eq!(meta.refused(Action::FinishRestore(plain)).0, MetaStatus::MetaInvalid);
}
