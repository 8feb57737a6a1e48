//! Reacts to full disks: determines which of the groups that this node leads are affected, and
//! transfers their leaderships to nodes with free space while this node's own disk is full.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_platform::round_trip::stretch;
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::GroupCore;
use ranch_raft::group::Urgency;
use tokio::time::Interval;

use crate::gossip::disk_admission::TRANSFER_MAX;
use crate::replicas::Replicas;
use crate::replication::transfer_leadership::{Successors, successors, transfer_to_first};
use crate::tasks::{Outcome, Task};

/// Time between two checks. A disk that fills up starts one at once.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// Checks the disks of the groups that this node leads.
pub(crate) struct Shortages {
    pub(crate) replicas: Arc<Replicas>,
}

impl Task for Shortages {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.replicas.admission.disk().changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        self.replicas.admission.update_own_disk();
        update(&self.replicas);
        if self.replicas.admission.disk().is_full() {
            transfer_leaderships(&self.replicas).await;
        }
        Ok(())
    }
}

/// Checks that a group that this node leads may accept a write. Writes that free space may use the
/// reserve.
pub(crate) fn admit(
    replicas: &Replicas,
    group: GroupId,
    frees_space: impl FnOnce() -> bool,
) -> Result<(), ShardError> {
    // A new leader must not accept writes until the next periodic check.
    let is_leader = || replicas.core(group).is_some_and(|core| core.is_leader());
    if replicas.admission.is_unexamined(group) && is_leader() {
        update(replicas);
    }
    replicas.admission.admit(group, frees_space)
}

/// Determines which of the groups that this node leads lack disk space now.
pub(crate) fn update(replicas: &Replicas) {
    let led_groups = || {
        let led = replicas.cores().into_iter().filter(GroupCore::is_leader);
        led.map(|core| (core.group(), voters(&core).map(ReplicaId::node).collect())).collect()
    };
    replicas.admission.update_shortages(led_groups, |node| replicas.is_connected(node));
}

async fn transfer_leaderships(replicas: &Replicas) {
    let groups = replicas.admission.groups_to_transfer().into_iter();
    let cores = groups.filter_map(|group| replicas.core(group));
    let transfers = cores.map(|core| async move {
        let group = core.group();
        let mut candidates = successors(replicas, group, Successors::Any);
        candidates.retain(|voter| !replicas.admission.is_full(voter.node()));
        let limit = stretch(TRANSFER_MAX, core.majority_round_trip_max());
        let transfer = transfer_to_first(replicas, group, candidates, Urgency::Immediate);
        // A transfer that takes longer is tried again in the next round.
        if let Ok(Ok(to)) = tokio::time::timeout(limit, transfer).await {
            tracing::info!(%group, %to, "transferred leadership, because the disk here is full");
        }
    });
    join_all(transfers).await;
}

fn voters(core: &GroupCore) -> impl Iterator<Item = ReplicaId> + use<> {
    core.status().voters.into_iter().map(ReplicaId)
}
