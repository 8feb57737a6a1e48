//! Moves tenants to added shards and to the shards of their home zones, a few at a time, while this
//! node leads the meta group.
//!
//! The remaining tenants are derived from the hash rings and the directory, so the next leader can
//! continue.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_placement::{plan_home_zones, tenants_to_grow, tenants_to_move_home};
use ranch_proto::GroupId;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    HomeZones, MoveReason, MoveTenant, ShardRecord, TenantMove, meta_command::Action,
};
use ranch_proto::shards::LeaderTable;
use tokio::sync::watch;
use tokio::time::Interval;

use crate::cluster::Cluster;
use crate::replicas::groups::Groups;
use crate::replicas::proposals::MetaProposer;
use crate::tasks::{Outcome, Task, TaskError};

/// Minimum time between two searches through all tenants.
pub(crate) const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum moves that make progress at a time. Their steps share log entries. Each node has a
/// lower limit for large tenants.
const RUNNING_MAX: usize = 16;
/// Maximum moves, including those that fail or wait for a shard.
const RECORDED_MAX: usize = 64;

/// The tenants that still had to move at the last search.
#[derive(Default)]
struct Queue {
    moves: Vec<MoveTenant>,
    /// The number of shards at the last search, and its time.
    searched: Option<(usize, Instant)>,
    /// The epoch of a directory in which the search has found nothing to do.
    settled_epoch: Option<u64>,
}

/// Fills added shards and those of home zones while this node leads the meta group.
pub(crate) struct Growth {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    proposer: Arc<MetaProposer>,
    epochs: watch::Receiver<u64>,
    queue: Queue,
}

impl Growth {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        proposer: Arc<MetaProposer>,
    ) -> Self {
        Self { epochs: cluster.feed.epochs(), cluster, groups, proposer, queue: Queue::default() }
    }
}

impl Task for Growth {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            Ok(()) = self.epochs.changed() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        if self.groups.led_meta().is_none() {
            self.queue = Queue::default();
            return Ok(());
        }
        let commands = {
            let directory = self.cluster.directory();
            // Nobody has asked for these moves, so they wait while a node is down.
            let mut hosts = directory.shards.values().flat_map(ShardRecord::nodes);
            if directory.is_adding_shards() && hosts.any(|node| !self.cluster.is_reachable(node)) {
                return Ok(());
            }
            self.queue.next_commands(&directory, self.cluster.leaders.table())
        };
        // The next search finds the tenants whose commands have failed.
        let results = join_all(commands.into_iter().map(|it| self.proposer.propose(it))).await;
        let outcome = results.into_iter().try_for_each(|result| result.map(drop));
        outcome.map_err(|error| TaskError::Deferred(error.to_string()))
    }
}

impl Queue {
    fn next_commands(&mut self, directory: &Directory, leaders: &LeaderTable) -> Vec<Action> {
        if self.settled_epoch == Some(directory.epoch)
            || directory.reconciliation().is_some()
            || directory.shards.values().any(|shard| !shard.initialized)
        {
            return Vec::new();
        }
        let (shards, recorded) = (directory.shards.len(), &directory.tenant_moves);
        let must_search = self.searched.is_none_or(|(searched, at)| {
            searched != shards || (self.moves.is_empty() && at.elapsed() >= SEARCH_INTERVAL)
        });
        if must_search && let Some(first) = self.search(directory) {
            return vec![first];
        }
        let makes_progress = |it: &&TenantMove| {
            it.failures == 0
                && [it.from, it.to].iter().all(|&id| leaders.leader(GroupId(id)).is_some())
        };
        let running = recorded.values().filter(makes_progress).count();
        let free = RUNNING_MAX.saturating_sub(running);
        let free = free.min(RECORDED_MAX.saturating_sub(recorded.len()));
        let rest = self.moves.len().saturating_sub(free);
        self.moves.drain(rest..).map(Action::MoveTenant).collect()
    }

    /// Fills the queue, or returns a command that must precede all further moves.
    fn search(&mut self, directory: &Directory) -> Option<Action> {
        let (shards, recorded) = (directory.shards.len(), &directory.tenant_moves);
        self.searched = Some((shards, Instant::now()));
        self.moves.clear();
        // Only a tenant with a home zone leads to this command, so the cluster version allows it.
        let homes = plan_home_zones(directory);
        if homes != directory.home_zones() {
            return Some(Action::SetHomeZones(HomeZones { shards: homes }));
        }
        let is_growing = directory.cluster.as_ref().is_some_and(|it| it.growth.is_some());
        let growing = tenants_to_grow(directory);
        if is_growing
            && growing.is_empty()
            && recorded.values().all(|it| it.reason() != MoveReason::Growth)
        {
            return Some(Action::FinishGrowth(shards as u32));
        }
        // The queue is emptied from its end, so home zones come first.
        for (reason, tenants) in
            [(MoveReason::Growth, growing), (MoveReason::Balance, tenants_to_move_home(directory))]
        {
            let movable = tenants
                .into_iter()
                .filter(|(tenant, _)| !tenant.is_restoring() && !recorded.contains_key(&tenant.id));
            self.moves.extend(movable.map(|(tenant, GroupId(to))| MoveTenant {
                tenant: tenant.id.clone(),
                to,
                reason: reason.into(),
            }));
        }
        self.settled_epoch = self.moves.is_empty().then_some(directory.epoch);
        None
    }
}
