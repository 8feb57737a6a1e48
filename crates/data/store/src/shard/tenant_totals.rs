//! The totals of a shard's tenants and their phexts, and the generations of the tenants.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::RestoredTotals;

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::{ChangeTotals, PhextRow, SizeTotals, UsageRow};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::history::change_waiters::Waiters;
use crate::history::clock::Expiry;
use crate::keys::{self, Kind};
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::totals_table::TotalsTable;

/// Minimum number of revisions that a recovery skips: more than lost entries can have used.
const REVISIONS_SKIPPED_MIN: u64 = 10_000_000_000;

/// The totals as the current batch has left them.
pub(crate) struct TenantTotals {
    store: Arc<StateStore>,
    group: GroupId,
    rows: TotalsTable<UsageRow>,
    phexts: TotalsTable<PhextRow>,
    shard: Arc<ShardTotals>,
    /// Tenants that the current batch purges. The database still has their rows.
    purged: Vec<String>,
    /// Buffer for the key of the last row that was looked up.
    key: Vec<u8>,
}

impl TenantTotals {
    pub(super) fn new(store: &Arc<StateStore>, group: GroupId, shard: &Arc<ShardTotals>) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            rows: TotalsTable::default(),
            phexts: TotalsTable::default(),
            shard: Arc::clone(shard),
            purged: Vec::new(),
            key: Vec::new(),
        }
    }

    pub(super) fn shard_totals(&self) -> &ShardTotals {
        &self.shard
    }

    /// Sets the totals of the shard from the stored rows.
    pub(super) fn sum_up(&self) -> Result<(), StateError> {
        let (mut scrolls, mut bytes, mut history_bytes, mut last_write_ms) = (0, 0, 0, 0);
        let (mut unfreed_parts, mut open_trims) = (0, 0);
        self.shard.tenant_bytes.write().clear();
        self.store.for_each(keys::kind_bounds(self.group, Kind::Usage), |key, row| {
            let usage = UsageRow::decode(row)?;
            self.shard.resize_tenant(key, &UsageRow::default(), &usage);
            scrolls += usage.scrolls;
            bytes += usage.used_bytes();
            history_bytes += usage.history_bytes();
            unfreed_parts += usage.contents.unfreed_parts;
            open_trims += u64::from(usage.contents.trim_budget.is_some());
            last_write_ms = last_write_ms.max(usage.last_write_ms);
            self.shard.add_generation(usage.generation);
            Ok(true)
        })?;
        self.shard.set(scrolls, bytes, history_bytes, last_write_ms);
        self.shard.unfreed_parts.store(unfreed_parts, Relaxed);
        self.shard.open_trims.store(open_trims, Relaxed);
        Ok(())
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

    /// The slot and the totals of a phext. The slot is valid until the end of the batch.
    pub(super) fn phext(
        &mut self,
        tenant: &str,
        phext: &str,
    ) -> Result<(usize, PhextRow), StateError> {
        keys::phext_into(&mut self.key, self.group, tenant, phext);
        let slot = self.phexts.find(&self.store, &self.key)?;
        Ok((slot, self.phexts.get(slot)))
    }

    pub(super) fn set_phext(&mut self, slot: usize, totals: PhextRow) {
        self.phexts.set(slot, totals);
    }

    /// Whether commands for this generation of a tenant are accepted: neither it nor a later one
    /// has been purged.
    pub(super) fn is_current(&mut self, tenant: &str, generation: u64) -> Result<bool, StateError> {
        // The old rows are visible until the batch is written, so even commands of the next
        // generation are refused until then.
        Ok(!self.is_purged(tenant) && generation >= self.usage(tenant)?.generation)
    }

    /// Whether the current batch purges a tenant.
    pub(super) fn is_purged(&self, tenant: &str) -> bool {
        self.purged.iter().any(|purged| purged == tenant)
    }

    /// Ends a generation of a tenant, so that its later commands are refused. Returns the totals it
    /// had, or `None` if a later generation has begun. The caller deletes the rows.
    pub(super) fn end_generation(
        &mut self,
        tenant: &str,
        generation: u64,
        format: Format,
    ) -> Result<Option<UsageRow>, StateError> {
        let slot = self.slot(tenant)?;
        let usage = self.get(slot);
        if usage.generation > generation {
            return Ok(None);
        }
        let generation = generation.saturating_add(1);
        let changes = usage.changes_of_successor().filter(|_| format.records_changes());
        self.set(slot, UsageRow { generation, changes, ..UsageRow::default() });
        self.purged.push(tenant.to_owned());
        Ok(Some(usage))
    }

    /// Replaces the totals of a tenant whose other rows are changed directly in the batch, and
    /// returns the previous ones.
    pub(super) fn replace(
        &mut self,
        tenant: &str,
        usage: &UsageRow,
    ) -> Result<UsageRow, StateError> {
        self.phexts.evict_range(&keys::tenant_bounds(Kind::Phext, self.group, tenant));
        self.update(tenant, |totals| std::mem::replace(totals, *usage))
    }

    /// Restores the totals that do not follow from a tenant's scrolls. The last revision may belong
    /// to a scroll deleted before the backup.
    pub(super) fn restore(
        &mut self,
        tenant: &str,
        totals: RestoredTotals,
        generation: u64,
        format: Format,
    ) -> Result<(), StateError> {
        self.update(tenant, |usage| {
            usage.revision = usage.revision.max(totals.revision);
            usage.last_write_ms = usage.last_write_ms.max(totals.last_write_ms);
            usage.generation = usage.generation.max(generation);
            if format.records_changes() {
                usage.changes = Some(ChangeTotals::starting_after(usage.revision));
            }
        })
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
        self.phexts.end_batch();
    }
}

impl Component for TenantTotals {
    /// The tenant's own row is kept: it records which generation has ended.
    fn forget_tenant(&mut self, tenant: &str) {
        self.phexts.forget_range(&keys::tenant_bounds(Kind::Phext, self.group, tenant));
    }

    /// Also adds the changes to the totals of the shard.
    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.purged.clear();
        self.phexts.finish_batch(batch, |_, _, _| ());
        self.rows.finish_batch(batch, |key, before, now| {
            self.shard.add_change(before, now);
            self.shard.resize_tenant(key, before, now);
        });
        Ok(())
    }
}

/// The totals of cluster version 4. A row stores them only together with the change totals.
fn sizes(usage: &mut UsageRow) -> &mut SizeTotals {
    usage.changes = Some(usage.change_totals());
    usage.sizes.get_or_insert(SizeTotals::starting_after(usage.revision))
}
