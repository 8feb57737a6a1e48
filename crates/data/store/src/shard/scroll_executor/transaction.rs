//! The changes of one command, which take effect together or are reverted.
//!
//! Every change of a scroll goes through [`Transaction::apply`], with the scroll before and after
//! the change. Rows derived from changes belong in that function. They must not depend on where
//! batches end, and [`Transaction::roll_back`] must be able to revert them; see [`crate::history`].

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::schema::{Op, Restored};
use ranch_proto::sizes::scroll_cost;

use super::generation_of;
use super::histories::Histories;
use super::scroll_change::{ScrollChange, TextChange};
use super::scroll_loader::{PathSlots, ScrollLoader};
use crate::compat::{rules, shared_paths};
use crate::db::totals::totals_rows::{PhextRow, UsageRow};
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::history::recorder::History;
use crate::scrolls::batch_scrolls::{BatchScrolls, ScrollMeta, Undo};
use crate::shard::tenant_clocks::TenantClocks;
use crate::shard::tenant_totals::TenantTotals;
use crate::value::FileAttributes;

/// Reads and changes the scrolls of a command's tenant. It must end with a commit or a rollback.
pub(super) struct Transaction<'a> {
    command: &'a Command,
    /// The mark of the bulk operation that makes the changes; 0 if there is none.
    mark: u64,
    stamp_ms: u64,
    loader: &'a mut ScrollLoader,
    tenants: &'a mut TenantTotals,
    clocks: &'a mut TenantClocks,
    history: &'a mut History,
    rows: &'a PendingRows,
    /// Slot of the tenant's totals.
    tenant: usize,
    /// The tenant's totals with the changes so far. The commit stores them.
    usage: UsageRow,
    /// The changes so far, if they may be reverted.
    undo: Option<Vec<UndoStep>>,
}

/// Reverts one change and its effect on the totals of the phext.
struct UndoStep {
    scroll: Undo,
    /// Slot and previous value of these totals, if they have changed.
    phext: Option<(usize, PhextRow)>,
}

impl<'a> Transaction<'a> {
    pub(super) fn begin(
        command: &'a Command,
        stamp_ms: u64,
        is_revertible: bool,
        loader: &'a mut ScrollLoader,
        tenants: &'a mut TenantTotals,
        clocks: &'a mut TenantClocks,
        Histories { history, rows, .. }: &'a mut Histories,
    ) -> Result<Self, StateError> {
        let tenant = tenants.slot(&command.tenant)?;
        let usage = tenants.get(tenant);
        let undo = is_revertible.then(|| Vec::with_capacity(command.ops().len()));
        Ok(Self {
            command,
            mark: 0,
            stamp_ms,
            loader,
            tenants,
            clocks,
            history,
            rows,
            tenant,
            usage,
            undo,
        })
    }

    /// Records the changes as part of the bulk operation with this mark.
    pub(super) fn within_operation(self, mark: u64) -> Self {
        Self { mark, ..self }
    }

    /// Stores the tenant's totals. The history holds the changes until they are recorded.
    pub(super) fn commit(self) {
        self.tenants.set(self.tenant, self.usage);
    }

    /// Reverts all changes.
    pub(super) fn roll_back(&mut self) {
        for step in self.undo.take().into_iter().flatten().rev() {
            self.loader.scrolls.undo(step.scroll);
            if let Some((phext, before)) = step.phext {
                self.tenants.set_phext(phext, before);
            }
        }
        self.usage = self.tenants.get(self.tenant);
        self.history.roll_back();
    }

    pub(super) fn command(&self) -> &'a Command {
        self.command
    }

    pub(super) fn scrolls(&self) -> &BatchScrolls {
        &self.loader.scrolls
    }

    pub(super) fn usage(&self) -> &UsageRow {
        &self.usage
    }

    /// The time on the tenant's clock.
    pub(super) fn now_ms(&mut self) -> Result<u64, StateError> {
        self.clocks.now_ms(&self.command.tenant)
    }

    /// The time until a scroll expires; 0 if it has no deadline.
    pub(super) fn ttl_ms(&mut self, slot: usize) -> Result<u64, StateError> {
        let expires_ms = self.scrolls().meta(slot).map_or(0, |scroll| scroll.expires_ms);
        self.clocks.ttl_ms(&self.command.tenant, expires_ms)
    }

    pub(super) fn locate(&mut self, op: &Op, with_text: bool) -> Result<PathSlots, StateError> {
        self.loader.locate(&self.command.tenant, &self.usage, op, with_text)
    }

    pub(super) fn read(&mut self, slot: usize) -> Result<Option<Bytes>, StateError> {
        self.loader.read(self.rows, slot)
    }

    pub(super) fn line_break(&mut self, op: &Op, slot: usize) -> Result<&'static [u8], StateError> {
        self.loader.line_break(self.rows, op, slot)
    }

    /// Changes a scroll as `op` asks, and returns its new revision.
    pub(super) fn change(
        &mut self,

        op: &Op,
        slot: usize,
        length: u64,
        text: TextChange,
    ) -> Result<u64, StateError> {
        let before = self.scrolls().meta(slot);
        let Restored { revision, created_ms, modified_ms } =
            op.restored.unwrap_or_else(|| Restored {
                revision: self.usage.next_revision(),
                created_ms: before.map_or(self.stamp_ms, |scroll| scroll.created_ms),
                modified_ms: self.stamp_ms,
            });
        let expires_ms = self.clocks.deadline(&self.command.tenant, op, before)?;
        let attributes = match text {
            TextChange::Delete => FileAttributes::default(),
            _ => before.map_or_default(|it| it.attributes).updated(op.attributes),
        };
        let after = ScrollMeta {
            revision,
            created_ms,
            modified_ms,
            length,
            since: 0,
            appended: 0,
            contents: 0,
            expires_ms,
            is_file: op.is_file(),
            attributes,
        };
        self.apply(op, ScrollChange { slot, before, after, text })?;
        Ok(after.revision)
    }

    /// Deletes the scroll that the path of `op` leads to, and returns the revision of the deletion.
    pub(super) fn delete(&mut self, op: &Op, located: &PathSlots) -> Result<u64, StateError> {
        let tenant = self.command.tenant.as_str();
        if located.shared.is_none()
            && let Some(shared) =
                shared_paths::find_shared(self.loader, tenant, &self.usage, op, true)?
        {
            self.detach_shared(op, shared)?;
        }
        self.change(op, located.visible(), 0, TextChange::Delete)
    }

    /// Detaches a shared scroll from all paths except its owner, by giving it a new revision. Only
    /// scrolls with old revisions count as shared.
    fn detach_shared(&mut self, op: &Op, slot: usize) -> Result<(), StateError> {
        let before = self.scrolls().meta(slot).ok_or(StateError::IncompleteScroll)?;
        let text = if self.scrolls().is_in_rows(slot) {
            TextChange::Keep
        } else {
            TextChange::Replace(self.loader.scrolls.text(self.rows, slot)?.unwrap_or_default())
        };
        let revision = self.usage.revision + 1;
        let change = ScrollChange {
            slot,
            before: Some(before),
            after: ScrollMeta { revision, ..before },
            text,
        };
        let op = Op { media_type: self.scrolls().scroll_type(slot).to_wire(), ..op.clone() };
        self.apply(&op, change)
    }

    /// Gives a scroll the deadline that `op` asks for. Its revision stays, so it remains a fencing
    /// token.
    pub(super) fn touch(
        &mut self,
        op: &Op,
        slot: usize,
        before: ScrollMeta,
    ) -> Result<(), StateError> {
        let (command, revision) = (self.command, self.usage.revision);
        let expires_ms = self.clocks.deadline(&command.tenant, op, Some(before))?;
        if expires_ms == before.expires_ms {
            return Ok(());
        }
        self.clocks.record(&command.tenant, expires_ms)?;
        let shortens = expires_ms > 0 && !(1..expires_ms).contains(&before.expires_ms);
        if shortens && self.scrolls().format.undoes_expiries() {
            self.clocks.add_touch(command, revision)?;
        }
        if shortens && command.undo_account() > 0 {
            self.usage.contents.undo.get_or_insert_default().add_touch(command, revision);
        }
        let after = ScrollMeta { expires_ms, ..before };
        let scroll = self.loader.scrolls.append(slot, after, &Bytes::new());
        if let Some(undo) = &mut self.undo {
            undo.push(UndoStep { scroll, phext: None });
        }
        Ok(())
    }

    /// Applies a change of a scroll, and counts it in the totals of its phext and tenant.
    fn apply(&mut self, op: &Op, mut change: ScrollChange) -> Result<(), StateError> {
        let (command, scrolls, usage) = (self.command, &mut self.loader.scrolls, &mut self.usage);
        change.place(op, scrolls, &mut usage.contents);
        let ScrollChange { slot, before, after, .. } = change;
        let (existed, exists) = (before.is_some(), !matches!(change.text, TextChange::Delete));
        let old_cost = before.map_or(0, |scroll| scroll_cost(scroll.length));
        let new_cost = if exists { scroll_cost(after.length) } else { 0 };
        if exists && after.expires_ms != before.map_or(0, |scroll| scroll.expires_ms) {
            self.clocks.record(&command.tenant, after.expires_ms)?;
        }

        let (phext, phext_before) = self.tenants.phext(&command.tenant, &op.phext)?;
        let mut totals = phext_before;
        totals.storage_bytes = totals.storage_bytes - old_cost + new_cost;
        totals.scrolls = recount(totals.scrolls, existed, exists);
        if scrolls.format.records_phext_changes() {
            totals.revision = totals.revision.max(after.revision);
            totals.modified_ms = totals.modified_ms.max(after.modified_ms);
        }
        self.tenants.set_phext(phext, totals);

        rules::upgrade_totals(scrolls.format, op, usage);
        let names = scrolls.name_cost(slot);
        if let Some(sizes) = &mut usage.sizes {
            let names_after = sizes.names_after;
            let counted = |scroll: Option<ScrollMeta>| {
                scroll.filter(|scroll| scroll.revision > names_after).map_or(0, |_| names)
            };
            sizes.name_bytes =
                sizes.name_bytes - counted(before) + counted(exists.then_some(after));
        }
        if scrolls.format.records_changes() {
            self.history.push(change.record(command, self.mark, op, scrolls, usage, names)?);
        }
        usage.storage_bytes = usage.storage_bytes - old_cost + new_cost;
        usage.scrolls = recount(usage.scrolls, existed, exists);
        usage.phexts = recount(usage.phexts, phext_before.scrolls > 0, totals.scrolls > 0);
        usage.revision = usage.revision.max(after.revision);
        usage.generation = usage.generation.max(generation_of(command));
        usage.last_write_ms = usage.last_write_ms.max(after.modified_ms);

        let mut scroll = match change.text {
            TextChange::Delete => scrolls.remove(slot),
            TextChange::Replace(text) | TextChange::Outgrow(text) => {
                scrolls.replace(slot, after, text)
            }
            TextChange::Adopt(text) => scrolls.adopt(slot, after, text),
            TextChange::Keep => scrolls.append(slot, after, &Bytes::new()),
            TextChange::Append(addition) => scrolls.append(slot, after, &addition),
        };
        if after.is_file {
            scrolls.set_media_type(&mut scroll, &op.media_type);
        }
        if let Some(undo) = &mut self.undo {
            undo.push(UndoStep { scroll, phext: Some((phext, phext_before)) });
        }
        Ok(())
    }
}

/// Updates a count, given whether the counted item existed before and exists now.
fn recount(count: u64, existed: bool, exists: bool) -> u64 {
    count + u64::from(exists) - u64::from(existed)
}
