//! The long texts that a tenant's history keeps, and the ways in which they end.
//!
//! A text belongs to the change that replaced its last version: its own rows, and one count of its
//! contents. The text can be dropped or erased long before that change leaves the journal. Its
//! [marker](super::dropped_texts) then says how much remains, so that nothing is released twice.

use bytes::Bytes;

use crate::db::totals::totals_rows::ChangeTotals;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::history::budget::Budget;
use crate::history::dropped_texts;
use crate::keys;
use crate::scrolls::contents::Contents;
use crate::scrolls::stored_text::StoredText;
use crate::value::TextRows;

/// The history of one tenant while a command changes it.
pub(crate) struct KeptTexts<'a> {
    pub(crate) totals: &'a mut ChangeTotals,
    pub(crate) contents: Contents<'a>,
}

/// The bytes that remain of a text, of which its change row says that `recorded` were kept.
pub(crate) fn remaining_bytes(
    source: &impl ReadRows,
    scroll: &[u8],
    rows: TextRows,
    recorded: u32,
) -> Result<u32, StateError> {
    if recorded == 0 {
        return Ok(0);
    }
    let read = |marker: &[u8]| Ok(dropped_texts::kept_bytes(marker));
    let marked = source.read_row(&keys::dropped_text(scroll, rows.since), read)?;
    Ok(marked.map_or(recorded, |marked| marked.min(recorded)))
}

impl KeptTexts<'_> {
    /// The size that the budget limits.
    pub(crate) fn bytes(&self, budget: Budget) -> u64 {
        budget.charged_bytes(self.totals, self.contents.totals)
    }

    /// What remains of the text of the change `until`, which then is no longer in the version
    /// index.
    pub(super) fn take_text<'k>(
        &mut self,
        scroll: &'k [u8],
        (rows, recorded): (TextRows, u32),
        until: u64,
    ) -> Result<StoredText<'k>, StateError> {
        let length = remaining_bytes(&*self.contents.rows, scroll, rows, recorded)?;
        self.contents.unindex_version(length, until)?;
        Ok(StoredText::new(scroll, rows, length))
    }

    /// Gives up a text after its first `kept_bytes`, which are none or at least all written bytes.
    /// Returns the keys of the rows that the caller must delete.
    pub(super) fn release(
        &mut self,
        text: StoredText<'_>,
        kept_bytes: u32,
    ) -> Result<Vec<Vec<u8>>, StateError> {
        let rows = text.rows;
        self.totals.history_bytes -=
            u64::from(rows.own_bytes(text.length) - rows.own_bytes(kept_bytes));
        if rows.contents > 0 && text.length > 0 && kept_bytes == 0 {
            self.contents.release_version(rows.contents)?;
        }
        let mut unused = Vec::new();
        for key in text.keys().skip(StoredText { length: kept_bytes, ..text }.keys().count()) {
            if !self.contents.leave_to_lists(&key)? {
                unused.push(key);
            }
        }
        Ok(unused)
    }

    /// Deletes a text after its first `kept_bytes`, and leaves a marker for its versions. Returns
    /// the deleted keys.
    pub(super) fn shorten(
        &mut self,
        text: StoredText<'_>,
        kept_bytes: u32,
    ) -> Result<Vec<Vec<u8>>, StateError> {
        let unused = self.release(text, kept_bytes)?;
        let Contents { rows, batch, .. } = &mut self.contents;
        let marker = Bytes::from(dropped_texts::marker(kept_bytes));
        rows.put(keys::dropped_text(text.scroll, text.rows.since), marker, batch);
        for key in &unused {
            batch.delete(key);
        }
        Ok(unused)
    }
}
