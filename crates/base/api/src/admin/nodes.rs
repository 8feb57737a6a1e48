//! `POST admin/cluster/…`: changes of nodes, leaders and the cluster version.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::keys::Revoked;

/// The response of `nodes/ID/drain`, `undrain` and `remove`: the node after the change.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct NodeResponse {
    /// Its id.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// Whether the node is drained, so that it must not lead any group.
    pub draining: bool,
    /// Whether the node's replicas are moving to other nodes. The node is removed afterwards.
    pub leaving: bool,
    /// Number of groups that it leads, including the meta group.
    pub leads: u64,
}

/// The response of `shards/ID/transfer`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TransferResponse {
    /// The shard.
    pub shard: u32,
    /// Its new leader.
    pub leader: u32,
}

/// The response of `upgrade/finish`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct FinishUpgradeResponse {
    /// The present cluster version.
    pub cluster_version: u32,
    /// The previous one.
    pub before: u32,
}

/// The response of `tokens/revoke`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct RevokedTokens {
    pub status: Revoked,
}

/// The response of `certificates/ID/revoke`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct RevokedCertificate {
    pub id: String,
    pub status: Revoked,
}

/// The body of `tokens`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TokenRequest {
    /// Lifetime in seconds.
    pub lifetime_s: u64,
    /// Number of nodes that may join with the token.
    pub uses: u32,
}

impl Default for TokenRequest {
    fn default() -> Self {
        Self { lifetime_s: 3_600, uses: 1 }
    }
}

/// The response of `tokens`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TokenResponse {
    /// Only this response shows it; the cluster stores a hash.
    pub token: String,
    /// When it expires.
    pub expires_at: String,
    /// Number of nodes that may join with it.
    pub uses: u32,
    /// Addresses of nodes that accept the token.
    pub nodes: Vec<String>,
}
