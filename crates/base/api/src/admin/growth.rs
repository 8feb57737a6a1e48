//! Moves of tenants, changes of the numbers of shards and replicas, and the plan of the cluster.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Where a tenant is, and where it is going.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantMoveResponse {
    pub tenant: String,
    /// The shard that serves the tenant now.
    pub shard: u32,
    /// Null if the tenant is not moving.
    #[serde(rename = "move")]
    #[schema(required)]
    pub moving: Option<TenantMove>,
}

/// The move of a tenant from one shard to another.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantMove {
    pub tenant: String,
    pub from: u32,
    pub to: u32,
    pub reason: MoveReason,
    pub phase: MovePhase,
    /// Bytes of rows that the current attempt has copied.
    pub copied_bytes: u64,
    /// Estimated bytes of all rows; 0 while no attempt is running.
    pub total_bytes: u64,
    /// Seconds since the move was requested.
    pub elapsed_s: u64,
    /// Estimated seconds until the end; null while the rate is unknown.
    #[schema(required)]
    pub remaining_s: Option<u64>,
    /// Why the last attempt has failed; null if none has. The move starts again.
    #[schema(required)]
    pub error: Option<String>,
}

/// The cause of a move: an administrator's request, added shards, or the cluster's choice of a
/// shard with less load or in the tenant's home zone.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    Manual,
    Growth,
    Balance,
}

/// The phase of a tenant's move. The tenant's requests wait only during `switching`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MovePhase {
    Waiting,
    Copying,
    Comparing,
    CatchingUp,
    Switching,
    CleaningUp,
    RollingBack,
}

impl fmt::Display for MovePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Progress of the moves of tenants to added shards.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Growth {
    pub from_shards: u32,
    pub to_shards: u32,
    pub tenants_left: u64,
    pub tenants_moved: u64,
    /// Estimated seconds until the end; null while the rate is unknown.
    #[schema(required)]
    pub remaining_s: Option<u64>,
}

/// The settings to change. The others stay as they are.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterChanges {
    /// Number of shards, up to 1,024. It can only grow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Number of replicas of each shard: 1, 3, 5 or 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// Whether the cluster moves tenants off overloaded shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balance_tenants: Option<bool>,
    /// Whether the cluster adds shards as it grows. Giving only `shards` turns this off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_shards: Option<bool>,
    /// Whether tenants may create keys. Existing keys keep working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_keys: Option<bool>,
    /// Absence after which a node is replaced, in seconds; 0 for never. It overrides `ranch.toml`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_dead_after_s: Option<u64>,
    /// Time for which no node is replaced, in seconds, up to 7 days. 0 ends a pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_healing_s: Option<u64>,
}

/// The settings after a change. Tenants and replicas move in the background.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ClusterSettings {
    pub shards: u32,
    pub replicas: u32,
    pub balance_tenants: bool,
    /// Whether the cluster adds shards as it grows.
    #[serde(default)]
    pub auto_shards: bool,
    /// Whether tenants may create keys.
    #[serde(default)]
    pub child_keys: bool,
    /// Absence after which a node is replaced, in seconds. Absent while `ranch.toml` decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub replace_dead_after_s: Option<u64>,
    /// The rest of the pause in healing, in seconds; 0 if there is none.
    #[serde(default)]
    pub healing_paused_s: u64,
    /// Tenants that have yet to move to added shards.
    pub tenants_to_move: u64,
}

/// The moves that the cluster would make now.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ClusterPlan {
    /// Whether the cluster moves tenants off overloaded shards. If false, an administrator must
    /// start such moves.
    pub balance_tenants: bool,
    pub steps: Vec<PlanStep>,
    pub nodes: Vec<PlannedNode>,
    /// The disk space that one replica of each shard takes, with its log.
    #[serde(default)]
    pub shards: Vec<ShardSize>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ShardSize {
    pub id: u32,
    pub bytes: u64,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct PlanStep {
    pub kind: StepKind,
    pub shard: u32,
    #[schema(required)]
    pub tenant: Option<String>,
    /// The source: a node, or a shard if a tenant moves. Null if a replica is added.
    #[schema(required)]
    pub from: Option<u32>,
    /// The target: a node, or a shard if a tenant moves. Null if a replica is removed.
    #[schema(required)]
    pub to: Option<u32>,
    /// Bytes to copy, if they are known.
    pub bytes: u64,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    AddReplica,
    RemoveReplica,
    MoveReplica,
    MoveLeader,
    MoveTenant,
}

/// The total size of a node's replicas, before and after the planned moves of replicas.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct PlannedNode {
    pub id: u32,
    pub name: String,
    pub bytes: u64,
    pub planned_bytes: u64,
    /// Free disk space above the reserve; null if the node does not respond.
    #[schema(required)]
    pub free_bytes: Option<u64>,
    /// The disk space for its replicas, used or free; null if the node does not respond.
    #[schema(required)]
    pub capacity_bytes: Option<u64>,
}
