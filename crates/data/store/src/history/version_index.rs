//! The index of the versions that the history can drop before older ones.
//!
//! Its rows are ordered by rank, and then by age. Each [`Queue`] has a rank. Cluster version 6
//! indexes only large versions, and ranks them by size instead, the largest first. Two further
//! ranks have the rows of [protected deletions](super::protection), and one has the
//! [accounts of keys](super::undo_accounts).
//!
//! ```text
//! indexed version = 0x01, then the message IndexedVersion
//! ```

use prost::Message;
use ranch_proto::parts::part_bytes_min;
use ranch_proto::sizes::INLINE_MAX;

use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::history::budget::Order;
use crate::keys::{self, ContentsKeys};
use crate::scrolls::contents::Contents;
use crate::scrolls::contents::rows::{LIST_ROW_COST, MISCOUNTED, decode_row, encode_row};
use crate::value::TextRows;

/// The rank of the source of a move while the contents of its target have its rows. Dropping it
/// would free nothing, and the move could not be undone.
const MOVED_RANK: u8 = u8::MAX;
pub(crate) const PROTECTED_RANK: u8 = 0x84;
pub(crate) const OPERATION_RANK: u8 = 0x85;
pub(crate) const ACCOUNT_RANK: u8 = 0x86;

/// Versions of one kind, which are dropped oldest first. The discriminant is the rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// The versions that cluster version 6 has indexed, at all ranks below the next queue.
    BySize = 0,
    /// From cluster version 8 on, these are indexed only so that their contents count as small.
    SmallReplaced = 0x80,
    /// Only cluster version 7 adds to the two queues of deleted versions.
    SmallDeleted = 0x81,
    LargeReplaced = 0x82,
    LargeDeleted = 0x83,
}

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
    /// When its scroll was deleted; `None` outside the two queues of deleted versions.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) deleted_ms: Option<u64>,
    /// For the source of a move: the bytes that its target does not share. Only these count.
    #[prost(uint32, optional, tag = "6")]
    pub(crate) unshared_bytes: Option<u32>,
}

/// A row of the index.
pub(crate) struct IndexEntry {
    rank: u8,
    /// The revision that replaced the version.
    pub(crate) until: u64,
    pub(crate) version: IndexedVersion,
}

pub(crate) fn is_large(length: u32) -> bool {
    u64::from(length) > INLINE_MAX && length as usize > 2 * part_bytes_min()
}

fn rank(length: u32) -> u8 {
    (length.leading_zeros() / 2) as u8
}

/// The entry for a version of this length that was replaced at `until`.
pub(crate) fn find(
    source: &impl ReadRows,
    keys: ContentsKeys<'_>,
    length: u32,
    until: u64,
) -> Result<Option<IndexEntry>, StateError> {
    let small = [Queue::SmallReplaced as u8, Queue::SmallDeleted as u8];
    let large = [Queue::LargeReplaced as u8, Queue::LargeDeleted as u8, rank(length), MOVED_RANK];
    let ranks: &[u8] = match length {
        0 => &[],
        _ if is_large(length) => &large,
        _ => &small,
    };
    for &rank in ranks {
        if let Some(version) = source.read_row(&keys.large_version(rank, until), decode_row)? {
            return Ok(Some(IndexEntry { rank, until, version }));
        }
    }
    Ok(None)
}

impl IndexedVersion {
    pub(super) fn new(scroll: &[u8], rows: TextRows, length: u32, revision: u64) -> Self {
        let mut encoded = Vec::new();
        rows.encode(&mut encoded);
        Self { scroll: scroll.to_vec(), rows: encoded, length, revision, ..Self::default() }
    }

    pub(super) fn text_rows(&self) -> Result<TextRows, StateError> {
        TextRows::decode(&self.rows).map(|(rows, _)| rows).ok_or(MISCOUNTED)
    }

    fn queue(&self) -> Queue {
        match (is_large(self.length), self.deleted_ms) {
            (false, None) => Queue::SmallReplaced,
            (false, Some(_)) => Queue::SmallDeleted,
            (true, None) => Queue::LargeReplaced,
            (true, Some(_)) => Queue::LargeDeleted,
        }
    }
}

impl IndexEntry {
    /// `None` for a version that is ranked by size, and for the source of a move.
    fn queue(&self) -> Option<Queue> {
        Some(self.version.queue()).filter(|queue| *queue as u8 == self.rank)
    }

    /// Adds this entry to the sizes of the queues if `sign` is 1, and subtracts it if that is -1.
    pub(crate) fn count(&self, totals: &mut ContentsTotals, sign: i64) -> Result<(), StateError> {
        let Some(queue) = self.queue() else { return Ok(()) };
        let (rows, length) = (self.version.text_rows()?, self.version.length);
        let unshared = self.version.unshared_bytes;
        if is_large(length) {
            totals.large_correction += sign * i64::from(unshared.unwrap_or(rows.own_bytes(length)));
        } else if rows.contents > 0 {
            totals.large_correction -=
                sign * (i64::from(rows.written) + LIST_ROW_COST.cast_signed());
        }
        let bytes = match queue {
            Queue::SmallReplaced => &mut totals.small_replaced_bytes,
            Queue::LargeReplaced => &mut totals.large_replaced_bytes,
            _ => return Ok(()),
        };
        let counted = unshared.unwrap_or(length);
        *bytes = bytes.checked_add_signed(sign * i64::from(counted)).ok_or(MISCOUNTED)?;
        Ok(())
    }
}

impl Contents<'_> {
    /// Adds a version that was replaced at `until`, if this order needs it.
    pub(super) fn index_version(
        &mut self,
        mut version: IndexedVersion,
        until: u64,
        order: Order,
    ) -> Result<(), StateError> {
        let rank = match (order, version.queue()) {
            (Order::Shares, Queue::SmallDeleted) | (Order::Protection, Queue::SmallReplaced)
                if version.text_rows()?.contents == 0 =>
            {
                return Ok(());
            }
            (Order::Shares | Order::Protection, queue) if version.length > 0 => queue as u8,
            _ if is_large(version.length) => {
                version.deleted_ms = None;
                rank(version.length)
            }
            _ => return Ok(()),
        };
        self.put_entry(&IndexEntry { rank, until, version })
    }

    /// Adds the source of a move. Unless it has unshared bytes, it is not dropped before the
    /// contents of its target.
    pub(super) fn index_moved_version(
        &mut self,
        version: IndexedVersion,
        until: u64,
        target: u64,
    ) -> Result<(), StateError> {
        let rank = version.unshared_bytes.map_or(MOVED_RANK, |_| Queue::LargeReplaced as u8);
        self.put_entry(&IndexEntry { rank, until, version })?;
        self.set_source(target, until)
    }

    /// Lets the source of a move be dropped like any other version, if the history still has it.
    pub(super) fn rank_moved_version(
        &mut self,
        until: u64,
        order: Order,
    ) -> Result<(), StateError> {
        for rank in [MOVED_RANK, Queue::LargeReplaced as u8] {
            let key = self.keys.large_version(rank, until);
            let found = self.rows.read_row(&key, decode_row::<IndexedVersion>)?;
            if let Some(version) =
                found.filter(|it| rank == MOVED_RANK || it.unshared_bytes.is_some())
            {
                let entry = IndexEntry { rank, until, version };
                self.delete_entry(&entry)?;
                let version = IndexedVersion { unshared_bytes: None, ..entry.version };
                return self.index_version(version, until, order);
            }
        }
        Ok(())
    }

    /// Removes a version, if the index has it.
    pub(super) fn unindex_version(&mut self, length: u32, until: u64) -> Result<(), StateError> {
        if self.totals.indexed_versions > 0
            && let Some(entry) = find(&*self.rows, self.keys, length, until)?
        {
            self.delete_entry(&entry)?;
        }
        Ok(())
    }

    /// The first entry of a queue. The history has no version from before `history_start`.
    pub(super) fn first_entry(
        &mut self,
        queue: Queue,
        history_start: u64,
    ) -> Result<Option<IndexEntry>, StateError> {
        if self.totals.indexed_versions == 0 {
            return Ok(None);
        }
        let from = self.cursor(queue).map_or(0, |cursor| history_start.max(*cursor));
        let end = if queue == Queue::BySize { Queue::SmallReplaced as u8 } else { queue as u8 + 1 };
        let bounds = (self.keys.large_version(queue as u8, from), self.keys.large_version(end, 0));
        let mut first = None;
        self.rows.read_each(bounds, |key, row| {
            let version: IndexedVersion = decode_row(row)?;
            let rank = if queue == Queue::BySize { rank(version.length) } else { queue as u8 };
            let until = keys::last_number(key).map_err(|_| MISCOUNTED)?;
            first = Some(IndexEntry { rank, until, version });
            Ok(false)
        })?;
        Ok(first)
    }

    /// Removes the first entry of its queue.
    pub(super) fn dequeue(&mut self, entry: &IndexEntry) -> Result<(), StateError> {
        if let Some(cursor) = entry.queue().and_then(|queue| self.cursor(queue)) {
            *cursor = entry.until;
        }
        self.delete_entry(entry)
    }

    fn cursor(&mut self, queue: Queue) -> Option<&mut u64> {
        match queue {
            Queue::SmallReplaced => Some(&mut self.totals.small_replaced_from),
            Queue::LargeReplaced => Some(&mut self.totals.large_replaced_from),
            Queue::LargeDeleted => Some(&mut self.totals.large_deleted_from),
            Queue::BySize | Queue::SmallDeleted => None,
        }
    }

    fn put_entry(&mut self, entry: &IndexEntry) -> Result<(), StateError> {
        if let Some(cursor) = entry.queue().and_then(|queue| self.cursor(queue)) {
            *cursor = entry.until.min(*cursor);
        }
        let key = self.keys.large_version(entry.rank, entry.until);
        self.rows.put(key, encode_row(&entry.version), self.batch);
        self.totals.indexed_versions += 1;
        entry.count(self.totals, 1)
    }

    fn delete_entry(&mut self, entry: &IndexEntry) -> Result<(), StateError> {
        self.rows.delete(self.keys.large_version(entry.rank, entry.until), self.batch);
        self.totals.indexed_versions -= 1;
        entry.count(self.totals, -1)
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
        let deleted = IndexedVersion { deleted_ms: Some(5), unshared_bytes: Some(6), ..version };
        assert_eq!(encode_row(&deleted), [&golden[..], b"\x28\x05\x30\x06"].concat());
        assert_eq!([1 << 30, 5 << 20, 15 << 20, 100 << 10].map(rank), [0, 4, 4, 7]);
    }
}
