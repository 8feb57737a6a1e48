//! Waits for states of a cluster.

use std::collections::BTreeMap;

use ranch_chaos::cluster::Shard;
use ranch_chaos::{Cluster, Ranch};

use crate::lifecycle::LIMIT;

/// Waits until the state of the cluster satisfies `condition`, and returns it.
pub async fn wait(ranch: &Ranch, what: &str, condition: impl Fn(&Cluster) -> bool) -> Cluster {
    ranch.wait_cluster(what, LIMIT, condition).await.unwrap()
}

pub async fn wait_until_without_problems(ranch: &Ranch) -> Cluster {
    wait(ranch, "no problem to be left", |status| status.problems.is_empty()).await
}

/// Waits until every shard has `count` voters on `nodes`, the meta group has its voters, and no
/// replica moves.
pub async fn wait_until_settled(ranch: &Ranch, nodes: &[u32], count: usize) -> Cluster {
    let is_complete = |shard: &Shard| {
        shard.voters.len() == count && shard.moving.is_none() && shard.leader.is_some()
    };
    let is_settled = |status: &Cluster| {
        status.is_settled_on(nodes, count)
            && status.meta.as_ref().is_some_and(|meta| meta.voters.len() == nodes.len().min(5))
            && status.shards.iter().all(is_complete)
    };
    wait(ranch, &format!("{count} replicas on {nodes:?}"), is_settled).await
}

/// Whether all nodes are up, and no replica is far behind.
pub fn has_caught_up(status: &Cluster) -> bool {
    status.nodes.iter().all(|node| node.state == "up")
        && status.shards.iter().all(|shard| shard.lag.is_some_and(|lag| lag < 64))
}

/// Number of shards that each node leads.
pub fn leads(status: &Cluster) -> BTreeMap<u32, usize> {
    let mut leads = BTreeMap::new();
    for leader in status.shards.iter().filter_map(|shard| shard.leader) {
        *leads.entry(leader).or_default() += 1;
    }
    leads
}
