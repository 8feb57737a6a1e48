//! `ranch recover` on a survivor whose groups have lost different entries.

use prost::Message as _;
use ranch_config::Config;
use ranch_node::OfflineRecovery;
use ranch_platform::host;
use ranch_proto::schema::{
    Entry, PutTenant, RecoveryRequest, ShardEntry, TenantRecord, TransferLeadership,
    entry::Payload, meta_command::Action, move_step::Step, reply, request::Body,
    tenant_move::Phase,
};
use ranch_proto::{CommandKind, Directory, GroupId, NodeId, ReplicaId};
use ranch_raft::group::next_era;
use ranch_sim::cluster::Host;
use tokio::time::sleep;

use crate::ranch::{
    BRIEFLY, NODES, Ranch, findings, meta_request, others_than, request, simulate, simulate_with,
    wait_until,
};
use crate::tenant::Tenant;
use crate::tenant_moves::{begin_move, move_tenant};

const SURVIVOR: NodeId = NodeId(1);
const LOST: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The two shards that the lost nodes lead, and the one that the survivor leads.
fn shards(ranch: &Ranch) -> [GroupId; 3] {
    let mut shards: Vec<_> = ranch.directory(SURVIVOR).shards.into_values().collect();
    shards.sort_by_key(|shard| ReplicaId(shard.replicas[0]).node() == SURVIVOR);
    [0, 1, 2].map(|at| GroupId(shards[at].id))
}

async fn transfer(ranch: &Ranch, group: GroupId, to: NodeId) {
    ranch.call(request(group, Body::TransferLeadership(TransferLeadership { to: to.0 }))).await;
    ranch.wait_for_leader(&[to], group).await;
}

/// Makes the survivor miss all further entries of a group.
async fn exclude_survivor(ranch: &Ranch, group: GroupId) {
    if ranch.wait_for_leader(&NODES, group).await == SURVIVOR {
        transfer(ranch, group, LOST[0]).await;
    }
    ranch.wait_until_converged().await;
    ranch.exclude(SURVIVOR, group);
    ranch.wait_for_leader(&LOST, group).await;
}

async fn purge(ranch: &Ranch, via: NodeId, tenant: &Tenant) {
    ranch.propose(Action::PurgeTenant(tenant.id.clone())).await;
    ranch.wait_for_directory(via, "the purge", |it| !it.tenants.contains_key(&tenant.id)).await;
}

/// Waits until the survivor has all entries of these groups, kills all nodes, and prepares the
/// survivor to continue alone. Returns the term in which the meta group restarts.
async fn lose_majority(ranch: &Ranch, complete: &[GroupId]) -> u64 {
    for &group in complete {
        let last = ranch.statuses(&NODES, group).await.iter().map(|it| it.last_index).max();
        let has_all = async || Some(ranch.status(SURVIVOR, group).await.applied) >= last;
        wait_until("the survivor has all entries", has_all).await;
    }
    for node in NODES {
        ranch.kill(node);
    }
    ranch.cluster.heal();
    let options = ranch.cluster.node_options(SURVIVOR, &ranch.config).unwrap();
    let recovery = OfflineRecovery::plan(&options, &[]).await.expect("there is a plan");
    recovery.carry_out().expect("the plan is stored");
    recovery.plan.recover.as_ref().expect("the majority is lost").term
}

fn is_recovered(directory: &Directory) -> bool {
    directory.nodes.len() == 1 && directory.reconciliation().is_none()
}

/// The texts in the files that the survivor reports as set aside.
async fn texts_set_aside(ranch: &Ranch) -> Vec<String> {
    let paths = ranch.node_status(SURVIVOR).await.recovery.unwrap_or_default().set_aside;
    let files: String = paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let lines = files.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    lines.map(|line| line["text"].as_str().unwrap().to_owned()).collect()
}

/// R27: the command has only the machine's clock, while the node continues from its last write.
#[test]
fn a_survivor_whose_clock_is_not_set_carries_out_its_plan() {
    simulate(async |ranch| {
        let kept = ranch.add_tenant("kept", shards(ranch)[0], "first;").await;
        // A log stores its commit index only together with later entries.
        ranch.wait_until_converged().await;
        ranch.call(kept.append("second;")).await;
        ranch.wait_until_converged().await;
        let offset_ms = 86_400_000 - host::unix_time().as_millis() as i64;
        ranch.cluster.set_clock_offset(SURVIVOR.into(), offset_ms);
        ranch.cluster.set_clock_offset(Host::Clients, offset_ms);
        lose_majority(ranch, &[]).await;
        ranch.cluster.set_clock_offset(Host::Clients, 0);

        ranch.start(SURVIVOR).await;
        ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
        assert_eq!(ranch.read(&kept).await, "first;second;");
    });
}

/// Node 2 is admitted again, but receives nothing before node 3 loses its disk too.
#[test]
fn nodes_that_run_with_empty_disks_are_reported_and_count_as_lost() {
    simulate(async |ranch| {
        let kept = ranch.add_tenant("kept", shards(ranch)[0], "kept").await;
        let mut admin = ranch.start_router().await;
        ranch.wait_until_converged().await;
        ranch.exclude(LOST[0], GroupId::META);
        for node in LOST {
            ranch.kill(node);
            ranch.cluster.wipe(node.into());
            ranch.start(node).await;
            let is_admitted = |it: &Directory| it.nodes[&LOST[0]].incarnation > 1;
            ranch.wait_for_directory(SURVIVOR, "the admission", is_admitted).await;
        }
        sleep(std::time::Duration::from_secs(16)).await;
        let message = findings(&mut admin, "majority_lost").await.concat();
        assert!(message.contains("--name node1 --lost node2,node3`"), "{message}");

        ranch.kill(SURVIVOR);
        let options = ranch.cluster.node_options(SURVIVOR, &ranch.config).unwrap();
        let lost = LOST.map(|node| node.to_string());
        OfflineRecovery::plan(&options, &lost).await.unwrap().carry_out().unwrap();
        ranch.start(SURVIVOR).await;
        ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
        assert_eq!(ranch.read(&kept).await, "kept");
        let have_stopped = async || ranch.running() == [SURVIVOR];
        wait_until("the empty nodes stop", have_stopped).await;
        assert_eq!(ranch.cluster.take_exits().len(), LOST.len());
    });
}

#[test]
fn a_router_does_not_take_a_survivor_for_the_lost_node_whose_address_it_has() {
    simulate(async |ranch| {
        let mut config = Config::clone(&ranch.config);
        config.nodes[1].addr = config.nodes[0].addr.clone();
        lose_majority(ranch, &[GroupId::META]).await;
        ranch.cluster.start(Host::Router(1), config.into());
        ranch.start(SURVIVOR).await;
        ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
    });
}

/// R19: the other nodes give the epochs of the survivor's last entries to other changes.
#[test]
fn entries_that_only_the_survivor_has_delete_no_rows() {
    simulate(async |ranch| {
        let [first, second, _] = shards(ranch);
        let kept = ranch.add_tenant("kept", first, "not purged").await;
        if ranch.wait_for_leader(&NODES, GroupId::META).await != SURVIVOR {
            transfer(ranch, GroupId::META, SURVIVOR).await;
        }
        ranch.wait_until_converged().await;
        let add = |id: &str| {
            let tenant = Some(TenantRecord { id: id.into(), enabled: true, ..Default::default() });
            Action::AddTenant(PutTenant { tenant, ..PutTenant::default() })
        };
        let retried = Tenant::on(second, "retried");
        let purge = Action::PurgeTenant(kept.id.clone());
        ranch.append_uncommitted(SURVIVOR, [purge, add("a"), add("b"), add(&retried.id)]).await;
        ranch.wait_for_leader(&LOST, GroupId::META).await;
        let late = ranch.add_tenant("late", second, "acknowledged").await;
        ranch.add_tenant("retried", second, "of the second attempt").await;
        lose_majority(ranch, &[first, second]).await;

        ranch.start(SURVIVOR).await;
        let is_done = |it: &Directory| is_recovered(it) && !it.tenants.contains_key(&kept.id);
        let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_done).await;
        let is_found = directory.tenants.get(&late.id).is_some_and(|record| record.unclaimed);
        assert!(is_found, "the rows of a tenant are gone");
        assert_eq!(ranch.read(&late).await, "acknowledged");
        assert_eq!(ranch.read(&retried).await, "");
        let expected = ["not purged", "of the second attempt"];
        assert_eq!(texts_set_aside(ranch).await, expected, "scrolls are gone");

        ranch.restart(SURVIVOR).await;
        assert_eq!(texts_set_aside(ranch).await, expected);
        let folder = ranch.cluster.data_dir(SURVIVOR.into()).join("set-aside");
        std::fs::remove_dir_all(folder).unwrap();
        assert_eq!(ranch.node_status(SURVIVOR).await.recovery, None);
    });
}

/// R19: the source has released the tenant, and the survivor has only a part of it on the target.
#[test]
fn an_incomplete_copy_is_set_aside_if_no_other_is_left() {
    simulate(async |ranch| {
        let [target, source, _] = shards(ranch);
        let moving = ranch.add_tenant("moving", source, "copied").await;
        ranch.wait_until_converged().await;
        ranch.cluster.lose_requests(move |_, to, request| {
            let Some(Body::Append(append)) = &request.body else { return false };
            request.group == target.0
                && to == SURVIVOR.into()
                && append.entries.iter().any(ends_copy)
        });
        let moved = move_tenant(ranch, LOST[0], &moving, target).await;
        lose_majority(ranch, &[GroupId::META, source]).await;

        ranch.start(SURVIVOR).await;
        // A file in the place of the folder makes the recovery wait.
        let obstacle = ranch.cluster.data_dir(SURVIVOR.into()).join("set-aside");
        std::fs::write(&obstacle, "").unwrap();
        let is_waiting = async || {
            let mut errors =
                ranch.node_status(SURVIVOR).await.tasks.into_iter().filter_map(|it| it.error);
            errors.any(|error| error.contains("create the file empty"))
        };
        wait_until("the recovery reports the obstacle", is_waiting).await;
        std::fs::remove_file(obstacle).unwrap();
        ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
        assert_eq!(ranch.read(&moved).await, "");
        assert_eq!(texts_set_aside(ranch).await, ["copied"]);
    });
}

/// Whether an entry has the last rows of a moving tenant.
fn ends_copy(entry: &Entry) -> bool {
    let Some(Payload::Normal(bytes)) = &entry.payload else { return false };
    let commands = ShardEntry::decode(bytes.clone()).unwrap().commands.into_iter();
    let mut steps = commands.filter_map(|command| match command.kind {
        CommandKind::MoveStep(it) => it.step,
        _ => None,
    });
    steps.any(|step| matches!(step, Step::Rows(rows) if rows.last.is_some()))
}

#[test]
fn tenants_that_the_directory_has_lost_are_found_despite_kills() {
    simulate(async |ranch| {
        let [first, second, _] = shards(ranch);
        let purged = ranch.add_tenant("purged", first, "deleted").await;
        let reused = ranch.add_tenant("reused", first, "of the first owner").await;
        let moving = ranch.add_tenant("moved", first, "before").await;
        exclude_survivor(ranch, GroupId::META).await;
        let late = ranch.add_tenant("late", second, "secret").await;
        purge(ranch, LOST[0], &purged).await;
        purge(ranch, LOST[0], &reused).await;
        ranch.add_tenant("reused", first, "of the second owner").await;
        let moved = move_tenant(ranch, LOST[0], &moving, second).await;
        ranch.call(moved.append(" and after")).await;
        assert!(!ranch.directory(SURVIVOR).tenants.contains_key(&late.id));
        transfer(ranch, first, SURVIVOR).await;
        let by_first_owner = ranch.read_at(SURVIVOR, &reused).await;
        assert!(by_first_owner.is_err(), "{by_first_owner:?}");
        lose_majority(ranch, &[first, second]).await;

        // Kills before the meta group restarts, before the shards do, and before reconciliation.
        let stages: [fn(&Directory) -> bool; 3] = [
            |_| true,
            |it| it.nodes.len() == 1,
            |it| it.nodes.len() == 1 && it.shards.values().all(|shard| shard.initialized),
        ];
        for is_reached in stages {
            ranch.start(SURVIVOR).await;
            ranch.wait_for_directory(SURVIVOR, "a stage of the recovery", is_reached).await;
            ranch.kill(SURVIVOR);
        }
        ranch.start(SURVIVOR).await;
        let is_done = |it: &Directory| is_recovered(it) && !it.tenants.contains_key(&purged.id);
        let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_done).await;
        for (tenant, expected) in [(&late, "secret"), (&reused, "of the second owner")] {
            let record = &directory.tenants[&tenant.id];
            assert!(record.unclaimed && !record.enabled && record.loss.is_some(), "{record:?}");
            assert_eq!(ranch.read(tenant).await, expected);
        }
        assert!(!directory.tenants[&moved.id].unclaimed);
        assert_eq!(ranch.read(&moved).await, "before and after");

        purge(ranch, SURVIVOR, &late).await;
        assert_eq!(ranch.read(&ranch.add_tenant("late", second, "new").await).await, "new");
    });
}

#[test]
fn no_change_reuses_the_epoch_of_a_lost_creation() {
    simulate(async |ranch| {
        let [first, second, _] = shards(ranch);
        let early = ranch.add_tenant("early", first, "known").await;
        exclude_survivor(ranch, GroupId::META).await;
        let late = ranch.add_tenant("late", second, "acknowledged").await;
        let term = lose_majority(ranch, &[first, second]).await;

        // The node writes this file before it records the recovery, so a folder delays the record.
        let name = format!("before-recovery-{}.json", next_era(term));
        let obstacle = || ranch.cluster.data_dir(SURVIVOR.into()).join(&name);
        std::fs::create_dir(obstacle()).unwrap();
        ranch.start(SURVIVOR).await;
        ranch.wait_for_leader(&[SURVIVOR], GroupId::META).await;
        let reply = ranch.ask(SURVIVOR, meta_request(Action::PurgeTenant(early.id))).await;
        let error = reply.expect_err("the directory must not change yet").to_string();
        assert!(error.contains("completing a recovery"), "{error}");

        std::fs::remove_dir(obstacle()).unwrap();
        let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
        assert!(directory.tenants[&late.id].unclaimed);
        assert_eq!(ranch.read(&late).await, "acknowledged");
    });
}

#[test]
fn a_shard_that_has_lost_purges_and_moves_serves_no_stale_rows() {
    let slow_moves = |config: &mut Config| config.storage.snapshot_rate_mb_s = 1;
    simulate_with(slow_moves, async |ranch| {
        let [behind, second, third] = shards(ranch);
        let purged = ranch.add_tenant("purged", behind, "deleted").await;
        let leaving = ranch.add_tenant("left", behind, "before").await;
        let arriving = ranch.add_tenant("arrived", second, "only on lost nodes").await;
        let large = ranch.add_tenant("large", second, &"x".repeat(450_000)).await;
        ranch.call(large.append(&"y".repeat(450_000))).await;
        exclude_survivor(ranch, behind).await;
        purge(ranch, LOST[0], &purged).await;
        let left = move_tenant(ranch, LOST[0], &leaving, second).await;
        ranch.call(left.append(" and after")).await;
        let arrived = move_tenant(ranch, LOST[0], &arriving, behind).await;
        let large = begin_move(ranch, &large, third).await;
        let is_copying =
            |it: &Directory| it.tenant_moves.values().any(|it| it.phase() == Phase::Copying);
        ranch.wait_for_directory(SURVIVOR, "the large move", is_copying).await;
        lose_majority(ranch, &[GroupId::META, second]).await;

        ranch.start(SURVIVOR).await;
        let is_done = |it: &Directory| is_recovered(it) && it.tenant_moves.is_empty();
        let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_done).await;
        assert!(directory.tenants[&purged.id].unclaimed, "only the operator knows of the purge");
        purge(ranch, SURVIVOR, &purged).await;
        assert_eq!(ranch.read(&left).await, "before and after");
        assert_eq!(ranch.read(&large).await.len(), 900_000);
        assert_eq!(ranch.read(&arrived).await, "");
        for (tenant, empty) in [(&left, false), (&arrived, true)] {
            assert_eq!(directory.tenants[&tenant.id].loss.map(|loss| loss.empty), Some(empty));
        }
        assert_eq!(ranch.status(SURVIVOR, behind).await.scrolls, 0);

        purge(ranch, SURVIVOR, &left).await;
        for prefix in ["purged", "left"] {
            assert_eq!(ranch.read(&ranch.add_tenant(prefix, behind, "new").await).await, "new");
        }
    });
}

#[test]
fn a_shard_gets_more_repairs_than_its_queue_holds() {
    simulate(async |ranch| {
        let [behind, second, _] = shards(ranch);
        let mut purged = Vec::new();
        for prefix in ["first", "second", "third"] {
            purged.push(ranch.add_tenant(prefix, behind, "deleted").await);
        }
        exclude_survivor(ranch, behind).await;
        for tenant in &purged {
            purge(ranch, LOST[0], tenant).await;
        }
        lose_majority(ranch, &[GroupId::META, second]).await;

        let mut config = Config::clone(&ranch.config);
        config.limits.max_queue = 1;
        let ranch = Ranch { cluster: ranch.cluster.clone(), config: config.into() };
        ranch.start(SURVIVOR).await;
        let directory = ranch.wait_for_directory(SURVIVOR, "the recovery", is_recovered).await;
        assert!(purged.iter().all(|tenant| directory.tenants[&tenant.id].unclaimed));
    });
}

#[test]
fn a_brief_pause_is_no_reason_to_give_a_node_up() {
    simulate(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        let paused = others_than(leader)[0].into();
        let body = Body::Recover(RecoveryRequest { dry_run: true, ..RecoveryRequest::default() });
        ranch.cluster.pause(paused);
        let asked = ranch.ask_within(leader, request(GroupId::META, body), BRIEFLY * 5);
        let (answer, ()) = tokio::join!(asked, async {
            sleep(BRIEFLY).await;
            ranch.cluster.resume(paused);
        });
        let Ok(reply::Body::Recover(plan)) = answer else { panic!("{answer:?}") };
        assert_eq!(plan.refused, "");
    });
}
