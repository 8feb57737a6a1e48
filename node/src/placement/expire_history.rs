//! Drops the expired versions of tenants that no longer write.
//!
//! Only log entries change rows, so the leader of each shard looks for such tenants and proposes a
//! command for each.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ranch_proto::versions::Feature;
use ranch_proto::{GroupId, ShardError, ticker};
use ranch_raft::ShardGroup;

use crate::calls::now_ms;
use crate::replicas::Replicas;

/// Time between two rounds. A shard gets further commands in each round until nothing is due.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time on the wall clock after which a shard without expired versions is checked again.
const RECHECK_MS: u64 = 10 * 60_000;

/// Checks the shards that this node leads, until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    let mut checked_ms: HashMap<GroupId, u64> = HashMap::new();
    let mut tick = ticker(INTERVAL);
    loop {
        tick.tick().await;
        if !replicas.context.feed.version().allows(Feature::TextRows) {
            continue;
        }
        for shard in replicas.shards() {
            let (group, now_ms) = (shard.core().group(), now_ms());
            if !shard.core().is_leader()
                || shard.reader().history_bytes() == 0
                || checked_ms.get(&group).is_some_and(|at| at.abs_diff(now_ms) < RECHECK_MS)
                || replicas.admission.admit(group, || false).is_err()
            {
                continue;
            }
            match expire(&shard, now_ms).await {
                Ok(0) => {
                    checked_ms.insert(group, now_ms);
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%group, "cannot drop expired versions now: {error}"),
            }
        }
    }
}

/// Proposes the commands that are due, one at a time. Returns their number.
async fn expire(shard: &ShardGroup, now_ms: u64) -> Result<usize, ShardError> {
    let reader = shard.reader().clone();
    let commands = tokio::task::spawn_blocking(move || reader.expiry_commands(now_ms))
        .await
        .map_err(|error| ShardError::unavailable(error.to_string()))?
        .map_err(|error| ShardError::unavailable(error.to_string()))?;
    let count = commands.len();
    for command in commands {
        shard.propose(command, 1, None).await?;
    }
    Ok(count)
}
