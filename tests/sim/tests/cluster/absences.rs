//! Replicas that miss entries: the log that is kept for them, and what the status says.

use std::time::Duration;

use ranch_config::Config;
use ranch_proto::GroupId;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::request::Body;
use tokio::time::sleep;

use crate::catch_up::{SNAPSHOT, write_large};
use crate::ranch::{BRIEFLY, NODES, findings, others_than, simulate, simulate_with, wait_until};

/// R22: every replica keeps the entries, even across a restart, and drops them afterwards.
#[test]
fn any_leader_serves_an_absent_node_from_its_log() {
    let small_log = |config: &mut Config| config.storage.log_keep_mb = 1;
    simulate_with(small_log, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (absent, follower) = (others_than(leader)[0], others_than(leader)[1]);
        let status = |node| ranch.status(node, tenant.group);
        let (missed, snapshots) = (status(absent).await.last_index, ranch.logged(SNAPSHOT));
        ranch.kill(absent);
        sleep(BRIEFLY).await;
        write_large(ranch, &tenant, 24).await;
        for node in [follower, leader] {
            sleep(4 * BRIEFLY).await;
            ranch.restart(node).await;
        }
        sleep(5 * BRIEFLY).await;
        for node in [follower, leader] {
            assert!(status(node).await.purged <= missed, "a replica has purged needed entries");
        }
        ranch.start(absent).await;
        for node in NODES {
            wait_until("the log is short", async || status(node).await.purged > missed + 16).await;
        }
        assert_eq!(ranch.logged(SNAPSHOT), snapshots);
    });
}

/// R22: an erasure copies the logs of other shards, so it keeps them only while they are short.
#[test]
fn an_erasure_does_not_copy_a_long_log_for_an_absent_node() {
    let configure = |config: &mut Config| {
        (config.storage.log_keep_mb, config.storage.erase_within_s) = (8, 4);
    };
    simulate_with(configure, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (absent, follower) = (others_than(leader)[0], others_than(leader)[1]);
        let missed = ranch.status(absent, tenant.group).await.last_index;
        ranch.kill(absent);
        for (guest, entries, is_kept) in [("cat", 8, true), ("dan", 20, false)] {
            write_large(ranch, &tenant, entries).await;
            let guest = ranch.add_tenant(guest, GroupId(2), "secret").await;
            ranch.propose(Action::PurgeTenant(guest.id)).await;
            sleep(Duration::from_secs(15)).await;
            for node in [leader, follower] {
                assert_eq!(ranch.status(node, tenant.group).await.purged <= missed, is_kept);
            }
        }
        ranch.start(absent).await;
        ranch.wait_until_converged().await;
    });
}

/// R10: a single missing entry is a problem if it stays missing.
#[test]
fn a_replica_that_does_not_gain_is_a_problem() {
    simulate(async |ranch| {
        let ((tenant, leader), mut admin) =
            (ranch.first_tenant().await, ranch.start_router().await);
        let (lagging, group) = (others_than(leader)[0], tenant.group.0);
        ranch.cluster.lose_requests(move |_, to, request| {
            (to, request.group) == (lagging.into(), group)
                && matches!(&request.body, Some(Body::Append(it)) if !it.entries.is_empty())
        });
        ranch.call(tenant.append("second;")).await;
        sleep(Duration::from_secs(65)).await;
        let replica = format!("node {lagging}'s replica of shard 1");
        let stuck = format!("{replica} cannot catch up: it is not gaining on its leader");
        assert_eq!(findings(&mut admin, "replica_stuck").await, [stuck]);
        let behind = format!("{replica} is behind: 1 MiB left");
        assert_eq!(findings(&mut admin, "replica_behind").await, [behind]);
        ranch.cluster.heal();
        ranch.wait_until_converged().await;
        wait_until("all is well", async || findings(&mut admin, "replica_behind").await.is_empty())
            .await;
    });
}

/// R8: a second full disk opens the reserves for deletions, but not for a backlog.
#[test]
fn a_backlog_does_not_use_up_the_reserve() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let followers = others_than(leader);
        let last = async || ranch.status(followers[0], tenant.group).await.last_index;
        ranch
            .cluster
            .set_free_bytes(followers[0].into(), Some(ranch.config.storage.disk_reserve_mb << 18));
        sleep(BRIEFLY).await;
        let before = last().await;
        write_large(ranch, &tenant, 8).await;
        ranch.cluster.set_free_bytes(followers[1].into(), Some(0));
        sleep(3 * BRIEFLY).await;
        assert!(last().await < before + 4, "the backlog has used the reserve");
    });
}
