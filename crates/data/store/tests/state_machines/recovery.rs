//! The state machines after a recovery from the loss of a majority.

use bytes::Bytes;
use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::move_step::Step;
use ranch_proto::schema::{
    ClearLoss, FoundTenant, GroupRecovery, ListChanges, MetaStatus, Op, PutTenant, Reconcile,
    Recover, ShardEntry,
};
use ranch_proto::{Command, CommandKind};
use ranch_store::HISTORY_MS;

use crate::changes::{all_changes, text_at, versions};
use crate::meta_support::{self as meta, Meta};
use crate::support::*;

/// A time in 2027.
const NOW_MS: u64 = 1_800_000_000_000;

fn skip() -> Command {
    Command::upkeep(TENANT, CommandKind::SkipRevisions)
}

fn revision(replica: &mut Replica, stamp_ms: u64, op: Op) -> u64 {
    replica.run(stamp_ms, command(vec![op])).results[0].revision
}

fn revisions_after(replica: &Replica, after: u64) -> Vec<u64> {
    let list = ListChanges { after, limit: 1, ..ListChanges::default() };
    all_changes(replica, list).iter().map(|change| change.revision).collect()
}

#[test]
fn revisions_jump_watchers_begin_again_and_the_history_stays() {
    let mut replica = Replica::new();
    for op in [write("log", "one"), append("log", " two"), write("other", "kept")] {
        revision(&mut replica, NOW_MS, op);
    }
    replica.run(NOW_MS, skip());
    let first = revision(&mut replica, NOW_MS, append("log", " three"));
    assert_eq!(first, NOW_MS * 1_000 + 1);
    for after in [1, 3, 4, first - 2] {
        let list = ListChanges { after, ..ListChanges::default() };
        assert!(replica.reader().changes(TENANT, &list, false).unwrap().too_old, "{after}");
    }
    assert_eq!(revisions_after(&replica, 0), [3, first]);
    assert_eq!(revisions_after(&replica, first - 1), [first]);

    // The clock of the second survivor is wrong.
    replica.run(1, skip());
    let second = revision(&mut replica, NOW_MS, append("log", " four"));
    assert!(second > first + 1_000_000_000 && second < 1 << 53, "{second}");
    replica.reopen();
    let log = Bytes::from(key("log"));
    let listed: Vec<_> = versions(&replica, &log, 1).iter().map(|one| one.revision).collect();
    assert_eq!(listed, [second, first, 2, 1]);
    for (at, text) in [(1, "one"), (2, "one two"), (first, "one two three")] {
        assert_eq!(text_at(&replica, &log, At::Revision(at)).unwrap(), text);
    }

    let later_ms = NOW_MS + 2 * HISTORY_MS;
    // One large step would count as a jump of the clock.
    let hours = (NOW_MS..later_ms).step_by(3_600_000).map(|stamp_ms| entry(stamp_ms, Vec::new()));
    replica.apply(&hours.collect::<Vec<_>>());
    let mut last = 0;
    for _ in 0..10 {
        last = revision(&mut replica, later_ms, write("new", "after the history has expired"));
    }
    assert_eq!(versions(&replica, &log, 10).len(), 1);
    assert_eq!(revisions_after(&replica, 0), [3, second, last]);
    assert_eq!(replica.text("log").unwrap(), "one two three four");
}

fn reopen() -> Command {
    move_step(8, Step::Reopen(true))
}

#[test]
fn the_rows_of_a_predecessor_stay_until_the_tenant_reopens() {
    // Release 0.4.0 applies the entries of version 5, too.
    for (version, is_kept) in [(5, false), (6, true)] {
        let mut replica = Replica::new();
        replica.run(NOW_MS, of(7, command(vec![write("secret", "of the purged tenant")])));
        replica.run(NOW_MS, of(7, skip()));
        assert!(replica.text("secret").is_some());
        replica.apply(&[ShardEntry { version, ..entry(NOW_MS, vec![of(9, skip())]) }]);
        assert_eq!(replica.text("secret").is_some(), is_kept);
        let clock = Some(replica.reader().expiry().entry_clock());
        replica.apply(&[ShardEntry { clock, ..entry(NOW_MS, vec![of(9, reopen())]) }]);
        assert_eq!(replica.text("secret"), None);
        let written = replica.run(NOW_MS, of(9, command(vec![write("notes", "new")])));
        assert!(written.results[0].revision > NOW_MS * 1_000);
    }
}

#[test]
fn a_purged_tenant_gets_no_revision_but_its_successor_does() {
    // Release 0.3.0 applies the entries of version 4, too. A successor leaves a gap of one.
    for (version, recover, expected) in
        [(4, skip(), NOW_MS * 1_000 + 1), (5, skip(), 3), (5, reopen(), 3)]
    {
        let mut replica = Replica::new();
        let write_as = |replica: &mut Replica, generation| {
            replica.run(NOW_MS, of(generation, command(vec![write("a", "b")]))).results[0].revision
        };
        write_as(&mut replica, 7);
        replica.run(NOW_MS, purge(7));
        replica.apply(&[ShardEntry { version, ..entry(NOW_MS, vec![of(7, recover)]) }]);
        assert_eq!(write_as(&mut replica, 9), expected);
        // The directory has lost the successor.
        replica.run(NOW_MS, of(7, skip()));
        assert!(write_as(&mut replica, 9) > expected + 1_000_000_000);
    }
}

#[test]
fn the_directory_forgets_lost_nodes_and_skips_their_epochs() {
    let mut group = Meta::bootstrapped();
    let epoch = group.directory().epoch;
    let recover = |epoch, survivor| {
        let shard = |group| GroupRecovery {
            group,
            replicas: vec![meta::replica(survivor, 1)],
            restarts: true,
            ..GroupRecovery::default()
        };
        Action::Recover(Recover {
            epoch,
            term: 9,
            lost: vec![2, 3],
            shards: (1..=4).map(shard).collect(),
            planned_ms: 0,
        })
    };
    assert_eq!(group.refused(recover(epoch + 1, 1)).0, MetaStatus::MetaExists);
    assert!(group.refused(recover(epoch, 2)).1.contains("surviving nodes"));
    group.accepted(recover(epoch, 1));

    let directory = group.directory();
    assert!(directory.epoch >= epoch + 1_000_000_000);
    assert_eq!(directory.nodes.keys().collect::<Vec<_>>(), [&NodeId(1)]);
    assert!(directory.removed_nodes[&NodeId(2)].lost);
    assert_eq!(directory.shards[&GroupId(4)].restart.map(|restart| restart.term), Some(9));
    group.refused(meta::join(meta::node(2, 9)));
    group.reopen();
    assert_eq!(group.directory().epoch, directory.epoch);
}

#[test]
fn a_found_tenant_replaces_its_predecessor_and_gets_none_of_its_keys() {
    let mut group = Meta::bootstrapped();
    group.run(meta::add(TENANT, vec![meta::key(1, TENANT, "k-1")]));
    let epoch = group.directory().epoch;
    group.run(Action::Recover(Recover { epoch, term: 9, ..Recover::default() }));
    assert!(group.refused(meta::add("new", Vec::new())).1.contains("recovery"));
    let planned_for = group.directory().reconciliation().cloned();
    let reconcile = |tenants| {
        Action::Reconcile(Reconcile {
            planned_for: planned_for.clone(),
            tenants,
            ..Reconcile::default()
        })
    };
    let found = FoundTenant { id: TENANT.into(), generation: epoch + 5, shard: 2 };
    group.run(reconcile(vec![found.clone()]));
    group.run(reconcile(Vec::new()));
    group.refused(reconcile(vec![found]));
    let directory = group.directory();
    let record = &directory.tenants[TENANT];
    assert!(record.unclaimed && !record.enabled && record.generation == epoch + 5, "{record:?}");
    assert_eq!(directory.keys_of(TENANT).count(), 0);
    let enabled = PutTenant { tenant: Some(meta::tenant(TENANT)), ..PutTenant::default() };
    group.run(Action::SetTenant(enabled));
    assert!(!group.directory().tenants[TENANT].unclaimed);
    group.accepted(meta::add("new", Vec::new()));
}

/// Restarts the shard of [`TENANT`] from a log that ends at `last_entry_ms`, or from none.
fn restart_shard(group: &mut Meta, last_entry_ms: Option<u64>, planned_ms: u64) {
    let directory = group.directory();
    let shard = GroupRecovery {
        group: directory.tenants[TENANT].shard,
        replicas: vec![meta::replica(1, 1)],
        restarts: true,
        has_data: last_entry_ms.is_some(),
        last_entry_ms: last_entry_ms.unwrap_or(0),
        ..GroupRecovery::default()
    };
    let (epoch, shards) = (directory.epoch, vec![shard]);
    group.run(Action::Recover(Recover { epoch, term: 9, shards, planned_ms, lost: Vec::new() }));
    let planned_for = group.directory().reconciliation().cloned();
    group.run(Action::Reconcile(Reconcile { planned_for, ..Reconcile::default() }));
}

#[test]
fn a_loss_stays_marked_until_exactly_that_mark_is_cleared() {
    let mut group = Meta::bootstrapped();
    for id in (0..20).map(|number| format!("other-{number}")).chain([TENANT.to_owned()]) {
        group.run(meta::add(&id, Vec::new()));
    }
    let record = |group: &Meta| group.directory().tenants[TENANT].clone();
    restart_shard(&mut group, Some(50), 0);
    assert_eq!(record(&group).loss, None, "a command of version 0.3.0 applies as it did");

    restart_shard(&mut group, Some(50), NOW_MS);
    let (first, shard) = (record(&group).loss.unwrap(), record(&group).shard);
    assert_eq!((first.since_ms, first.empty, group.directory().version()), (50, false, 5));
    assert!(group.directory().tenants.values().all(|it| it.loss.is_some() == (it.shard == shard)));
    restart_shard(&mut group, Some(70), NOW_MS);
    assert_eq!(record(&group).loss.unwrap().since_ms, 50);
    restart_shard(&mut group, None, NOW_MS);
    restart_shard(&mut group, Some(90), NOW_MS);
    let replaced = PutTenant { tenant: Some(meta::tenant(TENANT)), ..PutTenant::default() };
    group.run(Action::SetTenant(replaced));
    group.reopen();
    let (last, generation) = (record(&group).loss.unwrap(), record(&group).generation);
    assert!(last.empty && last.since_ms == 0, "{last:?}");

    let clear =
        |recovered_ms| Action::ClearLoss(ClearLoss { id: TENANT.into(), generation, recovered_ms });
    assert!(group.refused(clear(first.recovered_ms)).1.contains("another loss"));
    for _ in 0..2 {
        group.accepted(clear(last.recovered_ms));
        assert_eq!(record(&group).loss, None);
    }
}

#[test]
fn new_tenants_avoid_dead_shards_unless_all_are_dead() {
    let mut group = Meta::bootstrapped();
    let mut shards_of = |prefix: &str, dead: &[u32]| {
        let mut shards = std::collections::BTreeSet::new();
        for id in (0..60).map(|number| format!("{prefix}{number}")) {
            let (tenant, dead_shards) = (Some(meta::tenant(&id)), dead.to_vec());
            group.run(Action::AddTenant(PutTenant { tenant, dead_shards, ..PutTenant::default() }));
            shards.insert(group.directory().tenants[id.as_str()].shard);
        }
        Vec::from_iter(shards)
    };
    assert_eq!(shards_of("a", &[1, 3]), [2, 4]);
    assert_eq!(shards_of("b", &[1, 2, 3, 4]), [1, 2, 3, 4]);
}
