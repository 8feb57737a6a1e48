//! Writes and elections between distant sites, with the default timeouts.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use ranch_proto::schema::{TransferLeadership, reply, request::Body};
use ranch_proto::{NodeId, ShardError};
use ranch_sim::cluster::Path;
use tokio::time::{sleep, timeout};

use crate::ranch::{BRIEFLY, NODES, Ranch, SOON, others_than, request};
use crate::sites::{round_trips, simulate_sites};
use crate::tenant::Tenant;
use crate::transfers::dense_text;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The longest round trip for which the default timeouts are meant.
const FARTHEST: Duration = Duration::from_millis(300);
/// Size of a bulk write: 4 ms of estimated work.
const BULK_BYTES: usize = 256 << 10;

/// The round trips of a write at the leader, whose first attempt must succeed.
async fn write(ranch: &Ranch, leader: NodeId, tenant: &Tenant, bytes: usize) -> f64 {
    let request = tenant.append(&(dense_text(bytes - 1) + "x"));
    let (count, answer) = round_trips(ROUND_TRIP, ranch.ask(leader, request)).await;
    answer.expect("the leader accepts the write");
    count
}

fn add_jitter(ranch: &Ranch, round_trip: Duration) {
    let path = Path { delay: round_trip / 2, jitter: Duration::from_millis(20) };
    for from in NODES {
        for to in others_than(from) {
            ranch.cluster.set_path(from.into(), to.into(), path);
        }
    }
}

#[test]
fn small_writes_share_entries_and_wait_for_no_other_round_trip() {
    const CLIENTS: usize = 48;
    const WRITES: usize = 8;

    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(1);
        let last_index = async || ranch.status(leader, tenant.group).await.last_index;
        let (before, counts) = (last_index().await, RefCell::new(Vec::new()));
        let client = async |_| {
            for _ in 0..WRITES {
                sleep(ROUND_TRIP.mul_f64(fastrand::f64())).await;
                let count = write(ranch, leader, &tenant, 1).await;
                counts.borrow_mut().push(count);
            }
        };
        join_all((0..CLIENTS).map(client)).await;
        let longest = counts.take().into_iter().fold(0.0, f64::max);
        assert!(longest < 1.35, "a write took {longest} round trips");
        let entries = (last_index().await - before) as usize;
        assert!(entries * 2 < CLIENTS * WRITES, "the writes took {entries} entries");
    });
}

/// R14: the neighbour's writes pace the bulk writes, and limit their work in flight.
#[test]
fn bulk_writes_overlap_beside_the_small_writes_of_a_neighbour() {
    const WRITES: usize = 40;

    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "own;").await;
        ranch.set_fsync_ms(1);
        let is_done = Cell::new(false);
        let bulk = async {
            let writes = stream::iter(0..WRITES).map(|_| write(ranch, leader, &tenant, BULK_BYTES));
            let (count, _) = round_trips(ROUND_TRIP, writes.buffer_unordered(12).count()).await;
            is_done.set(true);
            count
        };
        let small = async {
            while !is_done.get() {
                let count = write(ranch, leader, &neighbour, 1).await;
                assert!(count < 1.5, "a small write took {count} round trips");
            }
        };
        let (count, ()) = tokio::join!(bulk, small);
        assert!(count < 14.0, "{WRITES} bulk writes took {count} round trips");
    });
}

/// R10: the reports of followers are late, but still limit what the next leader must apply.
#[test]
fn a_distant_leader_does_not_outrun_the_state_machines_of_a_majority() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        for follower in others_than(leader) {
            ranch.cluster.set_apply_delay(follower.into(), SOON / 2);
        }
        let mut accepted = 0;
        let rejection = loop {
            match ranch.ask(leader, tenant.append(&"x".repeat(BULK_BYTES))).await {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
            assert!(accepted <= 20, "the backlog of distant followers has no limit");
        };
        assert!(matches!(rejection, ShardError::Overloaded { .. }), "{rejection:?}");
        write(ranch, leader, &tenant, 1).await;
    });
}

/// R6: at 300 ms, the replies to heartbeats take longer than openraft would wait.
#[test]
fn the_farthest_leader_keeps_its_lease_and_can_transfer_it() {
    simulate_sites(FARTHEST, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        add_jitter(ranch, FARTHEST);
        let before = ranch.cluster.elections();
        for _ in 0..8 {
            sleep(BRIEFLY.mul_f64(fastrand::f64())).await;
            write(ranch, leader, &tenant, 1).await;
        }
        let to = others_than(leader)[0];
        let transfer = Body::TransferLeadership(TransferLeadership { to: to.0 });
        let answer = ranch.ask(leader, request(tenant.group, transfer)).await;
        let Ok(reply::Body::TransferLeadership(reply)) = answer else { panic!("{answer:?}") };
        assert_eq!(reply.leader, to.0, "{}", reply.refused);
        write(ranch, to, &tenant, 1).await;
        assert_eq!(ranch.cluster.elections(), before, "an election without a fault");
    });
}

/// R6.
#[test]
fn a_saturated_uplink_causes_no_election() {
    simulate_sites(FARTHEST / 2, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        add_jitter(ranch, FARTHEST / 2);
        ranch.cluster.set_uplink(leader.into(), 1_000_000);
        let before = ranch.cluster.elections();
        let writes = stream::iter(0..16).map(|_| write(ranch, leader, &tenant, BULK_BYTES));
        let (count, _) = round_trips(BRIEFLY / 2, writes.buffer_unordered(2).count()).await;
        // Two followers get 4 MiB each.
        assert!(count < 11.0, "the writes took {count} s, so entries were sent again");
        assert_eq!(ranch.cluster.elections(), before, "an election without a fault");
    });
}

/// The round trips from the failure of the leader until another node has applied a write.
async fn failover(ranch: &Ranch, fail: fn(&Ranch, NodeId)) -> f64 {
    let (tenant, leader) = ranch.first_tenant().await;
    add_jitter(ranch, FARTHEST);
    fail(ranch, leader);
    let (others, request) = (others_than(leader), tenant.append("second;"));
    let written = async {
        for node in others.iter().cycle() {
            if ranch.ask(*node, request.clone()).await.is_ok() {
                break;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    round_trips(FARTHEST, timeout(SOON, written)).await.0
}

/// R6.
#[test]
fn the_farthest_followers_replace_a_killed_leader() {
    simulate_sites(FARTHEST, async |ranch| {
        let count = failover(ranch, Ranch::kill).await;
        assert!(count < 12.0, "the failover took {count} round trips");
    });
}

/// R6.
#[test]
fn the_farthest_followers_replace_a_disconnected_leader() {
    simulate_sites(FARTHEST, async |ranch| {
        let count = failover(ranch, Ranch::isolate).await;
        assert!(count < 18.0, "the failover took {count} round trips");
    });
}

/// A voter with all entries needs only the new leader's entries.
#[test]
fn a_new_leader_sends_its_voter_no_entry_that_it_has() {
    simulate_sites(Duration::from_millis(2), async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        for _ in 0..100 {
            write(ranch, leader, &tenant, 1).await;
        }
        ranch.wait_until_converged().await;
        let last = ranch.status(leader, tenant.group).await.last_index;
        ranch.kill(leader);
        let resent = Arc::new(AtomicUsize::new(0));
        let (counter, group) = (Arc::clone(&resent), tenant.group);
        ranch.cluster.lose_requests(move |_, _, request| {
            if let Some(Body::Append(append)) = &request.body
                && request.group == group.0
                && append.prev.is_none_or(|prev| prev.index < last)
            {
                counter.fetch_add(append.entries.len(), Relaxed);
            }
            false
        });
        ranch.call(tenant.append("last;")).await;
        assert_eq!(resent.load(Relaxed), 0, "the new leader has searched the log of its voter");
        assert!(ranch.converged_text(&tenant).await.ends_with("xlast;"));
    });
}

/// Without a hint, openraft would search the voter's log by bisection, a round trip for each step.
#[test]
fn a_new_leader_finds_the_end_of_a_lagging_voters_log_in_one_step() {
    simulate_sites(Duration::from_millis(2), async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (group, lagging) = (tenant.group, others_than(leader)[0]);
        for _ in 0..100 {
            write(ranch, leader, &tenant, 1).await;
        }
        ranch.wait_until_converged().await;
        let last = ranch.status(lagging, group).await.last_index;
        let resent = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&resent);
        ranch.cluster.lose_requests(move |from, to, request| {
            let Some(Body::Append(append)) = &request.body else { return false };
            if request.group != group.0 || to != lagging.into() {
                return false;
            }
            if append.prev.is_none_or(|prev| prev.index < last) {
                counter.fetch_add(append.entries.len(), Relaxed);
            }
            from == leader.into() && !append.entries.is_empty()
        });
        for _ in 0..3 {
            write(ranch, leader, &tenant, 1).await;
        }
        ranch.kill(leader);
        ranch.call(tenant.append("last;")).await;
        assert_eq!(resent.load(Relaxed), 0, "the new leader has searched the log of its voter");
        assert!(ranch.converged_text(&tenant).await.ends_with("xlast;"));
    });
}
