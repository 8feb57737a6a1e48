//! Whose data a key opens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The response of `identity`. A client that keeps a copy of scrolls compares it with the last one.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantIdentity {
    pub tenant_id: String,
    /// When the tenant was created. A restore from a backup keeps this time.
    pub created: String,
    /// Differs for each tenant of each cluster, and after a restore has created the tenant again.
    pub instance: String,
    /// Null for an administrator, and for a request without a key.
    #[schema(required)]
    pub key_id: Option<String>,
    /// Whether the key may write any scroll.
    pub may_write: bool,
    pub scroll_max_bytes: u64,
    /// Maximum size of a file that is uploaded in parts.
    #[serde(default)]
    #[schema(required)]
    pub file_max_bytes: u64,
    pub cluster_version: u32,
}

/// The response of `authors`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Authors {
    /// Oldest first.
    pub results: Vec<Author>,
}

/// A key that `by` can select. It may be revoked.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Author {
    pub key_id: String,
    #[schema(required)]
    pub key_label: Option<String>,
}
