//! Answers the queries of a replica that [pulls](super::pull) a snapshot, all as of one moment.

use std::mem::take;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::snapshot_query::Kind;
use ranch_proto::schema::{SnapshotAnswer, SnapshotMeta, SnapshotPage, SnapshotQuery, SnapshotRow};

use super::applied;
use super::digests::{CountedParts, Digests, Sum};
use super::page::pack;
use super::row_hasher::RowHasher;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Bounds};

/// Bytes of rows after which a page ends.
const PAGE_BYTES: usize = 256 << 10;
/// Bytes of rows after which a sample ends. Tables compress blocks of this size.
const SAMPLE_BYTES: usize = crate::db::options::BLOCK_BYTES;
/// Maximum blocks on a page, which limits the time between two pages.
const PAGE_BLOCKS_MAX: usize = 16;
/// A block ends early once it has this many bytes for each row that it may have.
const ROW_BYTES: u64 = 4 << 10;

type SendPage<'a> = &'a mut dyn FnMut(SnapshotPage) -> Result<(), StateError>;

/// The rows of a group as of [`SnapshotServer::meta`]. All methods block on the disk.
pub struct SnapshotServer<'a> {
    store: &'a StateStore,
    view: View<'a>,
    group: GroupId,
    meta: SnapshotMeta,
    counted: CountedParts,
    compresses: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> SnapshotServer<'a> {
    /// Opens the rows of `group` as they are now. They may include entries of a later leader than
    /// the one that sends them. The sender must check this and give up.
    pub fn open(store: &'a StateStore, group: GroupId) -> Result<Self, StateError> {
        let view = store.view_without_inbox(group)?;
        let (meta, counted) = (applied(&view, group)?, CountedParts::of(&view, group)?);
        Ok(Self { store, view, group, meta, counted, compresses: &|| false })
    }

    /// Compresses the pages for which `compresses` returns true.
    #[must_use]
    pub fn compress_while(self, compresses: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self { compresses, ..self }
    }

    /// The last applied entry and membership of these rows.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Reads all rows, and returns their number and hash. Tests pin this hash for each release.
    pub fn count_and_hash(&self) -> Result<(u64, [u8; 16]), StateError> {
        let mut hasher = RowHasher::default();
        self.view.for_each_uncached(keys::shard_bounds(self.group), |key, value| {
            hasher.add(keys::without_group(key), value);
            Ok(true)
        })?;
        Ok((hasher.count(), hasher.finish()))
    }

    /// Calls `send` with each page of the answer. It returns false if the receiver is gone.
    pub fn answer(
        &self,
        query: &SnapshotQuery,
        send: &mut dyn FnMut(SnapshotAnswer) -> bool,
    ) -> Result<(), StateError> {
        let range = (query.start.to_vec(), query.end.to_vec());
        let (first, end) = keys::shard_bounds(self.group);
        let send: SendPage<'_> = &mut |page| {
            let answer = pack(&page, (self.compresses)());
            if send(answer) { Ok(()) } else { Err(SnapshotFault::Interrupted.into()) }
        };
        let answered = match query.kind.filter(|_| [&first, &range.0, &range.1, &end].is_sorted()) {
            Some(Kind::BlockRows(rows)) => {
                let none = CountedParts::default();
                let counted = if query.lists_parts { &none } else { &self.counted };
                send_blocks(counted.digests(&self.view, &range), rows, send)
            }
            Some(Kind::Rows(_)) => self.send_rows(range, false, send),
            Some(Kind::Sample(_)) => self.send_rows(range, true, send),
            None => Err(SnapshotFault::Malformed.into()),
        };
        answered.inspect_err(|error| self.store.record_damage(error))
    }

    fn send_rows(
        &self,
        range: Bounds,
        is_sample: bool,
        send: SendPage<'_>,
    ) -> Result<(), StateError> {
        let (mut page, mut bytes) = (SnapshotPage::default(), 0);
        self.view.for_each_uncached(range, |key, value| {
            if !is_sample && bytes >= Limit::TransferBytes.of(PAGE_BYTES) {
                send(take(&mut page))?;
                bytes = 0;
            }
            bytes += key.len() + value.len();
            let [key, value] = [key, value].map(Bytes::copy_from_slice);
            page.rows.push(SnapshotRow { key, value });
            Ok(!is_sample || bytes < SAMPLE_BYTES)
        })?;
        send(SnapshotPage { is_last: true, ..page })
    }
}

fn send_blocks(rows: Digests<'_>, rows_max: u64, send: SendPage<'_>) -> Result<(), StateError> {
    let (mut page, mut sum, mut rows) = (SnapshotPage::default(), Sum::default(), rows.peekable());
    while let Some(row) = rows.next().transpose()? {
        if page.blocks.len() == PAGE_BLOCKS_MAX {
            send(take(&mut page))?;
        }
        sum.add(row);
        if sum.rows.max(sum.bytes / ROW_BYTES) >= rows_max || rows.peek().is_none() {
            page.blocks.push(take(&mut sum).into_block());
        }
    }
    send(SnapshotPage { is_last: true, ..page })
}
