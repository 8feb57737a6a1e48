//! The storage of a tenant, and how far back its history is complete.

use ranch_api::usage::{TenantStorage, TenantUsage};

use crate::forwarding::forward::TenantLocation;
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::date;

/// Reads the usage of the caller's tenant. A key with a scope gets no sizes, because they would
/// tell it about other scrolls, and about parts that these share with its own.
pub async fn read(call: &Call<'_>, caller: &Caller) -> Result<TenantUsage, ApiError> {
    let unscoped = TenantLocation { key: None, ..caller.shard };
    let usage = call.app.forward.usage(unscoped, &caller.tenant).await?;
    let directory = call.app.directory().read();
    let storage = TenantStorage {
        scrolls: usage.scrolls,
        used_bytes: usage.storage_bytes,
        upload_bytes: usage.upload_bytes,
        uploads: usage.uploads,
        history_bytes: usage.history_bytes,
        quota_bytes: directory.tenants.get(&caller.tenant).and_then(|tenant| tenant.quota_bytes),
    };
    let since_ms = usage.history_complete_from_ms;
    Ok(TenantUsage {
        storage: caller.shard.scoped_key().is_none().then_some(storage),
        history_complete_from: usage.history_complete_from,
        history_complete_since: (since_ms > 0).then(|| date::rfc3339(since_ms)),
    })
}
