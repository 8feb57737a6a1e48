//! Restarts the groups whose most advanced replica is on this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use ranch_groups::{GroupCore, Requester, ShardGroup};
use ranch_proto::directory::Directory;
use ranch_proto::schema::{RecoveryRequest, ShardEntry, SurveyRequest};
use ranch_proto::{Command, CommandKind, GroupId, NodeId};
use ranch_store::ReadError;
use tokio::time::Interval;

use super::fence::FenceState;
use super::{Recovery, coordinator, plan, prepared, survey};
use crate::calls::now_ms;
use crate::error::NodeError;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two steps of the recovery of the meta group.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum tenants in one entry.
const ENTRY_TENANTS_MAX: usize = 256;

/// Carries out a recovery that this node has prepared or takes part in.
pub(crate) struct Restart {
    pub(crate) recovery: Arc<Recovery>,
    /// Whether a recovery that was prepared before the start has been accepted or rejected.
    pub(crate) is_decided: bool,
}

impl Task for Restart {
    async fn wait(&mut self, ticker: &mut Interval) {
        if self.is_decided {
            self.recovery.fence.pending().await;
            ticker.tick().await;
        }
    }

    async fn run(&mut self) -> Outcome {
        let recovery = &self.recovery;
        if !std::mem::replace(&mut self.is_decided, true) {
            prepared::decide(recovery).await;
            return Ok(());
        }
        let outcome = next_step(recovery, recovery.fence.pending().await).await;
        recovery.witness.set_waiting(outcome.clone().err().unwrap_or_default());
        outcome.map_err(TaskError::Deferred)
    }
}

async fn next_step(recovery: &Recovery, pending: FenceState) -> Result<(), String> {
    let directory = recovery.cluster.feed.directory();
    let is_removed = |node: &u32| directory.read().removed_nodes.contains_key(&NodeId(*node));
    if pending.lost.iter().all(is_removed) {
        return recovery.fence.finish().map_err(|error| error.to_string());
    }
    let Some(meta) = recovery.groups.core(GroupId::META).filter(|_| !recovery.groups.is_starting())
    else {
        return Ok(());
    };
    let lost: Vec<u32> = pending.lost.into_iter().collect();
    if meta.is_leader() && !meta.status().lost_majority {
        let request = RecoveryRequest { lost, dry_run: false };
        let plan = coordinator::recover(recovery, &request, Requester::BACKGROUND).await;
        let refused = plan.map_err(|error| error.to_string())?.refused;
        return if refused.is_empty() { Ok(()) } else { Err(refused) };
    }
    // Take the latest time, because the fence also lists the nodes of earlier recoveries.
    let planned_ms = lost.iter().filter_map(|node| recovery.fence.planned_ms(*node)).max();
    let request = SurveyRequest {
        lost,
        fence: true,
        survivors: pending.survivors.into_iter().collect(),
        planned_ms: planned_ms.unwrap_or(0),
        planned_ms_ago: 0,
    };
    let surveys = survey::collect(recovery, &request.survivors, &request).await?;
    let plan = plan::plan(&Directory::default(), &request, &surveys);
    let is_chosen = plan.meta.is_some_and(|chosen| chosen.replicas == [meta.replica().0]);
    if let Some(recover) = plan.recover.filter(|_| is_chosen) {
        let restarted = restart(recovery, &meta, recover.term, Vec::new()).await;
        restarted.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Restarts a shard if its record names this node's replica for that. Returns whether the restart
/// is complete.
pub(crate) async fn restart_shard(recovery: &Recovery, group: GroupId) -> bool {
    let Some(shard) = recovery.groups.shard(group) else { return false };
    let requested = {
        let directory = recovery.cluster.directory();
        let is_first = |replicas: &[u64]| replicas.first() == Some(&shard.core().replica().0);
        let record = directory.shards.get(&group).filter(|record| is_first(&record.replicas));
        record.and_then(|record| record.restart)
    };
    let Some(requested) = requested else { return false };
    let last = recovery.storage.log.last_log_id(group);
    if last.is_some_and(|last| last.leader_id.term >= requested.term) {
        return true;
    }
    let restarted = match generations(recovery, &shard) {
        Ok(tenants) => {
            let entries = entries(tenants, recovery.cluster.feed.version().get());
            let restarted = restart(recovery, shard.core(), requested.term, entries).await;
            restarted.map_err(|error| error.to_string())
        }
        Err(error) => Err(error.to_string()),
    };
    restarted.inspect_err(|error| tracing::error!(%group, "cannot restart: {error}")).is_ok()
}

async fn restart(
    recovery: &Recovery,
    core: &GroupCore,
    term: u64,
    entries: Vec<Bytes>,
) -> Result<(), NodeError> {
    let group = core.group();
    let last = recovery.storage.log.last_log_id(group);
    core.restart_alone(last, term, entries).await?;
    let last = last.map(|last| last.index);
    tracing::warn!(%group, ?last, "the group has lost its majority and continues from this log");
    Ok(())
}

/// The tenants that lost entries may have changed, each with its generation.
fn generations(
    recovery: &Recovery,
    shard: &ShardGroup,
) -> Result<BTreeMap<String, u64>, ReadError> {
    let group = shard.core().group();
    let stored = shard.reader().inventory("", usize::MAX)?.tenants.into_iter();
    let mut tenants: BTreeMap<_, _> =
        stored.filter(|it| it.is_written).map(|it| (it.id, it.generation)).collect();
    let directory = recovery.cluster.directory();
    let listed = directory.tenants.values().filter(|tenant| tenant.shard == group.0);
    tenants.extend(listed.map(|tenant| (tenant.id.clone(), tenant.generation)));
    Ok(tenants)
}

/// Builds the log entries that advance the tenants' revisions past those of the lost entries.
fn entries(tenants: BTreeMap<String, u64>, version: u32) -> Vec<Bytes> {
    let command = |(tenant, number)| {
        Command::upkeep(tenant, CommandKind::SkipRevisions).for_generation(number)
    };
    let commands: Vec<Command> = tenants.into_iter().map(command).collect();
    let mut entry = ShardEntry::default();
    (entry.version, entry.stamp_ms) = (version, now_ms());
    let encode = |commands: &[Command]| {
        entry.commands = commands.to_vec();
        Bytes::from(entry.encode_to_vec())
    };
    commands.chunks(ENTRY_TENANTS_MAX).map(encode).collect()
}
