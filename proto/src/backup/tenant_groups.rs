//! Summarizes consecutive tenants of an export. A backup computes the same summary from its
//! predecessor, and lists only the groups whose digests differ.

use bytes::Bytes;

use crate::schema::{ExportedTenant, TenantGroup};

/// Number of tenants in a group.
pub const GROUP_TENANTS: usize = 64;
/// Length of a group's digest, in bytes.
const GROUP_DIGEST_BYTES: usize = 16;

impl TenantGroup {
    /// The digest covers every total that a backup stores. It skips tenants that have never
    /// written, because a manifest does not say whether the export has listed them.
    #[must_use]
    pub fn of(tenants: &[ExportedTenant]) -> Self {
        let (mut hasher, mut expiry_clocks_ms) = (blake3::Hasher::new(), Vec::new());
        for ExportedTenant { tenant, generation, totals } in tenants {
            let Some(totals) = totals else { continue };
            let numbers = [
                totals.scrolls,
                totals.storage_bytes,
                totals.phexts,
                totals.revision,
                totals.last_write_ms,
                totals.expiry_changes,
                totals.expiry_clock_ms.is_some().into(),
            ];
            if numbers.iter().all(|number| *number == 0) {
                continue;
            }
            for number in numbers.into_iter().chain([*generation, tenant.len() as u64]) {
                hasher.update(&number.to_be_bytes());
            }
            hasher.update(tenant.as_bytes());
            expiry_clocks_ms.extend(totals.expiry_clock_ms);
        }
        Self {
            tenants: tenants.len() as u32,
            last: tenants.last().map_or_default(|last| last.tenant.clone()),
            digest: Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..GROUP_DIGEST_BYTES]),
            expiry_clocks_ms,
        }
    }
}
