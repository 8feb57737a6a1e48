//! Drops the expired versions of tenants that no longer write.
//!
//! Only log entries change rows, so the leader of each shard looks for such tenants and proposes a
//! command for each. After a long pause, it first confirms that so much time has really passed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_groups::{BRIEF_WAIT, Requester, ShardGroup};
use ranch_platform::host;
use ranch_proto::directory::TenantKind;
use ranch_proto::{Command, Directory, GroupId, ReplicaId, ShardError};
use ranch_store::{LeaderTime, MetaFeed, ReadError, ShardReader};

use crate::calls::now_ms;
use crate::gossip::shortages::Shortages;
use crate::gossip::wall_clocks::{Reading, WallClocks};
use crate::replicas::groups::Groups;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two rounds. A shard gets further commands in each round until nothing is due.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// Wall-clock time after which a shard without expired versions is checked again, unless one of its
/// tenants has a shorter retention.
const RECHECK_MS: u64 = 10 * 60_000;
const RECHECK_MIN_MS: u64 = 5_000;
/// Maximum commands for one tenant in a round, so that the other shards get their turn.
const PASSES_MAX: usize = 8;
/// Maximum tenants of a shard whose commands wait concurrently.
const CONCURRENT_MAX: usize = 4;

/// The retentions that differ from the default, in milliseconds.
#[derive(Default)]
struct Retentions {
    /// The epoch of the directory from which the retentions were read.
    epoch: u64,
    by_tenant: Arc<HashMap<String, u64>>,
    /// The shortest retention on each shard, clamped to the range of intervals between checks.
    shortest_ms: HashMap<GroupId, u64>,
}

impl Retentions {
    fn update(&mut self, directory: &Directory) {
        if directory.epoch == self.epoch {
            return;
        }
        let (mut by_tenant, mut shortest_ms) = (HashMap::new(), HashMap::new());
        for tenant in directory.tenants.of_kind(TenantKind::WithRetention) {
            if let Some(history_ms) = tenant.history_ms() {
                by_tenant.insert(tenant.id.clone(), history_ms);
                let shortest = shortest_ms.entry(GroupId(tenant.shard)).or_insert(RECHECK_MS);
                *shortest = history_ms.max(RECHECK_MIN_MS).min(*shortest);
            }
        }
        *self = Self { epoch: directory.epoch, by_tenant: Arc::new(by_tenant), shortest_ms };
    }
}

/// Checks the shards that this node leads.
pub(crate) struct ExpireHistory {
    feed: Arc<MetaFeed>,
    groups: Arc<Groups>,
    shortages: Arc<Shortages>,
    wall_clocks: Arc<WallClocks>,
    /// When each shard last had no expired versions.
    checked: HashMap<GroupId, LeaderTime>,
    retentions: Retentions,
}

impl ExpireHistory {
    pub(crate) fn new(
        feed: Arc<MetaFeed>,
        groups: Arc<Groups>,
        shortages: Arc<Shortages>,
        wall_clocks: Arc<WallClocks>,
    ) -> Self {
        Self {
            feed,
            groups,
            shortages,
            wall_clocks,
            checked: HashMap::new(),
            retentions: Retentions::default(),
        }
    }
}

impl Task for ExpireHistory {
    async fn run(&mut self) -> Outcome {
        let Self { feed, groups, shortages, wall_clocks, checked, retentions } = self;
        retentions.update(&feed.directory().read());
        let mut outcome = Ok(());
        for shard in groups.shards() {
            let (group, now_ms) = (shard.core().group(), now_ms());
            let recheck_ms = retentions.shortest_ms.get(&group).copied().unwrap_or(RECHECK_MS);
            if !shard.core().is_leader()
                || shard.reader().history_bytes() + shard.reader().bytes() == 0
            {
                continue;
            }
            let voters = shard.core().status().voters;
            let nodes: Vec<_> = voters.into_iter().map(|voter| ReplicaId(voter).node()).collect();
            let time = LeaderTime {
                now_ms,
                is_confirmed: wall_clocks.is_confirmed(&nodes, Reading::now(), now_ms),
                cluster_version: feed.version().get(),
            };
            // After a pause, the first check may come before the gossip that confirms the time.
            let is_recent = |last: &LeaderTime| {
                last.now_ms.abs_diff(now_ms) < recheck_ms
                    && (last.is_confirmed || !time.is_confirmed)
            };
            if checked.get(&group).is_some_and(is_recent)
                || shortages.admit(group, || true).is_err()
            {
                continue;
            }
            match expire(&shard, time, &retentions.by_tenant).await {
                Ok(0) => {
                    checked.insert(group, time);
                }
                Ok(_) => {}
                Err(error) => outcome = Err(TaskError::Deferred(format!("shard {group}: {error}"))),
            }
        }
        outcome
    }
}

/// Proposes the commands that are due, and repeats this while they drop versions, because each
/// drops only a few. Returns the number of commands in the last pass.
async fn expire(
    shard: &ShardGroup,
    time: LeaderTime,
    history_ms: &Arc<HashMap<String, u64>>,
) -> Result<usize, ShardError> {
    let mut count = 0;
    for _ in 0..PASSES_MAX {
        let bytes_before = shard.reader().history_bytes();
        let history_ms = Arc::clone(history_ms);
        let retention = move |tenant: &str| history_ms.get(tenant).copied();
        count = propose_due(shard, move |reader| reader.expiry_commands(time, retention)).await?;
        if count == 0 || shard.reader().history_bytes() >= bytes_before {
            break;
        }
    }
    Ok(count)
}

/// Proposes the commands that `find` returns, one at a time for each tenant. Returns their number.
pub(super) async fn propose_due(
    shard: &ShardGroup,
    find: impl FnOnce(&ShardReader) -> Result<Vec<Command>, ReadError> + Send + 'static,
) -> Result<usize, ShardError> {
    let reader = shard.reader().clone();
    let mut commands = host::spawn_blocking(move || find(&reader))
        .await
        .map_err(|error| ShardError::unavailable(error.to_string()))?
        .map_err(|error| ShardError::unavailable(error.to_string()))?;
    commands.sort_by(|first, second| first.tenant.cmp(&second.tenant));
    let (mut outcome, mut tenants) = (Ok(commands.len()), FuturesUnordered::new());
    let mut waiting = commands.chunk_by(|first, second| first.tenant == second.tenant);
    loop {
        while tenants.len() < CONCURRENT_MAX
            && let Some(commands) = waiting.next()
        {
            tenants.push(propose_in_order(shard, commands));
        }
        match tenants.next().await {
            None => return outcome,
            // A tenant that is busy or moving must not keep the others from their turns.
            Some(Err(error @ (ShardError::Overloaded { .. } | ShardError::Moving { .. }))) => {
                outcome = Err(error);
            }
            Some(result) => result?,
        }
    }
}

/// Proposes a tenant's commands. They are patient, or they would never outwait its clients' writes.
/// After a long wait, the rest is left to the next round, so that other shards get their turn.
async fn propose_in_order(shard: &ShardGroup, commands: &[Command]) -> Result<(), ShardError> {
    for command in commands {
        let began = Instant::now();
        shard.propose(command.clone(), Requester::BACKGROUND.patient(None)).await?;
        if began.elapsed() > BRIEF_WAIT {
            return Err(ShardError::Overloaded { detail: "a tenant is busy".to_owned() });
        }
    }
    Ok(())
}
