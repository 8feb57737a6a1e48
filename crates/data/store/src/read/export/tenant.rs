//! Sends the chunks of one tenant.
//!
//! An unchanged chunk of the base is skipped if the chunk would begin at its first scroll anyway.
//! So an export with a base yields the same chunks as one without, and the scrolls that were read
//! and skipped together must match the tenant's totals.

use std::ops::Range;

use bytes::Bytes;
use ranch_platform::host;
use ranch_proto::backup::{self, Chunker, Slicer};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{BackupScroll, ChunkOutline, ExportBase, ExportedTenant, SliceRef};
use ranch_proto::sizes::SCROLL_MAX;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::base::unchanged_chunks;
use super::scroll::StoredScroll;
use super::{ExportPiece, PieceSender};
use crate::db::read::view::View;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Kind};

/// Why an export ends early.
pub(super) enum Interruption {
    ReceiverGone,
    Failed(StateError),
}

impl From<StateError> for Interruption {
    fn from(error: StateError) -> Self {
        Self::Failed(error)
    }
}

pub(super) struct TenantExport<'a> {
    out: &'a PieceSender,
    /// Whether all large scrolls get slices.
    slices: bool,
    chunker: Chunker,
    /// Positions of the unchanged chunks that have not been sent yet.
    unchanged: Range<u64>,
    scrolls: u64,
    storage_bytes: u64,
}

impl<'a> TenantExport<'a> {
    pub(super) fn new(out: &'a PieceSender, slices: bool) -> Self {
        let chunker = Chunker::default();
        Self { out, slices, chunker, unchanged: 0..0, scrolls: 0, storage_bytes: 0 }
    }

    /// Sends all pieces of a tenant.
    pub(super) fn run(
        mut self,
        view: &View<'_>,
        group: GroupId,
        exported: ExportedTenant,
        usage: &UsageRow,
        base: &ExportBase,
    ) -> Result<(), Interruption> {
        let unchanged = unchanged_chunks(view, group, &exported, base).unwrap_or_default();
        let offered = (0..).zip(&base.chunks).zip(unchanged);
        let mut reusable = offered.filter_map(|(chunk, is_it)| is_it.then_some(chunk)).peekable();
        let bounds = keys::tenant_bounds(Kind::Body, group, &exported.tenant);
        let prefix = bounds.0.clone();
        let mut rows = view.rows(bounds);
        rows.seek_to_first();
        while let Some((key, row)) = rows.item() {
            let here = &key[prefix.len()..];
            while reusable.next_if(|(_, chunk)| chunk.first[..] < *here).is_some() {}
            let begins_here = |chunk: &ChunkOutline| {
                chunk.first[..] == *here && (chunk.is_large || self.chunker.is_empty())
            };
            if let Some((position, chunk)) = reusable.next_if(|(_, chunk)| begins_here(chunk)) {
                self.skip(position, chunk)?;
                rows.seek([&prefix[..], &chunk.last[..], &[0][..]].concat());
            } else {
                self.add(StoredScroll::new(view, usage, key, row)?)?;
                rows.next();
            }
        }
        rows.status().map_err(StateError::engine("read rows"))?;
        if (self.scrolls, self.storage_bytes) != (usage.scrolls, usage.storage_bytes) {
            return Err(StateError::TotalsMismatch { tenant: exported.tenant }.into());
        }
        self.end_chunk()?;
        self.send(ExportPiece::Tenant(exported))
    }

    fn skip(&mut self, position: u64, chunk: &ChunkOutline) -> Result<(), Interruption> {
        self.end_chunk()?;
        if self.unchanged.end != position {
            self.send_unchanged()?;
        }
        let start = if self.unchanged.is_empty() { position } else { self.unchanged.start };
        self.unchanged = start..position + 1;
        self.count(chunk.scrolls, chunk.storage_bytes);
        Ok(())
    }

    fn add(&mut self, stored: StoredScroll<'_>) -> Result<(), Interruption> {
        let length = u64::from(stored.header.length);
        let (text, slices, hash) =
            if length > SCROLL_MAX || self.slices && backup::needs_slices(length) {
                let (slices, hash) = self.send_slices(&stored)?;
                (Bytes::new(), slices, hash)
            } else {
                let text = stored.whole()?;
                let hash = stored.header.hash.unwrap_or_else(|| xxh3_128(&text));
                (text, Vec::new(), hash)
            };
        let hash = Bytes::copy_from_slice(&hash.to_be_bytes());
        let scroll = BackupScroll { hash, text, slices, ..stored.about };
        self.count(1, backup::cost(&scroll));
        let chunks = self.chunker.push(scroll);
        chunks.into_iter().try_for_each(|chunk| self.send(ExportPiece::Chunk(chunk)))
    }

    /// Returns the references to the slices, and the hash of the contents. No reader of a backup
    /// has all slices at once, so the stored hash is checked here.
    fn send_slices(
        &mut self,
        stored: &StoredScroll<'_>,
    ) -> Result<(Vec<SliceRef>, u128), Interruption> {
        if let Some(chunk) = self.chunker.before_slices(stored.header.length.into()) {
            self.send(ExportPiece::Chunk(chunk))?;
        }
        let (mut slicer, mut hasher) = (Slicer::default(), Xxh3::new());
        for piece in stored.pieces() {
            let piece = piece?;
            hasher.update(&piece);
            for slice in slicer.push(&piece) {
                self.send(ExportPiece::Slice(slice))?;
            }
        }
        let hash = hasher.digest128();
        if stored.header.hash.is_some_and(|stored| stored != hash) {
            return Err(StateError::IncompleteScroll.into());
        }
        let (last, references) = slicer.finish();
        if let Some(slice) = last {
            self.send(ExportPiece::Slice(slice))?;
        }
        Ok((references, hash))
    }

    fn count(&mut self, scrolls: u64, storage_bytes: u64) {
        // The numbers of an outline come from the client.
        self.scrolls = self.scrolls.saturating_add(scrolls);
        self.storage_bytes = self.storage_bytes.saturating_add(storage_bytes);
    }

    fn end_chunk(&mut self) -> Result<(), Interruption> {
        self.chunker.finish().map_or(Ok(()), |chunk| self.send(ExportPiece::Chunk(chunk)))
    }

    fn send(&mut self, piece: ExportPiece) -> Result<(), Interruption> {
        self.send_unchanged()?;
        self.send_now(piece)
    }

    fn send_unchanged(&mut self) -> Result<(), Interruption> {
        let positions = std::mem::take(&mut self.unchanged);
        if positions.is_empty() { Ok(()) } else { self.send_now(ExportPiece::Unchanged(positions)) }
    }

    fn send_now(&self, piece: ExportPiece) -> Result<(), Interruption> {
        host::block_on(self.out.send(Ok(piece))).map_err(|_| Interruption::ReceiverGone)
    }
}
