//! Checks and describes the records of tenants, for the API and the tenants file.

use std::time::Duration;

use ranch_proto::schema::TenantRecord;
use ranch_proto::{Directory, Shards};
use ranch_router::toolkit::{ApiError, Forward};

use crate::error::AdminError;

/// Maximum wait for the size of a history.
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The location of a tenant's data, as the API shows it.
pub fn data_dir(tenant: &TenantRecord) -> String {
    format!("shard-{}/{}", tenant.shard, tenant.id)
}

/// Refuses a home zone in which there is no node.
pub fn check_zone(directory: &Directory, zone: &str) -> Result<(), ApiError> {
    let zones = directory.zones();
    if zones.contains(zone) {
        return Ok(());
    }
    Err(AdminError::NoZone { zones: zones.into_iter().map(str::to_owned).collect() }.into())
}

/// Why a quota needs the operator's `force`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaRisk {
    /// The tenant's next write would drop this many bytes of earlier versions.
    Drops { bytes: u64 },
    /// The tenant's shard has not reported the size of the history.
    Unknown,
}

/// Checks that a lower or first quota has room for a tenant's history. Every change of an existing
/// tenant's quota must pass this, unless the operator forces it.
pub async fn check_quota<S: Shards>(
    forward: &Forward<S>,
    id: &str,
    quota: u64,
) -> Result<(), QuotaRisk> {
    let tenant = forward.directory().read().tenants.get(id).cloned();
    let shrinks = |it: &TenantRecord| !it.purging && it.quota_bytes.is_none_or(|old| quota < old);
    let Some(tenant) = tenant.filter(shrinks) else { return Ok(()) };
    let usage = Box::pin(forward.usage((&tenant).into(), id));
    let Ok(Ok(usage)) = tokio::time::timeout(USAGE_TIMEOUT, usage).await else {
        return Err(QuotaRisk::Unknown);
    };
    // The least that a shard grants: the unused quota, and a tenth of the whole.
    let used = usage.storage_bytes.saturating_add(usage.upload_bytes);
    let budget = quota.saturating_sub(used).saturating_add(quota / 10);
    match usage.history_bytes.saturating_sub(budget) {
        0 => Ok(()),
        bytes => Err(QuotaRisk::Drops { bytes }),
    }
}
