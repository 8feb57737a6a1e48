//! Moves of tenants: to added shards, off overloaded ones, and of a tenant that writes fast.

use std::time::Duration;

use futures_util::future::join_all;
use ranch_config::Config;
use ranch_placement::ShardRing;
use ranch_platform::ticker;
use ranch_proto::schema::{ChangeCluster, MoveReason, MoveTenant, meta_command::Action};
use ranch_proto::{Directory, GroupId, NodeId};

use crate::ranch::{NODES, Ranch, others_than, simulate, simulate_with, wait_until};
use crate::tenant::Tenant;

/// Returns the tenant with its future shard.
pub async fn begin_move(ranch: &Ranch, tenant: &Tenant, to: GroupId) -> Tenant {
    let (id, reason) = (tenant.id.clone(), MoveReason::Manual.into());
    ranch.propose(Action::MoveTenant(MoveTenant { tenant: id.clone(), to: to.0, reason })).await;
    Tenant { id, group: to }
}

/// Moves a tenant, and waits until the directory of the node `via` shows the end of the move.
pub async fn move_tenant(ranch: &Ranch, via: NodeId, tenant: &Tenant, to: GroupId) -> Tenant {
    let moved = begin_move(ranch, tenant, to).await;
    let has_ended = |it: &Directory| {
        it.tenants.get(&tenant.id).is_some_and(|known| known.shard == to.0)
            && !it.tenant_moves.contains_key(&tenant.id)
    };
    ranch.wait_for_directory(via, "the move", has_ended).await;
    moved
}

#[test]
fn many_small_tenants_move_to_added_shards_at_a_time() {
    simulate(async |ranch| {
        let add = async |n: u32| {
            let name = n.to_string();
            ranch.add_tenant(&name, GroupId(n % 3 + 1), &name).await
        };
        let tenants = join_all((0..80).map(add)).await;
        ranch.add_shards(6).await;
        let mut concurrent = 0;
        let has_grown = |it: &Directory| {
            concurrent = it.tenant_moves.len().max(concurrent);
            it.shards.len() == 6 && it.cluster.as_ref().unwrap().growth.is_none()
        };
        ranch.wait_for_directory(NODES[0], "the growth", has_grown).await;
        assert!(concurrent > 8, "only {concurrent} moves at a time");
        let ring = ShardRing::new((1..=6).map(GroupId));
        for (n, Tenant { id, .. }) in tenants.into_iter().enumerate() {
            let tenant = Tenant { group: ring.shard_for_new_tenant(&id), id };
            assert_eq!(ranch.read(&tenant).await, n.to_string());
        }
    });
}

/// The cluster moves a tenant only after two measurements, which take 30 s.
#[test]
fn balancing_separates_two_large_tenants() {
    simulate(async |ranch| {
        let (part, mut tenants) = ("x".repeat(400_000), Vec::new());
        for (prefix, parts) in [("large", 4), ("larger", 5)] {
            let tenant = ranch.add_tenant(prefix, GroupId(1), &part).await;
            for _ in 1..parts {
                ranch.call(tenant.append(&part)).await;
            }
            tenants.push(tenant);
        }
        let change = ChangeCluster { balance_tenants: Some(true), ..ChangeCluster::default() };
        ranch.propose(Action::ChangeCluster(change)).await;
        let has_moved = |it: &Directory| {
            it.tenant_moves.is_empty() && it.tenants.values().any(|it| it.shard != 1)
        };
        let directory = ranch.wait_for_directory(NODES[0], "a move", has_moved).await;
        let [moved, stayed] = [0, 1].map(|at| &directory.tenants[&tenants[at].id]);
        assert_eq!((moved.placed_by(), stayed.shard), (MoveReason::Balance, 1));
        ranch.wait_until_converged().await;
        for shard in [1, moved.shard] {
            assert_eq!(ranch.status(NODES[0], GroupId(shard)).await.scrolls, 1);
        }
    });
}

/// The move sends one piece of 256 KiB in 300 ms, and the tenant writes twice as fast.
#[test]
fn a_tenant_that_writes_faster_than_it_is_copied_moves() {
    simulate(async |ranch| {
        let ((tenant, source), to) = (ranch.first_tenant().await, GroupId(2));
        ranch.call(tenant.append(&"x".repeat(300_000))).await;
        let target = ranch.wait_for_leader(&NODES, to).await;
        assert_ne!(source, target);
        ranch.cluster.set_apply_delay(target.into(), Duration::from_millis(300));
        let write = async || {
            let mut tick = ticker(Duration::from_millis(100));
            loop {
                // The source rejects writes while it throttles them, and after the move.
                let _ = ranch.ask(source, tenant.append(&"x".repeat(80_000))).await;
                tick.tick().await;
            }
        };
        tokio::select! {
            _ = move_tenant(ranch, source, &tenant, to) => {}
            _ = join_all([Box::pin(write()), Box::pin(write())]) => {}
        }
        assert!(ranch.logged("throttling a tenant that moves") > 0);
    });
}

/// The copy takes 8 s, and the preferred leader returns at its beginning.
#[test]
fn a_shard_keeps_its_leader_until_a_tenant_is_copied() {
    let slow = |config: &mut Config| config.storage.snapshot_rate_mb_s = 1;
    simulate_with(slow, async |ranch| {
        let (tenant, preferred) = ranch.first_tenant().await;
        for number in 0..32 {
            ranch.call(tenant.append(&format!("{number:02}").repeat(128 << 10))).await;
        }
        ranch.kill(preferred);
        let source = ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        ranch.start(preferred).await;
        begin_move(ranch, &tenant, GroupId(2)).await;
        let has_moved = |it: &Directory| {
            assert_eq!(it.tenant_moves.values().find(|it| it.failures > 0), None);
            it.tenants[&tenant.id].shard == 2
        };
        ranch.wait_for_directory(source, "the move", has_moved).await;
        let is_back = async || ranch.wait_for_leader(&NODES, tenant.group).await == preferred;
        wait_until("the preferred leader", is_back).await;
    });
}

/// The tenant has 16 pieces, and each takes more than 10 ms.
#[test]
fn a_move_pauses_only_while_other_tenants_send_requests() {
    simulate(async |ranch| {
        let (mut tenant, via) = ranch.first_tenant().await;
        let (other, text) = (tenant.group, "x".repeat(256 << 10));
        for _ in 0..16 {
            ranch.call(tenant.append(&text)).await;
        }
        let bystander = Tenant::on(other, "bystander");
        ranch.set_fsync_ms(10);
        let mut times = Vec::new();
        // The first move still expects requests after the appends.
        for (to, has_clients) in [(GroupId(2), false), (other, false), (GroupId(2), true)] {
            tokio::time::sleep(Duration::from_secs(3)).await;
            let read = async {
                let mut tick = ticker(Duration::from_millis(100));
                loop {
                    for node in NODES {
                        // A request counts even if it is rejected.
                        let _ = ranch.ask(node, bystander.usage(true)).await;
                    }
                    tick.tick().await;
                }
            };
            let began = tokio::time::Instant::now();
            tenant = tokio::select! {
                moved = move_tenant(ranch, via, &tenant, to) => moved,
                () = read, if has_clients => unreachable!("the reads never end"),
            };
            times.push(began.elapsed());
        }
        let paused_ms = times[2].saturating_sub(times[1]).as_millis();
        assert!((200..1_500).contains(&paused_ms), "{times:?}");
    });
}
