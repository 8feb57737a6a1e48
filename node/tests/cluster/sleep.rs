//! Idle shards, whose leaders send few heartbeats.

use ranch_proto::schema::request::Body;
use ranch_proto::{GroupId, NodeId, RequestId};

use crate::client::append;
use crate::history::wait_until;
use crate::partitions::with_tenant;
use crate::ranch::{Ranch, SOON, others_than};

/// More than the lease of the test ranch, in milliseconds.
const EXPIRED_MS: u64 = 1_200;

/// Waits until the lease of a healthy leader has expired, and returns its term.
async fn wait_until_asleep(ranch: &Ranch, leader: NodeId, group: GroupId) -> u64 {
    let status = async || ranch.status(leader, group).await.expect("it has a replica");
    let is_asleep = async || status().await.acked_ms_ago > Some(EXPIRED_MS);
    wait_until(SOON, is_asleep, || "the shard does not fall asleep".into()).await;
    assert!(!status().await.lost_majority);
    status().await.term
}

/// R6: the first attempts of a read and of a write succeed, and sleeping causes no election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sleeping_leader_serves_at_once() {
    let (ranch, tenant, leader) = with_tenant("sleeping-leader").await;
    let client = ranch.client(leader);
    let term = wait_until_asleep(&ranch, leader, tenant.group).await;
    let written = client.append_at(leader, &tenant, RequestId::random(), "second;", SOON).await;
    written.expect("the leader renews its lease");
    assert_eq!(wait_until_asleep(&ranch, leader, tenant.group).await, term);
    let read = client.read_at(leader, &tenant, false, SOON).await;
    assert_eq!(read.as_deref(), Ok("first;second;"));
    ranch.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_sleeps_until_a_scroll_expires() {
    let (ranch, tenant, leader) = with_tenant("sleeping-expiry").await;
    let client = ranch.client(leader);
    let expire_in = async |ttl_ms| {
        let mut body = append(&tenant, RequestId::random(), "second;");
        if let Body::Command(command) = &mut body {
            command.ops[0].ttl_ms = Some(ttl_ms);
        }
        client.call(tenant.group, body, SOON).await.expect("the leader serves");
    };
    expire_in(3_600_000).await;
    wait_until_asleep(&ranch, leader, tenant.group).await;
    expire_in(1_000).await;
    let is_gone =
        async || ranch.status(leader, tenant.group).await.is_some_and(|it| it.scrolls == 0);
    wait_until(SOON, is_gone, || "the scroll does not expire".into()).await;
    ranch.stop().await;
}

/// R2, R6: a sleeping leader that is cut off is replaced, and answers no read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_sleeping_leader_is_replaced() {
    let (ranch, tenant, leader) = with_tenant("cut-off-sleeper").await;
    let others = others_than(leader);
    wait_until_asleep(&ranch, leader, tenant.group).await;
    ranch.network.isolate(leader, &others);
    let next = ranch.client(ranch.wait_for_leader(&others, tenant.group).await);
    next.append(&tenant, RequestId::random(), "second;", SOON).await.expect("two are enough");
    let stale = ranch.client(leader).read_at(leader, &tenant, false, SOON).await;
    assert!(stale.is_err(), "a deposed leader answered {stale:?}");
    assert!(ranch.status(leader, tenant.group).await.expect("it has a replica").lost_majority);
    ranch.network.heal();
    assert_eq!(ranch.read_identical_text(&tenant).await, "first;second;");
    ranch.stop().await;
}
