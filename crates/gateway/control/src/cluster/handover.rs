//! Keeps leadership transfers out of `ranch status`. During one, a group briefly has no confirmed
//! leader, and the new leader does not know yet how far its followers are.

use std::time::Duration;

use ranch_api::admin::{Cluster, Shard};

use super::LAG_MAX;

/// The pauses between queries, in milliseconds.
const PAUSES_MS: [u64; 3] = [50, 150, 300];

/// Queries the status, and repeats that a few times while a leader may be changing.
pub async fn wait_out<F: Future<Output = Cluster>>(mut query: impl FnMut() -> F) -> Cluster {
    for pause_ms in PAUSES_MS {
        let cluster = query().await;
        if !may_be_under_way(&cluster) {
            return cluster;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    query().await
}

fn may_be_under_way(cluster: &Cluster) -> bool {
    let is_unsettled = |group: &Shard| {
        group.leader.is_none() || (group.lag > Some(LAG_MAX) && group.catching_up.is_empty())
    };
    // A silent node is a problem anyway, and makes each query slow.
    cluster.nodes.iter().all(|node| node.pid.is_some())
        && cluster.meta.iter().chain(&cluster.shards).any(is_unsettled)
}
