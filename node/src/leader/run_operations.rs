//! Continues the operations on many scrolls in the shards that this node leads, without their
//! clients.
//!
//! Each further command is admitted like a client's, so it meets the tenant's current limits. An
//! operation for which the disks have no room ends, so that it does not hold up those that free
//! space. See docs/decisions/038.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_groups::{AccessCheck, ShardGroup};
use ranch_platform::host;
use ranch_proto::schema::{CancelOperation, ListOperations, TenantOperation};
use ranch_proto::versions::Feature;
use ranch_proto::{CommandKind, GroupId, RequestId, ShardError};
use ranch_store::{MetaFeed, OperationId};
use tokio::task::{AbortHandle, JoinSet};

use crate::calls::now_ms;
use crate::gossip::disk_shares::needs_no_space;
use crate::replicas::groups::Groups;
use crate::server::client::NodeClient;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two searches for operations without a subtask. They are listed in memory.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a half-done operation waits for disk space. Its router waits longer.
const SPACE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum operations in the status of a node.
const REPORTED_MAX: usize = 100;

/// Has a subtask for each operation.
pub(crate) struct RunOperations {
    groups: Arc<Groups>,
    feed: Arc<MetaFeed>,
    client: NodeClient,
    subtasks: JoinSet<Outcome>,
    running: HashMap<(GroupId, String, OperationId), AbortHandle>,
}

impl RunOperations {
    pub(crate) fn new(groups: Arc<Groups>, feed: Arc<MetaFeed>, client: NodeClient) -> Self {
        Self { groups, feed, client, subtasks: JoinSet::new(), running: HashMap::new() }
    }
}

impl Task for RunOperations {
    async fn run(&mut self) -> Outcome {
        let Self { groups, feed, client, subtasks, running } = self;
        let ended = std::iter::from_fn(|| subtasks.try_join_next()).flatten();
        let last_error = ended.filter(Result::is_err).last();
        running.retain(|_, subtask| !subtask.is_finished());
        for shard in groups.shards().iter().filter(|shard| shard.core().is_leader()) {
            for (tenant, id) in shard.reader().operations().all() {
                let key = (shard.core().group(), tenant.clone(), id);
                let start = || {
                    subtasks.spawn(run(Arc::clone(feed), client.clone(), shard.clone(), tenant, id))
                };
                running.entry(key).or_insert_with(start);
            }
        }
        last_error.unwrap_or(Ok(()))
    }
}

/// Returns when an operation has ended, has a job of another request, or cannot continue now.
async fn run(
    feed: Arc<MetaFeed>,
    client: NodeClient,
    shard: ShardGroup,
    tenant: String,
    id: OperationId,
) -> Outcome {
    let (group, operations) = (shard.core().group(), shard.reader().operations());
    let deferred = |error: String| TaskError::Deferred(format!("tenant {tenant}: {error}"));
    // Present while the disks refuse the next command: the time at which the operation ends.
    let mut given_up_at: Option<Instant> = None;
    loop {
        let next = operations.next_command(&tenant, &id, RequestId::random());
        let Some(mut command) = next.map_err(|error| deferred(error.to_string()))? else {
            return Ok(());
        };
        let (waits_for_ever, is_starved) =
            (needs_no_space(&command), given_up_at.is_some_and(|at| at <= Instant::now()));
        let access = access_check(Arc::clone(&feed), tenant.clone(), command.author.key_id.clone());
        let is_cancelled = is_starved || access().is_err();
        if is_cancelled {
            let lacks_space = is_starved && feed.version().allows(Feature::DiskRefusals);
            let id = Bytes::copy_from_slice(&id);
            let cancel = CancelOperation { id, only_own: false, lacks_space };
            command.kind = CommandKind::Cancel(Box::new(cancel));
        }
        match client.execute(group, command, (!is_cancelled).then_some(&access)).await {
            Ok(result) if result.range.is_some() => {
                host::reached("a leader continues an operation");
                given_up_at = None;
            }
            Err(ShardError::DiskFull { .. } | ShardError::DiskShareUsed { .. })
                if !waits_for_ever && shard.core().is_leader() =>
            {
                let done = operations.get(&tenant, &id).ok().flatten().and_then(|it| it.done);
                let has_begun = done.is_some_and(|done| done.scrolls() > 0);
                let patience = if has_begun { SPACE_TIMEOUT } else { Duration::ZERO };
                given_up_at.get_or_insert(Instant::now() + patience);
                tokio::time::sleep(INTERVAL).await;
            }
            // The next pass cancels the operation.
            Err(ShardError::KeyRevoked) => {}
            Err(error @ ShardError::Unavailable { .. }) => return Err(deferred(error.to_string())),
            // Other errors mean that the tenant is busy or moving, or that another node leads.
            _ => return Ok(()),
        }
    }
}

/// Fails once the tenant is disabled, or the key is revoked or has expired. A key that this node
/// does not know yet counts as valid.
fn access_check(feed: Arc<MetaFeed>, tenant: String, key_id: String) -> AccessCheck {
    Arc::new(move || {
        let directory = feed.directory().read();
        let keys = directory.all_keys_of(&tenant).chain(directory.all_keys_of(""));
        let keys: Vec<_> = keys.filter(|key| key.key_id == key_id).collect();
        let has_ended = directory.tenants.get(&tenant).is_some_and(|tenant| !tenant.enabled)
            || (!keys.is_empty() && !keys.iter().any(|key| key.is_valid_at(now_ms())));
        if has_ended { Err(ShardError::KeyRevoked) } else { Ok(()) }
    })
}

/// The first running operations of the shards that this node leads.
pub(crate) fn status(shards: &[ShardGroup]) -> Vec<TenantOperation> {
    let led = shards.iter().filter(|shard| shard.core().is_leader());
    let running = led.map(|shard| shard.reader().operations()).flat_map(|operations| {
        operations.all().into_iter().filter_map(move |(tenant, id)| {
            let list = ListOperations { id: Bytes::copy_from_slice(&id), key_id: String::new() };
            let progress = operations.list(&tenant, &list).ok()?.operations.pop();
            Some(TenantOperation { tenant, progress })
        })
    });
    running.take(REPORTED_MAX).collect()
}
