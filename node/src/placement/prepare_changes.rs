//! Creates change rows for the scrolls that were stored before shards recorded changes.
//!
//! The leader of each shard proposes one small entry after the other until every scroll has a
//! change row. The shard stores the progress, so that a new leader continues.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ranch_proto::versions::Feature;
use ranch_proto::{GroupId, ticker};

use crate::replicas::Replicas;

/// Prepares the shards that this node leads, until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    /// Time between two checks of all shards.
    const INTERVAL: Duration = Duration::from_secs(1);

    let mut prepared: HashSet<GroupId> = HashSet::new();
    let mut tick = ticker(INTERVAL);
    loop {
        tick.tick().await;
        if !replicas.context.feed.version().allows(Feature::Changes) {
            continue;
        }
        let led = replicas.led_cores().into_iter();
        for group in led.map(|core| core.group()).collect::<Vec<_>>() {
            if group != GroupId::META
                && !prepared.contains(&group)
                && prepare(&replicas, group).await
            {
                prepared.insert(group);
            }
        }
    }
}

/// Prepares one shard. Returns whether all of its scrolls have change rows.
async fn prepare(replicas: &Replicas, group: GroupId) -> bool {
    loop {
        let Some(shard) = replicas.shard(group) else { return false };
        if replicas.admission.admit(group, || false).is_err() {
            return false;
        }
        match shard.prepare_changes().await {
            Ok(true) => {}
            Ok(false) => return true,
            Err(error) => {
                tracing::debug!(%group, "cannot prepare the change feed now: {error}");
                return false;
            }
        }
    }
}
