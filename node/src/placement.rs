//! Changes groups until they match their records in the directory. Every node runs this loop and
//! acts only on its own replicas and on groups that it leads.
//!
//! The loop keeps no essential state: each iteration compares the groups with their records and
//! takes the next step. So whichever node leads after a failure continues an interrupted change.

mod add_shards;
pub(crate) mod addresses;
pub(crate) mod dead_shards;
pub(crate) mod growth;
pub(crate) mod healing;
pub(crate) mod leader_balance;
pub(crate) mod load_balance;
mod membership_changes;
mod membership_plan;
mod new_shards;
pub(crate) mod replica_gc;
pub(crate) mod tenant_moves;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_proto::directory::Directory;
use ranch_proto::{GroupId, ReplicaId};
use ranch_raft::group::Urgency;
use ranch_store::MetaFeed;
use tokio::sync::{mpsc, watch};
use tokio::time::Interval;

use self::healing::Healing;
use self::leader_balance::LeaderBalance;
use self::new_shards::UnstartedReplicas;
use self::replica_gc::ReplicaGc;
use crate::cluster::Cluster;
use crate::disaster_recovery::Recovery;
use crate::disaster_recovery::fence::Fence;
use crate::error::NodeError;
use crate::leader::MetaUpkeep;
use crate::membership::removed_node::{CLEARING_MAX, RemovalWatch};
use crate::replicas::Replicas;
use crate::replicas::groups::Groups;
use crate::replicas::proposals::MetaProposer;
use crate::replication::catch_up::CatchUps;
use crate::replication::transfer_leadership::{Leaderships, Successors};
use crate::tasks::{Outcome, Task};

/// Maximum time between two iterations. A change of the directory starts one at once.
pub(crate) const INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two iterations. Each examines all shards and tenants, and moving tenants
/// change the directory hundreds of times a second.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The placement loop of one node.
pub(crate) struct Placement {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) proposer: Arc<MetaProposer>,
    pub(crate) leaderships: Arc<Leaderships>,
    pub(crate) catch_ups: Arc<CatchUps>,
    /// Restarts the shards that a recovery has chosen this node for.
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) fence: Arc<Fence>,
    pub(crate) removal: Arc<RemovalWatch>,
    pub(crate) faults: mpsc::Sender<NodeError>,
    pub(crate) gc: ReplicaGc,
    pub(crate) balance: LeaderBalance,
    pub(crate) upkeep: MetaUpkeep,
    /// This node's replica of the meta group.
    pub(crate) own_replica: ReplicaId,
    pub(crate) healing: Healing,
    pub(crate) timers: PlacementTimers,
}

/// What the loop remembers between iterations.
pub(crate) struct PlacementTimers {
    epochs: watch::Receiver<u64>,
    earliest_turn: tokio::time::Instant,
    unstarted: UnstartedReplicas,
    /// When this node learned that it was removed.
    removed_since: Option<Instant>,
}

impl PlacementTimers {
    pub(crate) fn new(feed: &MetaFeed) -> Self {
        Self {
            epochs: feed.epochs(),
            earliest_turn: tokio::time::Instant::now(),
            unstarted: UnstartedReplicas::default(),
            removed_since: None,
        }
    }
}

impl Task for Placement {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::time::sleep_until(self.timers.earliest_turn).await;
        tokio::select! {
            _ = ticker.tick() => {}
            Ok(()) = self.timers.epochs.changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        self.timers.earliest_turn = tokio::time::Instant::now() + INTERVAL_MIN;
        self.turn().await;
        Ok(())
    }
}

impl Placement {
    async fn turn(&mut self) {
        addresses::update_links(&self.cluster, &self.groups, &self.fence);
        self.gc.delete_unassigned().await;
        self.stop_if_removed();
        self.open_assigned().await;
        self.start_new_shards().await;
        self.change_memberships().await;
        self.move_shards().await;
        self.upkeep.turn().await;
        if self.directory(|directory| directory.is_draining(self.own_replica.node())) {
            self.leaderships.transfer_all(Successors::NotDraining, Urgency::Planned).await;
        } else {
            self.balance.turn().await;
        }
    }

    fn directory<T>(&self, read: impl FnOnce(&Directory) -> T) -> T {
        read(&self.cluster.directory())
    }

    /// Ends a node that was removed, once no group needs it.
    fn stop_if_removed(&mut self) {
        let id = self.own_replica.node();
        if !self.directory(|directory| directory.removed_nodes.contains_key(&id)) {
            return;
        }
        let since = *self.timers.removed_since.get_or_insert_with(Instant::now);
        if self.removal.may_exit() || since.elapsed() >= CLEARING_MAX {
            // If the queue is full, another fault is already stopping the node.
            let _ = self.faults.try_send(NodeError::Removed { id });
        }
    }

    /// Opens the replicas that the directory assigns to this node. A new one is empty and waits for
    /// its leader.
    async fn open_assigned(&self) {
        let node = self.own_replica.node();
        let (epoch, mut assigned): (u64, Vec<(GroupId, ReplicaId)>) = self.directory(|directory| {
            let assigned = directory.shards.keys().filter_map(|group| {
                directory.replica_of(*group, node).map(|replica| (*group, replica))
            });
            (directory.epoch, assigned.collect())
        });
        let manifest = self.replicas.manifest();
        assigned.retain(|&(group, replica)| {
            // After a loss of data, the directory may still list replicas of earlier incarnations.
            // They must not return, because their votes are lost.
            let is_lost = replica.incarnation() < self.own_replica.incarnation();
            !is_lost && self.groups.shard(group).is_none() && manifest.may_open(group, replica)
        });
        self.directory(|directory| new_shards::postpone_excess(directory, &mut assigned));
        if let Err(error) = manifest.add(&assigned, epoch) {
            tracing::error!("cannot record the new replicas of this node yet: {error}");
            assigned.retain(|(group, _)| manifest.local_replica(*group).is_some());
        }
        for (group, replica) in assigned {
            match self.replicas.open_shard(group, replica).await {
                Ok(core) => core.run(),
                Err(error) => tracing::error!(%group, "cannot open the replica: {error}"),
            }
        }
    }

    /// Replaces dead nodes and moves shards, if this node leads the meta group.
    async fn move_shards(&mut self) {
        let Some(meta) = self.groups.core(GroupId::META) else { return };
        let commands = self.healing.next_commands(&self.cluster, &meta).await;
        for command in commands {
            self.proposer.propose_or_log(command).await;
        }
    }
}
