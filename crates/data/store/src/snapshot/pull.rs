//! Receives a snapshot: finds the key ranges in which the [draft](super::draft) differs from the
//! sender's rows, fetches them, and verifies the result.

mod lists;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ranch_disk::DiskSpace;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::snapshot_query::Kind;
use ranch_proto::schema::{
    SnapshotAnswer, SnapshotBlock, SnapshotMeta, SnapshotPage, SnapshotQuery, SnapshotRow,
};

use super::SnapshotHandle;
use super::block_list::BlockList;
use super::digests::{CountedParts, Sum, after};
use super::draft::Draft;
use super::page::{stored_percent, unpack};
use crate::db::inbox::{Inbox, UNSAVED_BYTES_MAX};
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Bounds};

/// Maximum queries that wait for their answers.
pub const SNAPSHOT_QUERIES_MAX: usize = 1_024;
/// Rows per block in each round of the comparison.
const BLOCK_ROWS: [u64; 4] = [4_096, 256, 16, 1];
/// Size up to which splitting a block saves no traffic, in bytes.
const SMALL_BLOCK_BYTES: u64 = 512;
/// Size up to which fetching a block is faster than splitting it, in bytes. Each query reads whole
/// table blocks on both sides, however few rows it concerns.
const CHEAP_BLOCK_BYTES: u64 = 4 << 10;
/// Number of samples that estimate how well the rows compress.
const SAMPLES: u64 = 64;
/// How often a transfer saves its inbox, within the limits for unsaved bytes.
const SAVES: u64 = 128;
const UNSAVED_BYTES_MIN: u64 = 4 << 20;

/// Connects a transfer to its sender and to the receiving node. The methods may block.
pub trait SnapshotLink {
    /// Sends a query to the sender's [`SnapshotServer`](super::SnapshotServer).
    fn ask(&self, query: SnapshotQuery);

    /// The next page of the oldest open query; `None` if the link is broken.
    fn answer(&self) -> Option<SnapshotAnswer>;

    /// Free space on the receiver's disk, in bytes.
    fn free_bytes(&self) -> u64;

    /// The free space below which that disk counts as full, in bytes.
    fn reserve_bytes(&self) -> u64;

    /// Reports the bytes of rows that are still to be fetched.
    fn set_left_bytes(&self, bytes: u64);
}

/// Receives what `group` needs to have the sender's rows as of `meta`. After an error, the next
/// call keeps what has arrived. `steps` grows as long as the work advances. Blocks.
pub fn pull_snapshot(
    store: &Arc<StateStore>,
    group: GroupId,
    meta: SnapshotMeta,
    link: &dyn SnapshotLink,
    steps: Arc<AtomicU64>,
) -> Result<SnapshotHandle, StateError> {
    let pull = || {
        let inbox = Inbox::open(store, group)?;
        // A wrong count on either side must not keep the replica behind forever.
        let lists_parts = inbox.has_failed_verification().load(Relaxed);
        let counted = CountedParts::of(&View::latest(store), group)?;
        let counted = if lists_parts { CountedParts::default() } else { counted };
        let draft = Draft { inbox, counted, steps };
        let pulled = Pull { draft: &draft, link, lists_parts }.run();
        if let Err(StateError::Snapshot(SnapshotFault::Tables { .. })) = pulled {
            draft.inbox.drop_tables()?;
        }
        pulled.and_then(|()| draft.inbox.seal(meta))
    };
    pull().map(SnapshotHandle::received).inspect_err(|error| store.record_damage(error))
}

struct Pull<'a> {
    draft: &'a Draft,
    link: &'a dyn SnapshotLink,
    lists_parts: bool,
}

impl Pull<'_> {
    fn run(&self) -> Result<(), StateError> {
        let inbox = &self.draft.inbox;
        let (start, end) = keys::shard_bounds(inbox.group);
        let whole = SnapshotBlock { start: start.into(), end: end.into(), ..Default::default() };
        let (mut all, mut differing) =
            (BlockList::new(&inbox.store)?, BlockList::new(&inbox.store)?);
        let mut own_bytes = 0;
        self.ask(&whole, Kind::BlockRows(BLOCK_ROWS[0]));
        self.receive_blocks(whole, |block, own| {
            own_bytes += own.bytes;
            all.push(&block)?;
            difference(block, own).map_or(Ok(()), |block| differing.push(&block))
        })?;
        let differing = self.narrow(differing)?;
        // However full its disk is, a replica must be able to learn of deletions. Those of whole
        // replicas are in the meta group.
        let (free_bytes, reserve) = (self.link.free_bytes(), self.link.reserve_bytes());
        let floor = if all.bytes < own_bytes || inbox.group == GroupId::META {
            (free_bytes - DiskSpace { free_bytes, scarce: true }.work_bytes()).min(reserve / 2)
        } else {
            reserve
        };
        inbox.save_every((all.bytes / SAVES).clamp(UNSAVED_BYTES_MIN, UNSAVED_BYTES_MAX))?;
        self.fetch(differing, floor)?;
        inbox.save()?;
        self.verify(all)
    }

    fn narrow(&self, blocks: BlockList) -> Result<BlockList, StateError> {
        BLOCK_ROWS[1..].iter().try_fold(blocks, |blocks, rows| self.split(blocks, *rows))
    }

    /// Narrows the differences down to blocks of `rows` rows.
    fn split(&self, mut blocks: BlockList, rows: u64) -> Result<BlockList, StateError> {
        let mut differing = BlockList::new(&self.draft.inbox.store)?;
        // All fetched rows must fit on the disk, even those that turn out to be unchanged.
        let has_room = self.link.free_bytes() >= self.link.reserve_bytes() + blocks.bytes;
        let splits =
            |it: &SnapshotBlock| it.needs_split && (it.bytes > CHEAP_BLOCK_BYTES || !has_room);
        let query = |block: &SnapshotBlock| splits(block).then_some(Kind::BlockRows(rows));
        self.pipeline(&mut blocks, query, |block| {
            if !splits(&block) {
                return differing.push(&block);
            }
            self.receive_blocks(block, |part, own| {
                difference(part, own).map_or(Ok(()), |part| differing.push(&part))
            })
        })?;
        Ok(differing)
    }

    /// Receives the sender's rows for all blocks, if that leaves `floor` bytes free.
    fn fetch(&self, mut differing: BlockList, floor: u64) -> Result<(), StateError> {
        let store = &self.draft.inbox.store;
        let mut blocks = differing.joined(store)?;
        let reserve = |bytes| self.draft.inbox.reserve(bytes, self.link.free_bytes(), floor);
        let mut left = blocks.bytes;
        let percent = if reserve(left).is_ok() { 100 } else { self.stored_percent(&mut blocks)? };
        let report = |left| reserve(left * percent / 100).map(|()| self.link.set_left_bytes(left));
        let admitted = report(left);
        if let Err(StateError::Snapshot(SnapshotFault::NoSpace { missing_bytes })) = admitted {
            self.drop_outdated(&mut blocks, missing_bytes)?;
        }
        admitted?;
        let mut count = |rows: &[SnapshotRow]| {
            let bytes: usize = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
            left = left.saturating_sub(bytes as u64);
            report(left)
        };
        if self.fetch_lists(&mut blocks, &mut count)? {
            blocks = self.still_differing(differing)?.joined(store)?;
        }
        let query = |_: &SnapshotBlock| Some(Kind::Rows(true));
        self.pipeline(&mut blocks, query, |block| {
            self.receive_rows(&block, |range, rows| {
                self.draft.replace(&range, &rows).and_then(|()| count(&rows))
            })
        })?;
        report(0)
    }

    /// Calls `visit` with each page of a block's rows, and with the range that the page covers.
    fn receive_rows(
        &self,
        block: &SnapshotBlock,
        mut visit: impl FnMut(Bounds, Vec<SnapshotRow>) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let (mut start, end) = range(block);
        loop {
            let page = unpack(&self.answer()?)?;
            let last_row = page.rows.last().filter(|_| !page.is_last);
            let page_end = last_row.map_or_else(|| end.clone(), |row| after(&row.key));
            let page_end = page_end.min(end.clone());
            visit((std::mem::replace(&mut start, page_end.clone()), page_end), page.rows)?;
            if page.is_last {
                return Ok(());
            }
        }
    }

    /// Frees what earlier transfers have received in the differing blocks, so that it cannot keep a
    /// snapshot from fitting. Tables go only as a whole, and only if that helps.
    fn drop_outdated(&self, blocks: &mut BlockList, missing_bytes: u64) -> Result<(), StateError> {
        let (mut part_bytes, mut table_bytes) = (0, 0);
        for block in blocks.read()? {
            let range = range(&block?);
            part_bytes += self.draft.drop_received_parts(&range)?;
            table_bytes += self.draft.received_table_bytes(range)?;
        }
        let helps = part_bytes < missing_bytes && part_bytes + table_bytes >= missing_bytes;
        if helps { self.draft.inbox.drop_tables() } else { Ok(()) }
    }

    /// Estimates the blocks' size on disk, in percent, from evenly spaced samples.
    fn stored_percent(&self, blocks: &mut BlockList) -> Result<u64, StateError> {
        let (total, mut offset, mut weights) = (blocks.bytes.max(1), 0, Vec::new());
        for block in blocks.read()? {
            let block = block?;
            let weight = (offset + block.bytes) * SAMPLES / total - offset * SAMPLES / total;
            offset += block.bytes;
            if weight > 0 {
                self.ask(&block, Kind::Sample(true));
                weights.push(weight);
            }
        }
        let mut sum = 0;
        for weight in weights {
            sum += weight * stored_percent(&self.answer()?)?;
        }
        Ok(sum.div_ceil(SAMPLES))
    }

    fn verify(&self, mut all: BlockList) -> Result<(), StateError> {
        let has_failed = self.draft.inbox.has_failed_verification();
        for block in all.read()? {
            let block = block?;
            if !self.draft.sums(std::slice::from_ref(&block))?[0].matches(&block) {
                // An inbox that has just been discarded is not wrong.
                self.draft.inbox.check()?;
                has_failed.store(true, Relaxed);
                return Err(SnapshotFault::Hash.into());
            }
        }
        has_failed.store(false, Relaxed);
        Ok(())
    }

    /// Calls `receive` with each block, and sends the queries for later blocks ahead.
    fn pipeline(
        &self,
        blocks: &mut BlockList,
        query: impl Fn(&SnapshotBlock) -> Option<Kind>,
        mut receive: impl FnMut(SnapshotBlock) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let (mut blocks, mut asked) = (blocks.read()?, VecDeque::new());
        loop {
            for block in blocks.by_ref().take(SNAPSHOT_QUERIES_MAX - asked.len()) {
                let block = block?;
                if let Some(kind) = query(&block) {
                    self.ask(&block, kind);
                }
                asked.push_back(block);
            }
            let Some(block) = asked.pop_front() else { return Ok(()) };
            receive(block)?;
        }
    }

    /// Calls `visit` with the blocks into which the sender splits `whole`, and with the draft's
    /// totals for each. The blocks leave no gap.
    fn receive_blocks(
        &self,
        whole: SnapshotBlock,
        mut visit: impl FnMut(SnapshotBlock, Sum) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let mut start = whole.start;
        loop {
            let SnapshotPage { mut blocks, is_last, .. } = unpack(&self.answer()?)?;
            if is_last && *blocks.last().map_or(&start, |block| &block.end) < whole.end {
                blocks
                    .push(SnapshotBlock { end: whole.end.clone(), ..Sum::default().into_block() });
            }
            for block in &mut blocks {
                if block.end <= start || block.end > whole.end {
                    return Err(SnapshotFault::Malformed.into());
                }
                block.start = std::mem::replace(&mut start, block.end.clone());
            }
            let sums = self.draft.sums(&blocks)?;
            blocks.into_iter().zip(sums).try_for_each(|(block, own)| visit(block, own))?;
            if is_last {
                return Ok(());
            }
        }
    }

    fn ask(&self, block: &SnapshotBlock, kind: Kind) {
        let (start, end, lists_parts) = (block.start.clone(), block.end.clone(), self.lists_parts);
        self.link.ask(SnapshotQuery { start, end, lists_parts, kind: Some(kind) });
    }

    fn answer(&self) -> Result<SnapshotAnswer, SnapshotFault> {
        self.draft.steps.fetch_add(1, Relaxed);
        self.link.answer().ok_or(SnapshotFault::Interrupted)
    }
}

/// What to split or fetch of a block, given the draft's totals for its range.
fn difference(block: SnapshotBlock, own: Sum) -> Option<SnapshotBlock> {
    if own.matches(&block) {
        return None;
    }
    let needs_split = own.rows > 0 && block.rows > 1 && block.bytes > SMALL_BLOCK_BYTES;
    let block = SnapshotBlock { needs_split, ..block };
    Some(match own.last.filter(|last| last.is_only_row_of(&block)) {
        // The sender's row is here already, after rows that it has deleted.
        Some(last) => SnapshotBlock { end: last.key.into(), rows: 0, bytes: 0, ..block },
        None => block,
    })
}

fn range(block: &SnapshotBlock) -> Bounds {
    (block.start.to_vec(), block.end.to_vec())
}
