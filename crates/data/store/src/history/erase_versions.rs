//! Removes the texts of earlier versions from the rows.
//!
//! The journal must keep a record of every revision. So an erased version keeps its place, as a row
//! without a text, until the history drops it like any other. Versions that share a text must be
//! erased by the same operation, in any order. So a version never shares the text of another
//! [scroll](super::lineage), unless it was replaced before cluster version 11.

use std::collections::{BTreeMap, BTreeSet};

use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_rows::{ChangeRow, VersionRow, VersionText};
use crate::history::earlier_versions::{EarlierVersion, TextPlace};
use crate::history::journal_rows::{Record, page_of};
use crate::history::kept_texts::KeptTexts;
use crate::history::past::{Past, Selection};
use crate::keys::{self, Kind};

/// Maximum pages of the journal that one step rewrites, which is about 4 MiB.
const PAGES_MAX: usize = 32;
/// Bytes of texts after which a step ends. It limits the keys of the rows to delete.
const TEXT_BYTES_MAX: u64 = 256 << 20;

/// The versions that one step erases. All of the tenant's rows must be in the database, both before
/// the step and before the tenant's next command.
#[derive(Default)]
pub(crate) struct Eraser {
    /// The changes that replaced the versions, by their pages.
    pages: BTreeMap<u64, BTreeSet<u64>>,
    text_bytes: u64,
}

impl Eraser {
    /// Whether the step must end.
    pub(crate) fn is_full(&self) -> bool {
        self.pages.len() == PAGES_MAX || self.text_bytes >= TEXT_BYTES_MAX
    }

    pub(crate) fn versions(&self) -> u64 {
        self.pages.values().map(|changes| changes.len() as u64).sum()
    }

    /// Whether this step or an earlier one has erased a version.
    pub(crate) fn has_erased(&self, version: EarlierVersion) -> bool {
        let changes = self.pages.get(&page_of(version.until));
        version.place == TextPlace::Erased || changes.is_some_and(|it| it.contains(&version.until))
    }

    /// Erases a version unless it is erased already. `scroll` is the key of the header.
    pub(crate) fn erase(&mut self, scroll: &[u8], version: EarlierVersion, batch: &mut ApplyBatch) {
        if self.has_erased(version) {
            return;
        }
        let EarlierVersion { modified_ms, length, until, is_file, .. } = version;
        let mut row = Vec::new();
        VersionRow { modified_ms, length, until, text: VersionText::Erased, is_file }
            .encode(&mut row);
        batch.put(keys::version(scroll, version.revision), row);
        self.pages.entry(page_of(until)).or_default().insert(until);
        self.text_bytes += u64::from(length);
    }

    /// Removes the texts, and returns their bytes.
    pub(crate) fn finish(
        self,
        past: &Past<'_>,
        texts: &mut KeptTexts<'_>,
    ) -> Result<u64, StateError> {
        let pages = self.pages.into_iter();
        pages.map(|(page, revisions)| past.erase_from_page(page, revisions, texts)).sum()
    }
}

impl Past<'_> {
    /// Removes the texts that these changes replaced, and returns their bytes.
    fn erase_from_page(
        &self,
        number: u64,
        mut revisions: BTreeSet<u64>,
        texts: &mut KeptTexts<'_>,
    ) -> Result<u64, StateError> {
        let (mut bytes, mut change) = (0, Vec::new());
        let key = keys::journal(self.group, self.tenant, number);
        if let Some(page) = self.view.get(&key)? {
            let (mut records, mut rewritten) = (&page[..], Vec::with_capacity(page.len()));
            while let Some(record) = Record::take(&mut records)? {
                if revisions.remove(&record.revision) {
                    bytes += self.erase_text(record.revision, record.change, &mut change, texts)?;
                    Record { change: &change, text: &[], replaced_ms: None, ..record }
                        .encode(&mut rewritten);
                } else {
                    record.encode(&mut rewritten);
                }
            }
            texts.contents.batch.put(key, rewritten);
            texts.contents.batch.mark_for_erasure(self.pages(number, number));
        }
        // Data that was written without a journal has a row for each change.
        for revision in revisions {
            let key = keys::change(self.group, self.tenant, revision);
            if let Some(row) = self.view.get(&key)? {
                bytes += self.erase_text(revision, &row, &mut change, texts)?;
                texts.contents.batch.put(key, &change);
            }
        }
        Ok(bytes)
    }

    /// Deletes the text that a change replaced, and encodes the change without that text to `out`.
    /// Returns the bytes of the text.
    fn erase_text(
        &self,
        revision: u64,
        change: &[u8],
        out: &mut Vec<u8>,
        texts: &mut KeptTexts<'_>,
    ) -> Result<u64, StateError> {
        let row = ChangeRow::decode(change)?;
        texts.erase_protected_text(revision)?;
        let erased = ChangeRow { kept_bytes: 0, ..row };
        erased.encode(out);
        if revision > texts.totals.history_start {
            texts.count_charge(&row, -1)?;
            texts.count_charge(&erased, 1)?;
        }
        let Some(rows) = row.rows else {
            texts.totals.history_bytes -= u64::from(row.kept_bytes);
            return Ok(row.kept_bytes.into());
        };
        let scroll = &self.key_of_part(row.scroll);
        let text = texts.take_text(scroll, (rows, row.kept_bytes), revision)?;
        // Leaves a marker, because older versions may refer to the text until a later step.
        texts.shorten(text, 0)?;
        Ok(text.length.into())
    }

    /// Marks all rows that can have held a text of the scrolls with these header keys, so that the
    /// node erases their earlier contents from its files.
    pub(crate) fn erase_from_files(&self, scrolls: &BTreeSet<Vec<u8>>, batch: &mut ApplyBatch) {
        use Kind::{AppendedChunk, BodyPart, Copy, Staged, Version};
        for range in scrolls.iter().flat_map(|scroll| keys::scroll_rows(scroll, scroll)) {
            batch.mark_for_erasure(range);
        }
        // Any version that the history has dropped may have been one of these scrolls.
        let first_page = page_of(self.usage.change_totals().journal_start());
        batch.mark_for_erasure(self.pages(0, first_page));
        // These rows outlive a move under the old address, which the history may have forgotten.
        for kind in [BodyPart, Version, AppendedChunk, Staged, Copy] {
            batch.mark_for_erasure(keys::tenant_bounds(kind, self.group, self.tenant));
        }
    }

    /// Marks the rows of all addresses that a selection may have had.
    pub(crate) fn erase_selection_from_files(&self, of: Selection<'_>, batch: &mut ApplyBatch) {
        for range in self.bounds(of).iter().flat_map(|(low, high)| keys::scroll_rows(low, high)) {
            batch.mark_for_erasure(range);
        }
    }

    fn pages(&self, first: u64, last: u64) -> keys::Bounds {
        let key = |page| keys::journal(self.group, self.tenant, page);
        (key(first), key(last + 1))
    }
}
