//! Copies long texts before the scrolls that get them are written, as shards do before
//! `Feature::Parts`.
//!
//! Each step copies a few MiB into rows like those of an upload, which readers do not see. When all
//! texts of a plan are copied, one command adopts them. So an operation is atomic however large its
//! texts are. Stored bytes never change, so a copy stays valid, and any operation may adopt it.
//!
//! ```text
//! copy = 0x01 stamp_ms u64 number u64 copied u32 start      big-endian
//! ```

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::sizes::PIECE_BYTES;

use crate::db::read::view::View;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::past::{Past, Version};
use crate::history::version_text::Source;
use crate::keys::{self, Kind};
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::row_writer::NewText;
use crate::scrolls::stored_text::StoredText;
use crate::shard::range::plan::Plan;
use crate::shard::tenant_totals::TenantTotals;
use crate::value::TextRows;

const VERSION: u8 = 1;
/// Distinguishes the numbers of copies from those of uploads.
const COPY_NUMBER: u64 = 1 << 62;
/// Time after which a copy that was not adopted is deleted, even if its tenant is still copying.
const ABANDONED_MS: u64 = 3_600_000;
/// Reading this many bytes costs as much as copying one byte.
const READ_DISCOUNT: usize = 32;
/// Maximum copies that one command deletes.
const DELETED_MAX: usize = 1_024;

/// The copied beginning of a text.
pub(crate) struct CopyRow {
    stamp_ms: u64,
    number: u64,
    copied: u32,
    /// As in [`UploadedText`].
    start: Bytes,
}

/// The copies of a plan.
#[derive(Default)]
pub(crate) struct Copies {
    /// For each item with a long text, the key of its copy's row and that text.
    pub(crate) texts: Vec<Option<(Vec<u8>, UploadedText)>>,
    /// Bytes that further steps must copy. `texts` is valid only if this is 0.
    pub(crate) pending_bytes: u64,
}

/// Versions that differ only by appends share a copy, so appends do not restart it.
fn text_id(source: &Source, version: Version) -> u64 {
    match source {
        Source::InParts(rows) if rows.since > 0 => rows.since,
        _ => version.info().revision,
    }
}

/// Continues to copy the long texts of a plan, by about `room` bytes.
pub(crate) fn advance(
    past: &Past<'_>,
    plan: &Plan,
    mut room: u64,
    stamp_ms: u64,
    tenants: &mut TenantTotals,
    batch: &mut ApplyBatch,
) -> Result<Copies, StateError> {
    let mut copies = Copies::default();
    let mut next_number = tenants.usage(past.tenant)?.sizes.map_or(0, |sizes| sizes.copies);
    for item in &plan.items {
        let Some((scroll, version)) = item.long_source() else {
            copies.texts.push(None);
            continue;
        };
        let length = version.length();
        let source = past.source(scroll, *version)?;
        let key = keys::copy(past.group, past.tenant, text_id(&source, *version));
        let mut row = match past.view.get(&key)?.map(|row| CopyRow::decode(&row)).transpose()? {
            Some(row) if row.copied <= length => row,
            _ if room == 0 => {
                copies.pending_bytes += u64::from(length);
                continue;
            }
            longer => {
                if let Some(row) = longer {
                    row.delete_text(scroll, batch);
                }
                let number = COPY_NUMBER | next_number;
                next_number += 1;
                CopyRow { stamp_ms, number, copied: 0, start: Bytes::new() }
            }
        };
        if row.copied < length && room > 0 {
            row.stamp_ms = stamp_ms;
            row.extend(past, (&scroll[..], length, &source), &mut room, batch)?;
            batch.put(&key, row.encode());
        }
        copies.pending_bytes += u64::from(length - row.copied);
        let rows = TextRows::uploaded(row.number, length);
        let hash = version.known_hash();
        copies.texts.push(Some((key, UploadedText { rows, hash, start: row.start })));
    }
    tenants.count_copies(past.tenant, next_number)?;
    Ok(copies)
}

/// Deletes the copies of the texts with these ids.
pub(crate) fn delete(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    ids: &[u64],
    batch: &mut ApplyBatch,
) -> Result<(), StateError> {
    for key in ids.iter().map(|id| keys::copy(group, tenant, *id)) {
        if let Some(row) = view.get(&key)? {
            CopyRow::decode(&row)?.delete_text(&key, batch);
            batch.delete(key);
        }
    }
    Ok(())
}

/// Deletes copies of a tenant. Returns false if it has reached its limit before the end.
pub(crate) fn delete_if(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    is_deleted: impl Fn(&CopyRow) -> bool,
    batch: &mut ApplyBatch,
) -> Result<bool, StateError> {
    let mut deleted = 0;
    view.for_each(keys::tenant_bounds(Kind::Copy, group, tenant), |key, row| {
        let row = CopyRow::decode(row)?;
        if is_deleted(&row) {
            row.delete_text(key, batch);
            batch.delete(key);
            deleted += 1;
        }
        Ok(deleted < DELETED_MAX)
    })?;
    Ok(deleted < DELETED_MAX)
}

impl CopyRow {
    pub(super) fn is_abandoned(&self, now_ms: u64) -> bool {
        self.age_ms(now_ms) >= ABANDONED_MS
    }

    /// The time since the last bytes were copied.
    pub(crate) fn age_ms(&self, now_ms: u64) -> u64 {
        self.stamp_ms.abs_diff(now_ms)
    }

    /// Copies further bytes of a text, until it is complete or `room` is used up.
    fn extend(
        &mut self,
        past: &Past<'_>,
        (scroll, length, source): (&[u8], u32, &Source),
        room: &mut u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let rows = TextRows::uploaded(self.number, length);
        while self.copied < length && *room > 0 {
            let (index, known) =
                (self.copied / PIECE_BYTES as u32, self.copied as usize % PIECE_BYTES);
            let whole = past.versions(scroll).part(source, length, index)?;
            let whole = whole.filter(|it| it.len() > known).ok_or(StateError::IncompleteScroll)?;
            if index == 0 {
                self.start = UploadedText::start_of(&whole);
            }
            let text = NewText { rows, offset: self.copied.into(), bytes: whole.slice(known..) };
            text.write(scroll, batch);
            self.copied += text.bytes.len() as u32;
            // Reading the part is work, too.
            *room = room.saturating_sub(text.bytes.len().max(whole.len() / READ_DISCOUNT) as u64);
        }
        Ok(())
    }

    /// Deletes the copied bytes. `key` is the key of any row of the tenant.
    fn delete_text(&self, key: &[u8], batch: &mut ApplyBatch) {
        let rows = TextRows::uploaded(self.number, self.copied);
        StoredText::new(key, rows, self.copied).keys().for_each(|key| batch.delete(key));
    }

    fn encode(&self) -> Vec<u8> {
        let (stamp_ms, number) = (self.stamp_ms.to_be_bytes(), self.number.to_be_bytes());
        [&[VERSION][..], &stamp_ms, &number, &self.copied.to_be_bytes(), &self.start].concat()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, StateError> {
        let parts = || {
            let (&VERSION, row) = row.split_first()? else { return None };
            let (stamp_ms, row) = row.split_first_chunk()?;
            let (number, row) = row.split_first_chunk()?;
            let (copied, start) = row.split_first_chunk()?;
            Some(Self {
                stamp_ms: u64::from_be_bytes(*stamp_ms),
                number: u64::from_be_bytes(*number),
                copied: u32::from_be_bytes(*copied),
                start: Bytes::copy_from_slice(start),
            })
        };
        parts().ok_or(StateError::Row { what: "copy" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let row = CopyRow { stamp_ms: 1, number: 2, copied: 3, start: "hay".into() };
        let golden = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\x03hay";
        assert_eq!(row.encode(), golden);
        assert_eq!(CopyRow::decode(golden).unwrap().encode(), golden);
        assert!(CopyRow::decode(&golden[..20]).is_err());
    }
}
