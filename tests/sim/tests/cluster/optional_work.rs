//! R6, R7: leadership transfers, membership changes and tenant moves never make writes wait for a
//! slow replica. See decision 075.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_chaos::wait::until;
use ranch_config::Config;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::move_step::Step;
use ranch_proto::schema::request::Body;
use ranch_proto::schema::{ChangeCluster, DrainNode, TransferLeadership, reply};
use ranch_proto::{CommandKind, Directory, GroupId, NodeId, ReplicaId};
use tokio::time::sleep;

use crate::ranch::{
    BRIEFLY, NODES, Ranch, findings, others_than, request, simulate, simulate_with,
};
use crate::sites::simulate_sites;
use crate::tenant::Tenant;
use crate::tenant_moves::begin_move;
use crate::transfers::dense_text;

/// 1 Mbit/s.
const SLOW_BYTES_PER_S: u64 = 125_000;
/// The round trip through the full queue of a slow link.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(250);
/// Maximum time for a write that waits only for a nearby majority.
const UNDISTURBED: Duration = Duration::from_millis(100);
/// Maximum time to catch up on a slow link, or to wait for the next attempt.
const PATIENCE: Duration = Duration::from_secs(90);

/// Puts a node behind a slow link. The other nodes keep their fast link to each other.
fn slow_down(ranch: &Ranch, node: NodeId) {
    for other in others_than(node) {
        ranch.set_round_trip(node, other, SLOW_ROUND_TRIP);
        ranch.cluster.set_uplink(other.into(), SLOW_BYTES_PER_S);
    }
}

/// Writes a few entries that take 25 s on a slow link. Returns the last index of their shard.
async fn write_photos(ranch: &Ranch, group: GroupId, leader: NodeId) -> u64 {
    let tenant = ranch.add_tenant("photos", group, "").await;
    for _ in 0..12 {
        ranch.call(tenant.append(&dense_text(256 << 10))).await;
    }
    ranch.status(leader, group).await.last_index
}

/// The longest of the writes that run one after the other during `steps`.
async fn longest_write(
    ranch: &Ranch,
    tenant: &Tenant,
    steps: impl Future<Output = ()>,
) -> Duration {
    let (is_done, mut longest) = (Cell::new(false), Duration::ZERO);
    let write = async {
        while !is_done.get() {
            let began = Instant::now();
            ranch.call(tenant.append("hay;")).await;
            longest = longest.max(began.elapsed());
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::join!(Box::pin(write), async {
        Box::pin(steps).await;
        is_done.set(true);
    });
    longest
}

async fn wait_for_entry(ranch: &Ranch, node: NodeId, group: GroupId, index: u64) {
    let has_it = async || (ranch.status(node, group).await.last_index >= index).then_some(());
    until("the replica catches up", PATIENCE, has_it).await.unwrap();
}

pub async fn wait_until_led_by(ranch: &Ranch, node: NodeId, group: GroupId) {
    let leads = async || (ranch.status(node, group).await.leader == node.0).then_some(());
    until("the leadership returns", PATIENCE, leads).await.unwrap();
}

/// Asks a leader for a transfer, and returns the reason for its refusal.
async fn refusal(ranch: &Ranch, group: GroupId, leader: NodeId, to: NodeId) -> String {
    let transfer = request(group, Body::TransferLeadership(TransferLeadership { to: to.0 }));
    match ranch.ask(leader, transfer).await {
        Ok(reply::Body::TransferLeadership(reply)) => reply.refused,
        answer => panic!("{answer:?}"),
    }
}

#[test]
fn a_former_leader_catches_up_without_delaying_writes_and_then_leads() {
    simulate(async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        ranch.kill(preferred);
        let leader = ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        let missed = write_photos(ranch, tenant.group, leader).await;
        slow_down(ranch, preferred);
        ranch.start(preferred).await;
        let catching_up = wait_for_entry(ranch, preferred, tenant.group, missed);
        let longest = longest_write(ranch, &tenant, catching_up).await;
        assert!(longest < UNDISTURBED, "a write has waited for the former leader: {longest:?}");
        longest_write(ranch, &tenant, wait_until_led_by(ranch, preferred, tenant.group)).await;
    });
}

/// All shards share the node's link, whose queue the photos keep full. The writes include those
/// during the transfer.
#[test]
fn no_write_takes_a_second_while_a_node_returns_on_a_congested_link() {
    simulate(async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        ranch.kill(preferred);
        for group in [tenant.group, GroupId(2)] {
            let leader = ranch.wait_for_leader(&others_than(preferred), group).await;
            write_photos(ranch, group, leader).await;
        }
        ranch.cluster.throttle(preferred.into(), SLOW_BYTES_PER_S, SLOW_ROUND_TRIP);
        ranch.start(preferred).await;
        let returned = async {
            wait_until_led_by(ranch, preferred, tenant.group).await;
            sleep(BRIEFLY).await;
        };
        let longest = longest_write(ranch, &tenant, returned).await;
        assert!(longest < BRIEFLY / 2, "a write has taken {longest:?}");
    });
}

/// The other shard has another leader, and its entries fill the node's link.
#[test]
fn a_node_gets_no_leadership_while_it_catches_up_in_another_shard() {
    simulate(async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        ranch.kill(preferred);
        let leader = ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        let mut elsewhere = None;
        for group in [GroupId(2), GroupId(3)] {
            let node = ranch.wait_for_leader(&others_than(preferred), group).await;
            elsewhere = elsewhere.or((node != leader).then_some((group, node)));
        }
        let (group, node) = elsewhere.expect("each node is preferred in one shard");
        let missed = write_photos(ranch, group, node).await;
        slow_down(ranch, preferred);
        ranch.start(preferred).await;
        wait_for_entry(ranch, preferred, group, missed).await;
        let now = ranch.status(leader, tenant.group).await.leader;
        assert_eq!(now, leader.0, "a node that was catching up has taken over");
        wait_until_led_by(ranch, preferred, tenant.group).await;
    });
}

#[test]
fn the_leadership_returns_to_a_distant_site_under_load() {
    simulate_sites(Duration::from_millis(300), async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        let heavy = ranch.add_tenant("heavy", tenant.group, "").await;
        ranch.kill(preferred);
        ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        ranch.start(preferred).await;
        let large_writes = async {
            loop {
                ranch.call(heavy.append(&dense_text(64 << 10))).await;
            }
        };
        let returned = async {
            tokio::select! {
                () = wait_until_led_by(ranch, preferred, tenant.group) => {}
                () = large_writes => {}
            }
        };
        Box::pin(longest_write(ranch, &tenant, returned)).await;
    });
}

#[test]
fn a_drain_and_an_operator_do_not_pause_writes_for_a_slow_replica() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let order = ranch.directory(leader).nodes_of(tenant.group);
        let (slow, fast) = (order[1], order[2]);
        slow_down(ranch, slow);
        write_photos(ranch, tenant.group, leader).await;
        let steps = async {
            sleep(6 * BRIEFLY).await;
            let refused = refusal(ranch, tenant.group, leader, slow).await;
            assert!(refused.contains("entries behind"), "{refused}");
            ranch.propose(Action::DrainNode(DrainNode { id: leader.0, draining: true })).await;
            wait_until_led_by(ranch, fast, tenant.group).await;
        };
        let longest = longest_write(ranch, &tenant, steps).await;
        assert!(longest < 2 * UNDISTURBED, "a write has waited for a slow replica: {longest:?}");
    });
}

/// No replica is prompt, and there is always an entry that waits for the disks.
#[test]
fn a_drain_finishes_under_load_although_all_disks_are_slow() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let fsync = Duration::from_millis(200);
        ranch.set_fsync_ms(fsync.as_millis() as u64);
        let write = async |client: u32| {
            loop {
                sleep(fsync * client / 8).await;
                ranch.call(tenant.append("hay;")).await;
            }
        };
        let drained = async {
            sleep(2 * BRIEFLY).await;
            ranch.propose(Action::DrainNode(DrainNode { id: leader.0, draining: true })).await;
            let has_successor = async || {
                let now = ranch.status(leader, tenant.group).await.leader;
                others_than(leader).contains(&NodeId(now)).then_some(())
            };
            until("the drain finishes", 8 * BRIEFLY, has_successor).await.unwrap();
        };
        tokio::select! {
            _ = join_all((0..16).map(write)) => {}
            () = drained => {}
        }
    });
}

/// Both replicas have all entries, and have not been late for long enough to say so.
#[test]
fn no_replica_takes_over_with_entries_to_apply_or_without_answering() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let to = others_than(leader)[0];
        ranch.cluster.set_apply_delay(to.into(), 2 * BRIEFLY);
        ranch.call(tenant.append("second;")).await;
        let refused = refusal(ranch, tenant.group, leader, to).await;
        assert!(refused.contains("entries behind"), "a replica with a backlog leads: {refused}");
        ranch.cluster.set_apply_delay(to.into(), Duration::ZERO);
        ranch.wait_until_converged().await;
        sleep(BRIEFLY).await;
        ranch.cluster.pause(to.into());
        let refused = refusal(ranch, tenant.group, leader, to).await;
        assert!(refused.contains("does not answer"), "{refused}");
        ranch.cluster.resume(to.into());
    });
}

/// Each attempt costs an election, because the preferred replica never takes over.
#[test]
fn failed_transfers_become_rare() {
    simulate(async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        ranch.kill(preferred);
        ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        let (attempts, group) = (Arc::<AtomicU32>::default(), tenant.group.0);
        let counter = Arc::clone(&attempts);
        ranch.cluster.lose_requests(move |from, to, request| match request.body {
            Some(Body::Transfer(_)) if request.group == group && to == preferred.into() => {
                counter.fetch_add(1, Relaxed);
                true
            }
            Some(Body::Vote(_)) => request.group == group && from == preferred.into(),
            _ => false,
        });
        ranch.start(preferred).await;
        sleep(Duration::from_mins(2)).await;
        assert!(attempts.swap(0, Relaxed) > 0);
        sleep(Duration::from_mins(1)).await;
        let attempts = attempts.load(Relaxed);
        assert!(attempts <= 4, "the leaders do not back off: {attempts} attempts in a minute");
        ranch.cluster.heal();
        wait_until_led_by(ranch, preferred, tenant.group).await;
    });
}

/// With two voters, every write needs the new one.
#[test]
fn a_learner_votes_only_when_it_has_caught_up() {
    let one_replica = |config: &mut Config| config.cluster.replicas = 1;
    simulate_with(one_replica, async |ranch| {
        let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
        let leader = ranch.directory(NODES[0]).nodes_of(tenant.group)[0];
        write_photos(ranch, tenant.group, leader).await;
        ranch.set_all_round_trips(Duration::from_millis(2));
        ranch.cluster.set_uplink(leader.into(), SLOW_BYTES_PER_S);
        let change = ChangeCluster { replicas: Some(2), ..ChangeCluster::default() };
        ranch.propose(Action::ChangeCluster(change)).await;
        // Until the writes begin, the learner lacks many bytes, but only a few entries.
        sleep(Duration::from_secs(10)).await;
        let steps = async {
            let votes =
                async || (ranch.status(leader, tenant.group).await.voters.len() == 2).then_some(());
            until("the learner votes", PATIENCE, votes).await.unwrap();
            sleep(BRIEFLY).await;
        };
        let longest = longest_write(ranch, &tenant, steps).await;
        assert!(longest < BRIEFLY / 2, "a write has waited for the learner: {longest:?}");
    });
}

/// R21, R25: every write needs the second of two voters, but not the third of three.
#[test]
fn a_learner_with_a_slow_disk_votes_unless_writes_would_wait_for_it() {
    let one_replica = |config: &mut Config| config.cluster.replicas = 1;
    simulate_with(one_replica, async |ranch| {
        let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
        let leader = ranch.directory(NODES[0]).nodes_of(tenant.group)[0];
        let mut admin = ranch.start_router().await;
        let set_fsync = |node: NodeId, time| ranch.cluster.set_fsync_time(node.into(), time..=time);
        let grow = async |replicas| {
            let change = ChangeCluster { replicas: Some(replicas), ..ChangeCluster::default() };
            ranch.propose(Action::ChangeCluster(change)).await;
        };
        let wait_for_voters = async |count: usize| {
            let voters = async || ranch.status(leader, tenant.group).await.voters.len();
            let is_promoted = async || (voters().await == count).then_some(());
            until("the learner votes", PATIENCE, is_promoted).await.unwrap();
        };
        let steps = async {
            for node in others_than(leader) {
                set_fsync(node, Duration::from_millis(900));
            }
            grow(2).await;
            sleep(Duration::from_secs(40)).await;
            let learner = ReplicaId(ranch.status(leader, tenant.group).await.learners[0]).node();
            let stuck = findings(&mut admin, "replica_stuck").await.concat();
            let named = format!("{learner}'s replica of shard 1 cannot catch up: its disk or link");
            assert!(stuck.contains(&named), "{stuck}");
            set_fsync(learner, Duration::ZERO);
            wait_for_voters(2).await;
            grow(3).await;
            wait_for_voters(3).await;
            sleep(5 * BRIEFLY).await;
        };
        let longest = longest_write(ranch, &tenant, steps).await;
        assert!(longest < BRIEFLY / 2, "a write has waited for a slow disk: {longest:?}");
    });
}

/// Each attempt holds the tenant for 3 s, because its last rows never arrive.
#[test]
fn a_move_that_fails_while_it_holds_its_tenant_backs_off() {
    simulate(async |ranch| {
        let (tenant, source) = ranch.first_tenant().await;
        ranch.cluster.lose_requests(|_, _, request| {
            let Some(Body::MoveStep(command)) = &request.body else { return false };
            let CommandKind::MoveStep(it) = &command.kind else { return false };
            matches!(&it.step, Some(Step::Rows(rows)) if rows.last.is_some())
        });
        begin_move(ranch, &tenant, GroupId(2)).await;
        sleep(Duration::from_secs(16)).await;
        let failures = ranch.directory(source).tenant_moves[&tenant.id].failures;
        assert_eq!(failures, 2, "the tenant is held most of the time");
        ranch.cluster.heal();
        let has_moved = |it: &Directory| it.tenants[&tenant.id].shard == 2;
        ranch.wait_for_directory(source, "the move", has_moved).await;
    });
}
