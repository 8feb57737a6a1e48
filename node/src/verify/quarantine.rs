//! Replaces divergent replicas: nothing is served from them any more, and their node discards all
//! its data and returns empty, like a node with a damaged disk (`storage/recovery.rs`). It waits
//! until the leader of the meta group allows that (`majority_guard.rs`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_disk::DamageMarker;
use ranch_proto::schema::{Request, reply, request};
use ranch_proto::{GroupId, ShardError};
use ranch_raft::group::Urgency;
use tokio::time::Interval;

use super::Verifier;
use crate::cluster::Cluster;
use crate::replicas::groups::Groups;
use crate::replication::transfer_leadership::{Leaderships, Successors};
use crate::server::client::NodeClient;
use crate::tasks::{Outcome, Task, TaskError};

/// Why the node loses its data, as recorded in its data directory.
const LOSS: &str = "its rows differed from those of most other replicas";
/// Time between two requests to discard the data.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum wait for an answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Has the divergent replicas of this node replaced, as soon as the other nodes allow it.
pub(crate) struct Quarantine {
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) leaderships: Arc<Leaderships>,
    pub(crate) client: NodeClient,
    pub(crate) damage: DamageMarker,
}

impl Task for Quarantine {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.verifier.quarantined.notified() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let groups = self.quarantined_groups();
        if groups.is_empty() {
            return Ok(());
        }
        self.transfer_leaderships(&groups).await;
        self.ask_to_discard_data().await.map_err(|why| {
            TaskError::Failed(format!(
                "this node's divergent replicas cannot be replaced yet: {why}"
            ))
        })?;
        // Recording the damage stops the node at once.
        self.damage.record(LOSS);
        Ok(())
    }
}

impl Quarantine {
    /// The groups whose quarantined replica still runs here.
    fn quarantined_groups(&self) -> Vec<GroupId> {
        // A replica that is not open has been removed, or will be opened later.
        let is_replaced =
            |group, replica| self.groups.core(group).is_some_and(|core| core.replica() != replica);
        let mut groups = self.verifier.quarantine.drop_replaced(is_replaced);
        groups.retain(|group| self.groups.core(*group).is_some());
        groups
    }

    async fn transfer_leaderships(&self, groups: &[GroupId]) {
        for &group in groups {
            if self.groups.core(group).is_some_and(|core| core.is_leader()) {
                let candidates = self.leaderships.successors(group, Successors::Any);
                let transfer =
                    self.leaderships.transfer_to_first(group, candidates, Urgency::Immediate);
                if let Err(Some(error)) = transfer.await {
                    tracing::info!("{error}");
                }
            }
        }
    }

    /// Asks the leader of the meta group whether this node may discard its data.
    async fn ask_to_discard_data(&self) -> Result<(), ShardError> {
        let leader = self.cluster.leaders.leader(GroupId::META);
        let leader = leader.ok_or_else(|| ShardError::unavailable("no leader"))?;
        if leader == self.cluster.node {
            return self.client.may_discard_data(self.cluster.node).await;
        }
        let body = Some(request::Body::MayDiscardData(self.cluster.node.0));
        let request = Request { group: GroupId::META.0, body, ..Request::default() };
        match self.client.call(leader, request, Instant::now() + REPLY_TIMEOUT).await? {
            reply::Body::Pong(_) => Ok(()),
            _ => Err(ShardError::unavailable("an unexpected reply")),
        }
    }
}
