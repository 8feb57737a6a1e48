//! Writes the counted calls to the logs of their shards once a second, and warns about tenants that
//! are close to their quota.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_groups::Requester;
use ranch_proto::schema::{PendingCalls, Request, TenantCalls, Usage, request};
use ranch_proto::{Command, CommandKind, GroupId, NodeId, ShardError};

use super::{CallCounters, ShardCounters, counts_today, now_ms};
use crate::cluster::Cluster;
use crate::gossip::shortages::Shortages;
use crate::replicas::groups::Groups;

/// Time between two flushes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum tenants in one command, so that its entry is applied in a few milliseconds.
const TENANTS_MAX: usize = 256;
/// Timeout for writing the counts. After a timeout, they may be lost.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Fraction of its quota at which a warning is logged for a tenant.
const WARN_AT: f64 = 0.9;
/// Fraction of its quota below which a tenant must fall before it gets another warning.
const REARM_AT: f64 = 0.85;

/// The handle that writes this node's call counts.
pub(crate) struct CallFlusher {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    shortages: Arc<Shortages>,
    calls: Arc<CallCounters>,
}

impl CallFlusher {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        shortages: Arc<Shortages>,
        calls: Arc<CallCounters>,
    ) -> Self {
        Self { cluster, groups, shortages, calls }
    }

    /// Writes the calls on all shards.
    pub(crate) async fn flush(&self) {
        let shards = self.calls.all();
        join_all(shards.iter().map(|(group, _)| self.flush_shard(*group))).await;
    }

    /// Writes one shard's call counts, and forwards those of tenants that have moved away.
    pub(crate) async fn flush_shard(&self, group: GroupId) {
        let counters = &*self.calls.shard(group);
        if self.shortages.admit(group, || false).is_err() {
            // The counts stay in memory until the disks have space.
            return;
        }
        let flushing = counters.flushing.write().await;
        let mut calls = counters.take(now_ms());
        for (shard, calls) in self.take_moved(group, &mut calls) {
            match self.cluster.leaders.leader(shard) {
                Some(leader) if leader == self.cluster.node => {
                    self.calls.shard(shard).add_all(&calls);
                }
                Some(leader) => self.send_to_leader(shard, counters, leader, calls).await,
                None => counters.add_all(&calls),
            }
        }
        if calls.is_empty() {
            return;
        }
        let tenants: Vec<String> = calls.iter().map(|calls| calls.tenant.clone()).collect();
        match tokio::time::timeout(WRITE_TIMEOUT, self.propose(group, calls.clone())).await {
            Ok(Ok(moving)) => {
                counters.add_all(&moving);
                drop(flushing);
                for tenant in &tenants {
                    self.update_tenant(group, counters, tenant);
                }
            }
            Ok(Err(ShardError::NotLeader { leader: Some(leader), .. }))
                if leader != self.cluster.node =>
            {
                self.send_to_leader(group, counters, leader, calls).await;
            }
            Ok(Err(ShardError::Unknown { .. })) | Err(_) => {
                // Drop the counts, because writing them again might count the calls twice.
                tracing::debug!(%group, "it is unknown whether the counted calls were written");
            }
            Ok(Err(_)) => counters.add_all(&calls),
        }
    }

    /// Removes the calls of tenants that live on other shards now, and returns them by shard.
    fn take_moved(
        &self,
        group: GroupId,
        calls: &mut Vec<TenantCalls>,
    ) -> BTreeMap<GroupId, Vec<TenantCalls>> {
        let directory = self.cluster.directory();
        let mut by_shard: BTreeMap<GroupId, Vec<TenantCalls>> = BTreeMap::new();
        for calls in calls.drain(..) {
            let known = directory.tenants.get(&calls.tenant);
            let shard = known.map_or(group, |known| GroupId(known.shard));
            by_shard.entry(shard).or_default().push(calls);
        }
        calls.extend(by_shard.remove(&group).unwrap_or_default());
        by_shard
    }

    /// Writes calls, and returns those that the shard has refused because their tenants are moving.
    async fn propose(
        &self,
        group: GroupId,
        mut calls: Vec<TenantCalls>,
    ) -> Result<Vec<TenantCalls>, ShardError> {
        let shard = self.groups.shard(group).ok_or(ShardError::NoReplica)?;
        {
            // Calls of tenants that have been deleted are dropped.
            let directory = self.cluster.directory();
            calls.retain_mut(|calls| {
                let known = directory.tenants.get(&calls.tenant).filter(|known| !known.purging);
                calls.generation = known.map_or(0, |known| known.generation);
                let here = known.filter(|known| known.shard == group.0);
                calls.arrived = here.map_or(0, |known| known.arrived);
                known.is_some()
            });
        }
        let (mut some_written, mut moving) = (false, Vec::new());
        for chunk in calls.chunks(TENANTS_MAX) {
            let command = Command::upkeep("", CommandKind::Calls(chunk.to_vec()));
            let result = shard.propose(command, Requester::BACKGROUND).await;
            let refused = result.map_err(|error| match error {
                // Some counts are written, so report an unknown outcome: the caller must not write
                // them again.
                error if some_written => ShardError::Unknown { detail: error.to_string() },
                error => error,
            })?;
            some_written = true;
            let positions = refused.results.iter().map(|result| result.revision as usize);
            moving.extend(positions.filter_map(|at| chunk.get(at)).cloned());
        }
        Ok(moving)
    }

    /// Sends calls that were counted here to the leader of their shard.
    async fn send_to_leader(
        &self,
        group: GroupId,
        counters: &ShardCounters,
        leader: NodeId,
        calls: Vec<TenantCalls>,
    ) {
        let pending = PendingCalls { tenants: calls.clone() };
        let request = Request {
            group: group.0,
            body: Some(request::Body::PendingCalls(pending)),
            deadline_ms: WRITE_TIMEOUT.as_millis() as u32,
            ..Request::default()
        };
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let sent = self.cluster.links.call(leader, request, deadline).await;
        if matches!(
            sent,
            Err(ShardError::Unavailable { .. }
                | ShardError::NotLeader { .. }
                | ShardError::NoReplica)
        ) {
            counters.add_all(&calls);
        }
    }

    /// Corrects a tenant's count from its row, and checks its quota.
    fn update_tenant(&self, group: GroupId, counters: &ShardCounters, tenant: &str) {
        let Some(shard) = self.groups.shard(group) else { return };
        let Ok(usage) = shard.reader().usage(tenant) else { return };
        if counts_today(&usage, now_ms()) {
            counters.correct(tenant, usage.calls_today);
        }
        let directory = self.cluster.directory();
        let quota = directory.tenants.get(tenant).and_then(|record| record.quota_bytes);
        drop(directory);
        check_quota(counters, tenant, &usage, quota);
    }
}

fn check_quota(counters: &ShardCounters, tenant: &str, usage: &Usage, quota: Option<u64>) {
    let ratio = quota.map_or(0.0, |quota| usage.storage_bytes as f64 / quota.max(1) as f64);
    let mut warned = counters.warned.lock();
    if ratio < REARM_AT {
        warned.remove(tenant);
    } else if ratio >= WARN_AT && warned.insert(tenant.to_owned()) {
        let (used_bytes, quota_bytes) = (usage.storage_bytes, quota.unwrap_or(0));
        tracing::warn!(
            tenant,
            used_bytes,
            quota_bytes,
            "the tenant uses {:.0} % of its storage quota; at 100 % its writes are refused",
            (ratio * 100.0).floor()
        );
    }
}
