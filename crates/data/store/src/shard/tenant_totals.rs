//! The totals of a shard's tenants, and the changes of them that no operation on a scroll causes.

use std::sync::Arc;

use ranch_proto::ids::GroupId;

use crate::db::store::StateStore;
use crate::db::totals::totals_rows::{SizeTotals, UsageRow};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_waiters::Waiters;
use crate::history::clock::Expiry;
use crate::keys;
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::totals_table::TotalsTable;

/// Minimum number of revisions that a recovery skips: more than lost entries can have used.
const REVISIONS_SKIPPED_MIN: u64 = 10_000_000_000;

/// The totals as the current batch has left them.
pub(crate) struct TenantTotals {
    store: Arc<StateStore>,
    group: GroupId,
    rows: TotalsTable<UsageRow>,
    /// Buffer for the key of the last row that was looked up.
    key: Vec<u8>,
}

impl TenantTotals {
    pub(super) fn new(store: &Arc<StateStore>, group: GroupId) -> Self {
        Self { store: Arc::clone(store), group, rows: TotalsTable::default(), key: Vec::new() }
    }

    /// The slot of a tenant's totals, which is valid until the end of the batch.
    pub(super) fn slot(&mut self, tenant: &str) -> Result<usize, StateError> {
        keys::usage_into(&mut self.key, self.group, tenant);
        self.rows.find(&self.store, &self.key)
    }

    pub(super) fn get(&self, slot: usize) -> UsageRow {
        self.rows.get(slot)
    }

    #[expect(clippy::large_types_passed_by_value, reason = "the table keeps the row")]
    pub(super) fn set(&mut self, slot: usize, usage: UsageRow) {
        self.rows.set(slot, usage);
    }

    pub(crate) fn usage(&mut self, tenant: &str) -> Result<UsageRow, StateError> {
        let slot = self.slot(tenant)?;
        Ok(self.get(slot))
    }

    /// Changes a tenant's totals, and returns the result of `edit`.
    pub(super) fn update<T>(
        &mut self,
        tenant: &str,
        edit: impl FnOnce(&mut UsageRow) -> T,
    ) -> Result<T, StateError> {
        let slot = self.slot(tenant)?;
        let mut usage = self.get(slot);
        let result = edit(&mut usage);
        self.set(slot, usage);
        Ok(result)
    }

    /// Keeps the tenant's history for a restore that takes several steps.
    pub(crate) fn pin_history(&mut self, tenant: &str, expiry: Expiry) -> Result<(), StateError> {
        self.update(tenant, |usage| sizes(usage).pin(expiry.now_ms))
    }

    /// Sets the number of copies that the tenant has begun.
    pub(crate) fn count_copies(&mut self, tenant: &str, copies: u64) -> Result<(), StateError> {
        if copies == 0 {
            return Ok(());
        }
        self.update(tenant, |usage| sizes(usage).copies = copies)
    }

    /// Lets the paths of padded scrolls find all such scrolls that the tenant has now.
    pub(super) fn share_padded_scrolls(&mut self, tenant: &str) -> Result<(), StateError> {
        self.update(tenant, |usage| {
            let revision = usage.revision;
            sizes(usage).padded_until = Some(revision);
        })
    }

    /// Raises the tenant's revision to the time in microseconds, or further. The time also exceeds
    /// the revisions of a tenant of which no row has survived, and fits into a JavaScript number.
    ///
    /// The history stays, but the change feed begins again, so that watchers list all scrolls.
    pub(super) fn skip_revisions(
        &mut self,
        tenant: &str,
        generation: u64,
        stamp_ms: u64,
    ) -> Result<(), StateError> {
        self.update(tenant, |usage| {
            let beyond_lost = usage.next_revision().saturating_add(REVISIONS_SKIPPED_MIN);
            usage.revision = beyond_lost.max(stamp_ms.saturating_mul(1_000));
            usage.generation = usage.generation.max(generation);
            if let Some(changes) = &mut usage.changes {
                changes.since = usage.revision;
            }
        })
    }

    /// Adds the changed rows to the batch, and their changes to the totals of the shard.
    pub(super) fn finish_batch(&mut self, shard: &ShardTotals, batch: &mut ApplyBatch) {
        self.rows.finish_batch(batch, |key, before, now| {
            shard.add_change(before, now);
            shard.resize_tenant(key, before, now);
        });
    }

    /// Wakes the requests that wait for a tenant that the written batch has changed.
    pub(super) fn publish(&mut self, waiters: &Waiters) {
        if waiters.has_any() {
            for key in self.rows.changed_keys() {
                if let Ok(tenant) = keys::read_usage(key) {
                    waiters.wake(tenant);
                }
            }
        }
        self.rows.end_batch();
    }
}

/// The totals of cluster version 4. A row stores them only together with the change totals.
fn sizes(usage: &mut UsageRow) -> &mut SizeTotals {
    usage.changes = Some(usage.change_totals());
    usage.sizes.get_or_insert(SizeTotals::starting_after(usage.revision))
}
