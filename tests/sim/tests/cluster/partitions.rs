//! Machines that cannot reach each other, in one direction or in both.

use std::time::Duration;

use ranch_net::link::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use ranch_proto::{NodeId, ShardError};
use ranch_sim::cluster::Host;
use tokio::time::{sleep, timeout};

use crate::ranch::{BRIEFLY, NODES, Ranch, others_than, simulate, wait_until};
use crate::tenant::Tenant;

/// Checks that `leader` acknowledges nothing and answers no linearizable read, and that the others
/// continue without it. Returns the text after the network has healed and its write was retried.
async fn continue_without(ranch: &Ranch, tenant: &Tenant, leader: NodeId) -> String {
    let open = tenant.append("open;");
    let tried = ranch.ask_within(leader, open.clone(), BRIEFLY).await;
    assert!(matches!(tried, Err(ShardError::Unknown { .. })), "{tried:?}");
    let read = ranch.read_at(leader, tenant).await;
    assert!(read.is_err(), "a disconnected leader answered {read:?}");
    let next = ranch.wait_for_leader(&others_than(leader), tenant.group).await;
    ranch.ask(next, tenant.append("second;")).await.expect("two are enough");
    let read = ranch.read_at(leader, tenant).await;
    assert!(read.is_err(), "a deposed leader answered {read:?}");
    assert!(ranch.read_at(next, tenant).await.unwrap().ends_with(";second;"));
    ranch.cluster.heal();
    ranch.call(open).await;
    ranch.converged_text(tenant).await
}

/// R1, R2, R3, R6, R10.
#[test]
fn a_disconnected_leader_is_replaced() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.isolate(leader);
        assert_eq!(continue_without(ranch, &tenant, leader).await, "first;second;open;");
    });
}

/// R2, R6, R10.
#[test]
fn a_leader_that_receives_nothing_is_replaced() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        for other in others_than(leader) {
            ranch.cluster.cut(other.into(), leader.into());
        }
        assert_eq!(continue_without(ranch, &tenant, leader).await, "first;open;second;");
    });
}

/// R2, R6, R10.
#[test]
fn a_leader_that_sends_nothing_is_replaced() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        for other in others_than(leader) {
            ranch.cluster.cut(leader.into(), other.into());
        }
        assert_eq!(continue_without(ranch, &tenant, leader).await, "first;second;open;");
    });
}

/// R6, R10: because of Pre-Vote, the term does not grow during many election timeouts.
#[test]
fn a_disconnected_follower_returns_without_an_election() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let before = ranch.status(leader, tenant.group).await;
        ranch.isolate(others_than(leader)[0]);
        let steps = async {
            sleep(Duration::from_secs(5)).await;
            ranch.cluster.heal();
            sleep(BRIEFLY).await;
        };
        let written = ranch.write_during(&tenant, steps).await;
        assert_eq!(ranch.converged_text(&tenant).await, format!("first;{written}"));
        let after = ranch.status(leader, tenant.group).await;
        assert_eq!(
            (after.term, after.leader),
            (before.term, leader.0),
            "the return caused an election"
        );
    });
}

/// Health depends on acknowledgements, not on connections.
#[test]
fn a_leader_without_acknowledgements_reports_that() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.cluster.lose_requests(|_, _, _| true);
        let has_lost = async || ranch.status(leader, tenant.group).await.lost_majority;
        wait_until("the leader reports a lost majority", has_lost).await;
    });
}

/// R10: if a machine disappears without closing its connections, neither end waits forever.
#[test]
fn both_ends_detect_a_silent_peer() {
    simulate(async |ranch| {
        let (cluster, node) = (&ranch.cluster, Host::from(NODES[0]));
        let mut client = ranch.router_links().client(NODES[0]).await.unwrap();
        let request = ranch.router_links().options().watch_request(0);
        let mut events = client.watch(request).await.unwrap().into_inner();
        assert!(events.message().await.unwrap().is_some());
        assert!(cluster.is_connected(node, Host::Clients));
        cluster.cut(node, Host::Clients);
        cluster.cut(Host::Clients, node);
        let ended = async { while let Ok(Some(_)) = events.message().await {} };
        let limit = KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT + BRIEFLY;
        timeout(limit, ended).await.expect("the caller detects it");
        wait_until("the node closes it", async || !cluster.is_connected(node, Host::Clients)).await;
    });
}
