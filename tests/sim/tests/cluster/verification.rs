//! Comparisons of shards that need many slices.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use ranch_config::Config;
use ranch_proto::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{request::Body, verify_result::Verdict};
use tokio::time::sleep;

use crate::catch_up::write_large;
use crate::ranch::{NODES, findings, others_than, simulate_with, wait_until};

fn verify_often(config: &mut Config) {
    config.storage.verify_interval_s = 5;
}

/// R9, R21.
#[test]
fn the_next_leader_continues_a_comparison_during_writes() {
    simulate_with(verify_often, async |ranch| {
        let preferred = ranch.wait_for_leader(&NODES, GroupId(1)).await;
        ranch.cluster.set_limit(Limit::VerifiedBytes, 300_000);
        for node in NODES {
            ranch.restart(node).await;
        }
        ranch.wait_for_leader(&[preferred], GroupId(1)).await;
        let (tenant, leader) = ranch.first_tenant().await;
        write_large(ranch, &ranch.add_tenant("heavy", tenant.group, "hay").await, 4).await;
        let ((sender, slices), group) = (mpsc::sync_channel(10_000), tenant.group);
        ranch.cluster.lose_requests(move |from, _, request| {
            let Some(Body::HashRows(rows)) = &request.body else { return false };
            let Some(slice) = &rows.slice else { return false };
            sender.try_send((from, slice.from.clone())).unwrap();
            false
        });
        // Each slice waits for its replies, which leaves time to interrupt the comparison.
        for node in others_than(leader) {
            ranch.cluster.delay(node.into(), leader.into(), Duration::from_millis(100));
        }
        let mut seen = BTreeSet::new();
        let is_at_third_slice = async || {
            seen.extend(slices.try_iter().map(|(_, from)| from));
            seen.len() >= 3
        };
        wait_until("the third slice begins", is_at_third_slice).await;
        ranch.kill(leader);
        let next = ranch.wait_for_leader(&others_than(leader), group).await;
        let result = async || ranch.status(next, group).await.verified;
        let is_done = async || result().await.is_some_and(|it| it.verdict() == Verdict::Incomplete);
        ranch.set_fsync_ms(20);
        ranch.write_during(&tenant, Box::pin(wait_until("the comparison ends", is_done))).await;
        assert!(result().await.unwrap().miscounted.is_empty());
        let (_, first) = slices.try_iter().find(|(from, _)| *from == next.into()).unwrap();
        assert!(!first.is_empty(), "the comparison has started over");
    });
}

#[test]
fn a_replica_that_is_never_compared_is_reported() {
    simulate_with(verify_often, async |ranch| {
        let ((_, leader), mut admin) = (ranch.first_tenant().await, ranch.start_router().await);
        let left_out = others_than(leader)[0];
        ranch.cluster.lose_requests(move |_, to, request| {
            (to, request.group) == (left_out.into(), 1)
                && matches!(request.body, Some(Body::HashRows(_)))
        });
        sleep(Duration::from_secs(140)).await;
        let overdue = format!(
            "node {left_out}'s replica of shard 1 has not been verified for 2 min, although that \
             is due every 5 s"
        );
        assert_eq!(findings(&mut admin, "verify_overdue").await, [overdue]);
        ranch.cluster.heal();
        wait_until("it is compared", async || {
            findings(&mut admin, "verify_overdue").await.is_empty()
        })
        .await;
    });
}

/// R22: a comparison reads all data.
#[test]
fn an_unchanged_shard_is_not_compared_again_until_it_changes() {
    simulate_with(verify_often, async |ranch| {
        let ((tenant, leader), mut admin) =
            (ranch.first_tenant().await, ranch.start_router().await);
        let compared_ms = async || Some(ranch.status(leader, tenant.group).await.verified?.at_ms);
        sleep(Duration::from_secs(30)).await;
        let first = compared_ms().await.expect("a new shard is compared");
        let read = format!("/api/v2/read/missing?p=notes&tenant={}", tenant.id);
        admin.get(&read).await.unwrap();
        // Longer than it takes until a comparison is overdue.
        sleep(Duration::from_secs(140)).await;
        assert_eq!(compared_ms().await, Some(first), "an unchanged shard was compared again");
        assert_eq!(findings(&mut admin, "verify_overdue").await, [""; 0]);
        ranch.call(tenant.append("oats")).await;
        wait_until("the change is compared", async || compared_ms().await > Some(first)).await;
    });
}
