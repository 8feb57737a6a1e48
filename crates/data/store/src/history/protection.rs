//! The deleted scrolls that a full history keeps before all other versions.
//!
//! Each has a row in the [version index](super::version_index), and a version row with its text if
//! that is short. So it needs nothing from the journal: a trim that passes its change only gives
//! that change its own row. The version is then dropped when its protection ends.
//!
//! The rows form one queue in the order of deletion. Those of scratch files and newcomers also form
//! two stacks, because a backward seek would skip the tombstones of all popped rows. Apart from the
//! top of a stack, only the queue's first row is removed, so a missing row ends a stack.
//!
//! ```text
//! protection = 0x01, then the message Protection   by the revision of the deletion
//! operation  = empty                               by its mark, while its scrolls are protected
//! ```

use prost::Message;

use crate::db::read::meter::ROW_WORK;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::history::budget::{Budget, Order, PROTECTION_MS};
use crate::history::kept_texts::KeptTexts;
use crate::history::version_index::{IndexedVersion, OPERATION_RANK, PROTECTED_RANK};
use crate::keys::{self, ContentsKeys};
use crate::scrolls::contents::rows::{MISCOUNTED, decode_row, encode_row};
use crate::scrolls::stored_text::StoredText;
use crate::value::TextRows;

/// A single scroll that is deleted at a lower age is a scratch file, in milliseconds.
const SCRATCH_MS: u64 = 3_600_000;
/// Work of ending a protection, without the version's rows. A command that deletes many scrolls
/// must be able to end as many protections.
const END_WORK: u64 = 3 * ROW_WORK;

/// A protected deletion.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Protection {
    /// Its rows are empty if the version row has the text. Its length is 0 after an erasure.
    #[prost(message, required, tag = "1")]
    pub(super) version: IndexedVersion,
    #[prost(uint64, tag = "2")]
    pub(super) until: u64,
    #[prost(uint64, tag = "3")]
    pub(super) deleted_ms: u64,
    /// Bytes that are charged in addition to the text.
    #[prost(uint64, tag = "4")]
    pub(super) overhead: u64,
    /// The mark of the operation on many scrolls that has deleted it; 0 if there is none.
    #[prost(uint64, tag = "5")]
    pub(super) operation: u64,
    /// For a scratch file or a newcomer: the `until` of the next row in its stack.
    #[prost(uint64, tag = "6")]
    pub(super) below: u64,
    /// What it adds to `ProtectedTotals::scratch_bytes`.
    #[prost(uint64, tag = "7")]
    pub(super) scratch_bytes: u64,
}

/// What a deletion knows about its scroll and its command.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    /// The time since the scroll was created.
    pub(crate) age_ms: u64,
    /// As in [`Protection`].
    pub(crate) operation: u64,
    /// Whether that operation only deletes, so that its undo needs no other versions.
    pub(crate) is_plain: bool,
}

impl Protection {
    /// The protection of the version that the change with this revision has deleted.
    pub(crate) fn find(
        source: &impl ReadRows,
        keys: ContentsKeys<'_>,
        until: u64,
    ) -> Result<Option<Self>, StateError> {
        source.read_row(&keys.large_version(PROTECTED_RANK, until), decode_row)
    }

    /// Whether all scrolls that the operation with this mark has deleted are protected.
    pub(crate) fn covers_operation(
        source: &impl ReadRows,
        keys: ContentsKeys<'_>,
        mark: u64,
    ) -> Result<bool, StateError> {
        Ok(source.read_row(&keys.large_version(OPERATION_RANK, mark), |_| Ok(()))?.is_some())
    }

    fn rows(&self) -> Result<Option<TextRows>, StateError> {
        (!self.version.rows.is_empty()).then(|| self.version.text_rows()).transpose()
    }

    /// Its bytes without its contents, and the number of these; 0 if it holds none.
    pub(crate) fn holdings(&self) -> Result<(u64, u64), StateError> {
        let (rows, length) = (self.rows()?, self.version.length);
        let own_bytes = rows.map_or(length, |rows| rows.own_bytes(length));
        let contents = rows.filter(|_| length > 0).map_or(0, |rows| rows.contents);
        Ok((self.overhead + u64::from(own_bytes), contents))
    }
}

impl KeptTexts<'_> {
    /// Protects the version that the latest change has deleted.
    pub(super) fn protect(
        &mut self,
        mut protection: Protection,
        deletion: Deletion,
        budget: Budget,
    ) -> Result<(), StateError> {
        let Protection { until, deleted_ms, operation, .. } = protection;
        let (start, since_ms) = (self.totals.history_start, self.totals.history_since_ms);
        let is_first = self.contents.totals.protected.is_none();
        let totals = self.contents.totals.protected.get_or_insert_default();
        if is_first {
            // Nothing is known of the deletions that were dropped so far.
            totals.forget(start, if start > 0 { since_ms } else { 0 });
            totals.broken_operation = until - 1;
        }
        if totals.count == 0 {
            (totals.first, totals.first_ms) = (until, deleted_ms);
        }
        if operation > 0 && operation != totals.operation {
            (totals.operation, totals.bytes_before_operation) = (operation, totals.lasting_bytes());
        }
        // Whatever is created and deleted during an earlier protection is in one of the stacks.
        let is_newcomer = deletion.age_ms < PROTECTION_MS
            && deleted_ms.saturating_sub(deletion.age_ms) > totals.first_ms;
        if deletion.age_ms < SCRATCH_MS && operation == 0 {
            protection.below = std::mem::replace(&mut totals.last_scratch, until);
            protection.scratch_bytes = protection.overhead + u64::from(protection.version.length);
        } else if is_newcomer {
            protection.below = std::mem::replace(&mut totals.last_newcomer, until);
        }
        if deletion.is_plain && operation > totals.broken_operation {
            let key = self.contents.keys.large_version(OPERATION_RANK, operation);
            self.contents.rows.put_once(key, self.contents.batch);
        }
        self.put_protection(&protection)?;
        if is_newcomer && operation > 0 {
            self.note_crowding(budget);
        }
        Ok(())
    }

    /// A newcomer yields to earlier deletions, so the next live scratch file may evict it. Its undo
    /// is promised only if they take at most half of the room that it leaves.
    fn note_crowding(&mut self, budget: Budget) {
        let totals = self.contents.totals.protected.get_or_insert_default();
        let free_bytes = budget.protected_bytes_max().saturating_sub(totals.lasting_bytes());
        // Protections that are older than a day make room first.
        if totals.bytes_before_operation > free_bytes && budget.protects(totals.first_ms) {
            totals.crowded_operation = totals.operation;
        }
    }

    /// Records that a scroll which this operation has deleted is not protected.
    pub(super) fn break_operation(&mut self, mark: u64) -> Result<(), StateError> {
        let keys = self.contents.keys;
        if let Some(totals) = self.contents.totals.protected.as_mut().filter(|_| mark > 0) {
            totals.broken_operation = totals.broken_operation.max(mark);
            if Protection::covers_operation(&*self.contents.rows, keys, mark)? {
                let key = keys.large_version(OPERATION_RANK, mark);
                self.contents.rows.delete(key, self.contents.batch);
            }
        }
        Ok(())
    }

    pub(crate) fn protection(&self, until: u64) -> Result<Option<Protection>, StateError> {
        let totals = self.contents.totals.protected();
        if totals.count == 0 || until < totals.first {
            return Ok(None);
        }
        Protection::find(&*self.contents.rows, self.contents.keys, until)
    }

    /// The earliest protected deletion, if its time `is_due`.
    pub(crate) fn oldest_protection(
        &mut self,
        is_due: impl Fn(u64) -> bool,
    ) -> Result<Option<Protection>, StateError> {
        let (keys, totals) = (self.contents.keys, self.contents.totals.protected.as_mut());
        let Some(totals) = totals.filter(|it| it.count > 0 && is_due(it.first_ms)) else {
            return Ok(None);
        };
        let key = |until| keys.large_version(PROTECTED_RANK, until);
        let mut oldest = None::<Protection>;
        self.contents.rows.read_each((key(totals.first), key(u64::MAX)), |_, row| {
            oldest = Some(decode_row(row)?);
            Ok(false)
        })?;
        let oldest = oldest.ok_or(MISCOUNTED)?;
        (totals.first, totals.first_ms) = (oldest.until, oldest.deleted_ms);
        Ok(is_due(oldest.deleted_ms).then_some(oldest))
    }

    /// The deletion that loses its protection first if they do not all fit.
    pub(super) fn weakest_protection(&mut self) -> Result<Option<Protection>, StateError> {
        let totals = self.contents.totals.protected();
        for top in [totals.last_scratch, totals.last_newcomer] {
            if let Some(protection) = self.protection(top)? {
                return Ok(Some(protection));
            }
        }
        self.oldest_protection(|_| true)
    }

    /// Makes a deleted scroll an ordinary version, and returns the work. If the journal has passed
    /// it, it is the oldest version, and is dropped.
    pub(crate) fn end_protection(&mut self, protection: Protection) -> Result<u64, StateError> {
        self.count_protection(&protection, -1)?;
        self.break_operation(protection.operation)?;
        let rows = protection.rows()?;
        let Protection { version, until, deleted_ms, overhead, below, .. } = protection;
        let keys = self.contents.keys;
        self.contents.rows.delete(keys.large_version(PROTECTED_RANK, until), self.contents.batch);
        let totals = self.contents.totals.protected.get_or_insert_default();
        for top in [&mut totals.last_scratch, &mut totals.last_newcomer] {
            if *top == until {
                *top = below;
            }
        }
        let scroll = &keys.header(&version.scroll);
        let text = rows.map(|rows| StoredText::new(scroll, rows, version.length));
        if until > self.totals.history_start {
            if let Some(text) = text.filter(|text| text.length > 0)
                && !self.contents.has_scroll_with(text)?
            {
                self.contents.index_version(version, until, Order::Protection)?;
            }
            return Ok(END_WORK);
        }
        totals.forget(until, deleted_ms);
        let change = |revision| keys::change(keys.group, keys.tenant, revision);
        let mut unused =
            vec![keys::version(scroll, version.revision), change(version.revision), change(until)];
        self.totals.history_bytes -= overhead;
        if let Some(text) = text {
            let marker = keys::dropped_text(scroll, text.rows.since);
            self.contents.rows.delete(marker, self.contents.batch);
            self.contents.finish_eviction(text)?;
            unused.extend(self.release(text, 0)?);
        } else {
            self.totals.history_bytes -= u64::from(version.length);
        }
        for key in &unused {
            self.contents.batch.delete(key);
        }
        Ok(END_WORK + unused.len() as u64 * ROW_WORK)
    }

    /// Stops counting the text of a version that is being erased, if it is protected.
    pub(super) fn erase_protected_text(&mut self, until: u64) -> Result<(), StateError> {
        let Some(mut protection) = self.protection(until)? else { return Ok(()) };
        self.count_protection(&protection, -1)?;
        protection.version.length = 0;
        self.put_protection(&protection)
    }

    fn put_protection(&mut self, protection: &Protection) -> Result<(), StateError> {
        let key = self.contents.keys.large_version(PROTECTED_RANK, protection.until);
        self.contents.rows.put(key, encode_row(protection), self.contents.batch);
        self.count_protection(protection, 1)
    }

    /// Adds a protection to the totals if `sign` is 1, and subtracts it if that is -1.
    fn count_protection(&mut self, protection: &Protection, sign: i64) -> Result<(), StateError> {
        let (own_bytes, contents) = protection.holdings()?;
        let totals = self.contents.totals.protected.get_or_insert_default();
        let add = |total: u64, amount: u64| {
            total.checked_add_signed(sign * amount.cast_signed()).ok_or(MISCOUNTED)
        };
        (totals.count, totals.own_bytes) =
            (add(totals.count, 1)?, add(totals.own_bytes, own_bytes)?);
        totals.scratch_bytes = add(totals.scratch_bytes, protection.scratch_bytes)?;
        if contents > 0 { self.contents.count_protected(contents, sign) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let version = IndexedVersion { scroll: b"s".to_vec(), ..IndexedVersion::default() };
        let protection = Protection {
            version,
            until: 2,
            deleted_ms: 3,
            overhead: 4,
            operation: 5,
            below: 6,
            scratch_bytes: 7,
        };
        let golden = b"\x01\x0A\x03\x0A\x01s\x10\x02\x18\x03\x20\x04\x28\x05\x30\x06\x38\x07";
        assert_eq!(encode_row(&protection), golden[..]);
    }
}
