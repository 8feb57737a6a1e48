//! R6: how soon the followers replace a leader that has failed.

use std::time::Duration;

use ranch_config::Config;
use tokio::time::timeout;

use crate::ranch::{BRIEFLY, others_than, simulate, simulate_with};

fn long_lease(config: &mut Config) {
    (config.cluster.election_min_ms, config.cluster.election_max_ms) = (6_000, 12_000);
}

#[test]
fn a_killed_leader_is_replaced_before_its_lease_expires() {
    simulate_with(long_lease, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.kill(leader);
        timeout(BRIEFLY, ranch.call(tenant.append("second;"))).await.expect("others take over");
    });
}

/// The process may still be closing its databases.
#[test]
fn a_leader_with_a_fault_is_replaced_before_its_process_ends() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.cluster.abandon(leader.into());
        let others = others_than(leader);
        let replaced =
            timeout(Duration::from_secs(5), ranch.wait_for_leader(&others, tenant.group));
        let next = replaced.await.expect("others take over");
        ranch.ask(next, tenant.append("second;")).await.expect("two are enough");
        ranch.restart(leader).await;
        assert_eq!(ranch.converged_text(&tenant).await, "first;second;");
    });
}

/// A vote takes longer to store than the minimum election timeout, 400 ms.
#[test]
fn a_leader_is_elected_although_votes_are_slow() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(450);
        ranch.kill(leader);
        ranch.call(tenant.append("second;")).await;
    });
}
