//! Divides the scrolls of a tenant into chunks.
//!
//! Whether a chunk ends after a scroll depends on the hash of the scroll's key and on the size of
//! the chunk so far. So adding or removing a scroll changes its own chunk, perhaps the next one,
//! and no others.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Chunk, cost, encode};
use crate::schema::{BackupScroll, ChunkOutline};

/// Minimum size of a chunk, in bytes, unless it is the last one or precedes a large scroll.
pub(super) const CHUNK_BYTES_MIN: usize = 256 << 10;
/// Average number of bytes by which a chunk exceeds [`CHUNK_BYTES_MIN`].
const FURTHER_BYTES_AVERAGE: usize = 1 << 20;
/// Size from which a chunk ends after any scroll, in bytes.
pub(super) const CHUNK_TARGET_BYTES: usize = 4 << 20;
/// Size from which a scroll gets a chunk of its own, in bytes.
pub(super) const LARGE_SCROLL_BYTES: usize = 1 << 20;
/// Approximate size of a scroll without its strings, in bytes.
const SCROLL_OVERHEAD_BYTES: usize = 64;
/// Slices count towards the size of their scroll's chunk, divided by this number. That limits the
/// bytes that a node reads again when one scroll of the chunk has changed.
const SLICES_DIVISOR: u64 = 8;

/// Splits the scrolls of one tenant into chunks, which have outlines.
#[derive(Debug, Default)]
pub struct Chunker {
    scrolls: Vec<BackupScroll>,
    bytes: usize,
}

impl Chunker {
    pub fn is_empty(&self) -> bool {
        self.scrolls.is_empty()
    }

    /// Returns the chunk that ends before a scroll whose slices have `length` bytes. Call this
    /// before sending those slices, so that they follow that chunk.
    pub fn before_slices(&mut self, length: u64) -> Option<Chunk> {
        if are_large(length) { self.finish() } else { None }
    }

    /// Adds the next scroll in key order. Returns the chunks that are complete, at most two.
    pub fn push(&mut self, scroll: BackupScroll) -> Vec<Chunk> {
        let size = size_of(&scroll);
        let is_large = if scroll.slices.is_empty() {
            size >= LARGE_SCROLL_BYTES
        } else {
            are_large(scroll.length())
        };
        let mut complete = Vec::new();
        if is_large {
            complete.extend(self.finish());
        }
        let is_boundary = is_boundary(&scroll, size);
        self.scrolls.push(scroll);
        self.bytes += size;
        let ends_here = self.bytes >= CHUNK_BYTES_MIN && is_boundary;
        if is_large || ends_here || self.bytes >= CHUNK_TARGET_BYTES {
            complete.extend(self.end_chunk(&ChunkOutline { is_large, ..ChunkOutline::default() }));
        }
        complete
    }

    /// Returns the last chunk, if any scrolls are left.
    pub fn finish(&mut self) -> Option<Chunk> {
        self.end_chunk(&ChunkOutline { is_open: true, ..ChunkOutline::default() })
    }

    fn end_chunk(&mut self, flags: &ChunkOutline) -> Option<Chunk> {
        self.bytes = 0;
        let scrolls = std::mem::take(&mut self.scrolls);
        let expiring = scrolls.iter().filter(|scroll| scroll.expires_ms > 0);
        let deadlines = expiring.map(|scroll| deadline_hash(&key_of(scroll), scroll.expires_ms));
        let outline = ChunkOutline {
            first: key_of(scrolls.first()?).into(),
            last: key_of(scrolls.last()?).into(),
            scrolls: scrolls.len() as u64,
            storage_bytes: scrolls.iter().map(cost).sum(),
            deadlines: deadlines.fold(0, u64::wrapping_add),
            ..*flags
        };
        Some(Chunk { outline: Some(outline), ..encode(scrolls) })
    }
}

/// The key of a scroll in a [`ChunkOutline`]. These keys have the order of the scrolls.
#[must_use]
pub fn scroll_key(phext: &str, coordinate: &[u8]) -> Vec<u8> {
    [phext.as_bytes(), &[0], coordinate].concat()
}

/// What an expiring scroll adds to [`ChunkOutline::deadlines`].
#[must_use]
pub fn deadline_hash(key: &[u8], expires_ms: u64) -> u64 {
    xxh3_64_with_seed(&expires_ms.to_be_bytes(), xxh3_64(key))
}

fn key_of(scroll: &BackupScroll) -> Vec<u8> {
    scroll_key(&scroll.phext, &scroll.coordinate)
}

fn are_large(slices_length: u64) -> bool {
    slices_length / SLICES_DIVISOR >= LARGE_SCROLL_BYTES as u64
}

fn size_of(scroll: &BackupScroll) -> usize {
    let names = scroll.phext.len() + scroll.coordinate.len() + scroll.media_type.len();
    let divisor = if scroll.slices.is_empty() { 1 } else { SLICES_DIVISOR };
    names + (scroll.length() / divisor) as usize + SCROLL_OVERHEAD_BYTES
}

/// Whether a chunk that has its minimum size ends after this scroll. The probability is
/// proportional to the size of the scroll, so that the average size of chunks does not depend on
/// the sizes of scrolls.
fn is_boundary(scroll: &BackupScroll, size: usize) -> bool {
    u128::from(xxh3_64(&key_of(scroll))) * (FURTHER_BYTES_AVERAGE as u128) < (size as u128) << 64
}
