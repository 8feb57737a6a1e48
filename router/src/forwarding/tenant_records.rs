//! Builds and checks records of tenants and keys, for the API and the tenants file.

use std::time::Duration;

use bytes::Bytes;
use ranch_platform::plural::counted;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{KeyRecord, Role, TenantRecord};
use ranch_proto::{Directory, Shards};

use crate::forwarding::ApiError;
use crate::forwarding::forward::Forward;
use crate::http::date;

/// Maximum wait for the size of a history, before a quota is set without it.
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A key as the meta group stores it. Its id is derived from the hash, which reveals nothing.
pub fn key_record(hash: KeyHash, tenant: &str, role: Role) -> KeyRecord {
    let [a, b, c, d, ..] = hash.0;
    KeyRecord {
        hash: Bytes::copy_from_slice(&hash.0),
        key_id: format!("k-{a:02x}{b:02x}{c:02x}{d:02x}"),
        tenant: tenant.to_owned(),
        role: role.into(),
        created_ms: date::now_ms(),
        ..KeyRecord::default()
    }
}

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
    Err(ApiError::NoZone { zones: zones.into_iter().map(str::to_owned).collect() })
}

/// Describes the loss if a lower quota has no room for a tenant's history. A tenant whose usage
/// cannot be read passes, because an outage must not keep an operator from limiting it.
pub async fn history_at_risk<S: Shards>(
    forward: &Forward<S>,
    id: &str,
    quota: u64,
) -> Option<String> {
    let tenant = forward.directory().read().tenants.get(id).cloned()?;
    if tenant.quota_bytes.is_some_and(|before| before <= quota) {
        return None;
    }
    let usage = Box::pin(forward.usage((&tenant).into(), id));
    let usage = tokio::time::timeout(USAGE_TIMEOUT, usage).await.ok()?.ok()?;
    // The least that a shard grants: the unused quota, and a tenth of the whole.
    let budget = quota.saturating_sub(usage.storage_bytes).saturating_add(quota / 10);
    let bytes = usage.history_bytes.saturating_sub(budget);
    (bytes > 0).then(|| {
        format!(
            "this quota has no room for {} of earlier versions, which the next write of tenant \
             {id} would drop",
            counted(bytes, "byte")
        )
    })
}
