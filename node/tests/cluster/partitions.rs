//! Nodes that are disconnected from each other, in one direction or in both.

use std::time::Duration;

use ranch_proto::{GroupId, NodeId, RequestId, ShardError};

use crate::client::Tenant;
use crate::history::{Writers, wait_until};
use crate::ranch::{NODES, Ranch, SOON, others_than};

/// Maximum time for requests that must fail, because their node is disconnected.
const BRIEFLY: Duration = Duration::from_secs(2);

/// Starts a ranch with a tenant that has one acknowledged token. Returns the leader of its shard as
/// well.
pub async fn with_tenant(name: &str) -> (Ranch, Tenant, NodeId) {
    let ranch = Ranch::start(name, |_| ()).await;
    let client = ranch.client(NODES[0]);
    let tenant = client.add_tenant("will", SOON).await;
    client
        .append(&tenant, RequestId::random(), "first;", SOON)
        .await
        .expect("a quiet ranch writes");
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    (ranch, tenant, leader)
}

/// R1, R2, R3, R6, R10: a leader that is disconnected from both followers acknowledges nothing and
/// answers no linearizable read, and the others elect another leader. Afterwards every acknowledged
/// token is there once, including the one that was sent to both leaders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_leader_is_replaced() {
    let (ranch, tenant, leader) = with_tenant("cut-off-leader").await;
    let others = others_than(leader);
    ranch.network.isolate(leader, &others);
    let (alone, majority) = (ranch.client(leader), ranch.client(others[0]));
    let open = RequestId::random();
    let tried = alone.append_at(leader, &tenant, open, "open;", BRIEFLY).await;
    assert!(matches!(tried, Err(ShardError::Unknown { .. })), "{tried:?}");
    let stale = alone.read_at(leader, &tenant, false, BRIEFLY).await;
    assert!(stale.is_err(), "a disconnected leader answered {stale:?}");

    ranch.wait_for_leader(&others, tenant.group).await;
    majority.append(&tenant, RequestId::random(), "second;", SOON).await.expect("two are enough");
    let stale = alone.read_at(leader, &tenant, false, BRIEFLY).await;
    assert!(stale.is_err(), "a deposed leader answered {stale:?}");
    let read = majority.read(&tenant, SOON).await.expect("two are enough");
    assert_eq!(read, "first;second;");

    ranch.network.heal();
    alone.append(&tenant, open, "open;", SOON).await.expect("all nodes are connected again");
    assert_eq!(ranch.read_identical_text(&tenant).await, "first;second;open;");
    ranch.stop().await;
}

/// R2, R6, R10: a leader that can only send does not block the ranch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_receives_nothing_is_replaced() {
    let (ranch, tenant, leader) = with_tenant("deaf-leader").await;
    for other in others_than(leader) {
        ranch.network.cut(other, leader);
    }
    check_without(ranch, &tenant, leader).await;
}

/// R2, R6, R10: a leader that can only receive does not block the ranch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_sends_nothing_is_replaced() {
    let (ranch, tenant, leader) = with_tenant("mute-leader").await;
    for other in others_than(leader) {
        ranch.network.cut(leader, other);
    }
    check_without(ranch, &tenant, leader).await;
}

/// Checks that the others write without `leader`, that it answers no linearizable read, and that
/// the ranch converges after the network is healed.
async fn check_without(ranch: Ranch, tenant: &Tenant, leader: NodeId) {
    let others = others_than(leader);
    let (alone, majority) = (ranch.client(leader), ranch.client(others[0]));
    let open = RequestId::random();
    let tried = alone.append_at(leader, tenant, open, "open;", BRIEFLY).await;
    assert!(tried.is_err(), "acknowledged by a minority");
    let read = alone.read_at(leader, tenant, false, BRIEFLY).await;
    assert!(read.is_err(), "a disconnected leader answered {read:?}");
    ranch.wait_for_leader(&others, tenant.group).await;
    majority.append(tenant, RequestId::random(), "second;", SOON).await.expect("two are enough");
    ranch.network.heal();
    // A retry under the same id is applied once, whether or not the first attempt was applied.
    majority.append(tenant, open, "open;", SOON).await.expect("all nodes are connected again");
    let text = ranch.read_identical_text(tenant).await;
    let mut tokens: Vec<&str> = text.split_inclusive(';').collect();
    assert_eq!(tokens.first(), Some(&"first;"));
    tokens.sort_unstable();
    assert_eq!(tokens, ["first;", "open;", "second;"]);
    ranch.stop().await;
}

/// R6, R10: a follower that was disconnected for many election timeouts returns without an election
/// (Pre-Vote): the term of the shard does not grow, and no request is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_follower_returns_without_an_election() {
    let (ranch, tenant, leader) = with_tenant("quiet-return").await;
    let follower = others_than(leader)[0];
    let term = term_of(&ranch, leader, tenant.group).await;
    let writers = Writers::start(vec![ranch.client(leader)], &tenant, SOON);
    ranch.network.isolate(follower, &others_than(follower));
    // Enough time for five lost elections, each of which would raise the term.
    let began = std::time::Instant::now();
    let alone = async || began.elapsed() > Duration::from_secs(5);
    wait_until(SOON, alone, || "the clock does not advance".into()).await;
    ranch.network.heal();
    let caught_up = async || {
        let (here, there) =
            (ranch.status(leader, tenant.group).await, ranch.status(follower, tenant.group).await);
        here.zip(there).is_some_and(|(here, there)| there.applied + 50 > here.last_index)
    };
    wait_until(SOON, caught_up, || "the follower did not catch up".into()).await;
    let history = writers.stop().await;
    assert_eq!(term_of(&ranch, leader, tenant.group).await, term, "the return caused an election");
    assert_eq!(ranch.leader_seen_by(leader, tenant.group).await, Some(leader));
    let text = ranch.read_identical_text(&tenant).await;
    history.check(text.strip_prefix("first;").expect("the first token is there"));
    ranch.stop().await;
}

async fn term_of(ranch: &Ranch, node: NodeId, group: GroupId) -> u64 {
    ranch.status(node, group).await.expect("every node holds every group").term
}
