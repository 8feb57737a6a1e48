//! The replicas that run on this node, and what they share: stores, links, the directory.
//!
//! If one of the replicas fails, the whole node stops.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use ranch_config::NodeConfig;
use ranch_net::link::Links;
use ranch_platform::host;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use ranch_raft::group::{GroupOptions, MetaGroup, ShardGroup};
use ranch_raft::log::LogStore;
use ranch_raft::{Admission, GroupCore};
use ranch_store::{DamageMarker, MetaFeed, StateMachine, StateStore};
use tokio::sync::{mpsc, watch};

use crate::disaster_recovery::fence::Fence;
use crate::disaster_recovery::prepared;
use crate::disaster_recovery::witness::Witness;
use crate::error::NodeError;
use crate::gossip::disk_admission::DiskAdmission;
use crate::gossip::lagging_nodes::LaggingNodes;
use crate::gossip::leader_tracker::LeaderTracker;
use crate::gossip::link_health::LinkHealth;
use crate::gossip::log_positions::LogPositions;
use crate::gossip::wall_clocks::{Reading, WallClocks};
use crate::membership::claims::Claims;
use crate::membership::routers::Routers;
use crate::membership::version_hold::VersionHold;
use crate::network::Network;
use crate::replication::snapshot::SnapshotSender;
use crate::replication::suspensions;
use crate::storage::replica_manifest::ReplicaManifest;
use crate::tasks::TaskRecords;

mod lifecycle;
pub(crate) mod proposals;

/// Resources that all replicas of a node share.
pub(crate) struct NodeContext {
    pub(crate) node: NodeId,
    pub(crate) version: String,
    /// The configuration with which the node was started, for its status.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) log: LogStore,
    pub(crate) store: Arc<StateStore>,
    pub(crate) manifest: ReplicaManifest,
    pub(crate) links: Arc<Links>,
    /// This node's entry in `ranch.toml`.
    pub(crate) node_config: NodeConfig,
    pub(crate) snapshots: Arc<SnapshotSender>,
    pub(crate) feed: Arc<MetaFeed>,
    pub(crate) leaders: LeaderTracker,
    pub(crate) raft_config: Arc<openraft::Config>,
    pub(crate) tenant_load: TenantLoad,
    pub(crate) ranking: NodeRanking,
    pub(crate) tasks: Arc<TaskRecords>,
    /// Maximum requests in the queue of a group.
    pub(crate) queue_max: usize,
    pub(crate) work_admission: Arc<Admission>,
    /// Maximum size of a scroll after an operation.
    pub(crate) scroll_max_bytes: u64,
    /// Maximum size of a file that is uploaded in parts.
    pub(crate) file_max_bytes: u64,
    /// Where damage is recorded for the next start.
    pub(crate) damage: DamageMarker,
    /// Fatal faults, which stop the node.
    pub(crate) faults: mpsc::Sender<NodeError>,
}

/// The replicas that run on a node.
pub(crate) struct Replicas {
    pub(crate) context: NodeContext,
    /// Which disks are full.
    pub(crate) admission: Arc<DiskAdmission>,
    pub(crate) log_positions: LogPositions,
    pub(crate) link_health: LinkHealth,
    pub(crate) lagging_nodes: Arc<LaggingNodes>,
    pub(crate) fence: Fence,
    pub(crate) witness: Witness,
    /// The names and addresses that the other nodes use.
    pub(crate) claims: Claims,
    pub(crate) routers: Routers,
    pub(crate) version_hold: VersionHold,
    pub(crate) wall_clocks: WallClocks,
    /// The replicas do not vote for other nodes before this time.
    votes_from: OnceLock<Instant>,
    /// All replicas that had data at the start are running.
    running: AtomicBool,
    /// The node is stopping, and its links must end.
    closing: watch::Sender<bool>,
    meta: OnceLock<MetaGroup>,
    shards: RwLock<BTreeMap<GroupId, ShardGroup>>,
    /// Replicas that were stopped on purpose.
    closed: Arc<Mutex<HashSet<(GroupId, ReplicaId)>>>,
}

impl Replicas {
    pub(crate) fn new(
        context: NodeContext,
        admission: Arc<DiskAdmission>,
        log_positions: LogPositions,
        fence: Fence,
    ) -> Self {
        Self {
            witness: prepared::witness(&context.node_config.data_dir),
            wall_clocks: WallClocks::new(context.node, Reading::now(&context)),
            context,
            admission,
            log_positions,
            fence,
            link_health: LinkHealth::default(),
            lagging_nodes: Arc::default(),
            claims: Claims::default(),
            routers: Routers::default(),
            version_hold: VersionHold::default(),
            votes_from: OnceLock::new(),
            running: AtomicBool::new(false),
            closing: watch::Sender::new(false),
            meta: OnceLock::new(),
            shards: RwLock::default(),
            closed: Arc::default(),
        }
    }

    /// The replica of the meta group, once it is open.
    pub(crate) fn meta(&self) -> Option<&MetaGroup> {
        self.meta.get()
    }

    /// The replica of a shard, if this node has one.
    pub(crate) fn shard(&self, group: GroupId) -> Option<ShardGroup> {
        self.shards.read().get(&group).cloned()
    }

    pub(crate) fn shards(&self) -> Vec<ShardGroup> {
        self.shards.read().values().cloned().collect()
    }

    /// Whether this node has neither replicas of shards nor their data. Checking the open replicas
    /// is not enough, because a replica is closed before it gets its tombstone.
    pub(crate) fn is_cleared(&self) -> bool {
        self.context.manifest.is_empty()
    }

    /// The Raft core of a group's replica, for shards and the meta group.
    pub(crate) fn core(&self, group: GroupId) -> Option<GroupCore> {
        if group == GroupId::META {
            return self.meta().map(|meta| meta.core().clone());
        }
        self.shards.read().get(&group).map(|shard| shard.core().clone())
    }

    /// All replicas, that of the meta group first.
    pub(crate) fn cores(&self) -> Vec<GroupCore> {
        let meta = self.meta().map(|meta| meta.core().clone());
        let shards = self.shards.read();
        meta.into_iter().chain(shards.values().map(|shard| shard.core().clone())).collect()
    }

    /// The replicas of the groups that this node leads.
    pub(crate) fn led_cores(&self) -> Vec<GroupCore> {
        let led = self.context.leaders.led_by(self.context.node).into_iter();
        led.filter_map(|led| self.core(GroupId(led.group))).filter(GroupCore::is_leader).collect()
    }

    /// The replica that a message is addressed to.
    pub(crate) fn find(&self, group: GroupId, replica: ReplicaId) -> Result<GroupCore, ShardError> {
        let core = self.core(group).filter(|core| core.replica() == replica);
        core.ok_or(ShardError::NoReplica)
    }

    /// Whether the link for heartbeats and votes to a node is up.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.context.links.is_connected(node)
    }

    /// Index up to which a group's state is on disk.
    pub(crate) fn durable_index(&self, group: GroupId) -> u64 {
        self.context.store.progress(group).map_or(0, |progress| progress.durable_applied())
    }

    /// Approximate size of a shard's rows here; 0 for the meta group.
    pub(crate) fn stored_bytes(&self, group: GroupId) -> u64 {
        self.shard(group).map_or(0, |shard| shard.reader().bytes() + shard.reader().history_bytes())
    }

    /// Prevents the replicas from voting for another node until `wait` has passed. A restarted
    /// follower does not know how recently it heard from its leader, and must not help to depose
    /// it.
    pub(crate) fn withhold_votes(&self, wait: Duration) {
        // Set once, when the node starts.
        let _ = self.votes_from.set(Instant::now() + wait);
    }

    /// Whether the replicas may vote for other nodes.
    pub(crate) fn may_vote(&self) -> bool {
        self.votes_from.get().is_none_or(|from| Instant::now() >= *from)
    }

    /// Records that all replicas that had data at the start are running.
    pub(crate) fn set_running(&self) {
        self.running.store(true, Relaxed);
    }

    /// Whether this node has just started and does not fully participate yet.
    pub(crate) fn is_starting(&self) -> bool {
        !self.running.load(Relaxed) || !self.may_vote()
    }

    /// Closes all links, so that peers and routers turn to other nodes at once. Must precede
    /// [`Self::shutdown`]: on an open link, requests would wait for a stopped replica.
    pub(crate) fn close_links(&self) {
        self.closing.send_replace(true);
    }

    /// Waits until links must end.
    pub(crate) async fn closing(&self) {
        // Waiting cannot fail, because the sender lives as long as `self`.
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await;
    }

    /// Stops all replicas, each within `limit`.
    pub(crate) async fn shutdown(&self, limit: Duration) {
        let cores = self.cores();
        join_all(cores.iter().map(|core| core.shutdown(limit))).await;
    }

    /// Opens the replica of the meta group. It does not run yet.
    pub(crate) async fn open_meta(&self, replica: ReplicaId) -> Result<GroupCore, NodeError> {
        let group = GroupId::META;
        let (store, feed) = (Arc::clone(&self.context.store), Arc::clone(&self.context.feed));
        let opening = host::spawn_blocking(move || StateMachine::meta(&store, feed));
        let machine = joined(group, opening.await)??;
        let log = self.context.log.group(group)?;
        let options = self.group_options(group, replica);
        let (feed, network) = (Arc::clone(&self.context.feed), self.network(group, replica));
        let meta = MetaGroup::build(&options, log, machine, feed, network).await?;
        let core = meta.core().clone();
        // Routers may use the directory as soon as the replica is set.
        suspensions::preview_log(&self.context).await?;
        // Opened once, when the node starts.
        let _ = self.meta.set(meta);
        self.supervise(&core);
        Ok(core)
    }

    /// Opens the replica of a shard, which the manifest must list. It does not run yet.
    pub(crate) async fn open_shard(
        &self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<GroupCore, NodeError> {
        let store = Arc::clone(&self.context.store);
        let opening = host::spawn_blocking(move || StateMachine::shard(&store, group));
        let (machine, reader) = joined(group, opening.await)??;
        let log = self.context.log.group(group)?;
        let options = self.group_options(group, replica);
        let network = self.network(group, replica);
        let shard = ShardGroup::build(&options, log, machine, reader, network).await?;
        let core = shard.core().clone();
        self.shards.write().insert(group, shard);
        self.supervise(&core);
        Ok(core)
    }

    fn group_options(&self, group: GroupId, replica: ReplicaId) -> GroupOptions {
        GroupOptions {
            group,
            replica,
            config: Arc::clone(&self.context.raft_config),
            queue: self.context.queue_max,
            admission: Arc::clone(&self.context.work_admission),
            version: self.context.feed.version().clone(),
            tenant_load: self.context.tenant_load.clone(),
            ranking: self.context.ranking.clone(),
        }
    }

    fn network(&self, group: GroupId, from: ReplicaId) -> Network {
        let links = Arc::clone(&self.context.links);
        let snapshots = Arc::clone(&self.context.snapshots);
        let (admission, lagging) = (Arc::clone(&self.admission), Arc::clone(&self.lagging_nodes));
        Network::new(links, snapshots, admission, lagging, group, from)
    }

    /// Tracks a replica's leader, and stops the node if the replica stops unexpectedly.
    fn supervise(&self, core: &GroupCore) {
        tokio::spawn(self.context.leaders.clone().follow(core.clone()));
        let (core, faults) = (core.clone(), self.context.faults.clone());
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
