//! Checks that an in-place restore can finish, and can be undone. It begins with its deletions, so
//! a refused write would leave the tenant with less than before.

use std::io::{self, Read as _};

use ranch_http_client::api::{SMALL_BYTES, Transfers};
use ranch_proto::schema::TenantRecord;

use super::plan::{Plan, WriteKind};
use crate::api::Api;
use crate::error::BackupError;

/// Minimum retention that leaves time for an undo, in seconds.
const RETENTION_S_MIN: u64 = 86_400;
/// The smallest history budget of a tenant without a quota, in bytes.
const BUDGET_BYTES_MIN: u64 = 64 << 20;

/// Whether the history keeps all that the plan deletes or replaces. The budget here is a lower
/// bound of the one in docs/explanation/history.md.
pub async fn is_undoable(
    api: &Api,
    record: &TenantRecord,
    plan: &Plan,
) -> Result<bool, BackupError> {
    if plan.deletions.is_empty() && plan.writes.iter().all(|it| it.kind == WriteKind::Create) {
        return Ok(true);
    }
    let Some(now) = api.scrolls(&record.id).usage().await?.storage else { return Ok(false) };
    let used = now.used_bytes.max(plan.storage_bytes) + now.upload_bytes;
    let budget = match record.quota_bytes {
        Some(quota) => quota.saturating_sub(used).saturating_add(quota / 10),
        None => now.used_bytes.max(BUDGET_BYTES_MIN),
    };
    Ok(record.history_s.is_none_or(|seconds| seconds >= RETENTION_S_MIN)
        && now.history_bytes + plan.history_bytes <= budget)
}

/// A dry run skips the checks that write.
pub async fn check(
    api: &Api,
    record: &TenantRecord,
    plan: &Plan,
    is_dry_run: bool,
) -> Result<(), BackupError> {
    let tenant = record.id.clone();
    let grows = plan.writes.iter().any(|write| write.kind.needs_space());
    let quota = record.quota_bytes.filter(|_| grows).unwrap_or(u64::MAX);
    if plan.storage_bytes > quota {
        return Err(BackupError::Quota { tenant, bytes: plan.storage_bytes, quota });
    }
    let largest = plan.largest_text.iter().chain(&plan.largest_file).max_by_key(|(_, size)| *size);
    // A disabled tenant answers no request.
    let Some((address, size)) = largest.filter(|_| record.enabled) else { return Ok(()) };
    let client = api.scrolls(&tenant).in_phext(Some(&address.phext));
    let identity = client.identity().await?;
    let of_texts = ("scroll_max_bytes", identity.scroll_max_bytes);
    let of_files = ("file_max_bytes", identity.file_max_bytes);
    for (largest, (setting, limit)) in
        [(&plan.largest_text, of_texts), (&plan.largest_file, of_files)]
    {
        if let Some((at, bytes)) = largest.as_ref().filter(|(_, bytes)| *bytes > limit) {
            let (scroll, bytes) = (at.coordinate.clone(), *bytes);
            return Err(BackupError::OverLimit { scroll, bytes, setting, limit });
        }
    }
    let transfers = Transfers { client, file_max_bytes: identity.file_max_bytes };
    if is_dry_run || plan.deletions.is_empty() {
        return Ok(());
    }
    if *size > SMALL_BYTES {
        tempfile::tempfile()
            .and_then(|mut file| io::copy(&mut io::repeat(0).take(*size), &mut file))
            .map_err(BackupError::file("write a temporary file in", &std::env::temp_dir()))?;
    }
    // Full disks accept deletions, and even drop their history, but refuse the writes.
    transfers.check_writable(&address.coordinate).await?;
    Ok(())
}
