//! Contents: lists of parts that scrolls, earlier versions and uploads hold. See decision 031.
//!
//! A part counts the list rows that name it, and contents count their holders. Contents without
//! holders are dropped, and their parts are [freed](freeing) in later steps. Nothing here can be
//! reverted, so commands change counts only after they have succeeded.

pub(crate) mod freeing;
pub(crate) mod reservations;
pub(crate) mod rows;
mod sharing;
pub(crate) mod uploads;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::parts;
use ranch_proto::schema::Part;
use rows::{ContentsRow, LIST_ROW_COST, ListedPart, MISCOUNTED, PartCount, decode_row, encode_row};
use xxhash_rust::xxh3::xxh3_128;

use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::{PendingRows, ReadRows};
use crate::error::StateError;
use crate::keys::{self, ContentsKeys};
use crate::scrolls::stored_text::StoredText;

/// Changes the parts and contents of one tenant.
pub(crate) struct Contents<'a> {
    pub(crate) keys: ContentsKeys<'a>,
    pub(crate) totals: &'a mut ContentsTotals,
    pub(crate) rows: &'a mut PendingRows,
    pub(crate) batch: &'a mut ApplyBatch,
}

/// A part to add to a list, with its bytes unless they are stored already.
type NewPart = (ListedPart, Bytes);

impl Contents<'_> {
    pub(crate) fn row(&self, number: u64) -> Result<ContentsRow, StateError> {
        ContentsRow::read(&*self.rows, self.keys, number)
    }

    /// Whether a text consists of contents that a current scroll has too.
    pub(crate) fn has_scroll_with(&self, text: StoredText<'_>) -> Result<bool, StateError> {
        text.whole_contents().map_or(Ok(false), |number| Ok(self.row(number)?.scrolls > 0))
    }

    /// Stores the bytes of a write as new contents, which one scroll holds.
    pub(crate) fn store(&mut self, number: u64, bytes: Bytes) -> Result<(), StateError> {
        self.begin(number, Some(xxh3_128(&bytes)));
        self.extend(number, 0, parts::cut(bytes).map(hashed))
    }

    /// Counts a further scroll.
    pub(crate) fn hold(&mut self, number: u64) -> Result<(), StateError> {
        self.update(number, |row| (!row.is_dropped).then(|| row.scrolls += 1))
    }

    /// Counts one scroll less.
    pub(crate) fn release(&mut self, number: u64) -> Result<(), StateError> {
        self.update(number, |row| decrement(&mut row.scrolls))
    }

    /// Counts a scroll as an earlier version from this revision on.
    pub(crate) fn keep_as_version(&mut self, number: u64, revision: u64) -> Result<(), StateError> {
        self.update(number, |row| {
            (row.versions, row.replaced_at) = (row.versions + 1, revision);
            decrement(&mut row.scrolls)
        })
    }

    /// Counts one version less.
    pub(crate) fn release_version(&mut self, number: u64) -> Result<(), StateError> {
        self.update(number, |row| decrement(&mut row.versions))
    }

    /// Records that a move has made these contents of the version that it deleted at `until`.
    pub(crate) fn set_source(&mut self, number: u64, until: u64) -> Result<(), StateError> {
        self.update(number, |row| {
            row.source_until = until;
            Some(())
        })
    }

    /// Returns [`ContentsRow::reused_bytes`], and 0 from then on.
    pub(crate) fn take_reused_bytes(&mut self, number: u64) -> Result<u64, StateError> {
        let mut bytes = 0;
        self.update(number, |row| {
            bytes = std::mem::take(&mut row.reused_bytes);
            Some(())
        })?;
        Ok(bytes)
    }

    /// Counts one protected deletion more or less.
    pub(crate) fn count_protected(&mut self, number: u64, sign: i64) -> Result<(), StateError> {
        self.update(number, |row| {
            row.protected.checked_add_signed(sign).map(|it| row.protected = it)
        })
    }

    /// Drops contents that only earlier versions hold. A protected deletion keeps its contents
    /// until [`Contents::finish_eviction`].
    pub(crate) fn drop_versions(&mut self, number: u64) -> Result<(), StateError> {
        self.update(number, |row| {
            if row.protected > 0 {
                row.replaced_at = 0;
            } else {
                row.is_dropped = true;
            }
            (row.scrolls == 0).then_some(())
        })
    }

    /// Drops the contents of a text if only its protection, which has ended, has kept them.
    pub(crate) fn finish_eviction(&mut self, text: StoredText<'_>) -> Result<(), StateError> {
        let row = if text.length > 0 { text.contents(&*self.rows)? } else { None };
        if row.is_some_and(|row| row.replaced_at == 0 && row.scrolls == 0) {
            self.drop_versions(text.rows.contents)?;
        }
        Ok(())
    }

    /// The bytes at the end of a moved text that its target has copied instead of listing them.
    pub(crate) fn unshared_bytes(&self, text: StoredText<'_>) -> Result<u32, StateError> {
        let mut bytes = 0;
        for piece in text.pieces(0..u64::MAX).collect::<Vec<_>>().into_iter().rev().take(2) {
            if self.count(&keys::part_name(&piece.key))?.is_none() {
                bytes += piece.in_row.len() as u32;
            }
        }
        Ok(bytes)
    }

    /// Ends the ownership of a scroll or a version over one of its own rows. Returns true if lists
    /// still need the row. Otherwise, the caller deletes it.
    pub(crate) fn leave_to_lists(&mut self, key: &[u8]) -> Result<bool, StateError> {
        if self.totals.lent_bytes == 0 {
            return Ok(false);
        }
        let name = keys::part_name(key);
        let Some(count) = self.count(&name)? else { return Ok(false) };
        host::reached("a lent row outlives its owner");
        self.totals.lent_bytes -= if count.is_lent { count.length } else { 0 };
        self.put_count(&name, PartCount { is_lent: false, ..count });
        Ok(true)
    }

    /// Adds empty contents with one holder.
    fn begin(&mut self, number: u64, hash: Option<u128>) {
        let hash = hash.map_or_else(Bytes::new, |hash| Bytes::copy_from_slice(&hash.to_be_bytes()));
        let row = ContentsRow { scrolls: 1, hash, ..ContentsRow::default() };
        self.rows.put(self.keys.contents(number), encode_row(&row), self.batch);
    }

    /// Lists consecutive parts, from an offset on.
    fn extend(
        &mut self,
        number: u64,
        offset: u64,
        parts: impl Iterator<Item = NewPart>,
    ) -> Result<(), StateError> {
        let (mut end, mut added, mut reused) = (offset, 0, 0);
        let has_accounts = self.totals.undo.is_some();
        for (part, bytes) in parts {
            let count = self.count_or_store(&part, bytes)?;
            self.put_count(&part.name, PartCount { lists: count.lists + 1, ..count });
            reused += if has_accounts && count.lists > 0 { part.length } else { 0 };
            (end, added) = (end + part.length, added + 1);
            self.rows.put(self.keys.listed_part(number, end), encode_row(&part), self.batch);
            self.totals.stored_bytes += LIST_ROW_COST;
        }
        self.update(number, |row| {
            (row.bytes, row.parts) = (row.bytes + end - offset, row.parts + added);
            row.reused_bytes += reused;
            Some(())
        })
    }

    /// The count of a part that is about to be listed.
    fn count_or_store(&mut self, part: &ListedPart, bytes: Bytes) -> Result<PartCount, StateError> {
        if let Some(count) = self.count(&part.name)? {
            host::reached("a part is stored already");
            return Ok(count);
        }
        let is_lent = keys::hash_in_name(&part.name).is_none();
        if is_lent {
            host::reached("own rows are lent to contents");
            self.totals.lent_bytes += part.length;
        } else if bytes.len() as u64 == part.length {
            self.rows.put(self.keys.part(&part.name), bytes, self.batch);
        } else {
            return Err(MISCOUNTED);
        }
        self.totals.stored_bytes += part.length;
        Ok(PartCount { lists: 0, length: part.length, is_lent })
    }

    fn count(&self, name: &[u8]) -> Result<Option<PartCount>, StateError> {
        self.rows.read_row(&self.keys.part_count(name), decode_row)
    }

    fn put_count(&mut self, name: &[u8], count: PartCount) {
        self.rows.put(self.keys.part_count(name), encode_row(&count), self.batch);
    }

    /// Changes the row of some contents, and everything that follows from it. `edit` returns `None`
    /// if the counts do not allow the change.
    fn update(
        &mut self,
        number: u64,
        edit: impl FnOnce(&mut ContentsRow) -> Option<()>,
    ) -> Result<(), StateError> {
        let before = self.row(number)?;
        let (mut row, totals) = (before.clone(), &mut *self.totals);
        edit(&mut row).ok_or(MISCOUNTED)?;
        let has_holders = row.scrolls > 0 || row.versions > 0;
        row.is_dropped |= !has_holders;
        if row.is_dropped && !before.is_dropped {
            row.hash.clear();
            if row.parts > 0 {
                row.next_to_free = std::mem::replace(&mut totals.next_to_free, number);
            }
        }
        totals.exempt_bytes = totals.exempt_bytes + row.exempt_bytes() - before.exempt_bytes();
        totals.unfreed_parts = totals.unfreed_parts + row.unfreed_parts() - before.unfreed_parts();
        if let Some(protected) = &mut totals.protected {
            protected.contents_bytes =
                protected.contents_bytes + row.protected_bytes() - before.protected_bytes();
        }
        if has_holders || row.parts > 0 {
            self.rows.put(self.keys.contents(number), encode_row(&row), self.batch);
        } else {
            self.rows.delete(self.keys.contents(number), self.batch);
        }
        Ok(())
    }
}

fn hashed(part: Part) -> NewPart {
    let name = keys::hashed_part_name(&part.hash);
    (ListedPart { name, length: part.length.into() }, part.bytes)
}

fn decrement(count: &mut u64) -> Option<()> {
    count.checked_sub(1).map(|less| *count = less)
}
