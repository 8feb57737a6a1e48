//! Continuous transfers of leadership, of any shard, to any other voter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;

use crate::client::Client;
use crate::cluster::{Cluster, Shard};
use crate::error::HarnessError;
use crate::ranch::{ADMIN_KEY, Ranch};

/// Maximum wait for the answer to a transfer request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two requests, so that other processes get processor time.
const PAUSE: Duration = Duration::from_millis(20);

/// Leadership transfers that continue until this value is dropped.
#[derive(Debug)]
pub struct TransferStorm {
    granted: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl TransferStorm {
    #[must_use]
    pub fn begin(ranch: &Ranch, rng: &mut Rng) -> Self {
        let granted = Arc::new(AtomicU64::new(0));
        let client = ranch.client(Some(ADMIN_KEY)).with_limit(RESPONSE_TIMEOUT);
        let mut task = JoinSet::new();
        task.spawn(transfer_repeatedly(client, rng.fork(), Arc::clone(&granted)));
        Self { granted, _task: task }
    }

    /// Ends the transfers, and returns the number of accepted requests.
    pub fn heal(self) -> u64 {
        self.granted.load(Relaxed)
    }
}

async fn transfer_repeatedly(mut client: Client, mut rng: Rng, granted: Arc<AtomicU64>) {
    loop {
        // During other faults, some requests get no answer. The next request may succeed.
        if let Ok(true) = request_transfer(&mut client, &mut rng).await {
            granted.fetch_add(1, Relaxed);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Requests one transfer. Returns whether it was accepted.
async fn request_transfer(client: &mut Client, rng: &mut Rng) -> Result<bool, HarnessError> {
    let cluster = Cluster::ask(client).await?;
    let Some((shard, to)) = choose(&cluster, rng) else { return Ok(false) };
    let target = format!("/api/v2/admin/cluster/shards/{shard}/transfer");
    Ok(client.send_json(Method::POST, &target, &json!({ "to": to })).await?.is_success())
}

/// Chooses a shard with a leader, and another of its nodes.
fn choose(cluster: &Cluster, rng: &mut Rng) -> Option<(u32, u32)> {
    let led: Vec<&Shard> = cluster.shards.iter().filter(|one| one.leader.is_some()).collect();
    let shard = rng.choice(led)?;
    let others = shard.replicas.iter().filter(|node| Some(**node) != shard.leader);
    let to = rng.choice(others.copied().collect::<Vec<_>>())?;
    Some((shard.id, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(id: u32, leader: Option<u32>) -> Shard {
        Shard { id, leader, replicas: vec![1, 2, 3], ..Shard::default() }
    }

    #[test]
    fn transfers_go_to_another_node_of_a_shard_with_a_leader() {
        let mut rng = Rng::with_seed(1);
        let mut cluster = Cluster::default();
        cluster.status.shards = vec![shard(1, None), shard(2, Some(3))];
        for _ in 0..20 {
            let (shard, to) = choose(&cluster, &mut rng).unwrap();
            assert_eq!(shard, 2);
            assert!([1, 2].contains(&to));
        }
        assert_eq!(choose(&Cluster::default(), &mut rng), None);
    }
}
