//! Drops earlier versions until a history is within its budget.
//!
//! All trims of an entry share one limit on their work. A later entry continues an unfinished trim.

use std::ops::ControlFlow::{Break, Continue};

use super::histories::TenantHistory;
use crate::compat::budgets;
use crate::compat::shares::Share;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::format::Format;
use crate::history::budget::{Budget, TrimCost};
use crate::history::eviction::Victim;

/// The trims of one entry.
#[derive(Default)]
pub(super) struct Trimmer {
    format: Format,
    /// What the entry has spent so far.
    cost: TrimCost,
}

impl Trimmer {
    pub(super) fn new(format: Format) -> Self {
        Self { format, cost: TrimCost::default() }
    }

    /// Drops versions until the history is within its budget, as far as the entry may.
    pub(super) fn enforce(
        &mut self,
        history: &mut TenantHistory<'_>,
        budget: Budget,
    ) -> Result<(), StateError> {
        loop {
            let share = self.evict_before_journal(history, budget)?;
            let (budget, freed_before) = (budget.after_work(self.work()), history.freed_parts());
            if self.should_trim(budget, &history.usage()) {
                self.trim_journal(history, budget, share)?;
            }
            let work_before = self.cost.work;
            if budget.bytes() == 0 && history.usage().contents.protected().count > 0 {
                // The trim has passed protected deletions.
                self.evict_before_journal(history, budget)?;
            }
            if let Some(share) = share {
                self.drop_rewrites(history, budget, share)?;
            }
            // Only the freeing of parts shows whether other versions share them. And once the
            // rewrites are within their share, the trim can pass what it has spared.
            if history.freed_parts() == freed_before && self.cost.work == work_before {
                break;
            }
        }
        let (usage, budget) = (history.usage(), budget.after_work(self.work()));
        let is_freeing = usage.contents.unfreed_parts > 0;
        if is_freeing || usage.contents.trim_budget.is_some() {
            let bytes = budget.charged_bytes(&usage.change_totals(), &usage.contents);
            let is_cut_short =
                budget.is_exceeded_by(bytes) && !budget.allows_more(TrimCost::default(), 0, bytes);
            let continued = budget.bytes_to_continue().filter(|_| is_freeing || is_cut_short);
            history.update_usage(|usage| usage.contents.trim_budget = continued);
        }
        Ok(())
    }

    /// Ends protections and drops large versions while it is their turn, as far as the entry may.
    /// Returns the share for the trim of the journal.
    fn evict_before_journal(
        &mut self,
        history: &mut TenantHistory<'_>,
        budget: Budget,
    ) -> Result<Option<Share>, StateError> {
        let has_index =
            |it: UsageRow| it.contents.indexed_versions + it.contents.protected().count > 0;
        while has_index(history.usage())
            && self.droppable_bytes(history, budget).is_some_and(|it| budget.is_exceeded_by(it))
        {
            let step = history.edit(|history, texts| match texts.victim(budget)? {
                Victim::Protection(it) => texts.end_protection(it).map(Continue),
                Victim::Indexed(it) => history.drop_indexed(it, texts, budget).map(Continue),
                Victim::Oldest(share) => Ok(Break(share)),
            })?;
            match step {
                Continue(work) => self.cost.work += work,
                Break(share) => return Ok(share),
            }
        }
        Ok(None)
    }

    /// At cluster version 7, drops small replaced versions beyond their share, if the history still
    /// exceeds its budget.
    fn drop_rewrites(
        &mut self,
        history: &mut TenantHistory<'_>,
        budget: Budget,
        share: Share,
    ) -> Result<(), StateError> {
        let Some(before) = self.droppable_bytes(history, budget) else { return Ok(()) };
        while self.droppable_bytes(history, budget).is_some_and(|it| budget.needs_room(it, before))
        {
            let work = history.edit(|history, texts| {
                let entry = texts.excess_rewrite(share)?;
                entry.map(|it| history.drop_indexed(it, texts, budget)).transpose()
            })?;
            let Some(work) = work else { break };
            self.cost.work += work;
        }
        Ok(())
    }

    /// The size of a tenant's history; `None` if the entry may drop no further version.
    fn droppable_bytes(&self, history: &TenantHistory<'_>, budget: Budget) -> Option<u64> {
        let usage = history.usage();
        let bytes = budget.charged_bytes(&usage.change_totals(), &usage.contents);
        let budget = budget.after_work(self.work());
        budget.allows_more(TrimCost::default(), 0, bytes).then_some(bytes)
    }

    /// The work of the current entry's trims, if its version limits them by their work.
    pub(super) fn work(&self) -> Option<u64> {
        budgets::trim_work(self.format, self.cost)
    }

    /// Whether versions must be dropped, and the current entry may do it. Otherwise a later entry
    /// drops them.
    pub(super) fn should_trim(&self, budget: Budget, usage: &UsageRow) -> bool {
        let (totals, contents) = (&usage.change_totals(), &usage.contents);
        let has_room = || match self.work() {
            Some(_) => {
                budget.allows_more(TrimCost::default(), 0, budget.charged_bytes(totals, contents))
            }
            None => budgets::may_begin_trim(self.format, self.cost),
        };
        budget.is_exceeded(totals, contents) && has_room()
    }

    /// Ends the protections whose retention has ended, as far as the entry may. Returns the budget
    /// after this work.
    fn expire_protections(
        &mut self,
        history: &mut TenantHistory<'_>,
        mut budget: Budget,
    ) -> Result<Budget, StateError> {
        while history.usage().contents.protected().count > 0
            && budget.allows_more(TrimCost::default(), 0, 0)
        {
            let work = history.edit(|_, texts| {
                let expired = texts.oldest_protection(|time_ms| budget.has_expired(time_ms))?;
                expired.map(|it| texts.end_protection(it)).transpose()
            })?;
            let Some(work) = work else { break };
            self.cost.work += work;
            budget = budget.after_more_work(work);
        }
        Ok(budget)
    }

    /// Drops the oldest versions. With a `share`, it stops at a version to spare.
    pub(super) fn trim_journal(
        &mut self,
        history: &mut TenantHistory<'_>,
        budget: Budget,
        share: Option<Share>,
    ) -> Result<(), StateError> {
        let UsageRow { changes: Some(_), revision, .. } = history.usage() else {
            return Ok(());
        };
        let budget = self.expire_protections(history, budget)?;
        let (cost, last_ms) =
            history.edit(|history, texts| history.trim(revision, texts, budget, share))?;
        self.cost.written_bytes += cost.written_bytes;
        self.cost.work += cost.work;
        history.update_usage(|usage| {
            if let (Some(sizes), Some(last_ms)) = (&mut usage.sizes, last_ms) {
                sizes.history_start_ms = last_ms;
            }
        });
        Ok(())
    }
}
