//! The last step of a recovery: the leader of the meta group collects the inventories of all
//! shards, and carries out the [`repairs`] until none is left.
//!
//! Meanwhile no tenant is created or purged, no move proceeds, and restarted shards serve no
//! tenant. So the inventories stay valid although they are not read at the same time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ranch_groups::ShardGroup;
use ranch_proto::schema::{
    FoundTenant, InventoryItem, Reconcile, RecoveryStatus, Request, meta_command::Action,
    move_step::Step, reply, request,
};
use ranch_proto::{GroupId, ShardError};
use ranch_store::MetaFeed;
use tokio::time::Interval;

use super::Recovery;
use super::repairs::{self, Inventories, Repairs};
use super::set_aside::SetAside;
use crate::cluster::Cluster;
use crate::placement::tenant_moves::{MoveReports, step_command};
use crate::replicas::groups::Groups;
use crate::replicas::proposals::MetaProposer;
use crate::server::client::NodeClient;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two rounds.
pub(crate) const INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time for one request to a shard. The next round repeats it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum concurrent requests to shards.
const CONCURRENT_MAX: usize = 16;
/// Maximum tenants in a page of an inventory, and in a command of the meta group.
const TENANTS_MAX: usize = 2_000;

/// What this node reports about recoveries.
pub(crate) fn status(recovery: &Recovery, set_aside: &SetAside) -> Option<RecoveryStatus> {
    let set_aside = set_aside.paths();
    let status = recovery.witness.status(recovery.fence.state()).unwrap_or_default();
    Some(RecoveryStatus { set_aside, ..status }).filter(|it| *it != RecoveryStatus::default())
}

/// Reconciles the directory with the shards after a recovery.
pub(crate) struct Reconciler {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) proposer: Arc<MetaProposer>,
    pub(crate) client: NodeClient,
}

impl Task for Reconciler {
    async fn wait(&mut self, ticker: &mut Interval) {
        let feed = &self.cluster.feed;
        let mut epochs = feed.epochs();
        while feed.directory().read().reconciliation().is_none() {
            // The feed lives as long as the node.
            let _ = epochs.changed().await;
        }
        ticker.tick().await;
    }

    async fn run(&mut self) -> Outcome {
        self.round().await.map_err(|why| TaskError::Failed(format!("the recovery waits: {why}")))
    }
}

impl Reconciler {
    /// Corrects the directory if necessary, else the shards, and else ends the reconciliation.
    async fn round(&self) -> Result<(), String> {
        let Some(meta) = self.groups.led_meta() else { return Ok(()) };
        meta.core().read_barrier().await.map_err(|error| error.to_string())?;
        let directory = self.cluster.feed.directory();
        let Some(pending) = directory.read().reconciliation().cloned() else { return Ok(()) };
        // Collect twice. A shard replies only after its movers have stopped, so they can still
        // change other shards during the first round.
        self.collect().await?;
        let inventories = self.collect().await?;
        let (mut repairs, epoch) = {
            let directory = directory.read();
            if directory.reconciliation() != Some(&pending) {
                return Ok(());
            }
            (repairs::plan(&directory, &pending, &inventories), directory.epoch)
        };
        for (shard, tenant) in std::mem::take(&mut repairs.set_aside) {
            self.call(shard, request::Body::SetAside(tenant)).await?;
        }
        let end = || Reconcile { planned_for: Some(pending.clone()), ..Reconcile::default() };
        if repairs == Repairs::default() {
            return self.propose(end()).await;
        }
        for part in repairs.found.chunks(TENANTS_MAX) {
            self.propose(Reconcile { tenants: part.to_vec(), ..end() }).await?;
        }
        for part in repairs.emptied.chunks(TENANTS_MAX) {
            self.propose(Reconcile { emptied: part.to_vec(), ..end() }).await?;
        }
        for part in repairs.incomplete.chunks(TENANTS_MAX) {
            self.propose(Reconcile { incomplete: part.to_vec(), ..end() }).await?;
        }
        // A step that finds the shard's queue full must not cancel the steps in that queue. The
        // leader would drop them, and no round would make progress.
        for part in repairs.steps.chunks(CONCURRENT_MAX) {
            let mut steps = Vec::new();
            for (shard, tenant, step) in part {
                steps.push(self.apply(*shard, tenant.clone(), epoch, step.clone()));
            }
            join_all(steps).await.into_iter().collect::<Result<(), String>>()?;
        }
        Ok(())
    }

    async fn propose(&self, request: Reconcile) -> Result<(), String> {
        for FoundTenant { id, generation, shard } in &request.tenants {
            tracing::warn!(tenant = id, generation, shard, "correcting the record of the tenant");
        }
        let result = self.proposer.propose(Action::Reconcile(request)).await;
        let refusal = result.map_err(|error| error.to_string())?.reason;
        if refusal.is_empty() { Ok(()) } else { Err(refusal) }
    }

    /// Sends a step to a shard. Its `attempt` exceeds those of all interrupted moves.
    async fn apply(
        &self,
        shard: GroupId,
        tenant: String,
        attempt: u64,
        step: Step,
    ) -> Result<(), String> {
        tracing::warn!(%shard, tenant, ?step, "repairing the rows of the tenant");
        let command = step_command(&self.cluster.feed, shard, &tenant, attempt, step);
        self.call(shard, request::Body::MoveStep(command)).await.map(drop)
    }

    async fn collect(&self) -> Result<Inventories, String> {
        let shards: Vec<GroupId> = self.cluster.directory().shards.keys().copied().collect();
        let fetched = stream::iter(shards).map(|shard| self.fetch(shard));
        fetched.buffer_unordered(CONCURRENT_MAX).try_collect().await
    }

    async fn fetch(&self, shard: GroupId) -> Result<(GroupId, Vec<InventoryItem>), String> {
        let mut items: Vec<InventoryItem> = Vec::new();
        loop {
            let after = items.last().map_or_default(|last| last.id.clone());
            let reply = self.call(shard, request::Body::Inventory(after)).await?;
            let reply::Body::Inventory(page) = reply else {
                return Err(format!("shard {shard} has sent an unexpected reply"));
            };
            items.extend(page.tenants);
            if !page.more {
                return Ok((shard, items));
            }
        }
    }

    async fn call(&self, shard: GroupId, body: request::Body) -> Result<reply::Body, String> {
        let leader = self.cluster.leaders.leader(shard);
        let leader = leader.ok_or_else(|| format!("shard {shard} has no leader"))?;
        let request = Request { group: shard.0, body: Some(body), ..Request::default() };
        let reply =
            Box::pin(self.client.call(leader, request, Instant::now() + REQUEST_TIMEOUT)).await;
        reply.map_err(|error| format!("shard {shard}: {error}"))
    }
}

/// Replies with a page of the inventory of a shard that this node leads.
pub(crate) async fn inventory(
    feed: &MetaFeed,
    moves: &MoveReports,
    shard: ShardGroup,
    after: &str,
) -> Result<reply::Body, ShardError> {
    let group = shard.core().group();
    let is_ready = {
        let directory = feed.directory().read();
        let has_restarted = directory.shards.get(&group).is_some_and(|it| it.restart.is_none());
        has_restarted && directory.reconciliation().is_some()
    };
    if !is_ready {
        return Err(ShardError::unavailable("its leader has not completed the recovery"));
    }
    if moves.has_movers() {
        return Err(ShardError::unavailable("its leader is still ending moves of tenants"));
    }
    shard.core().read_barrier().await?;
    let page = shard.reader().inventory(after, TENANTS_MAX);
    page.map(reply::Body::Inventory).map_err(|error| ShardError::unavailable(error.to_string()))
}
