//! Records the changes of a command for the history, and keeps the history within its budget.

use std::ops::ControlFlow::{Break, Continue};

use ranch_proto::ids::is_tenant_id;
use ranch_proto::schema::{Cause, Command, Op, OpResult, OpStatus, op::Kind};
use ranch_proto::sizes::SCROLL_COST;
use ranch_proto::versions::Feature;

use super::{ScrollChange, ScrollExecutor, TextChange};
use crate::compat::budgets;
use crate::compat::shares::Share;
use crate::db::totals::totals_rows::{ChangeTotals, UsageRow};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::budget::{Budget, Order, TrimCost};
use crate::history::change_rows::{ChangeKind, Details, VERSION_COST};
use crate::history::clock::Expiry;
use crate::history::eviction::Victim;
use crate::history::kept_texts::KeptTexts;
use crate::history::protection::{Deletion, Protection};
use crate::history::recorder::{Change, History};
use crate::history::undo_accounts;
use crate::keys::ContentsKeys;
use crate::scrolls::batch_scrolls::OldText;
use crate::scrolls::contents::Contents;
use crate::scrolls::row_writer::NewText;
use crate::shard::EntryTime;

impl ScrollExecutor {
    /// Records a change, with the version that it replaces. The names of the scroll count
    /// `name_cost` bytes.
    pub(super) fn record(
        &mut self,
        command: &Command,
        op: &Op,
        usage: &mut UsageRow,
        change: &ScrollChange,
        name_cost: u64,
    ) -> Result<(), StateError> {
        let ScrollChange { slot, before, after, ref text } = *change;
        let revision = usage.revision;
        let totals = usage.changes.get_or_insert_with(|| ChangeTotals::starting_after(revision));
        let kind = match text {
            TextChange::Delete => ChangeKind::Delete,
            TextChange::Append(_) | TextChange::Outgrow(_) if before.is_some() => {
                ChangeKind::Append
            }
            TextChange::Adopt(_)
                if op.kind() == Kind::Append && before.is_some_and(|it| !it.is_file) =>
            {
                ChangeKind::Append
            }
            _ => ChangeKind::Write,
        };
        // A deleted scroll is charged no more than the live scroll was, so that the history has
        // room for all scrolls.
        let is_like_scroll = kind == ChangeKind::Delete;
        let overhead = name_cost + if is_like_scroll { SCROLL_COST } else { VERSION_COST };
        let is_in_rows = self.scrolls.is_in_rows(slot);
        let added = match text {
            TextChange::Append(bytes) if is_in_rows => Some(bytes),
            TextChange::Replace(bytes) | TextChange::Outgrow(bytes) => {
                self.format().needs_rows(after.length).then_some(bytes)
            }
            _ => None,
        };
        let expires_ms = before.map_or(0, |before| before.expires_ms);
        let mut change = Change {
            scroll: self.scrolls.key(slot),
            kind,
            revision: after.revision,
            stamp_ms: after.modified_ms,
            // The cast is safe, because a length is at most FILE_BYTES_MAX.
            length: after.length as u32,
            old: None,
            // The cast is safe, because names have less than 2 KiB.
            overhead: overhead as u16,
            added: added.map(|bytes| NewText {
                rows: after.rows(),
                offset: after.length - bytes.len() as u64,
                bytes: bytes.clone(),
            }),
            adopted: if let TextChange::Adopt(text) = text { text.rows.contents } else { 0 },
            cause: op.cause(),
            account: command.undo_account(),
            contents_growth: 0,
            discarded: None,
            deletion: None,
            protected: None,
            details: Details::encode(command, op, after.attributes, expires_ms),
        };
        budgets::adapt_change(self.format(), &mut change);
        if op.restored.is_some() {
            // The changes before the backup are unknown. Revisions come in any order.
            *totals = ChangeTotals::starting_after(revision.max(after.revision));
            change.discarded = before.map(|before| (before, is_in_rows));
            self.history.push(change);
            return Ok(());
        }
        if let Some(before) = before {
            // A short version must not depend on a long text, which may be too large to keep.
            let needs_copy = self.format().has(Feature::KeptPrefixes)
                && !is_in_rows
                && self.format().needs_rows(after.length);
            let old = match text {
                _ if needs_copy => self.scrolls.old_text(slot, None)?,
                TextChange::Delete | TextChange::Adopt(_) => self.scrolls.old_text(slot, None)?,
                // Nor may it depend on a text that can be thinned out.
                TextChange::Replace(_) if change.account > 0 => {
                    self.scrolls.old_text(slot, None)?
                }
                TextChange::Replace(new) => self.scrolls.old_text(slot, Some(new))?,
                _ if is_in_rows => OldText::Shared,
                _ => OldText::Beginning,
            };
            change.old = Some((before, old));
        }
        if kind == ChangeKind::Delete {
            change.deletion = Some(totals.deletions);
            totals.deletions += 1;
            let is_asked = matches!(op.cause(), Cause::Unspecified | Cause::Restore);
            change.protected = before.filter(|_| is_asked).map(|before| Deletion {
                age_ms: after.modified_ms.saturating_sub(before.created_ms),
                operation: command.range.as_ref().map_or(0, |range| range.mark),
                is_plain: op.cause() == Cause::Unspecified,
            });
        }
        totals.history_bytes += change.cost();
        if totals.history_since_ms == 0 {
            totals.history_since_ms = change.stamp_ms;
            if let Some(sizes) = &mut usage.sizes {
                sizes.history_start_ms = usage.last_write_ms;
            }
        }
        self.history.push(change);
        Ok(())
    }

    /// Drops the tenant's history, because a restore resets its totals. The history is empty unless
    /// the command was delayed until after the tenant's first writes.
    pub(super) fn drop_history_before_restore(
        &mut self,
        command: &Command,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let restores =
            command.totals.is_some() || command.ops.iter().any(|op| op.restored.is_some());
        let tenant = self.tenants.slot(&command.tenant)?;
        let usage = self.tenants.get(tenant);
        let has_protected = usage.contents.protected().count > 0;
        if restores && (has_protected || usage.change_totals().history_start < usage.revision) {
            self.trim_history(tenant, &command.tenant, Budget::NONE, None, batch)?;
        }
        Ok(())
    }

    /// Writes what is recorded of a command's changes, and drops the versions that exceed the
    /// budget of the tenant's history. `tenant` is the slot of its totals, and `used_before` is its
    /// usage before the command, in bytes.
    pub(super) fn write_changes(
        &mut self,
        command: &Command,
        tenant: usize,
        used_before: u64,
        expiry: Expiry,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if self.history.is_empty() && !self.step.is_some_and(|step| step.needs_trim) {
            return Ok(());
        }
        let (name, budget) = (&*command.tenant, self.budget(command, tenant, used_before, expiry));
        // On a full disk, the owner may be deleting an agent's flood to make room for its undo.
        let has_charges = self.tenants.get(tenant).contents.undo().bytes > 0;
        let budget =
            if command.drop_history && has_charges { budget.without_limit() } else { budget };
        let keeps_history = self.keeps_history();
        // Versions share contents, so even a version that is too large must stay for later steps.
        let keeps_all = keeps_history && budget.uses_index();
        let recording = if keeps_all { budget.without_limit() } else { budget };
        let (usage, has_account) = (self.tenants.get(tenant), command.undo_account() > 0);
        let whole_share = undo_accounts::whole_share(command, &usage);
        let write = |history: &mut History, texts: &mut KeptTexts<'_>| {
            if has_account {
                let undo = texts.contents.totals.undo.get_or_insert_default();
                let growth = (undo.growth_bytes + usage.used_bytes()).saturating_sub(used_before);
                undo.growth_bytes = growth.min(usage.used_bytes());
            }
            let deleted_bytes = history.write(texts, recording, whole_share)?;
            Ok((deleted_bytes, texts.contents.totals.undo().bytes > usage.contents.undo().bytes))
        };
        let (deleted_bytes, is_charged) = self.with_history((tenant, name), batch, write)?;
        self.entry_bytes += deleted_bytes as u64;
        // Neither a key without the right to erase nor an expiry of its scrolls evicts anything.
        let budget = if has_account || is_charged { budget.without_limit() } else { budget };
        if !keeps_history {
            self.enforce_budget(tenant, name, budget, batch)?;
        } else if self.tenants.get(tenant).contents.trim_budget.is_some() {
            self.set_trim_budget(tenant, budget.bytes_to_continue());
        }
        if let Some(step) = &mut self.step {
            let usage = self.tenants.get(tenant);
            step.needs_trim = budget.is_exceeded(&usage.change_totals(), &usage.contents);
        }
        Ok(())
    }

    /// Whether the key of a command may change nothing, because its account is full.
    pub(in crate::shard) fn is_undo_full(&mut self, command: &Command) -> Result<bool, StateError> {
        let usage = self.tenants.usage(&command.tenant)?;
        undo_accounts::is_full(&self.pending, self.group, command, &usage)
    }

    /// Marks the results of a command's deletions that cannot be undone. Before the command, the
    /// tenant had the revision `before`.
    pub(super) fn mark_final_deletions(
        &self,
        command: &Command,
        (tenant, before): (usize, u64),
        results: &mut [OpResult],
    ) -> Result<(), StateError> {
        let lost_until = self.tenants.get(tenant).history_complete_from();
        let keeps_nothing = command.history_ms == Some(0);
        if !self.format().has(Feature::ProtectedDeletions)
            || (lost_until <= before && !keeps_nothing)
        {
            return Ok(());
        }
        let keys = ContentsKeys { group: self.group, tenant: &command.tenant };
        for (op, result) in command.ops.iter().zip(results) {
            let has_deleted = op.kind() == Kind::Delete
                && result.status() == OpStatus::OpOk
                && (result.bytes > 0 || result.is_file());
            result.is_final = has_deleted
                && (keeps_nothing
                    || (result.revision <= lost_until
                        && Protection::find(&self.pending, keys, result.revision)?.is_none()));
        }
        Ok(())
    }

    /// Continues the trim of the tenant's last write. It keeps the budget of that write, because
    /// lowering a quota must delete nothing.
    pub(in crate::shard) fn continue_trim(
        &mut self,
        name: &str,
        expiry: Expiry,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let tenant = self.tenants.slot(name)?;
        let usage = self.tenants.get(tenant);
        let Some(bytes) = usage.contents.trim_budget else { return Ok(()) };
        if usage.sizes.is_some_and(|sizes| sizes.is_pinned(expiry.now_ms)) {
            self.set_trim_budget(tenant, None);
        } else if !self.keeps_history() {
            let budget = Budget::continued(bytes, usage.contents.protected().reserve, expiry)
                .in_order(self.order(&usage))
                .after_work(self.trim_work());
            self.enforce_budget(tenant, name, budget, batch)?;
        }
        Ok(())
    }

    /// Drops versions until the history is within its budget, as far as the entry may.
    fn enforce_budget(
        &mut self,
        tenant: usize,
        name: &str,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        loop {
            let share = self.evict_before_journal(tenant, name, budget, batch)?;
            let (budget, freed_before) = (budget.after_work(self.trim_work()), self.freed_parts);
            if self.should_trim(budget, &self.tenants.get(tenant)) {
                self.trim_history(tenant, name, budget, share, batch)?;
            }
            let work_before = self.trimmed.work;
            if budget.bytes() == 0 && self.tenants.get(tenant).contents.protected().count > 0 {
                // The trim has passed protected deletions.
                self.evict_before_journal(tenant, name, budget, batch)?;
            }
            if let Some(share) = share {
                self.drop_rewrites((tenant, name), budget, share, batch)?;
            }
            // Only the freeing of parts shows whether other versions share them. And once the
            // rewrites are within their share, the trim can pass what it has spared.
            if self.freed_parts == freed_before && self.trimmed.work == work_before {
                break;
            }
        }
        let (usage, budget) = (self.tenants.get(tenant), budget.after_work(self.trim_work()));
        let is_freeing = usage.contents.unfreed_parts > 0;
        if is_freeing || usage.contents.trim_budget.is_some() {
            let bytes = budget.charged_bytes(&usage.change_totals(), &usage.contents);
            let is_cut_short =
                budget.is_exceeded_by(bytes) && !budget.allows_more(TrimCost::default(), 0, bytes);
            let continued = budget.bytes_to_continue().filter(|_| is_freeing || is_cut_short);
            self.set_trim_budget(tenant, continued);
        }
        Ok(())
    }

    fn set_trim_budget(&mut self, tenant: usize, bytes: Option<u64>) {
        let mut usage = self.tenants.get(tenant);
        usage.contents.trim_budget = bytes;
        self.tenants.set(tenant, usage);
    }

    /// Whether no version may be dropped, because later steps of a job may need it.
    fn keeps_history(&self) -> bool {
        self.is_history_needed || self.step.is_some_and(|step| step.keeps_history)
    }

    /// The budget of the history after a command. Records the size of the tenant.
    fn budget(
        &mut self,
        command: &Command,
        tenant: usize,
        used_before: u64,
        expiry: Expiry,
    ) -> Budget {
        let mut usage = self.tenants.get(tenant);
        let whole_job = self.step.map(|step| (step.used_before, step.used_after));
        let (used_before, used) = whole_job.unwrap_or((used_before, usage.used_bytes()));
        let uses_parts = self.format().has(Feature::Parts) || usage.contents.is_used();
        let recorded = usage.revision.saturating_sub(usage.change_totals().feed_start());
        let budget = match &mut usage.sizes {
            Some(sizes) => {
                let expiry = expiry.keeping(command.history_ms);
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
        self.tenants.set(tenant, UsageRow { changes: Some(usage.change_totals()), ..usage });
        let undo = usage.contents.undo();
        let growth = command.quota_bytes.map_or(0, |_| undo.growth_bytes.min(used));
        let budget = budget.enlarged_by(undo.bytes + growth);
        let budget = budget.keeping_prefixes(self.format().has(Feature::KeptPrefixes));
        let order = if uses_parts { self.order(&usage) } else { Order::OldestFirst };
        budget.in_order(order).after_work(self.trim_work())
    }

    /// The order for a tenant that can have contents. A new leader may still propose entries of the
    /// previous cluster version, which must not drop protected deletions.
    fn order(&self, usage: &UsageRow) -> Order {
        if self.format().has(Feature::ProtectedDeletions) || usage.contents.protected.is_some() {
            Order::Protection
        } else if self.format().has(Feature::HistoryShares) {
            Order::Shares
        } else {
            Order::LargestFirst
        }
    }

    /// Changes the history and the contents of a tenant, given by the slot of its totals and its
    /// name. Then frees as many parts as the entry may.
    pub(in crate::shard) fn with_history<T>(
        &mut self,
        (slot, tenant): (usize, &str),
        batch: &mut ApplyBatch,
        edit: impl FnOnce(&mut History, &mut KeptTexts<'_>) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let mut usage = self.tenants.get(slot);
        let (mut totals, keys) =
            (usage.change_totals(), ContentsKeys { group: self.group, tenant });
        let contents =
            Contents { keys, totals: &mut usage.contents, rows: &mut self.pending, batch };
        let mut texts = KeptTexts { totals: &mut totals, contents };
        let result = edit(&mut self.history, &mut texts)?;
        texts.contents.free(&mut self.freed_parts)?;
        self.tenants.set(slot, UsageRow { changes: usage.changes.map(|_| totals), ..usage });
        Ok(result)
    }

    /// Ends protections and drops large versions while it is their turn, as far as the entry may.
    /// Returns the share for the trim of the journal.
    fn evict_before_journal(
        &mut self,
        tenant: usize,
        name: &str,
        budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<Option<Share>, StateError> {
        let has_index =
            |it: UsageRow| it.contents.indexed_versions + it.contents.protected().count > 0;
        while has_index(self.tenants.get(tenant))
            && self.droppable_bytes(tenant, budget).is_some_and(|it| budget.is_exceeded_by(it))
        {
            let step = self.with_history((tenant, name), batch, |history, texts| {
                match texts.victim(budget)? {
                    Victim::Protection(it) => texts.end_protection(it).map(Continue),
                    Victim::Indexed(it) => history.drop_indexed(it, texts, budget).map(Continue),
                    Victim::Oldest(share) => Ok(Break(share)),
                }
            })?;
            match step {
                Continue(work) => self.trimmed.work += work,
                Break(share) => return Ok(share),
            }
        }
        Ok(None)
    }

    /// At cluster version 7, drops small replaced versions beyond their share, if the history still
    /// exceeds its budget.
    fn drop_rewrites(
        &mut self,
        tenant: (usize, &str),
        budget: Budget,
        share: Share,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let Some(before) = self.droppable_bytes(tenant.0, budget) else { return Ok(()) };
        while self.droppable_bytes(tenant.0, budget).is_some_and(|it| budget.needs_room(it, before))
        {
            let work = self.with_history(tenant, batch, |history, texts| {
                let entry = texts.excess_rewrite(share)?;
                entry.map(|it| history.drop_indexed(it, texts, budget)).transpose()
            })?;
            let Some(work) = work else { break };
            self.trimmed.work += work;
        }
        Ok(())
    }

    /// The size of a tenant's history; `None` if the entry may drop no further version.
    fn droppable_bytes(&self, tenant: usize, budget: Budget) -> Option<u64> {
        let usage = self.tenants.get(tenant);
        let bytes = budget.charged_bytes(&usage.change_totals(), &usage.contents);
        let budget = budget.after_work(self.trim_work());
        budget.allows_more(TrimCost::default(), 0, bytes).then_some(bytes)
    }

    /// Drops the expired versions of a tenant, as many as one command may.
    pub(in crate::shard) fn expire_history(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let (name, expiry) = (command.tenant.as_str(), time.expiry.keeping(command.history_ms));
        if !is_tenant_id(name) || self.purged.iter().any(|purged| purged == name) {
            return Ok(());
        }
        let tenant = self.tenants.slot(name)?;
        let budget = Budget::unlimited(expiry).after_work(self.trim_work());
        let usage = self.tenants.get(tenant);
        let is_pinned = usage.sizes.is_some_and(|sizes| sizes.is_pinned(expiry.now_ms));
        if !is_pinned && !self.keeps_history() && self.should_trim(budget, &usage) {
            self.trim_history(tenant, name, budget, None, batch)?;
        }
        Ok(())
    }

    /// The work of the current entry's trims, if its version limits them by their work.
    fn trim_work(&self) -> Option<u64> {
        budgets::trim_work(self.format(), self.trimmed)
    }

    /// Whether versions must be dropped, and the current entry may do it. Otherwise a later entry
    /// drops them.
    fn should_trim(&self, budget: Budget, usage: &UsageRow) -> bool {
        let (totals, contents) = (&usage.change_totals(), &usage.contents);
        let has_room = || match self.trim_work() {
            Some(_) => {
                budget.allows_more(TrimCost::default(), 0, budget.charged_bytes(totals, contents))
            }
            None => budgets::may_begin_trim(self.format(), self.trimmed),
        };
        budget.is_exceeded(totals, contents) && has_room()
    }

    /// Ends the protections whose retention has ended, as far as the entry may. Returns the budget
    /// after this work.
    fn expire_protections(
        &mut self,
        tenant: (usize, &str),
        mut budget: Budget,
        batch: &mut ApplyBatch,
    ) -> Result<Budget, StateError> {
        while self.tenants.get(tenant.0).contents.protected().count > 0
            && budget.allows_more(TrimCost::default(), 0, 0)
        {
            let work = self.with_history(tenant, batch, |_, texts| {
                let expired = texts.oldest_protection(|time_ms| budget.has_expired(time_ms))?;
                expired.map(|it| texts.end_protection(it)).transpose()
            })?;
            let Some(work) = work else { break };
            self.trimmed.work += work;
            budget = budget.after_more_work(work);
        }
        Ok(budget)
    }

    /// Drops old versions of a tenant, given by the slot of its totals and its name.
    fn trim_history(
        &mut self,
        tenant: usize,
        name: &str,
        budget: Budget,
        share: Option<Share>,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let UsageRow { changes: Some(_), revision, .. } = self.tenants.get(tenant) else {
            return Ok(());
        };
        let budget = self.expire_protections((tenant, name), budget, batch)?;
        let (cost, last_ms) = self.with_history((tenant, name), batch, |history, texts| {
            history.trim(revision, texts, budget, share)
        })?;
        self.trimmed.written_bytes += cost.written_bytes;
        self.trimmed.work += cost.work;
        let mut usage = self.tenants.get(tenant);
        if let (Some(sizes), Some(last_ms)) = (&mut usage.sizes, last_ms) {
            sizes.history_start_ms = last_ms;
        }
        self.tenants.set(tenant, usage);
        Ok(())
    }
}
