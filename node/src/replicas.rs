//! Opens, closes and deletes this node's replicas. Code that only uses them takes [`Groups`].
//!
//! If one of the replicas fails, the whole node stops.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use ranch_groups::{Admission, GroupCore, GroupOptions, MetaGroup, ShardGroup};
use ranch_platform::host;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::{GroupId, ReplicaId};
use ranch_raft::group::CoreOptions;
use ranch_store::StateMachine;
use tokio::sync::mpsc;

use self::groups::Groups;
use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::lagging_nodes::LaggingNodes;
use crate::network::Network;
use crate::replication::snapshot::SnapshotSender;
use crate::replication::suspensions;
use crate::storage::Storage;
use crate::storage::replica_manifest::ReplicaManifest;

pub(crate) mod groups;
mod lifecycle;
pub(crate) mod proposals;

/// What all replicas on a node share.
pub(crate) struct ReplicaOptions {
    pub(crate) raft_config: Arc<openraft::Config>,
    /// Maximum requests in a group's queue.
    pub(crate) queue_max: usize,
    pub(crate) work_admission: Arc<Admission>,
    pub(crate) disk_admission: Arc<DiskAdmission>,
    pub(crate) tenant_load: TenantLoad,
    pub(crate) ranking: NodeRanking,
    pub(crate) snapshots: Arc<SnapshotSender>,
    pub(crate) lagging_nodes: Arc<LaggingNodes>,
}

/// The handle that changes which replicas run on this node.
pub(crate) struct Replicas {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    storage: Arc<Storage>,
    manifest: Arc<ReplicaManifest>,
    options: ReplicaOptions,
    faults: mpsc::Sender<NodeError>,
    /// Replicas that were stopped on purpose.
    closed: Arc<Mutex<HashSet<(GroupId, ReplicaId)>>>,
}

impl Replicas {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        storage: Arc<Storage>,
        manifest: Arc<ReplicaManifest>,
        options: ReplicaOptions,
        faults: mpsc::Sender<NodeError>,
    ) -> Self {
        Self { cluster, groups, storage, manifest, options, faults, closed: Arc::default() }
    }

    /// The durable list of the shard replicas on this node.
    pub(crate) fn manifest(&self) -> &ReplicaManifest {
        &self.manifest
    }

    /// Whether a group has no entries on this node.
    pub(crate) fn has_empty_log(&self, group: GroupId) -> bool {
        self.storage.log.last_log_id(group).is_none()
    }

    /// Prevents the replicas from voting for another node until `wait` has passed. A restarted
    /// follower does not know how recently it heard from its leader, and must not help to depose
    /// it.
    pub(crate) fn withhold_votes(&self, wait: Duration) {
        // Set once, when the node starts.
        let _ = self.groups.votes_from.set(Instant::now() + wait);
    }

    /// Records that all replicas that had data at the start are running.
    pub(crate) fn set_running(&self) {
        self.groups.running.store(true, Relaxed);
    }

    /// Stops all replicas, each within `limit`.
    pub(crate) async fn shutdown(&self, limit: Duration) {
        let cores = self.groups.cores();
        join_all(cores.iter().map(|core| core.shutdown(limit))).await;
    }

    /// Opens the replica of the meta group. It does not run yet.
    pub(crate) async fn open_meta(&self, replica: ReplicaId) -> Result<GroupCore, NodeError> {
        let group = GroupId::META;
        let (store, feed) = (Arc::clone(&self.storage.store), Arc::clone(&self.cluster.feed));
        let opening = host::spawn_blocking(move || StateMachine::meta(&store, feed));
        let machine = joined(group, opening.await)??;
        let log = self.storage.log.group(group)?;
        let options = self.group_options(group, replica);
        let (feed, network) = (Arc::clone(&self.cluster.feed), self.network(group, replica));
        let meta = MetaGroup::build(&options, log, machine, feed, network).await?;
        let core = meta.core().clone();
        // Routers may use the directory as soon as the replica is set.
        suspensions::preview_log(&self.storage, &self.cluster.feed).await?;
        self.groups.set_meta(meta);
        self.supervise(&core);
        Ok(core)
    }

    /// Opens the replica of a shard, which the manifest must list. It does not run yet.
    pub(crate) async fn open_shard(
        &self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<GroupCore, NodeError> {
        let store = Arc::clone(&self.storage.store);
        let opening = host::spawn_blocking(move || StateMachine::shard(&store, group));
        let (machine, reader) = joined(group, opening.await)??;
        let log = self.storage.log.group(group)?;
        let options = self.group_options(group, replica);
        let network = self.network(group, replica);
        let shard = ShardGroup::build(&options, log, machine, reader, network).await?;
        let core = shard.core().clone();
        self.groups.insert(group, shard);
        self.supervise(&core);
        Ok(core)
    }

    fn group_options(&self, group: GroupId, replica: ReplicaId) -> GroupOptions {
        let core = CoreOptions {
            group,
            replica,
            config: Arc::clone(&self.options.raft_config),
            may_sleep: group != GroupId::META,
            ranking: self.options.ranking.clone(),
        };
        GroupOptions {
            core,
            queue: self.options.queue_max,
            admission: Arc::clone(&self.options.work_admission),
            version: self.cluster.feed.version().clone(),
            tenant_load: self.options.tenant_load.clone(),
        }
    }

    fn network(&self, group: GroupId, from: ReplicaId) -> Network {
        let snapshots = Arc::clone(&self.options.snapshots);
        let (admission, lagging) =
            (Arc::clone(&self.options.disk_admission), Arc::clone(&self.options.lagging_nodes));
        Network::new(&self.cluster, snapshots, admission, lagging, group, from)
    }

    /// Tracks a replica's leader, and stops the node if the replica stops unexpectedly.
    fn supervise(&self, core: &GroupCore) {
        tokio::spawn(self.cluster.leaders.clone().follow(core.clone()));
        let (core, faults) = (core.clone(), self.faults.clone());
        let closed = Arc::clone(&self.closed);
        tokio::spawn(async move {
            let detail = core.stopped().await;
            if closed.lock().remove(&(core.group(), core.replica())) {
                return;
            }
            // Ignore an error: the node stops anyway.
            let _ = faults.try_send(NodeError::ReplicaStopped { group: core.group(), detail });
        });
    }
}

/// Converts the failure of a blocking task that works on a replica.
fn joined<T>(group: GroupId, result: Result<T, tokio::task::JoinError>) -> Result<T, NodeError> {
    result.map_err(|error| NodeError::ReplicaStopped { group, detail: error.to_string() })
}
