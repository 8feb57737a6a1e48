//! Measures the sizes and the work of shards and tenants, and the free space of nodes, and the
//! traffic between them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_platform::round_trip::stretch;
use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, NodeId, ReplicaId};
use ranch_proto::schema::{
    GroupStatus, ListUsages, Loads, MoveReason, NodeCapacity, NodeStatusReply, OriginCalls,
    ReadRequest, Request, ShardLoad, ShardRecord, TenantLoads, TenantMove, TenantUsageRow,
    read_reply, read_request, reply, request, tenant_move::Phase, verify_result::Verdict,
};
use ranch_proto::shards::Shards;

use super::{Separation, TenantSize, Traffic, overloaded_shards, separate_tenants};

/// Maximum wait for a node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after a move during which a tenant is not moved again for load balancing, in milliseconds.
const REST_MS: u64 = 6 * 3_600_000;

/// What the nodes that respond have reported.
#[derive(Debug, Default)]
pub struct Survey {
    /// They may lack the metrics, the tasks, and the settings outside `[cluster]`.
    pub statuses: BTreeMap<NodeId, NodeStatusReply>,
    /// Microseconds of work per second, by tenant.
    work_us: HashMap<String, u64>,
    /// The result of [`Survey::measure_moving_tenants`].
    moving_bytes: HashMap<String, u64>,
}

impl From<BTreeMap<NodeId, NodeStatusReply>> for Survey {
    fn from(statuses: BTreeMap<NodeId, NodeStatusReply>) -> Self {
        Self { statuses, ..Self::default() }
    }
}

impl Survey {
    pub async fn take<S: Shards>(shards: &S) -> Self {
        let nodes: Vec<NodeId> = shards.directory().read().nodes.keys().copied().collect();
        Self::of_nodes(shards, nodes).await
    }

    /// Asks only these nodes.
    pub async fn of_nodes<S: Shards>(shards: &S, nodes: Vec<NodeId>) -> Self {
        let measure = |node| async move {
            Some((node, status_of(shards, node).await?, tenant_loads_of(shards, node).await))
        };
        let mut survey = Self::default();
        let reports = join_all(nodes.into_iter().map(measure)).await;
        for (node, status, loads) in reports.into_iter().flatten() {
            survey.statuses.insert(node, status);
            for (tenant, counters) in loads.unwrap_or_default().tenants {
                *survey.work_us.entry(tenant).or_default() += counters.recent_work_us_per_s();
            }
        }
        survey
    }

    /// The free disk space of a node above its reserve, if it has reported it.
    pub fn free_bytes(&self, node: NodeId) -> Option<u64> {
        let disk = self.statuses.get(&node)?.disk?;
        Some(disk.free_bytes.saturating_sub(disk.reserve_bytes))
    }

    /// The current loads. For nodes that did not respond, the recorded values are used.
    pub fn loads(&self, directory: &Directory) -> Loads {
        let recorded = directory.loads.clone().unwrap_or_default();
        let size = |status: &GroupStatus| status.bytes + status.history_bytes;
        let (mut bytes, mut work_us) = (HashMap::<u32, u64>::new(), HashMap::<u32, u64>::new());
        for status in self.statuses.values().flat_map(|status| &status.groups) {
            let largest = bytes.entry(status.group).or_default();
            *largest = size(status).max(*largest);
        }
        for (tenant, work) in &self.work_us {
            if let Some(record) = directory.tenants.get(tenant) {
                *work_us.entry(record.shard).or_default() += work;
            }
        }
        let shard = |id: &GroupId| {
            let work_us = work_us.get(&id.0).copied().unwrap_or(0);
            let measured = bytes.get(&id.0).map(|&bytes| ShardLoad { shard: id.0, bytes, work_us });
            measured.unwrap_or(recorded.of_shard(*id))
        };
        let node = |id: &NodeId| {
            let groups = self.statuses.get(id).into_iter().flat_map(|status| &status.groups);
            let used: u64 = groups.map(|status| size(status) + status.log_bytes).sum();
            let measured = self.free_bytes(*id).map(|free| free + used);
            Some(NodeCapacity { node: id.0, bytes: measured.or(recorded.capacity(*id))? })
        };
        Loads {
            shards: directory.shards.keys().map(shard).collect(),
            nodes: directory.nodes.keys().filter_map(node).collect(),
            ..recorded
        }
    }

    /// Measures the tenants whose moves are unfinished. The statuses have only the running moves.
    pub async fn measure_moving_tenants<S: Shards>(&mut self, shards: &S) {
        let sources: BTreeSet<u32> =
            shards.directory().read().tenant_moves.values().map(|it| it.from).collect();
        let survey = &*self;
        let usages = sources.into_iter().map(|shard| survey.usages(shards, GroupId(shard)));
        let rows = join_all(usages).await.into_iter().flatten().flatten();
        for row in rows {
            let bytes = row.usage.map_or(0, |usage| usage.storage_bytes + usage.history_bytes);
            let largest = self.moving_bytes.entry(row.tenant).or_default();
            *largest = bytes.max(*largest);
        }
    }

    /// The bytes that a tenant's move will still add to its target.
    fn bytes_to_copy(&self, moving: &TenantMove) -> u64 {
        if moving.cancelled || moving.phase() == Phase::Switched {
            return 0;
        }
        let mut reports = self.statuses.values().flat_map(|status| &status.tenant_moves);
        let report = reports.find(|it| it.tenant == moving.tenant && it.attempt == moving.attempt);
        let (total, copied) = report.map_or((0, 0), |it| (it.total_bytes, it.copied_bytes));
        self.moving_bytes.get(&moving.tenant).unwrap_or(&total).saturating_sub(copied)
    }

    /// The exact sizes of the shards with their logs and their arriving tenants, and the capacities
    /// of the nodes that have responded. A full disk has none.
    pub fn space(&self, directory: &Directory) -> Loads {
        let mut loads = self.loads(directory);
        for status in self.statuses.values().flat_map(|status| &status.groups) {
            if let Ok(at) = loads.shards.binary_search_by_key(&status.group, |load| load.shard) {
                let bytes = status.bytes + status.history_bytes + status.log_bytes;
                loads.shards[at].bytes = loads.shards[at].bytes.max(bytes);
            }
        }
        for moving in directory.tenant_moves.values() {
            if let Ok(at) = loads.shards.binary_search_by_key(&moving.to, |load| load.shard) {
                loads.shards[at].bytes += self.bytes_to_copy(moving);
            }
        }
        loads.nodes.retain_mut(|node| {
            let disk = self.statuses.get(&NodeId(node.node)).and_then(|status| status.disk);
            if disk.is_some_and(|disk| disk.full) {
                node.bytes = 0;
            }
            disk.is_some()
        });
        loads
    }

    /// The calls since an `earlier` survey, and the current delays.
    pub fn traffic_since(&self, earlier: &Self, directory: &Directory) -> Traffic {
        let mut traffic = Traffic::default();
        for (&node, status) in &self.statuses {
            if !directory.is_draining(node) && !status.disk.is_some_and(|disk| disk.full) {
                traffic.may_lead.insert(node);
            }
            for peer in &status.round_trips {
                if self.statuses.contains_key(&NodeId(peer.node)) {
                    traffic.delays.insert(node, NodeId(peer.node), peer.min_us);
                }
            }
            let Some(before) = earlier.statuses.get(&node).filter(|it| it.boot == status.boot)
            else {
                continue;
            };
            let before: HashMap<_, _> =
                before.origins.iter().map(|it| ((it.shard, it.origin), it.calls)).collect();
            for &OriginCalls { shard, origin, calls } in &status.origins {
                let new = calls.saturating_sub(before.get(&(shard, origin)).copied().unwrap_or(0));
                if new > 0 {
                    let of_shard = traffic.calls.entry(GroupId(shard)).or_default();
                    *of_shard.entry(NodeId(origin)).or_default() += new;
                }
            }
        }
        traffic
    }

    /// The moves of tenants that would relieve overloaded shards, when the clock shows `now_ms`.
    pub async fn separations<S: Shards>(&self, shards: &S, now_ms: u64) -> Vec<Separation> {
        let loads = self.loads(&shards.directory().read()).shards;
        let mut usages = Vec::new();
        for shard in overloaded_shards(&loads) {
            let rows = self.usages(shards, shard).await.unwrap_or_default();
            usages.extend(rows.into_iter().map(|row| (shard, row)));
        }
        let directory = shards.directory().read();
        let size = |(shard, row): (GroupId, TenantUsageRow)| {
            let record = directory.tenants.get(&row.tenant).filter(|it| it.shard == shard.0)?;
            let is_movable = record.placed_by() != MoveReason::Manual
                && record.home_zone.is_empty()
                && !record.purging
                && !record.is_restoring()
                && !directory.tenant_moves.contains_key(&record.id)
                && now_ms.abs_diff(record.moved_ms) >= REST_MS;
            let bytes = row.usage.map_or(0, |usage| usage.storage_bytes + usage.history_bytes);
            let work_us = self.work_us.get(&row.tenant).copied().unwrap_or(0);
            Some(TenantSize { id: row.tenant, shard, bytes, work_us, is_movable })
        };
        let tenants: Vec<_> = usages.into_iter().filter_map(size).collect();
        // A shard with a node that does not respond gets no tenant.
        let room = |shard| {
            let nodes = directory.nodes_of(shard).into_iter();
            nodes.map(|node| self.free_bytes(node).unwrap_or(0) / 2).min().unwrap_or(0)
        };
        separate_tenants(&loads, &tenants, room)
    }

    /// The size of each tenant; `None` unless all shards report.
    pub async fn tenant_bytes<S: Shards>(&self, shards: &S) -> Option<HashMap<String, u64>> {
        let ids: Vec<GroupId> = shards.directory().read().shards.keys().copied().collect();
        let mut sizes = HashMap::<String, u64>::new();
        for shard in ids {
            for row in self.usages(shards, shard).await? {
                let bytes = row.usage.map_or(0, |usage| usage.storage_bytes + usage.history_bytes);
                *sizes.entry(row.tenant).or_default() += bytes;
            }
        }
        Some(sizes)
    }

    /// Whether nothing is moving, and all nodes and replicas work. A full disk does not count,
    /// because spreading the data is its remedy. Neither does a node that has been replaced.
    pub fn is_healthy(&self, directory: &Directory) -> bool {
        let is_full = |replica| {
            let status = self.statuses.get(&ReplicaId(replica).node());
            status.and_then(|it| it.disk).is_some_and(|disk| disk.full)
        };
        let groups = || self.statuses.values().flat_map(|status| &status.groups);
        let leaders = groups().filter(|it| it.state == "leader" && !it.lost_majority);
        let in_sync = leaders.filter(|leader| {
            leader.catch_ups.iter().all(|member| is_full(member.replica))
                && leader.verified.as_ref().is_none_or(|it| it.verdict() != Verdict::Divergent)
        });
        let voters: HashMap<_, _> = in_sync.map(|leader| (leader.group, &leader.voters)).collect();
        let is_in_place = |shard: &ShardRecord| {
            shard.move_ms == 0
                && shard.nodes().iter().all(|id| directory.nodes.get(id).is_some_and(|it| !it.lost))
                && shard.goal_nodes().iter().all(|node| shard.nodes().contains(node))
                && voters
                    .get(&shard.id)
                    .is_some_and(|all| shard.replicas.iter().all(|it| all.contains(it)))
        };
        directory.shards.values().all(is_in_place)
            && directory.tenant_moves.is_empty()
            && directory.reconciliation().is_none()
            && !groups().any(|status| status.quarantined)
            && directory.nodes.iter().filter(|(_, node)| !node.lost).all(|(id, node)| {
                !(node.leaving || node.draining)
                    && self.statuses.get(id).is_some_and(|status| !status.starting)
            })
    }

    /// The usage of a shard's tenants, if one of its replicas reports it.
    async fn usages<S: Shards>(&self, shards: &S, shard: GroupId) -> Option<Vec<TenantUsageRow>> {
        let nodes = shards.directory().read().nodes_of(shard);
        let mut rows: Vec<TenantUsageRow> = Vec::new();
        let node = nodes.into_iter().find(|node| self.statuses.contains_key(node))?;
        loop {
            let after = rows.last().map_or_default(|row| row.tenant.clone());
            let kind = Some(read_request::Kind::Usages(ListUsages { after, limit: 0 }));
            let read = ReadRequest { kind, stale: true, ..ReadRequest::default() };
            let reply = ask(shards, node, shard, request::Body::Read(read)).await;
            let Some(reply::Body::Read(reply)) = reply else { return None };
            let Some(read_reply::Kind::Usages(page)) = reply.kind else { return None };
            rows.extend(page.tenants);
            if !page.more {
                return Some(rows);
            }
        }
    }
}

/// The counters of a node's tenants; `None` if it does not respond or has no such counters.
pub async fn tenant_loads_of<S: Shards>(shards: &S, node: NodeId) -> Option<TenantLoads> {
    match ask(shards, node, GroupId::META, request::Body::TenantLoads(true)).await? {
        reply::Body::TenantLoads(loads) => Some(loads),
        _ => None,
    }
}

/// A node's brief status; `None` if it does not respond.
async fn status_of<S: Shards>(shards: &S, node: NodeId) -> Option<NodeStatusReply> {
    match ask(shards, node, GroupId::META, request::Body::Status(false)).await? {
        reply::Body::Status(status) => Some(*status),
        _ => None,
    }
}

async fn ask<S: Shards>(
    shards: &S,
    node: NodeId,
    GroupId(group): GroupId,
    body: request::Body,
) -> Option<reply::Body> {
    let limit = stretch(RESPONSE_TIMEOUT, shards.round_trip_max(node).unwrap_or_default());
    let deadline_ms = limit.as_millis() as u32;
    let request = Request { group, body: Some(body), deadline_ms, ..Request::default() };
    shards.call(node, request, Instant::now() + limit).await.ok()?.body
}
