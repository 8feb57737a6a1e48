//! `POST admin/cluster/recover`: recovery from the loss of a majority.

use std::collections::BTreeMap;

use ranch_proto::schema::{self, GroupRecovery, RecoveryPlan, TenantRecord};
use ranch_proto::versions::SERVED_MIN;
use ranch_proto::{Directory, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RecoverRequest {
    /// Names or ids of the nodes that are lost permanently.
    pub lost: Vec<String>,
    /// Return the plan without carrying it out.
    pub dry_run: bool,
}

/// The plan of a recovery.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct RecoverResponse {
    /// Whether there was anything to recover before this request.
    pub needed: bool,
    /// Shards that are restarting, and do not serve yet.
    pub restarting: Vec<u32>,
    /// Names of the nodes that leave the cluster.
    pub lost: Vec<String>,
    /// Names of the nodes that stay.
    pub survivors: Vec<String>,
    /// The meta group, if it has lost its majority.
    pub meta: Option<RestartedGroup>,
    /// The shards that have lost their majority.
    pub shards: Vec<RestartedGroup>,
    /// The new cluster version, if the recovery raises it.
    pub raises_version_to: Option<u32>,
}

/// A group that continues from one replica.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct RestartedGroup {
    pub shard: u32,
    /// Name of the node with that replica.
    pub node: String,
    /// False if no replica has survived, so that the tenants need a backup.
    pub has_data: bool,
    /// Writes after this time may be lost. In milliseconds since the Unix epoch; null if unknown.
    pub lost_since_ms: Option<u64>,
    pub tenants: Vec<String>,
    /// The tenants that moved to the shard after `lost_since_ms`, or were moving there. They may
    /// need a backup, too.
    pub moved_in: Vec<String>,
}

/// The mark of a tenant that a recovery has left empty or possibly incomplete.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Loss {
    /// Time of the latest such recovery, in milliseconds since the Unix epoch.
    pub recovered_ms: u64,
    /// Writes after this time may be missing. Null if the time is unknown, or if `empty` is true.
    #[schema(required)]
    pub since_ms: Option<u64>,
    /// Whether no copy of the tenant survived.
    pub empty: bool,
}

impl From<schema::Loss> for Loss {
    fn from(schema::Loss { recovered_ms, since_ms, empty }: schema::Loss) -> Self {
        Self { recovered_ms, since_ms: Some(since_ms).filter(|ms| *ms > 0), empty }
    }
}

impl RecoverResponse {
    /// Describes a plan with the names of nodes and tenants.
    pub fn new(directory: &Directory, plan: &RecoveryPlan) -> Self {
        let restarting = plan.restarting.clone();
        let Some(recover) = &plan.recover else { return Self { restarting, ..Self::default() } };
        let name = |id: u32| {
            let present = directory.nodes.get(&NodeId(id)).map(|node| &node.name);
            let removed = directory.removed_nodes.get(&NodeId(id)).map(|node| &node.name);
            present.or(removed).map_or_else(|| id.to_string(), String::clone)
        };
        let mut tenants: BTreeMap<u32, Vec<&TenantRecord>> = BTreeMap::new();
        for tenant in directory.tenants.values().filter(|tenant| !tenant.purging) {
            tenants.entry(tenant.shard).or_default().push(tenant);
        }
        let restarts = |id: u32| recover.shards.iter().any(|it| it.restarts && it.group == id);
        let moving_to = |shard: u32| {
            let moves = directory.tenant_moves.values();
            moves.filter(move |it| it.to == shard && !restarts(it.from)).map(|it| it.tenant.clone())
        };
        let mut describe = |group: &GroupRecovery| {
            let first = group.replicas.first().map(|replica| ReplicaId(*replica).node().0);
            let tenants = tenants.remove(&group.group).unwrap_or_default();
            let moved_in = tenants.iter().filter(|tenant| tenant.moved_ms > group.last_entry_ms);
            RestartedGroup {
                shard: group.group,
                node: name(first.unwrap_or(group.new_replica_on)),
                has_data: group.has_data,
                lost_since_ms: Some(group.last_entry_ms).filter(|ms| *ms > 0),
                moved_in: moved_in
                    .map(|tenant| tenant.id.clone())
                    .chain(moving_to(group.group))
                    .collect(),
                tenants: tenants.iter().map(|tenant| tenant.id.clone()).collect(),
            }
        };
        let survivors = directory.nodes.values().filter(|node| !recover.lost.contains(&node.id));
        // The survivors raise a version that they do not serve.
        let version = recover.cluster_version().max(SERVED_MIN);
        Self {
            needed: true,
            restarting,
            lost: recover.lost.iter().copied().map(name).collect(),
            survivors: survivors.map(|node| node.name.clone()).collect(),
            meta: plan.meta.as_ref().map(&mut describe),
            shards: recover.shards.iter().filter(|shard| shard.restarts).map(describe).collect(),
            raises_version_to: (directory.version() < version).then_some(version),
        }
    }
}
