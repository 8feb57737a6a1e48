//! Moves tenants to added shards, a few at a time, while this node leads the meta group.
//!
//! The remaining tenants are derived from the hash ring and the directory, so the next leader can
//! continue.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_proto::directory::Directory;
use ranch_proto::placement::tenants_to_grow;
use ranch_proto::schema::{MoveReason, MoveTenant, TenantMove, meta_command::Action};
use ranch_proto::shards::LeaderTable;
use ranch_proto::{GroupId, ticker};

use crate::replicas::Replicas;

/// Minimum time between two searches through all tenants.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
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
}

/// Runs until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    let (feed, leaders) = (&replicas.context.feed, replicas.context.leaders.table());
    let (mut epochs, mut tick) = (feed.epochs(), ticker(SEARCH_INTERVAL));
    let mut queue = Queue::default();
    loop {
        if replicas.meta().is_some_and(|meta| meta.core().is_leader()) {
            let commands = queue.next_commands(&feed.directory().read(), leaders);
            // The next search finds the tenants whose commands have failed.
            join_all(commands.into_iter().map(|command| replicas.propose_meta(command))).await;
        } else {
            queue = Queue::default();
        }
        tokio::select! {
            _ = tick.tick() => {}
            Ok(()) = epochs.changed() => {}
        }
    }
}

impl Queue {
    fn next_commands(&mut self, directory: &Directory, leaders: &LeaderTable) -> Vec<Action> {
        let is_growing = directory.cluster.as_ref().is_some_and(|it| it.growth.is_some());
        if !is_growing
            || directory.reconciliation().is_some()
            || directory.shards.values().any(|shard| !shard.initialized)
        {
            return Vec::new();
        }
        let (shards, recorded) = (directory.shards.len(), &directory.tenant_moves);
        let must_search = self.searched.is_none_or(|(searched, at)| {
            searched != shards || (self.moves.is_empty() && at.elapsed() >= SEARCH_INTERVAL)
        });
        if must_search {
            let left = tenants_to_grow(directory);
            if left.is_empty() && recorded.values().all(|it| it.reason() != MoveReason::Growth) {
                return vec![Action::FinishGrowth(shards as u32)];
            }
            let reason = MoveReason::Growth.into();
            self.moves = left
                .into_iter()
                .filter(|(tenant, _)| !tenant.is_restoring() && !recorded.contains_key(&tenant.id))
                .map(|(tenant, to)| MoveTenant { tenant: tenant.id.clone(), to: to.0, reason })
                .collect();
            self.searched = Some((shards, Instant::now()));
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
}
