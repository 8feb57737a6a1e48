//! The Raft groups that have a running replica on this node.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use parking_lot::RwLock;
use ranch_groups::{GroupCore, MetaGroup, ShardGroup};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};

use crate::gossip::leader_tracker::LeaderTracker;

/// The handle for finding a local replica. It cannot open or close one.
pub(crate) struct Groups {
    node: NodeId,
    leaders: LeaderTracker,
    meta: OnceLock<MetaGroup>,
    shards: RwLock<BTreeMap<GroupId, ShardGroup>>,
    /// The replicas do not vote for other nodes before this time.
    pub(super) votes_from: OnceLock<Instant>,
    /// All replicas that had data at the start are running.
    pub(super) running: AtomicBool,
}

impl Groups {
    pub(crate) fn new(node: NodeId, leaders: LeaderTracker) -> Self {
        let (meta, shards, votes_from, running) = Default::default();
        Self { node, leaders, meta, shards, votes_from, running }
    }

    /// The replica of the meta group, once it is open.
    pub(crate) fn meta(&self) -> Option<&MetaGroup> {
        self.meta.get()
    }

    /// The meta group, if this node leads it.
    pub(crate) fn led_meta(&self) -> Option<&MetaGroup> {
        self.meta().filter(|meta| meta.core().is_leader())
    }

    /// The replica of a shard, if this node has one.
    pub(crate) fn shard(&self, group: GroupId) -> Option<ShardGroup> {
        self.shards.read().get(&group).cloned()
    }

    pub(crate) fn shards(&self) -> Vec<ShardGroup> {
        self.shards.read().values().cloned().collect()
    }

    /// The Raft core of a group's replica, for shards and the meta group.
    pub(crate) fn core(&self, group: GroupId) -> Option<GroupCore> {
        if group == GroupId::META {
            return self.meta().map(|meta| meta.core().clone());
        }
        self.shards.read().get(&group).map(|shard| shard.core().clone())
    }

    /// All replicas, starting with the meta group's.
    pub(crate) fn cores(&self) -> Vec<GroupCore> {
        let meta = self.meta().map(|meta| meta.core().clone());
        let shards = self.shards.read();
        meta.into_iter().chain(shards.values().map(|shard| shard.core().clone())).collect()
    }

    /// The replicas of the groups that this node leads.
    pub(crate) fn led_cores(&self) -> Vec<GroupCore> {
        let led = self.leaders.led_by(self.node).into_iter();
        led.filter_map(|led| self.core(GroupId(led.group))).filter(GroupCore::is_leader).collect()
    }

    /// The replica that a message is addressed to.
    pub(crate) fn find(&self, group: GroupId, replica: ReplicaId) -> Result<GroupCore, ShardError> {
        let core = self.core(group).filter(|core| core.replica() == replica);
        core.ok_or(ShardError::NoReplica)
    }

    /// Approximate size of a shard's rows here; 0 for the meta group.
    pub(crate) fn stored_bytes(&self, group: GroupId) -> u64 {
        self.shard(group).map_or(0, |shard| shard.reader().bytes() + shard.reader().history_bytes())
    }

    /// Whether the replicas may vote for other nodes.
    pub(crate) fn may_vote(&self) -> bool {
        self.votes_from.get().is_none_or(|from| Instant::now() >= *from)
    }

    /// Whether this node has just started and does not fully participate yet.
    pub(crate) fn is_starting(&self) -> bool {
        !self.running.load(Relaxed) || !self.may_vote()
    }

    pub(super) fn set_meta(&self, meta: MetaGroup) {
        // Opened once, when the node starts.
        let _ = self.meta.set(meta);
    }

    pub(super) fn insert(&self, group: GroupId, shard: ShardGroup) {
        self.shards.write().insert(group, shard);
    }

    pub(super) fn remove(&self, group: GroupId) -> Option<ShardGroup> {
        self.shards.write().remove(&group)
    }
}
