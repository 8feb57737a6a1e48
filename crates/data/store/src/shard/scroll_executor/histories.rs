//! The histories of a shard's tenants, and the contents that versions, scrolls and uploads share.

use std::sync::Arc;

use ranch_proto::ids::GroupId;

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::history::kept_texts::KeptTexts;
use crate::history::protection::Protection;
use crate::history::recorder::History;
use crate::keys::ContentsKeys;
use crate::scrolls::contents::Contents;
use crate::shard::tenant_totals::TenantTotals;

/// The histories and contents as the current batch has left them.
pub(super) struct Histories {
    group: GroupId,
    pub(super) history: History,
    /// The rows of parts, contents and kept reads, and the markers of dropped texts.
    pub(super) rows: PendingRows,
    /// Parts that the current entry has freed.
    freed_parts: u64,
}

impl Histories {
    pub(super) fn new(store: &Arc<StateStore>, group: GroupId) -> Self {
        let (history, rows) = (History::new(store, group), PendingRows::new(store));
        Self { group, history, rows, freed_parts: 0 }
    }

    pub(super) fn begin_entry(&mut self) {
        self.freed_parts = 0;
    }

    pub(super) fn of<'a>(
        &'a mut self,
        tenant: &'a str,
        tenants: &'a mut TenantTotals,
        batch: &'a mut ApplyBatch,
    ) -> Result<TenantHistory<'a>, StateError> {
        let (keys, slot) = (ContentsKeys { group: self.group, tenant }, tenants.slot(tenant)?);
        Ok(TenantHistory { shard: self, keys, tenants, slot, batch })
    }
}

impl Component for Histories {
    fn forget_tenant(&mut self, tenant: &str) {
        self.history.forget_tenant(tenant);
        self.rows.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.rows.clear();
        self.history.finish_batch(batch)
    }
}

/// Changes the history and the contents of one tenant, together with its totals.
pub(in crate::shard) struct TenantHistory<'a> {
    shard: &'a mut Histories,
    keys: ContentsKeys<'a>,
    tenants: &'a mut TenantTotals,
    /// Slot of the tenant's totals.
    slot: usize,
    batch: &'a mut ApplyBatch,
}

impl TenantHistory<'_> {
    pub(super) fn usage(&self) -> UsageRow {
        self.tenants.get(self.slot)
    }

    pub(super) fn update_usage(&mut self, edit: impl FnOnce(&mut UsageRow)) {
        let mut usage = self.usage();
        edit(&mut usage);
        self.tenants.set(self.slot, usage);
    }

    /// Whether the current command has made changes that are not recorded yet.
    pub(super) fn has_changes(&self) -> bool {
        !self.shard.history.is_empty()
    }

    /// Parts that the current entry has freed.
    pub(super) fn freed_parts(&self) -> u64 {
        self.shard.freed_parts
    }

    /// Whether the deletion with this revision is protected.
    pub(super) fn is_protected(&self, revision: u64) -> Result<bool, StateError> {
        Ok(Protection::find(&self.shard.rows, self.keys, revision)?.is_some())
    }

    /// Changes the history and the contents, and then frees as many parts as the entry may.
    pub(in crate::shard) fn edit<T>(
        &mut self,
        edit: impl FnOnce(&mut History, &mut KeptTexts<'_>) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let mut usage = self.usage();
        let (mut totals, keys) = (usage.change_totals(), self.keys);
        let Histories { history, rows, freed_parts, .. } = self.shard;
        let contents = Contents { keys, totals: &mut usage.contents, rows, batch: self.batch };
        let mut texts = KeptTexts { totals: &mut totals, contents };
        let result = edit(history, &mut texts)?;
        texts.contents.free(freed_parts)?;
        self.tenants.set(self.slot, UsageRow { changes: usage.changes.map(|_| totals), ..usage });
        Ok(result)
    }

    /// As [`TenantHistory::edit`], for the contents alone.
    pub(in crate::shard) fn edit_contents<T>(
        &mut self,
        edit: impl FnOnce(&mut Contents<'_>) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        self.edit(|_, texts| edit(&mut texts.contents))
    }
}
