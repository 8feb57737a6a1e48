//! `ranch recover` on a survivor whose groups have lost different entries.

use ranch_node::OfflineRecovery;
use ranch_proto::schema::{
    MetaCommand, TransferLeadership, meta_command::Action, request, tenant_move::Phase,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId, RequestId};
use ranch_raft::GroupCore;

use crate::client::Tenant;
use crate::history::wait_until;
use crate::ranch::{Ranch, SOON};
use crate::tenant_moves::move_tenant;

const SURVIVOR: NodeId = NodeId(1);
const LOST: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The two shards that the lost nodes lead, and the one that the survivor leads.
fn shards(ranch: &Ranch) -> [GroupId; 3] {
    let mut shards: Vec<_> = ranch.directory(SURVIVOR).shards.into_values().collect();
    shards.sort_by_key(|shard| ReplicaId(shard.replicas[0]).node() == SURVIVOR);
    [0, 1, 2].map(|at| GroupId(shards[at].id))
}

async fn transfer(ranch: &Ranch, group: GroupId, to: NodeId) {
    let body = request::Body::TransferLeadership(TransferLeadership { to: to.0 });
    ranch.client(LOST[0]).call(group, body, SOON).await.expect("the leader transfers");
    ranch.wait_for_leader(&[to], group).await;
}

/// Makes the survivor miss all further entries of a group.
async fn exclude_survivor(ranch: &Ranch, group: GroupId) {
    if ranch.leader_seen_by(SURVIVOR, group).await == Some(SURVIVOR) {
        transfer(ranch, group, LOST[0]).await;
    }
    ranch.wait_until_converged().await;
    ranch.network.exclude(SURVIVOR, group);
    ranch.wait_for_leader(&LOST, group).await;
}

async fn purge(ranch: &Ranch, via: NodeId, tenant: &Tenant) {
    ranch.client(via).propose(Action::PurgeTenant(tenant.id.clone()), SOON).await;
    ranch.wait_for_directory(via, "the purge", |it| !it.tenants.contains_key(&tenant.id)).await;
}

/// Waits until the survivor has all entries of these groups, kills all nodes, and prepares the
/// survivor to continue alone. Returns the term in which the meta group restarts.
async fn lose_majority(ranch: &mut Ranch, complete: &[GroupId]) -> u64 {
    for &group in complete {
        let last = ranch.statuses(group).await.iter().map(|it| it.last_index).max();
        let has_all = async || ranch.status(SURVIVOR, group).await.map(|it| it.applied) >= last;
        wait_until(SOON, has_all, || format!("the survivor lags in group {group}")).await;
    }
    for node in ranch.running() {
        ranch.kill(node).await;
    }
    ranch.network.heal();
    let recovery = OfflineRecovery::plan(&ranch.options(SURVIVOR), &[]).await;
    let recovery = recovery.expect("there is a plan");
    recovery.carry_out().expect("the plan is stored");
    recovery.plan.recover.as_ref().expect("the majority is lost").term
}

fn is_recovered(directory: &Directory) -> bool {
    directory.nodes.len() == 1 && directory.reconciliation().is_none()
}

async fn text(ranch: &Ranch, tenant: &Tenant) -> String {
    ranch.client(SURVIVOR).read(tenant, SOON).await.expect("the tenant is served")
}

#[tokio::test]
async fn tenants_that_the_directory_has_lost_are_found_despite_kills() {
    let mut ranch = Ranch::start("recovery-meta", |_| {}).await;
    let ([first, second, _], client) = (shards(&ranch), ranch.client(LOST[0]));
    let purged = client.add_tenant_on("purged", first, "deleted").await;
    let reused = client.add_tenant_on("reused", first, "of the first owner").await;
    let moving = client.add_tenant_on("moved", first, "before").await;
    exclude_survivor(&ranch, GroupId::META).await;
    let late = client.add_tenant_on("late", second, "secret").await;
    purge(&ranch, LOST[0], &purged).await;
    purge(&ranch, LOST[0], &reused).await;
    client.add_tenant_on("reused", first, "of the second owner").await;
    let moved = move_tenant(&ranch, LOST[0], &moving, second).await;
    client.append(&moved, RequestId::random(), " and after", SOON).await.unwrap();
    assert!(!ranch.directory(SURVIVOR).tenants.contains_key(&late.id));
    transfer(&ranch, first, SURVIVOR).await;
    let by_first_owner = ranch.client(SURVIVOR).read_at(SURVIVOR, &reused, false, SOON).await;
    assert!(by_first_owner.is_err(), "{by_first_owner:?}");
    lose_majority(&mut ranch, &[first, second]).await;

    // Kills before the meta group restarts, before the shards do, and before the reconciliation.
    let stages: [fn(&Directory) -> bool; 3] = [
        |_| true,
        |it| it.nodes.len() == 1,
        |it| it.nodes.len() == 1 && it.shards.values().all(|shard| shard.initialized),
    ];
    for is_reached in stages {
        ranch.start_node(SURVIVOR).await;
        ranch.wait_for_directory(SURVIVOR, "a stage of the recovery", is_reached).await;
        ranch.kill(SURVIVOR).await;
    }
    ranch.start_node(SURVIVOR).await;
    let is_done = |it: &Directory| is_recovered(it) && !it.tenants.contains_key(&purged.id);
    let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_done).await;
    for (tenant, expected) in [(&late, "secret"), (&reused, "of the second owner")] {
        let record = &directory.tenants[&tenant.id];
        assert!(record.unclaimed && !record.enabled && record.loss.is_some(), "{record:?}");
        assert_eq!(text(&ranch, tenant).await, expected);
    }
    assert!(!directory.tenants[&moved.id].unclaimed);
    assert_eq!(text(&ranch, &moved).await, "before and after");

    purge(&ranch, SURVIVOR, &late).await;
    let successor = ranch.client(SURVIVOR).add_tenant_on("late", second, "new").await;
    assert_eq!(text(&ranch, &successor).await, "new");
    ranch.stop().await;
}

#[tokio::test]
async fn no_change_reuses_the_epoch_of_a_lost_creation() {
    let mut ranch = Ranch::start("recovery-epoch", |_| {}).await;
    let ([first, second, _], client) = (shards(&ranch), ranch.client(LOST[0]));
    let early = client.add_tenant_on("early", first, "known").await;
    exclude_survivor(&ranch, GroupId::META).await;
    let late = client.add_tenant_on("late", second, "acknowledged").await;
    let term = lose_majority(&mut ranch, &[first, second]).await;

    // The node writes this file before it records the recovery, so a folder delays the record.
    let name = format!("before-recovery-{}.json", GroupCore::next_era(term));
    let obstacle = ranch.data_dir(SURVIVOR).join(name);
    std::fs::create_dir(&obstacle).unwrap();
    ranch.start_node(SURVIVOR).await;
    ranch.wait_for_leader(&[SURVIVOR], GroupId::META).await;
    let request_id = RequestId::random().0.to_vec().into();
    let change = MetaCommand { request_id, action: Some(Action::PurgeTenant(early.id)) };
    let body = request::Body::Meta(Box::new(change));
    let reply = ranch.client(SURVIVOR).ask(SURVIVOR, GroupId::META, body, SOON).await;
    let error = reply.expect_err("the directory must not change yet").to_string();
    assert!(error.contains("completing a recovery"), "{error}");

    std::fs::remove_dir(&obstacle).unwrap();
    let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
    assert!(directory.tenants[&late.id].unclaimed);
    assert_eq!(text(&ranch, &late).await, "acknowledged");
    ranch.stop().await;
}

#[tokio::test]
async fn a_shard_that_has_lost_purges_and_moves_keeps_no_stale_rows() {
    let slow = |config: &mut ranch_proto::config::Config| config.storage.snapshot_rate_mb_s = 1;
    let mut ranch = Ranch::start("recovery-shard", slow).await;
    let ([behind, second, third], client) = (shards(&ranch), ranch.client(LOST[0]));
    let purged = client.add_tenant_on("purged", behind, "deleted").await;
    let leaving = client.add_tenant_on("left", behind, "before").await;
    let arriving = client.add_tenant_on("arrived", second, "only on lost nodes").await;
    let large = client.add_tenant_on("large", second, &"x".repeat(450_000)).await;
    client.append(&large, RequestId::random(), &"y".repeat(450_000), SOON).await.unwrap();
    exclude_survivor(&ranch, behind).await;
    purge(&ranch, LOST[0], &purged).await;
    let left = move_tenant(&ranch, LOST[0], &leaving, second).await;
    client.append(&left, RequestId::random(), " and after", SOON).await.unwrap();
    let arrived = move_tenant(&ranch, LOST[0], &arriving, behind).await;
    let large = client.begin_move(&large, third).await;
    let is_copying =
        |it: &Directory| it.tenant_moves.values().any(|it| it.phase() == Phase::Copying);
    ranch.wait_for_directory(SURVIVOR, "the large move", is_copying).await;
    lose_majority(&mut ranch, &[GroupId::META, second]).await;

    ranch.start_node(SURVIVOR).await;
    let is_done = |it: &Directory| is_recovered(it) && it.tenant_moves.is_empty();
    let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_done).await;
    assert!(!directory.tenants.contains_key(&purged.id));
    assert_eq!(text(&ranch, &left).await, "before and after");
    assert_eq!(text(&ranch, &large).await.len(), 900_000);
    assert_eq!(text(&ranch, &arrived).await, "");
    for (tenant, empty) in [(&left, false), (&arrived, true)] {
        assert_eq!(directory.tenants[&tenant.id].loss.map(|loss| loss.empty), Some(empty));
    }
    assert_eq!(ranch.status(SURVIVOR, behind).await.unwrap().scrolls, 0);

    purge(&ranch, SURVIVOR, &left).await;
    for prefix in ["purged", "left"] {
        let successor = ranch.client(SURVIVOR).add_tenant_on(prefix, behind, "new").await;
        assert_eq!(text(&ranch, &successor).await, "new");
    }
    ranch.stop().await;
}
