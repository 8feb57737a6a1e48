//! Chooses what a full history drops next. See decision 029.
//!
//! 1. Scrolls that were deleted in the last day are [protected](super::protection), as long as they
//!    fit in the budget without its reserve.
//! 2. If they do not fit, scratch files and then newcomers lose their protection, the last deleted
//!    first, followed by the earliest deletions. A newcomer was created after a protected deletion.
//! 3. Unprotected versions go oldest first, with the start of the journal. But large ones go first
//!    while they take more than half of the room that the protected ones leave.
//!
//! Only keys that may erase fill this budget. The others have [accounts](super::undo_accounts).

use crate::compat::shares::Share;
use crate::error::StateError;
use crate::history::budget::{Budget, Order};
use crate::history::kept_texts::KeptTexts;
use crate::history::protection::Protection;
use crate::history::version_index::{IndexEntry, Queue};

/// What a history that exceeds its budget gives up next.
pub(crate) enum Victim {
    Protection(Protection),
    Indexed(IndexEntry),
    /// The oldest records of the journal. Only cluster version 7 has a share.
    Oldest(Option<Share>),
}

impl KeptTexts<'_> {
    pub(crate) fn victim(&mut self, budget: Budget) -> Result<Victim, StateError> {
        if budget.order() != Order::Protection {
            return self.victim_by_shares(budget);
        }
        let protected = self.contents.totals.protected();
        if let Some(aged) = self.oldest_protection(|time_ms| !budget.protects(time_ms))? {
            return Ok(Victim::Protection(aged));
        }
        if budget.bytes() == 0 {
            // On a full disk, a protection lasts until the older versions are gone.
            let start = self.totals.history_start;
            if let Some(oldest) = self.oldest_protection(|_| true)?.filter(|it| it.until <= start) {
                return Ok(Victim::Protection(oldest));
            }
        } else if protected.bytes() > budget.protected_bytes_max()
            && let Some(weakest) = self.weakest_protection()?
        {
            return Ok(Victim::Protection(weakest));
        }
        // The first size ignores that versions share parts, and the second that deleted ones do.
        let large = self.large_bytes(budget);
        let replaced = self.contents.totals.large_replaced_bytes.min(large);
        let unprotected = replaced.max(large.saturating_sub(protected.contents_bytes));
        if unprotected <= self.fitted(budget).room() / 2 {
            return Ok(Victim::Oldest(None));
        }
        let mut heads = Vec::new();
        for queue in [Queue::BySize, Queue::LargeDeleted, Queue::LargeReplaced] {
            heads.extend(self.first(queue)?);
        }
        Ok(heads
            .into_iter()
            .min_by_key(|it| it.until)
            .map_or(Victim::Oldest(None), Victim::Indexed))
    }

    /// The budget beside the protected deletions, unless some of their protections end next.
    pub(crate) fn fitted(&self, budget: Budget) -> Budget {
        let protected = self.contents.totals.protected();
        budget.beside(if budget.protects(protected.first_ms) { protected.bytes() } else { 0 })
    }

    pub(crate) fn large_bytes(&self, budget: Budget) -> u64 {
        self.contents.totals.large_version_bytes().min(self.bytes(budget))
    }

    pub(crate) fn first(&mut self, queue: Queue) -> Result<Option<IndexEntry>, StateError> {
        self.contents.first_entry(queue, self.totals.history_start)
    }
}
