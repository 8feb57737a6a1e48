//! The index of the versions that the history drops before all others.
//!
//! Its rows are ordered by rank, and then by age. Sizes within a factor of four have the same rank,
//! so that of several versions of one file, the oldest goes first.
//!
//! ```text
//! large version = 0x01, then the message IndexedVersion
//! ```

use prost::Message;
use ranch_proto::parts::part_bytes_min;
use ranch_proto::sizes::INLINE_MAX;

use crate::db::pending_rows::ReadRows;
use crate::error::StateError;
use crate::keys::{self, ContentsKeys};
use crate::scrolls::contents::Contents;
use crate::scrolls::contents::rows::{MISCOUNTED, decode_row, encode_row};
use crate::value::TextRows;

/// The rank of the source of a move while the contents of its target have its rows. Dropping it
/// would free nothing, and the move could not be undone.
const MOVED_RANK: u8 = u8::MAX;

/// A version that owns its text. The key has the revision that replaced it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct IndexedVersion {
    /// The part of the scroll's key after the tenant.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) scroll: Vec<u8>,
    /// The encoded [`TextRows`].
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) rows: Vec<u8>,
    /// Bytes of the text that the history has.
    #[prost(uint32, tag = "3")]
    pub(crate) length: u32,
    /// The revision of the version; 0 if it is dropped, and only shorter versions of its text
    /// remain.
    #[prost(uint64, tag = "4")]
    pub(crate) revision: u64,
}

pub(crate) fn is_large(length: u32) -> bool {
    u64::from(length) > INLINE_MAX && length as usize > 2 * part_bytes_min()
}

fn rank(length: u32) -> u8 {
    (length.leading_zeros() / 2) as u8
}

/// The key under which the index has a version of this length that was replaced at `until`.
pub(crate) fn find(
    source: &impl ReadRows,
    keys: ContentsKeys<'_>,
    length: u32,
    until: u64,
) -> Result<Option<Vec<u8>>, StateError> {
    if is_large(length) {
        for key in [rank(length), MOVED_RANK].map(|rank| keys.large_version(rank, until)) {
            if source.read_row(&key, |_| Ok(()))?.is_some() {
                return Ok(Some(key));
            }
        }
    }
    Ok(None)
}

impl IndexedVersion {
    pub(super) fn new(scroll: &[u8], rows: TextRows, length: u32, revision: u64) -> Self {
        let mut encoded = Vec::new();
        rows.encode(&mut encoded);
        Self { scroll: scroll.to_vec(), rows: encoded, length, revision }
    }

    pub(super) fn text_rows(&self) -> Result<TextRows, StateError> {
        TextRows::decode(&self.rows).map(|(rows, _)| rows).ok_or(MISCOUNTED)
    }
}

impl Contents<'_> {
    /// Adds a large version that was replaced at `until`.
    pub(super) fn index_version(&mut self, version: &IndexedVersion, until: u64) {
        self.put_version(version, rank(version.length), until);
    }

    /// Adds the source of a move, which is not dropped before the contents of its target.
    pub(super) fn index_moved_version(
        &mut self,
        version: &IndexedVersion,
        until: u64,
        target: u64,
    ) -> Result<(), StateError> {
        self.put_version(version, MOVED_RANK, until);
        self.set_source(target, until)
    }

    /// Lets the source of a move be dropped like any other version, if the history still has it.
    pub(super) fn rank_moved_version(&mut self, until: u64) -> Result<(), StateError> {
        let key = self.keys.large_version(MOVED_RANK, until);
        if let Some(version) = self.rows.read_row(&key, decode_row::<IndexedVersion>)? {
            self.delete_version(key);
            self.index_version(&version, until);
        }
        Ok(())
    }

    /// Removes a version, if the index has it.
    pub(super) fn unindex_version(&mut self, length: u32, until: u64) -> Result<(), StateError> {
        if self.totals.indexed_versions > 0
            && let Some(key) = find(&*self.rows, self.keys, length, until)?
        {
            self.delete_version(key);
        }
        Ok(())
    }

    /// Removes the first version that may be dropped, and returns it with the revision that
    /// replaced it.
    pub(super) fn take_largest_version(
        &mut self,
    ) -> Result<Option<(IndexedVersion, u64)>, StateError> {
        let bounds = (self.keys.large_version(0, 0), self.keys.large_version(MOVED_RANK, 0));
        let mut first = None;
        self.rows.read_each(bounds, |key, row| {
            first = Some((key.to_vec(), decode_row::<IndexedVersion>(row)?));
            Ok(false)
        })?;
        let Some((key, version)) = first else { return Ok(None) };
        let until = keys::last_number(&key).map_err(|_| MISCOUNTED)?;
        self.delete_version(key);
        Ok(Some((version, until)))
    }

    fn put_version(&mut self, version: &IndexedVersion, rank: u8, until: u64) {
        self.rows.put(self.keys.large_version(rank, until), encode_row(version), self.batch);
        self.totals.indexed_versions += 1;
    }

    fn delete_version(&mut self, key: Vec<u8>) {
        self.rows.delete(key, self.batch);
        self.totals.indexed_versions -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let version = IndexedVersion::new(b"s", TextRows::own(1, 2), 3, 4);
        let golden = b"\x01\x0A\x01s\x12\x0C\0\0\0\0\0\0\0\x01\0\0\0\x02\x18\x03\x20\x04";
        assert_eq!(encode_row(&version), golden[..]);
        assert_eq!([1 << 30, 5 << 20, 15 << 20, 100 << 10].map(rank), [0, 4, 4, 7]);
    }
}
