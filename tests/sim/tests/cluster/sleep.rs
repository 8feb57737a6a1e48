//! Idle shards, whose leaders send few heartbeats.

use std::time::Duration;

use ranch_proto::schema::request::Body;
use ranch_proto::{GroupId, NodeId};

use crate::ranch::{BRIEFLY, Ranch, others_than, simulate, wait_until};
use crate::tenant::usage_of;

/// More than the lease of the test ranch, in milliseconds.
const EXPIRED_MS: u64 = 1_200;

/// Waits until the lease of a healthy leader has expired, and returns its term.
pub async fn wait_until_asleep(ranch: &Ranch, leader: NodeId, group: GroupId) -> u64 {
    let status = async || ranch.status(leader, group).await;
    wait_until("the shard sleeps", async || status().await.acked_ms_ago > Some(EXPIRED_MS)).await;
    assert!(!status().await.lost_majority);
    status().await.term
}

/// R6: the first attempts of a read and of a write succeed, and sleeping causes no election.
#[test]
fn a_sleeping_leader_serves_at_once() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let term = wait_until_asleep(ranch, leader, tenant.group).await;
        ranch.ask(leader, tenant.append("second;")).await.expect("the leader renews its lease");
        assert_eq!(wait_until_asleep(ranch, leader, tenant.group).await, term);
        assert_eq!(ranch.read_at(leader, &tenant).await.as_deref(), Ok("first;second;"));
    });
}

#[test]
fn a_shard_sleeps_until_a_scroll_expires() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.call(tenant.append_with_ttl("second;", Some(3_600_000))).await;
        wait_until_asleep(ranch, leader, tenant.group).await;
        ranch.call(tenant.append_with_ttl("third;", Some(1_000))).await;
        let is_gone = async || ranch.status(leader, tenant.group).await.scrolls == 0;
        wait_until("the scroll expires", is_gone).await;
    });
}

#[test]
fn versions_expire_as_soon_as_the_nodes_confirm_a_long_pause() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        ranch.call(tenant.append("second;")).await;
        let history_bytes = async || usage_of(ranch.call(tenant.usage(false)).await).history_bytes;
        let before = history_bytes().await;
        ranch.cluster.lose_requests(|_, _, request| matches!(request.body, Some(Body::Gossip(_))));
        tokio::time::sleep(BRIEFLY).await;
        ranch.cluster.skip(Duration::from_hours(8 * 24));
        tokio::time::sleep(2 * BRIEFLY).await;
        assert_eq!(history_bytes().await, before, "the leader's clock may have jumped");
        ranch.cluster.heal();
        wait_until("the versions expire", async || history_bytes().await < before).await;
    });
}

/// R2, R6.
#[test]
fn a_disconnected_sleeping_leader_is_replaced() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        wait_until_asleep(ranch, leader, tenant.group).await;
        ranch.isolate(leader);
        let next = ranch.wait_for_leader(&others_than(leader), tenant.group).await;
        ranch.ask(next, tenant.append("second;")).await.expect("two are enough");
        let read = ranch.read_at(leader, &tenant).await;
        assert!(read.is_err(), "a deposed leader answered {read:?}");
        assert!(ranch.status(leader, tenant.group).await.lost_majority);
        ranch.cluster.heal();
        assert_eq!(ranch.converged_text(&tenant).await, "first;second;");
    });
}
