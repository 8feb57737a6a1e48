//! Checks that an in-place restore can finish. It begins with its deletions, so a refused write
//! would leave the tenant with less than before.

use std::io::{self, Read as _};

use ranch_http_client::api::{SMALL_BYTES, Transfers};
use ranch_proto::schema::TenantRecord;

use super::plan::Plan;
use crate::api::Api;
use crate::error::BackupError;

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
