//! Processes that are killed, paused, or lose their disks, under load. The checker of `ranch-chaos`
//! verifies all responses. Tests name the promises of `chaos/README.md` that they check, such as
//! R1.

mod divergent_replicas;
mod exchanged_addresses;
mod expiry;
mod full_disks;
mod health;
mod kills;
mod lost_disks;
pub(crate) mod lost_majority;
pub mod notifications;
mod paused_router;
mod request_traces;
mod returning_majority;
mod small_disks;

use std::time::Duration;

use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Cluster, Ranch};

use crate::support::{self, judge};

/// Time limit for an interruption of service and for a node to catch up. It is much longer than
/// promised, because these are debug builds on any machine. `ranch-chaos` and
/// `docs/reference/performance.md` check the promised times.
const LIMIT: Duration = Duration::from_mins(1);

/// Tenant of the load.
const TENANT: &str = "will";

/// Starts load on a ranch and waits until requests succeed.
async fn load(ranch: &Ranch, key: &str, seed: u64) -> RunningWorkload {
    support::load(ranch, TENANT, key, seed).await
}

/// The node that leads the tenant's shard, and another one.
async fn leader_and_follower(ranch: &Ranch) -> (u32, u32) {
    let led = |cluster: &Cluster| cluster.leader_of(TENANT).is_some();
    let cluster = ranch.wait_cluster("a leader", LIMIT, led).await.expect("a leader");
    let leader = cluster.leader_of(TENANT).expect("just seen");
    let follower = ranch.node_ids().into_iter().find(|id| *id != leader).expect("three nodes");
    (leader, follower)
}

/// Waits until all nodes run and all replicas are up to date.
async fn wait_until_healthy(ranch: &Ranch) {
    let waited = ranch.wait_cluster("every replica to catch up", LIMIT, Cluster::is_healthy);
    waited.await.expect("the ranch becomes healthy again");
}
