//! Uploads: contents whose parts arrive in any order, until a write adopts them.
//!
//! An upload holds its contents like a scroll, so its parts cannot be freed. It first needs a
//! [reservation](super::reservations). See `AddParts` in the schema for the results of commands.

use std::collections::HashMap;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::parts::{
    COMMAND_PARTS_MAX, FILE_BYTES_MAX, PART_BYTES_MAX, PartHash, part_bytes_min,
};
use ranch_proto::schema::{AddParts, ByteRange, OpStatus, Part, UploadedContents};

use super::reservations::{Refusal, Room};
use super::rows::{UploadRow, decode_row, encode_row};
use super::{Contents, hashed};
use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys::{self, Kind};

/// Time without a command after which an upload expires, if it can be resumed and if not.
const RESUMABLE_MS: u64 = 24 * 3_600_000;
const ABANDONED_MS: u64 = 45_000;
/// Maximum separate ranges of an upload.
const RANGES_MAX: usize = 1_024;
/// Parts that an upload may have in addition to eight for each minimum size of a part.
const EXTRA_PARTS_MAX: u64 = 64;
/// Maximum uploads that one command lets expire.
pub(crate) const EXPIRED_MAX: usize = 256;
/// Size of the id of an upload, in bytes.
pub(super) const ID_BYTES: usize = 16;

impl UploadRow {
    /// Whether the upload has expired. After a jump of the clock, its client begins it again.
    pub(crate) fn is_idle(&self, now_ms: u64) -> bool {
        self.stamp_ms.abs_diff(now_ms) > if self.is_resumable { RESUMABLE_MS } else { ABANDONED_MS }
    }

    pub(super) fn subtract_from(&self, totals: &mut ContentsTotals) {
        totals.uploads -= 1;
        totals.upload_bytes -= self.length;
        totals.reserved_bytes -= self.reserved_bytes;
    }

    /// Adds a range that overlaps no other.
    fn add_range(&mut self, range: ByteRange) {
        let at = self.received.partition_point(|earlier| earlier.start < range.start);
        self.received.insert(at, range);
        self.received.dedup_by(|next, last| {
            let touches = last.end == next.start;
            last.end = if touches { next.end } else { last.end };
            touches
        });
    }
}

impl Contents<'_> {
    pub(crate) fn upload(&self, id: &[u8]) -> Result<Option<UploadRow>, StateError> {
        self.rows.read_row(&self.keys.upload(id), decode_row)
    }

    /// Runs a command. Returns the number of bytes that it has added, or its refusal.
    pub(crate) fn add_parts(
        &mut self,
        add: &AddParts,
        room: &mut Room,
    ) -> Result<Result<u64, Refusal>, StateError> {
        let known = self.upload(&add.upload)?;
        let is_other = add.number > 0 && known.as_ref().is_none_or(|it| it.number != add.number);
        if add.abandons {
            if let Some(upload) = known.filter(|_| !is_other) {
                self.drop_upload(&add.upload, &upload)?;
            }
            return Ok(Ok(0));
        }
        if is_other {
            return Ok(Err(OpStatus::OpNotStaged.into()));
        }
        let Some(range) = range_of(add) else { return Ok(Err(OpStatus::OpInvalid.into())) };
        let opened = match known {
            Some(upload) => Ok(upload),
            None => self.reserve(add, room)?,
        };
        let stamp_ms = room.now_ms;
        let mut upload = match opened {
            Ok(upload) if upload.length == add.length => UploadRow { stamp_ms, ..upload },
            Ok(_) => return Ok(Err(OpStatus::OpInvalid.into())),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let is_new = range.start < range.end && !upload.has(range);
        if is_new && let Some(status) = self.refusal(&upload, &add.parts, range)? {
            return Ok(Err(status.into()));
        }
        if upload.number == 0 {
            upload.number = self.totals.take_number();
            self.begin(upload.number, None);
            self.totals.uploads += 1;
            self.totals.upload_bytes += upload.length;
            self.totals.reserved_bytes += upload.reserved_bytes;
        }
        if is_new {
            self.extend(upload.number, range.start, add.parts.iter().cloned().map(hashed))?;
            upload.add_range(range);
        }
        self.rows.put(self.keys.upload(&add.upload), encode_row(&upload), self.batch);
        Ok(Ok(if is_new { range.end - range.start } else { 0 }))
    }

    /// Why an upload cannot get these parts, which cover `range`.
    fn refusal(
        &self,
        upload: &UploadRow,
        parts: &[Part],
        range: ByteRange,
    ) -> Result<Option<OpStatus>, StateError> {
        if upload.received.iter().any(|it| it.start < range.end && range.start < it.end) {
            return Ok(Some(OpStatus::OpOverlap));
        }
        let touches =
            upload.received.iter().any(|it| it.end == range.start || it.start == range.end);
        let listed = if upload.number == 0 { 0 } else { self.row(upload.number)?.parts };
        let parts_max = EXTRA_PARTS_MAX + 8 * upload.length / part_bytes_min() as u64;
        if (!touches && upload.received.len() >= RANGES_MAX)
            || listed + parts.len() as u64 > parts_max
        {
            return Ok(Some(OpStatus::OpInvalid));
        }
        let mut lengths: HashMap<&Bytes, u64> = HashMap::new();
        for part in parts {
            let stored = match lengths.get(&part.hash) {
                Some(length) => Some(*length),
                None => self.count(&keys::hashed_part_name(&part.hash))?.map(|count| count.length),
            };
            match stored {
                None if part.bytes.is_empty() => return Ok(Some(OpStatus::OpNotStaged)),
                Some(length) if length != u64::from(part.length) => {
                    return Ok(Some(OpStatus::OpInvalid));
                }
                _ => lengths.insert(&part.hash, part.length.into()),
            };
        }
        Ok(None)
    }

    /// The upload that a write names, if it is complete.
    pub(crate) fn complete_upload(
        &self,
        named: &UploadedContents,
    ) -> Result<Option<UploadRow>, StateError> {
        let is_named = |it: &UploadRow| (it.number, it.length) == (named.number, named.length);
        Ok(self
            .upload(&named.upload)?
            .filter(|it| is_named(it) && it.received_bytes() == it.length))
    }

    /// Ends an upload after a write has adopted it.
    pub(crate) fn commit_upload(
        &mut self,
        named: &UploadedContents,
        upload: &UploadRow,
    ) -> Result<(), StateError> {
        self.update(upload.number, |row| {
            row.hash = Bytes::copy_from_slice(&named.hash);
            Some(())
        })?;
        self.end_upload(&named.upload, upload)
    }

    /// Ends some of the uploads that have expired.
    pub(crate) fn end_idle_uploads(&mut self, now_ms: u64) -> Result<(), StateError> {
        if self.totals.uploads == 0 {
            return Ok(());
        }
        let mut idle = Vec::new();
        self.rows.read_each(self.keys.bounds(Kind::PartUpload), |key, row| {
            let upload: UploadRow = decode_row(row)?;
            let id = key.last_chunk::<ID_BYTES>().filter(|_| upload.is_idle(now_ms));
            idle.extend(id.map(|id| (*id, upload)));
            Ok(idle.len() < EXPIRED_MAX)
        })?;
        for (id, upload) in idle {
            host::reached("an idle upload expires");
            self.drop_upload(&id, &upload)?;
        }
        Ok(())
    }

    /// Ends an upload that no write has adopted.
    pub(super) fn drop_upload(&mut self, id: &[u8], upload: &UploadRow) -> Result<(), StateError> {
        self.totals.is_erasing |= upload.number <= self.totals.erased_uploads_until;
        self.end_upload(id, upload)
    }

    fn end_upload(&mut self, id: &[u8], upload: &UploadRow) -> Result<(), StateError> {
        self.rows.delete(self.keys.upload(id), self.batch);
        upload.subtract_from(self.totals);
        self.release(upload.number)
    }
}

/// The bytes that the parts of a command cover; `None` if the command is malformed.
fn range_of(add: &AddParts) -> Option<ByteRange> {
    let is_valid = |part: &Part| {
        part.hash.len() == size_of::<PartHash>()
            && (1..=PART_BYTES_MAX).contains(&(part.length as usize))
            && [0, part.length as usize].contains(&part.bytes.len())
    };
    let bytes = add.parts.iter().map(|part| u64::from(part.length)).sum();
    let end = add.offset.checked_add(bytes).filter(|end| *end <= add.length)?;
    let is_valid = add.upload.len() == ID_BYTES
        && add.length <= FILE_BYTES_MAX
        && add.parts.len() <= COMMAND_PARTS_MAX
        && add.parts.iter().all(is_valid);
    is_valid.then_some(ByteRange { start: add.offset, end })
}
