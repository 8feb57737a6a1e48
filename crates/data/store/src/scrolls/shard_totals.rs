//! Totals over all tenants of a shard, kept in memory for status reports and for the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, RwLock};

use crate::db::totals::totals_rows::UsageRow;
use crate::keys;
use crate::scrolls::expiry_schedule::ExpirySchedule;
use crate::scrolls::open_jobs::OpenJobs;

/// Tenants' sizes are rounded down to a multiple of these bytes, so that few writes change them.
const SIZE_STEP: u64 = 64 << 10;

/// What a shard stores in total.
#[derive(Debug, Default)]
pub(crate) struct ShardTotals {
    scrolls: AtomicU64,
    bytes: AtomicU64,
    history_bytes: AtomicU64,
    last_write_ms: AtomicU64,
    /// The size of each tenant's scrolls, history and uploads, unless it rounds to 0.
    pub(crate) tenant_bytes: RwLock<BTreeMap<String, u64>>,
    /// Parts of dropped contents that are still to be freed.
    pub(crate) unfreed_parts: AtomicU64,
    /// Number of tenants with a `ContentsTotals::trim_budget`.
    pub(crate) open_trims: AtomicU64,
    pub(crate) expiry: ExpirySchedule,
    pub(crate) jobs: OpenJobs,
    /// The tenants and ids of the running operations. It changes a moment before their rows.
    pub(crate) operations: Mutex<BTreeSet<(String, [u8; 16])>>,
    /// Whether any tenant has moved from or to the shard. Set before its fence is written.
    pub(crate) has_fences: AtomicBool,
    /// The highest generation of any tenant. Set before the tenant's rows are written.
    pub(crate) newest_generation: AtomicU64,
}

impl ShardTotals {
    pub(crate) fn set(&self, scrolls: u64, bytes: u64, history_bytes: u64, last_write_ms: u64) {
        self.scrolls.store(scrolls, Relaxed);
        self.bytes.store(bytes, Relaxed);
        self.history_bytes.store(history_bytes, Relaxed);
        self.last_write_ms.store(last_write_ms, Relaxed);
    }

    /// Adds the difference between a tenant's totals before and after a batch.
    pub(crate) fn add_change(&self, before: &UsageRow, after: &UsageRow) {
        // Both operations wrap around, so this also handles a decrease.
        self.scrolls.fetch_add(after.scrolls.wrapping_sub(before.scrolls), Relaxed);
        self.bytes.fetch_add(after.used_bytes().wrapping_sub(before.used_bytes()), Relaxed);
        let history_bytes = after.history_bytes().wrapping_sub(before.history_bytes());
        self.history_bytes.fetch_add(history_bytes, Relaxed);
        let [was, is] = [before, after].map(|it| u64::from(it.contents.trim_budget.is_some()));
        if is != was {
            self.open_trims.fetch_add(is.wrapping_sub(was), Relaxed);
        }
        if after.contents.unfreed_parts != before.contents.unfreed_parts {
            let parts = after.contents.unfreed_parts.wrapping_sub(before.contents.unfreed_parts);
            self.unfreed_parts.fetch_add(parts, Relaxed);
        }
        self.last_write_ms.fetch_max(after.last_write_ms, Relaxed);
        if after.generation != before.generation {
            self.add_generation(after.generation);
        }
    }

    /// Updates the size of the tenant whose totals have this key.
    pub(crate) fn resize_tenant(&self, key: &[u8], before: &UsageRow, after: &UsageRow) {
        let [was, is] = [before, after].map(|it| {
            let bytes = it.used_bytes() + it.history_bytes() + it.contents.upload_bytes;
            bytes - bytes % SIZE_STEP
        });
        if is != was
            && let Ok(tenant) = keys::read_usage(key)
        {
            let mut sizes = self.tenant_bytes.write();
            if is == 0 {
                sizes.remove(tenant);
            } else {
                sizes.insert(tenant.to_owned(), is);
            }
        }
    }

    pub(crate) fn add_generation(&self, generation: u64) {
        self.newest_generation.fetch_max(generation, SeqCst);
    }

    pub(crate) fn scrolls(&self) -> u64 {
        self.scrolls.load(Relaxed)
    }

    /// Bytes as counted against quotas.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Bytes of earlier versions.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.history_bytes.load(Relaxed)
    }

    pub(crate) fn last_write_ms(&self) -> u64 {
        self.last_write_ms.load(Relaxed)
    }
}
