//! Records the changes of a command in the history, and decides what the history may keep.

use ranch_proto::schema::{OpResult, OpStatus, op::Kind};
use ranch_proto::{Command, CommandKind};

use super::StepContext;
use super::histories::TenantHistory;
use super::trimmer::Trimmer;
use crate::compat::budgets;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::format::Format;
use crate::history::budget::{Budget, Order};
use crate::history::clock::Expiry;
use crate::history::undo_accounts;

/// Sets the budgets of histories. Its [`Trimmer`] enforces them.
#[derive(Default)]
pub(in crate::shard) struct Retention {
    format: Format,
    trimmer: Trimmer,
    /// Whether an open job of the current command's tenant reads earlier versions.
    pub(in crate::shard) is_history_needed: bool,
}

impl Retention {
    pub(super) fn begin_entry(&mut self, format: Format) {
        (self.format, self.trimmer) = (format, Trimmer::new(format));
    }

    /// Writes the changes of a committed command, and drops the versions that exceed the history's
    /// budget. `used_before` is the tenant's usage before the command, in bytes. Returns the bytes
    /// that count towards the entry's load.
    pub(super) fn record(
        &mut self,
        history: &mut TenantHistory<'_>,
        command: &Command,
        used_before: u64,
        step: Option<&mut StepContext>,
        expiry: Expiry,
    ) -> Result<u64, StateError> {
        if !history.has_changes() && !step.as_ref().is_some_and(|step| step.needs_trim) {
            return Ok(0);
        }
        let sizes = match &step {
            Some(step) => (step.used_before, step.used_after),
            None => (used_before, history.usage().used_bytes()),
        };
        let budget = self.budget(history, command, sizes, expiry);
        let (usage, has_account) = (history.usage(), command.undo_account() > 0);
        // On a full disk, the owner may be deleting an agent's flood to make room for its undo.
        let has_charges = usage.contents.undo().bytes > 0;
        let budget = if command.policy.drop_history && has_charges {
            budget.without_limit()
        } else {
            budget
        };
        let keeps_history =
            self.is_history_needed || step.as_ref().is_some_and(|step| step.keeps_history);
        // Versions share contents, so even a version that is too large must stay for later steps.
        let keeps_all = keeps_history && budget.uses_index();
        let recording = if keeps_all { budget.without_limit() } else { budget };
        let whole_share = undo_accounts::whole_share(command, &usage);
        let (deleted_bytes, is_charged) = history.edit(|history, texts| {
            if has_account {
                let undo = texts.contents.totals.undo.get_or_insert_default();
                let growth = (undo.growth_bytes + usage.used_bytes()).saturating_sub(used_before);
                undo.growth_bytes = growth.min(usage.used_bytes());
            }
            let deleted_bytes = history.write(texts, recording, whole_share)?;
            Ok((deleted_bytes, texts.contents.totals.undo().bytes > usage.contents.undo().bytes))
        })?;
        // Neither a key without the right to erase nor an expiry of its scrolls evicts anything.
        // Nor do versions that are about to be erased.
        let is_discarded = command.ops().first().is_some_and(|op| op.discards_text);
        let budget =
            if has_account || is_charged || is_discarded { budget.without_limit() } else { budget };
        if !keeps_history {
            self.trimmer.enforce(history, budget)?;
        } else if history.usage().contents.trim_budget.is_some() {
            history.update_usage(|usage| usage.contents.trim_budget = budget.bytes_to_continue());
        }
        if let Some(step) = step {
            let usage = history.usage();
            step.needs_trim = budget.is_exceeded(&usage.change_totals(), &usage.contents);
        }
        Ok(deleted_bytes as u64)
    }

    /// Marks the results of a command's deletions that cannot be undone. Before the command, the
    /// tenant had the revision `before`.
    pub(super) fn mark_final_deletions(
        &self,
        history: &TenantHistory<'_>,
        command: &Command,
        before: u64,
        results: &mut [OpResult],
    ) -> Result<(), StateError> {
        let lost_until = history.usage().history_complete_from();
        let keeps_nothing = command.policy.history_ms == Some(0);
        if !self.format.protects_deletions() || (lost_until <= before && !keeps_nothing) {
            return Ok(());
        }
        for (op, result) in command.ops().iter().zip(results) {
            let has_deleted = op.kind() == Kind::Delete
                && result.status() == OpStatus::OpOk
                && (result.bytes > 0 || result.is_file());
            result.is_final = has_deleted
                && (keeps_nothing
                    || (result.revision <= lost_until
                        && !history.is_protected(result.revision)?));
        }
        Ok(())
    }

    /// Drops the tenant's history, because a restore resets its totals. The history is empty unless
    /// the command was delayed until after the tenant's first writes.
    pub(super) fn drop_before_restore(
        &mut self,
        history: &mut TenantHistory<'_>,
        command: &Command,
    ) -> Result<(), StateError> {
        let CommandKind::Ops(list) = &command.kind else { return Ok(()) };
        let restores = list.totals.is_some() || list.ops.iter().any(|op| op.restored.is_some());
        let usage = history.usage();
        let has_protected = usage.contents.protected().count > 0;
        if restores && (has_protected || usage.change_totals().history_start < usage.revision) {
            self.trimmer.trim_journal(history, Budget::NONE, None)?;
        }
        Ok(())
    }

    /// Continues the trim of the tenant's last write. It keeps the budget of that write, because
    /// lowering a quota must delete nothing.
    pub(super) fn continue_trim(
        &mut self,
        history: &mut TenantHistory<'_>,
        expiry: Expiry,
    ) -> Result<(), StateError> {
        let usage = history.usage();
        let Some(bytes) = usage.contents.trim_budget else { return Ok(()) };
        if usage.sizes.is_some_and(|sizes| sizes.is_pinned(expiry.now_ms)) {
            history.update_usage(|usage| usage.contents.trim_budget = None);
        } else if !self.is_history_needed {
            let budget = Budget::continued(bytes, usage.contents.protected().reserve, expiry)
                .in_order(self.format.eviction_order(&usage))
                .after_work(self.trimmer.work());
            self.trimmer.enforce(history, budget)?;
        }
        Ok(())
    }

    /// Drops expired versions, as many as the entry may.
    pub(super) fn expire(
        &mut self,
        history: &mut TenantHistory<'_>,
        expiry: Expiry,
    ) -> Result<(), StateError> {
        let budget = Budget::unlimited(expiry).after_work(self.trimmer.work());
        let usage = history.usage();
        let is_pinned = usage.sizes.is_some_and(|sizes| sizes.is_pinned(expiry.now_ms));
        if !is_pinned && !self.is_history_needed && self.trimmer.should_trim(budget, &usage) {
            self.trimmer.trim_journal(history, budget, None)?;
        }
        Ok(())
    }

    /// The budget after a command or a job, given the tenant's usage before and after it. Records
    /// the size of the tenant.
    fn budget(
        &self,
        history: &mut TenantHistory<'_>,
        command: &Command,
        (used_before, used): (u64, u64),
        expiry: Expiry,
    ) -> Budget {
        let mut usage = history.usage();
        let uses_parts = self.format.has_parts() || usage.contents.is_used();
        let recorded = usage.revision.saturating_sub(usage.change_totals().feed_start());
        let budget = match &mut usage.sizes {
            Some(sizes) => {
                let expiry = expiry.keeping(command.policy.history_ms);
                let peak =
                    sizes.record_peak(used.max(used_before), expiry.now_ms, expiry.history_ms);
                if sizes.is_pinned(expiry.now_ms) {
                    Budget::pinned(command, peak, expiry)
                } else {
                    Budget::new(
                        command,
                        (used, peak),
                        if uses_parts { recorded } else { 0 },
                        expiry,
                    )
                }
            }
            None => budgets::of_version_3(command, used, expiry),
        };
        history.update_usage(|it| *it = UsageRow { changes: Some(usage.change_totals()), ..usage });
        let undo = usage.contents.undo();
        let growth = command.policy.quota_bytes.map_or(0, |_| undo.growth_bytes.min(used));
        let budget = budget.enlarged_by(undo.bytes + growth);
        let budget = budget.keeping_prefixes(self.format.keeps_prefixes());
        let order =
            if uses_parts { self.format.eviction_order(&usage) } else { Order::OldestFirst };
        budget.in_order(order).after_work(self.trimmer.work())
    }
}
