//! `usage`: the storage of a tenant, and the reach of its history.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The response of `usage`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantUsage {
    /// Null for a key with a scope.
    #[schema(required)]
    pub storage: Option<TenantStorage>,
    /// A restore to this revision or a later one finds every version, apart from erased ones.
    pub history_complete_from: u64,
    /// The time of that revision; null if it is unknown, or if no version has been dropped yet.
    #[schema(required, format = DateTime)]
    pub history_complete_since: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantStorage {
    pub scrolls: u64,
    /// The bytes of the scrolls, as the quota counts them.
    pub used_bytes: u64,
    /// The full size of the unfinished uploads, including bytes that have not arrived yet.
    pub upload_bytes: u64,
    /// The number of unfinished uploads.
    #[serde(default)]
    #[schema(required)]
    pub uploads: u64,
    /// The bytes that only earlier versions hold. The quota does not count them.
    pub history_bytes: u64,
    /// Null without a quota.
    #[schema(required)]
    pub quota_bytes: Option<u64>,
}
