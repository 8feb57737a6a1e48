//! `admin/backup` and `admin/restore`, which `ranch backup` and `ranch restore` use.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// `GET backup`: the cluster to back up.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct BackupInfo {
    /// Its id in hex.
    pub cluster_id: String,
    /// Its name.
    pub cluster_name: String,
    /// Version of the router.
    pub version: String,
    /// Current time of the router.
    pub now: String,
    /// All shards.
    pub shards: Vec<u32>,
    /// The restores that have begun and not ended; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished_restores: Vec<UnfinishedRestore>,
    /// Always true: a restore may upload slices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_slices: bool,
    /// Always true: a backup may compress its chunks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_compression: bool,
}

/// A restore that runs or was interrupted.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct UnfinishedRestore {
    /// The tenant into which it writes.
    pub tenant_id: String,
    /// 64 hex digits, of which the first 32 are those of the backup's digest.
    pub backup: String,
}

/// `POST backup/copies`: an open export of a shard.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ShardExport {
    /// Name of the export, for the requests that read it.
    #[serde(rename = "copy")]
    pub name: String,
    /// The shard.
    pub shard: u32,
    /// The node that provides the export.
    pub node: u32,
    /// Log index of the exported state.
    pub applied: u64,
    /// Approximate size of the tenants' data in bytes.
    pub stored_bytes: u64,
    /// Whether all large scrolls have slices, and tenants may have a base; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slices: bool,
}

/// A piece of an export.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExportPiece {
    /// A chunk. It belongs to the tenant that the next [`ExportPiece::Tenant`] names.
    Chunk {
        /// Its digest in hex.
        digest: String,
        /// Its length.
        bytes: u64,
        /// Whether it is a slice of a large scroll; absent if it has scrolls.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_slice: bool,
        /// Its encoded `ChunkOutline` in hex, if it has scrolls and the export has `slices`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        outline: Option<String>,
        /// Its bytes, if it is small and part of a batch.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        base64: Option<String>,
    },
    /// Chunks of the tenant's base that are still current, with their slices.
    Unchanged {
        /// Position of the first one in the base.
        start: u64,
        /// Position after the last one.
        end: u64,
    },
    /// Ends a tenant: all chunks since the previous `Tenant` piece belong to this tenant.
    Tenant(ExportedTenant),
    /// End of the export.
    End(bool),
}

/// `GET backup/copies/NAME/NUMBER`: one or several pieces of an export.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum ExportPieces {
    /// Only with the parameter `batch`.
    Batch {
        /// Consecutive pieces, from the requested one on.
        batch: Vec<ExportPiece>,
    },
    One(ExportPiece),
}

/// A tenant in an export, and in the manifest of a backup.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExportedTenant {
    /// Its id.
    pub tenant_id: String,
    /// Distinguishes tenants that have used the same id at different times.
    #[serde(rename = "life")]
    pub generation: u64,
    /// Number of its scrolls.
    pub scrolls: u64,
    /// Bytes that count against its quota.
    pub storage_bytes: u64,
    /// Number of its phexts.
    pub phexts: u64,
    /// Last revision that was assigned.
    pub revision: u64,
    /// Time of the last write in milliseconds since the Unix epoch.
    pub last_write_ms: u64,
    /// Value of the clock that expires the tenant's scrolls; absent if no scroll has an expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_clock_ms: Option<u64>,
    /// Grows whenever the expiry of a scroll is set, also without a new revision.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub expiry_changes: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// `GET backup/copies/NAME/tenants`: a page of the tenants of an export.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExportedTenants {
    /// In the order in which the export contains them.
    pub tenants: Vec<ExportedTenant>,
    /// Whether further tenants follow.
    pub more: bool,
    /// Replaces `tenants` in a large export. Only with the parameter `groups`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<TenantGroup>,
}

/// A summary of consecutive tenants of an export.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct TenantGroup {
    /// Their number.
    pub tenants: u32,
    /// Id of the last one.
    pub last: String,
    /// Digest of their ids and totals in hex. It omits the expiry clocks.
    pub digest: String,
    /// The expiry clock of each tenant that has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiry_clocks_ms: Vec<u64>,
}

/// `POST backup/result`: the result of a run of `ranch backup`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BackupResult {
    /// Whether an intact backup was stored.
    pub stored: bool,
    /// Why the run failed; absent if it succeeded.
    pub failure: Option<String>,
    /// Damaged chunks whose data the cluster no longer has.
    pub damaged_chunks: u64,
    /// The repository's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub repository: Option<String>,
    /// The contents of the repository's file `id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub repository_id: Option<String>,
    /// Whether object storage has the backup in plain; absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unencrypted: bool,
    /// Whether the repository is on a node's own disk. This needs `repository_id`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_node_disk: bool,
    /// What started the run; absent for a person or an unknown program.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub trigger: Option<BackupTrigger>,
}

/// What starts backups regularly.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupTrigger {
    /// One machine's own timer.
    Timer,
    /// The cluster's schedule.
    Schedule,
}

/// A backup repository's schedule and health.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct BackupRepository {
    /// An absolute path or `s3://BUCKET/PREFIX`, with `@HOST` for a server other than Amazon's.
    pub name: String,
    /// The id that backups have reported; absent if none has.
    pub id: Option<String>,
    /// The schedule's interval; absent if there is no schedule.
    pub every_s: Option<u32>,
    /// The machine that began the last scheduled run, or else set the schedule.
    pub machine: Option<String>,
    /// Whether a scheduled run is due.
    pub due: bool,
    /// When a complete backup was last stored; absent if never.
    pub stored_at: Option<String>,
    /// Seconds since then.
    pub age_s: Option<u64>,
    /// Whether the last run failed.
    pub failing: bool,
    /// When a run last failed; absent if never.
    pub failed_at: Option<String>,
    /// Why that run failed.
    pub failure: Option<String>,
    /// Number of damaged chunks and manifests that could not be replaced.
    pub damaged_chunks: u64,
}

/// `POST backup/claims`: whether the machine takes the backup that is due.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct BackupClaim {
    pub granted: bool,
    /// Whether only a change of access has made the backup due; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub extra: bool,
}

/// `GET restore`: the tenants of the cluster that a backup is restored into.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExistingTenants {
    /// All tenants, or one page of them.
    pub tenants: Vec<ExistingTenant>,
    /// The parameter `after` for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub next: Option<String>,
    /// Whether the tenant `demo` exists and never had a scroll.
    pub untouched_demo: bool,
}

/// A tenant of the cluster.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExistingTenant {
    /// Its id.
    pub tenant_id: String,
    /// Such as `active`.
    pub status: String,
    /// Digest of the backup that it was restored from; absent if it was created.
    pub backup: Option<String>,
    /// Whether all data of the tenant is in the cluster.
    pub whole: bool,
}

/// `POST restore/tenants`: the restore of a tenant has begun.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct BeginRestoreResponse {
    /// The tenant.
    pub tenant_id: String,
    /// Such as `restoring`.
    pub status: String,
    /// Its shard.
    pub shard: u32,
    /// Number of its keys.
    pub keys: u64,
    /// Whether an earlier run has restored the tenant completely.
    pub whole: bool,
}

/// The response of `POST restore/tenants/ID/scrolls`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct RestoredChunk {
    pub tenant_id: String,
    /// Number of scrolls in the chunk.
    pub scrolls: usize,
}

/// The body of `POST restore/tenants/ID/finish`: the tenant's totals at the time of the backup. The
/// restored data must match them.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpectedTotals {
    /// Number of its scrolls.
    pub scrolls: u64,
    /// Bytes that count against its quota.
    pub storage_bytes: u64,
    /// Number of its phexts.
    pub phexts: u64,
    /// Last revision that was assigned.
    pub revision: u64,
    /// Time of the last write in milliseconds since the Unix epoch.
    pub last_write_ms: u64,
    /// Value of the tenant's expiry clock at the time of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_clock_ms: Option<u64>,
    /// Whether to create a key if the tenant has none.
    #[serde(default)]
    pub new_key: bool,
}

/// The response of `POST restore/tenants/ID/finish`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct FinishRestoreResponse {
    /// The tenant.
    pub tenant_id: String,
    /// Such as `disabled`.
    pub status: String,
    /// New key of the tenant, which only this response shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn assert_round_trip<T: DeserializeOwned + Serialize>(golden: &Value) {
        let value: T = serde_json::from_value(golden.clone()).unwrap();
        assert_eq!(serde_json::to_value(&value).unwrap(), *golden);
    }

    #[test]
    fn the_json_has_exactly_the_known_members() {
        assert_round_trip::<BackupInfo>(&json!({
            "cluster_id": "0a", "cluster_name": "ranch", "version": "0.1.0",
            "now": "2026-11-26T22:49:11.000Z", "shards": [1, 2],
        }));
        assert_round_trip::<ShardExport>(&json!({
            "copy": "1-2-a", "shard": 1, "node": 2, "applied": 3, "stored_bytes": 4,
        }));
        assert_round_trip::<ExportPiece>(&json!({"chunk": {"digest": "0a", "bytes": 1}}));
        assert_round_trip::<ExportPiece>(&json!({"tenant": {
            "tenant_id": "will", "life": 1, "scrolls": 2, "storage_bytes": 3, "phexts": 4,
            "revision": 5, "last_write_ms": 6,
        }}));
        assert_round_trip::<ExportPiece>(&json!({"end": true}));
        assert_round_trip::<BackupResult>(
            &json!({"stored": false, "failure": "no room", "damaged_chunks": 1}),
        );
        assert_round_trip::<ExistingTenants>(&json!({
            "tenants": [{"tenant_id": "will", "status": "active", "backup": null, "whole": true}],
            "untouched_demo": false,
        }));
        assert_round_trip::<BeginRestoreResponse>(&json!({
            "tenant_id": "will", "status": "restoring", "shard": 1, "keys": 2, "whole": false,
        }));
        assert_round_trip::<ExpectedTotals>(&json!({
            "scrolls": 1, "storage_bytes": 2, "phexts": 3, "revision": 4, "last_write_ms": 5,
            "new_key": true,
        }));
        assert_round_trip::<FinishRestoreResponse>(
            &json!({"tenant_id": "will", "status": "disabled"}),
        );
    }
}
