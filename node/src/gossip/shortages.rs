//! Reacts to full disks: determines which of the groups that this node leads are affected, and
//! transfers their leaderships to nodes with free space while this node's own disk is full.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_platform::round_trip::stretch;
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::group::Urgency;
use tokio::time::Interval;

use crate::cluster::Cluster;
use crate::gossip::disk_admission::{DiskAdmission, TRANSFER_MAX};
use crate::gossip::disk_shares::DiskShares;
use crate::replicas::groups::Groups;
use crate::replication::transfer_leadership::{Leaderships, Successors};
use crate::tasks::{Outcome, Task};

/// Time between two checks. A disk that fills up starts one at once.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// The handle for asking whether a group's disks have space for a write.
pub(crate) struct Shortages {
    admission: Arc<DiskAdmission>,
    groups: Arc<Groups>,
    cluster: Arc<Cluster>,
    pub(crate) shares: DiskShares,
}

impl Shortages {
    pub(crate) fn new(
        admission: Arc<DiskAdmission>,
        groups: Arc<Groups>,
        cluster: Arc<Cluster>,
    ) -> Self {
        let shares = DiskShares::new(admission.clone(), cluster.clone());
        Self { admission, groups, cluster, shares }
    }

    /// Checks that a group that this node leads may accept a write. Writes that free space may use
    /// the reserve.
    pub(crate) fn admit(
        &self,
        group: GroupId,
        frees_space: impl FnOnce() -> bool,
    ) -> Result<(), ShardError> {
        // A new leader must not accept writes until the next periodic check.
        let is_leader = || self.groups.core(group).is_some_and(|core| core.is_leader());
        if self.admission.is_unexamined(group) && is_leader() {
            self.update();
        }
        self.admission.admit(group, frees_space)
    }

    /// Determines which of the groups that this node leads lack disk space now.
    pub(crate) fn update(&self) {
        let led_groups = || {
            let led = self.groups.cores().into_iter().filter(GroupCore::is_leader);
            led.map(|core| (core.group(), voters(&core).map(ReplicaId::node).collect())).collect()
        };
        self.admission.update_shortages(led_groups, |node| self.cluster.is_connected(node));
    }
}

/// Checks the disks of the groups that this node leads.
pub(crate) struct CheckDisks {
    pub(crate) shortages: Arc<Shortages>,
    pub(crate) leaderships: Arc<Leaderships>,
}

impl Task for CheckDisks {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.shortages.admission.disk().changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        self.shortages.admission.update_own_disk();
        self.shortages.update();
        self.shortages.shares.fade();
        if self.shortages.admission.disk().is_full() {
            self.transfer_leaderships().await;
        }
        Ok(())
    }
}

impl CheckDisks {
    async fn transfer_leaderships(&self) {
        let Shortages { admission, groups, .. } = &*self.shortages;
        let cores =
            admission.groups_to_transfer().into_iter().filter_map(|group| groups.core(group));
        let transfers = cores.map(|core| async move {
        let group = core.group();
        let mut candidates = self.leaderships.successors(group, Successors::Any);
        candidates.retain(|voter| !admission.is_full(voter.node()));
        let limit = stretch(TRANSFER_MAX, core.majority_round_trip_max());
        let transfer =
self.leaderships.transfer_to_first(group, candidates, Urgency::Immediate);
        // A transfer that takes longer is tried again in the next round.
        if let Ok(Ok(to)) = tokio::time::timeout(limit, transfer).await {
            tracing::info!(%group, %to, "transferred leadership, because the disk here is full");
        }
    });
        join_all(transfers).await;
    }
}

fn voters(core: &GroupCore) -> impl Iterator<Item = ReplicaId> + use<> {
    core.status().voters.into_iter().map(ReplicaId)
}
