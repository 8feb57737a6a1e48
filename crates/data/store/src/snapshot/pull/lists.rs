//! Fetches the lists of parts before all other rows, each together with its missing parts.
//!
//! Parts that are written together share a blob file. In key order, which is their hashes' order,
//! each file would be spread over all blob files, and its erasure would rewrite them all.
//!
//! This step only affects the order. Whatever it misses still differs, and is fetched afterwards.

use std::mem::take;

use bytes::Bytes;
use ranch_proto::schema::snapshot_query::Kind as Query;
use ranch_proto::schema::{SnapshotBlock, SnapshotRow};

use super::{Pull, SNAPSHOT_QUERIES_MAX, difference};
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Kind};
use crate::scrolls::contents::rows::listed_part_key;
use crate::snapshot::block_list::BlockList;
use crate::snapshot::digests::after;

/// Bytes of list rows from which a batch ends. They wait in memory until their parts have arrived.
const BATCH_BYTES: u64 = 256 << 10;

/// Reports rows that have been stored.
type Count<'a> = &'a mut dyn FnMut(&[SnapshotRow]) -> Result<(), StateError>;

impl Pull<'_> {
    /// Fetches the lists within the blocks. Returns false if the blocks cannot contain any.
    pub(super) fn fetch_lists(
        &self,
        blocks: &mut BlockList,
        count: Count<'_>,
    ) -> Result<bool, StateError> {
        let (low, high) = keys::kind_bounds(self.draft.inbox.group, Kind::ListedPart);
        let (low, high) = (Bytes::from(low), Bytes::from(high));
        let (mut asked, mut bytes, mut has_lists) = (Vec::new(), 0, false);
        for block in blocks.read()? {
            let mut block = block?;
            (block.start, block.end) = (block.start.max(low.clone()), block.end.min(high.clone()));
            if block.start >= block.end {
                continue;
            }
            self.ask(&block, Query::Rows(true));
            (bytes, has_lists) = (bytes + block.bytes, true);
            asked.push(block);
            if bytes >= BATCH_BYTES || asked.len() == SNAPSHOT_QUERIES_MAX {
                self.receive_lists(&take(&mut asked), count)?;
                bytes = 0;
            }
        }
        self.receive_lists(&asked, count)?;
        self.draft.inbox.save_tables().map(|()| has_lists)
    }

    /// Stores the lists after their parts, so that a resumed transfer keeps the order. Only the
    /// parts that a crash has lost come in key order.
    fn receive_lists(&self, asked: &[SnapshotBlock], count: Count<'_>) -> Result<(), StateError> {
        let mut pages = Vec::new();
        for block in asked {
            self.receive_rows(block, |range, rows| {
                pages.push((range, rows));
                Ok(())
            })?;
        }
        let rows = pages.iter().flat_map(|(_, rows)| rows);
        let parts: Vec<_> = rows.filter_map(|row| listed_part_key(&row.key, &row.value)).collect();
        for parts in parts.chunks(SNAPSHOT_QUERIES_MAX) {
            self.fetch_parts(parts, count)?;
        }
        pages.iter().try_for_each(|(range, rows)| {
            self.draft.replace(range, rows).and_then(|()| count(rows))
        })
    }

    fn fetch_parts(&self, keys: &[Vec<u8>], count: Count<'_>) -> Result<(), StateError> {
        let mut asked = Vec::<SnapshotBlock>::new();
        for key in keys {
            if self.draft.lacks_part(key)? && !asked.iter().any(|block| block.start == *key) {
                let (start, end) = (key.clone().into(), after(key).into());
                let block = SnapshotBlock { start, end, ..SnapshotBlock::default() };
                self.ask(&block, Query::Rows(true));
                asked.push(block);
            }
        }
        asked.iter().try_for_each(|block| {
            self.receive_rows(block, |_, rows| match &rows[..] {
                // The part's tenant is still moving to the sender.
                [] => Ok(()),
                [part] if part.key == block.start => {
                    self.draft.add_part(part).and_then(|()| count(&rows))
                }
                _ => Err(SnapshotFault::Malformed.into()),
            })
        })
    }

    /// What remains of the differing blocks after [`Self::fetch_lists`].
    pub(super) fn still_differing(&self, mut blocks: BlockList) -> Result<BlockList, StateError> {
        let inbox = &self.draft.inbox;
        let fetched = [Kind::Part, Kind::ListedPart].map(|it| keys::kind_bounds(inbox.group, it));
        let mut differing = BlockList::new(&inbox.store)?;
        for block in blocks.read()? {
            let block = block?;
            if !fetched.iter().any(|(low, high)| block.end > *low && block.start < *high) {
                differing.push(&block)?;
                continue;
            }
            let own = self.draft.sums(std::slice::from_ref(&block))?.remove(0);
            difference(block, own).map_or(Ok(()), |block| differing.push(&block))?;
        }
        self.narrow(differing)
    }
}
