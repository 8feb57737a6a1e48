//! The rows that count parts and contents, and the lists between them.
//!
//! ```text
//! part  = bytes
//! other = 0x01, then one of the messages below
//! ```

use bytes::Bytes;
use prost::Message;
use ranch_proto::parts::PART_BYTES_MIN;
use ranch_proto::schema::{ByteRange, Upload};

use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys::{self, ContentsKeys, Kind};

const VERSION: u8 = 1;
/// Bytes that the history is charged for a list row that only versions need.
pub(crate) const LIST_ROW_COST: u64 = 64;
/// A count is too low, or a row that it counts is missing.
pub(crate) const MISCOUNTED: StateError = StateError::Row { what: "contents" };

/// Says who holds a list of parts. The row is deleted when it has neither holders nor parts.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ContentsRow {
    /// The size and the number of the listed parts.
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) parts: u64,
    /// Number of current scrolls. An upload, and a command that is running, count like a scroll.
    #[prost(uint64, tag = "3")]
    pub(crate) scrolls: u64,
    /// Number of earlier versions, without those that appends have replaced.
    #[prost(uint64, tag = "4")]
    pub(crate) versions: u64,
    /// XXH3-128 of all bytes, big-endian; empty if it is not known.
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) hash: Bytes,
    /// The revision that replaced the newest of the versions; 0 if that one has been evicted, and
    /// the contents remain only for a protected deletion.
    #[prost(uint64, tag = "6")]
    pub(crate) replaced_at: u64,
    /// Whether the parts are freed, or being freed. The versions then read as dropped.
    #[prost(bool, tag = "7")]
    pub(crate) is_dropped: bool,
    /// The offset up to which the list has been freed.
    #[prost(uint64, tag = "8")]
    pub(crate) freed_to: u64,
    /// The contents below these on the stack of those to free; 0 at its bottom.
    #[prost(uint64, tag = "9")]
    pub(crate) next_to_free: u64,
    /// The revision that deleted the source of a move, if these contents list the rows of that
    /// version and it is large.
    #[prost(uint64, tag = "10")]
    pub(crate) source_until: u64,
    /// Number of the versions that are protected deletions.
    #[prost(uint64, tag = "11")]
    pub(crate) protected: u64,
    /// Bytes of the parts that were stored before these contents listed them, until an undo account
    /// has been credited with them. Only tenants with such accounts count them.
    #[prost(uint64, tag = "12")]
    pub(crate) reused_bytes: u64,
}

/// A row of a list. Its key has the offset at which the part ends.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ListedPart {
    /// See [`keys::part_name`].
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
}

/// Exists while any list names a part.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct PartCount {
    /// Number of list rows.
    #[prost(uint64, tag = "1")]
    pub(crate) lists: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
    /// Whether the part is an own row of a scroll or a version, which keeps it even without lists.
    #[prost(bool, tag = "3")]
    pub(crate) is_lent: bool,
}

/// An upload that no write has adopted yet.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UploadRow {
    /// The number of its contents.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) length: u64,
    /// As in [`Upload`].
    #[prost(message, repeated, tag = "3")]
    pub(crate) received: Vec<ByteRange>,
    /// The time of its last command.
    #[prost(uint64, tag = "4")]
    pub(crate) stamp_ms: u64,
    #[prost(bool, tag = "5")]
    pub(crate) is_resumable: bool,
    /// The bytes of the quota that other uploads cannot have.
    #[prost(uint64, tag = "6")]
    pub(crate) reserved_bytes: u64,
    /// As in `AddParts`.
    #[prost(fixed64, tag = "7")]
    pub(crate) target: u64,
}

pub(crate) fn encode_row(message: &impl Message) -> Bytes {
    [vec![VERSION], message.encode_to_vec()].concat().into()
}

pub(crate) fn decode_row<M: Message + Default>(row: &[u8]) -> Result<M, StateError> {
    let message = row.strip_prefix(&[VERSION]).and_then(|message| M::decode(message).ok());
    message.ok_or(StateError::Row { what: "contents" })
}

/// The key of the hashed part that a row names; `None` unless it is such a list row.
pub(crate) fn listed_part_key(key: &[u8], row: &[u8]) -> Option<Vec<u8>> {
    keys::tenant_of(key).filter(|(kind, _)| *kind == Kind::ListedPart)?;
    let (name, (tenant, _)) =
        (decode_row::<ListedPart>(row).ok()?.name, ContentsKeys::split(key).ok()?);
    keys::hash_in_name(&name).map(|_| tenant.part(&name))
}

/// The keys of the tenant that the key of a scroll belongs to.
pub(crate) fn keys_of(scroll: &[u8]) -> Result<ContentsKeys<'_>, StateError> {
    let malformed = |source| StateError::Key { what: "scroll", source };
    ContentsKeys::split(scroll).map(|(keys, _)| keys).map_err(malformed)
}

impl ContentsRow {
    /// The row of contents that something holds.
    pub(crate) fn read(
        source: &impl ReadRows,
        keys: ContentsKeys<'_>,
        number: u64,
    ) -> Result<Self, StateError> {
        source.read_row(&keys.contents(number), decode_row)?.ok_or(MISCOUNTED)
    }

    pub(crate) fn known_hash(&self) -> Option<u128> {
        self.hash[..].try_into().ok().map(u128::from_be_bytes)
    }

    /// The share of these contents in `ContentsTotals::exempt_bytes`.
    pub(crate) fn exempt_bytes(&self) -> u64 {
        let is_exempt = self.scrolls > 0 || self.is_dropped;
        if is_exempt { self.bytes + self.parts * LIST_ROW_COST } else { 0 }
    }

    /// The share of these contents in `ProtectedTotals::contents_bytes`.
    pub(crate) fn protected_bytes(&self) -> u64 {
        let is_counted = self.protected > 0 && self.scrolls == 0;
        if is_counted { self.bytes + self.parts * LIST_ROW_COST } else { 0 }
    }

    pub(crate) fn unfreed_parts(&self) -> u64 {
        if self.is_dropped { self.parts } else { 0 }
    }
}

impl UploadRow {
    pub(crate) fn to_wire(&self) -> Upload {
        Upload { number: self.number, length: self.length, received: self.received.clone() }
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received.iter().map(|range| range.end - range.start).sum()
    }

    /// Whether all bytes of a range have arrived.
    pub(crate) fn has(&self, wanted: ByteRange) -> bool {
        self.received.iter().any(|range| range.start <= wanted.start && wanted.end <= range.end)
    }
}

/// The list of some contents.
#[derive(Clone, Copy)]
pub(crate) struct PartList<'a> {
    pub(crate) keys: ContentsKeys<'a>,
    pub(crate) number: u64,
    /// The size of all listed parts.
    pub(crate) bytes: u64,
}

impl PartList<'_> {
    /// Calls `visit` with each part that ends after `offset`, and with the offset at which that
    /// part begins, until it returns false.
    pub(crate) fn for_each(
        self,
        source: &impl ReadRows,
        offset: u64,
        mut visit: impl FnMut(u64, ListedPart) -> Result<bool, StateError>,
    ) -> Result<(), StateError> {
        // A lookup finds the only part of a short text several times as fast as a seek.
        if (offset + 1..=PART_BYTES_MIN as u64).contains(&self.bytes) {
            let last = self.keys.listed_part(self.number, self.bytes);
            let last = source.read_row(&last, decode_row::<ListedPart>)?;
            if let Some(only) = last.filter(|part| part.length == self.bytes) {
                return visit(0, only).map(drop);
            }
        }
        source.read_each(self.keys.listed_parts(self.number, offset), |key, row| {
            let part: ListedPart = decode_row(row)?;
            let start = keys::last_number(key).ok().and_then(|end| end.checked_sub(part.length));
            visit(start.ok_or(MISCOUNTED)?, part)
        })
    }

    /// Calls `visit` with the pieces of a range, which must have no gap.
    pub(crate) fn read(
        self,
        source: &impl ReadRows,
        ByteRange { start: mut at, end }: ByteRange,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), StateError> {
        if at >= end {
            return Ok(());
        }
        self.for_each(source, at, |start, part| {
            let skipped = at.checked_sub(start).ok_or(StateError::IncompleteScroll)?;
            let piece = skipped as usize..part.length.min(end - start) as usize;
            at = start + piece.end as u64;
            let read = |row: &[u8]| Ok(row.get(piece).map(&mut visit));
            let found = source.read_row(&self.keys.part(&part.name), read)?;
            found.flatten().map(|()| at < end).ok_or(StateError::IncompleteScroll)
        })?;
        if at < end { Err(StateError::IncompleteScroll) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let contents = ContentsRow {
            bytes: 1,
            parts: 2,
            scrolls: 3,
            versions: 4,
            hash: "h".into(),
            replaced_at: 6,
            is_dropped: true,
            freed_to: 8,
            next_to_free: 9,
            source_until: 10,
            protected: 11,
            reused_bytes: 0,
        };
        let golden = b"\x01\x08\x01\x10\x02\x18\x03\x20\x04\x2A\x01h\
                       \x30\x06\x38\x01\x40\x08\x48\x09\x50\x0A\x58\x0B";
        assert_eq!(encode_row(&contents), golden[..]);
        assert_eq!(decode_row::<ContentsRow>(golden).unwrap(), contents);
        assert!(decode_row::<ContentsRow>(&golden[1..]).is_err());
        let part = ListedPart { name: b"n".to_vec(), length: 2 };
        assert_eq!(encode_row(&part), b"\x01\x0A\x01n\x10\x02"[..]);
        let count = PartCount { lists: 1, length: 2, is_lent: true };
        assert_eq!(encode_row(&count), b"\x01\x08\x01\x10\x02\x18\x01"[..]);
        let upload = UploadRow {
            number: 1,
            length: 2,
            received: vec![ByteRange { start: 0, end: 3 }],
            stamp_ms: 4,
            is_resumable: true,
            reserved_bytes: 6,
            target: 7,
        };
        let golden = b"\x01\x08\x01\x10\x02\x1A\x02\x10\x03\x20\x04\x28\x01\x30\x06\
                       \x39\x07\0\0\0\0\0\0\0";
        assert_eq!(encode_row(&upload), golden[..]);
    }
}
