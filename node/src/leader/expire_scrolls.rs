//! Deletes the expired scrolls of the shards that this node leads.
//!
//! The deletions are commands of their tenant, so admission control keeps them from delaying other
//! tenants. Each tenant has one command in flight, and tenants take turns.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_groups::{Requester, ShardGroup};
use ranch_platform::host;
use ranch_proto::schema::TenantRecord;
use ranch_proto::{Command, GroupId, ShardError};
use ranch_store::{DueTenant, MetaFeed, is_postponed};
use tokio::task::{AbortHandle, JoinSet};

use crate::gossip::shortages::Shortages;
use crate::replicas::groups::Groups;
use crate::server::client::NodeClient;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two checks of the expiry schedules, which are in memory.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum tenants of a shard whose scrolls are deleted at a time.
const CONCURRENT_MAX: usize = 32;

/// Has a subtask for each shard, so that one that cannot commit entries does not delay the others.
pub(crate) struct ExpireScrolls {
    groups: Arc<Groups>,
    deleter: Arc<Deleter>,
    subtasks: JoinSet<Outcome>,
    running: HashMap<GroupId, AbortHandle>,
}

impl ExpireScrolls {
    pub(crate) fn new(
        groups: Arc<Groups>,
        feed: Arc<MetaFeed>,
        shortages: Arc<Shortages>,
        client: NodeClient,
    ) -> Self {
        let deleter = Arc::new(Deleter { feed, shortages, client });
        Self { groups, deleter, subtasks: JoinSet::new(), running: HashMap::new() }
    }
}

impl Task for ExpireScrolls {
    async fn run(&mut self) -> Outcome {
        let Self { groups, deleter, subtasks, running } = self;
        let ended = std::iter::from_fn(|| subtasks.try_join_next()).flatten();
        let last_error = ended.filter(Result::is_err).last();
        running.retain(|_, subtask| !subtask.is_finished());
        groups.shards().into_iter().filter(has_work).for_each(|shard| {
            let start = || subtasks.spawn(Arc::clone(deleter).expire_shard(shard.clone()));
            running.entry(shard.core().group()).or_insert_with(start);
        });
        last_error.unwrap_or(Ok(()))
    }
}

fn has_work(shard: &ShardGroup) -> bool {
    let expiry = shard.reader().expiry();
    shard.core().is_leader() && (expiry.is_due() || expiry.needs_entry())
}

/// What a subtask may touch besides its shard.
struct Deleter {
    feed: Arc<MetaFeed>,
    shortages: Arc<Shortages>,
    client: NodeClient,
}

impl Deleter {
    /// Returns when no tenant is due, or this node has stopped leading.
    async fn expire_shard(self: Arc<Self>, shard: ShardGroup) -> Outcome {
        let (group, expiry) = (shard.core().group(), shard.reader().expiry());
        let deferred = |error| TaskError::Deferred(format!("shard {group}: {error}"));
        let mut outcome = Ok(());
        if expiry.needs_entry() && self.shortages.admit(group, || false).is_ok() {
            // Without a tenant, this command only advances the clocks of the shard.
            let command = Command::advance_clock(None);
            outcome = shard.propose(command, Requester::BACKGROUND).await.map(drop);
        }
        let mut tenants = FuturesUnordered::new();
        loop {
            while tenants.len() < CONCURRENT_MAX
                && shard.core().is_leader()
                && let Some(tenant) = expiry.take_due()
            {
                tenants.push(self.expire_tenant(group, tenant));
            }
            match tokio::time::timeout(INTERVAL, tenants.next()).await {
                Ok(None) => return outcome.map_err(deferred),
                Ok(Some(Err(error))) => outcome = Err(error),
                Ok(Some(Ok(()))) | Err(_) => {}
            }
        }
    }

    async fn expire_tenant(&self, group: GroupId, mut tenant: DueTenant) -> Result<(), ShardError> {
        if self.is_being_restored(tenant.id()) {
            return Ok(());
        }
        let (ops, tenant) = host::spawn_blocking(move || (tenant.operations(), tenant))
            .await
            .map_err(|error| ShardError::unavailable(error.to_string()))?;
        let ops = ops.map_err(|error| ShardError::unavailable(error.to_string()))?;
        if ops.is_empty() {
            return Ok(());
        }
        let command = Command::independent(tenant.id(), ops);
        let done = self.client.execute(group, command, None).await?;
        if is_postponed(&done) || done.results.iter().any(|op| op.bytes > 0) {
            tenant.continue_at_once();
        }
        Ok(())
    }

    fn is_being_restored(&self, tenant: &str) -> bool {
        let directory = self.feed.directory().read();
        directory.tenants.get(tenant).is_some_and(TenantRecord::is_restoring)
    }
}
