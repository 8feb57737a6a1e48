//! Brings the cluster of an earlier release to the oldest cluster version that this binary serves.
//!
//! This ignores `hold_version`, because there is no service below that version. It goes no further,
//! so the cluster can still return to the previous release.

use std::sync::Arc;
use std::time::Duration;

use ranch_proto::NodeId;
use ranch_proto::schema::{MetaStatus, NodeRecord, RaiseVersion, meta_command::Action};
use ranch_proto::versions::SERVED_MIN;
use ranch_raft::group::Urgency;
use ranch_store::MetaFeed;

use crate::cluster::Cluster;
use crate::membership::upgrade;
use crate::replicas::proposals::MetaProposer;
use crate::replication::transfer_leadership::{Leaderships, Successors};
use crate::tasks::{Outcome, Task, TaskError};

pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// Raises the version of an old cluster once all nodes run. Until then, fails with what it waits
/// for.
pub(crate) struct RaiseOldVersion {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) leaderships: Arc<Leaderships>,
    pub(crate) proposer: Arc<MetaProposer>,
}

impl Task for RaiseOldVersion {
    async fn run(&mut self) -> Outcome {
        let (version, absent) = {
            let directory = self.cluster.directory();
            // A node that replays the log of the meta group passes through all of its versions.
            if !directory.is_usable() || !directory.awaits_upgrade() {
                return Ok(());
            }
            // Links only connect processes that serve a common version.
            let is_absent = |node: &&NodeRecord| !self.cluster.is_reachable(NodeId(node.id));
            let absent = directory.nodes.values().filter(is_absent).map(|node| node.name.as_str());
            (directory.version(), absent.collect::<Vec<_>>().join(", "))
        };
        // Nodes of the previous release still serve this version.
        self.leaderships.transfer_all(Successors::Serving(version), Urgency::Immediate).await;
        let waiting = |reason: String| {
            TaskError::Failed(format!(
                "the cluster is at version {version}, and this node serves clients from version \
             {SERVED_MIN} on: {reason}"
            ))
        };
        if !absent.is_empty() {
            return Err(waiting(format!(
                "it waits for {absent}. Start all nodes with this binary. If a node is lost for \
             good, run `ranch recover --lost NAME`"
            )));
        }
        if upgrade::newest_recorded(&self.cluster) < SERVED_MIN {
            return Err(TaskError::Deferred("a node has not announced its binary yet".to_owned()));
        }
        let raise = Action::RaiseVersion(RaiseVersion { to: SERVED_MIN });
        match self.proposer.propose_anywhere(raise).await {
            Ok(result) if result.status() == MetaStatus::MetaOk => Ok(()),
            Ok(refused) => Err(waiting(refused.reason)),
            Err(error) => Err(TaskError::Deferred(error.to_string())),
        }
    }
}

/// Returns when the cluster version is one that this binary serves.
pub(crate) async fn wait_until_served(feed: &MetaFeed) {
    let mut epochs = feed.epochs();
    while !feed.version().is_served() {
        // Waiting cannot fail, because the feed lives as long as the node.
        let _ = epochs.changed().await;
    }
}
