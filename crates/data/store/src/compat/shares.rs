//! What a full history drops next before `Feature::ProtectedDeletions`.
//!
//! Large and small versions each have half of the budget, and borrow what the others leave. Small
//! ones go with the oldest records of the journal. That would also drop deleted scrolls and large
//! versions, so rewrites beyond their share go before these.

use crate::error::StateError;
use crate::history::budget::{Budget, Order};
use crate::history::change_rows::{ChangeKind, ChangeRow};
use crate::history::eviction::Victim;
use crate::history::kept_texts::KeptTexts;
use crate::history::version_index::{IndexEntry, Queue, is_large};

/// Time for which deleted large versions may take nearly the whole budget.
const UNDO_MS: u64 = 3_600_000;
/// During that time, other kinds of versions keep the budget divided by this number. The rest is
/// enough to undo the deletion of all scrolls.
const RESERVE_DIVISOR: u64 = 16;

/// The bytes that replaced versions of one size class keep, whatever else needs the room.
#[derive(Clone, Copy)]
pub(crate) struct Share(u64);

impl KeptTexts<'_> {
    pub(crate) fn victim_by_shares(&mut self, budget: Budget) -> Result<Victim, StateError> {
        if budget.order() != Order::Shares {
            return Ok(self.first(Queue::BySize)?.map_or(Victim::Oldest(None), Victim::Indexed));
        }
        let (limit, large) = (budget.bytes(), self.large_bytes(budget));
        let replaced = self.contents.totals.large_replaced_bytes.min(large);
        let deletion = if large > limit / 4 { self.first(Queue::LargeDeleted)? } else { None };
        let deleted_ms = deletion.as_ref().and_then(|entry| entry.version.deleted_ms);
        let awaits_undo = large - replaced > limit / 4
            && deleted_ms.is_some_and(|time_ms| budget.age_ms(time_ms) < UNDO_MS);
        let share = limit / if awaits_undo { RESERVE_DIVISOR } else { 2 };
        let entry = if replaced > share {
            self.first(Queue::LargeReplaced)?
        } else if large <= limit - share {
            None
        } else if let Some(entry) = self.first(Queue::BySize)? {
            Some(entry)
        } else {
            let goes_first = |entry: &IndexEntry| {
                replaced > large / 2 || deletion.as_ref().is_none_or(|it| entry.until < it.until)
            };
            self.first(Queue::LargeReplaced)?.filter(goes_first).or(deletion)
        };
        Ok(entry.map_or(Victim::Oldest((limit > 0).then_some(Share(share))), Victim::Indexed))
    }

    /// Whether a trim of the journal stops before this change, which has not expired.
    pub(crate) fn spares(&self, change: &ChangeRow<'_>, budget: Budget, share: Share) -> bool {
        let (bytes, is_large) = (self.bytes(budget), is_large(change.kept_bytes));
        let is_reserve = bytes - self.large_bytes(budget) <= budget.bytes() / RESERVE_DIVISOR;
        // Within the budget, a trim continues only so that the next writes need none.
        (!budget.is_exceeded_by(bytes) && (is_large || is_reserve))
            || (self.has_excess_rewrites(share) && (is_large || change.kind == ChangeKind::Delete))
    }

    /// The version to drop instead of one that a trim has spared.
    pub(crate) fn excess_rewrite(
        &mut self,
        share: Share,
    ) -> Result<Option<IndexEntry>, StateError> {
        if self.has_excess_rewrites(share) { self.first(Queue::SmallReplaced) } else { Ok(None) }
    }

    fn has_excess_rewrites(&self, Share(bytes): Share) -> bool {
        self.contents.totals.small_replaced_bytes > bytes
    }
}
