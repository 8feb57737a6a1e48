//! A temporary copy of sorted rows in large blocks. A scan of it takes a fraction of the time that
//! the database needs for as many small rows.
//!
//! ```text
//! block = (key length u16, row length u16, key, row)*
//! ```

use std::ops::Range;

use ranch_search::Storage;
use xxhash_rust::xxh3::xxh3_64;

use crate::db::caches::search_index_cache::IndexingError;
use crate::error::StateError;

/// Bytes after which a block ends. A block fits into the cache of a processor.
const BLOCK_BYTES: usize = 64 << 10;
/// Bytes after which a segment ends. A builder has one segment in memory.
const SEGMENT_BYTES: usize = 8 << 20;

/// Gets a key and its row, and returns whether the scan continues.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<bool, StateError>;

#[derive(Debug, Default)]
pub(crate) struct PackedRows {
    segments: Vec<Box<dyn Storage>>,
    blocks: Vec<Block>,
}

#[derive(Debug)]
struct Block {
    last_key: Box<[u8]>,
    segment: usize,
    range: Range<usize>,
    checksum: u64,
}

/// Packs rows, which must come in order. `store` gets the bytes of each segment, and the bytes of
/// memory that describe its blocks.
pub(crate) struct Packer<S> {
    store: S,
    packed: PackedRows,
    segment: Vec<u8>,
    memory: usize,
    /// The positions of the current block and of the last key in the segment.
    block_start: usize,
    last_key: Range<usize>,
}

impl<S: FnMut(Vec<u8>, usize) -> Result<Box<dyn Storage>, IndexingError>> Packer<S> {
    pub(crate) fn new(store: S) -> Self {
        let (packed, segment, memory, block_start, last_key) = Default::default();
        Self { store, packed, segment, memory, block_start, last_key }
    }

    pub(crate) fn add(&mut self, key: &[u8], row: &[u8]) -> Result<(), IndexingError> {
        for part in [key, row] {
            let length = u16::try_from(part.len()).map_err(|_| IndexingError::Mismatch)?;
            self.segment.extend(length.to_be_bytes());
        }
        self.last_key = self.segment.len()..self.segment.len() + key.len();
        self.segment.extend_from_slice(key);
        self.segment.extend_from_slice(row);
        if self.segment.len() - self.block_start >= BLOCK_BYTES {
            self.end_block();
        }
        // The segment's last block would double the capacity of its buffer.
        if self.block_start >= SEGMENT_BYTES - 4 * BLOCK_BYTES {
            self.end_segment()
        } else {
            Ok(())
        }
    }

    pub(crate) fn finish(mut self) -> Result<PackedRows, IndexingError> {
        if self.segment.len() > self.block_start {
            self.end_block();
        }
        if !self.segment.is_empty() {
            self.end_segment()?;
        }
        Ok(self.packed)
    }

    fn end_block(&mut self) {
        let range = self.block_start..self.segment.len();
        self.block_start = range.end;
        self.memory += size_of::<Block>() + self.last_key.len();
        self.packed.blocks.push(Block {
            last_key: self.segment[self.last_key.clone()].into(),
            segment: self.packed.segments.len(),
            checksum: xxh3_64(&self.segment[range.clone()]),
            range,
        });
    }

    fn end_segment(&mut self) -> Result<(), IndexingError> {
        let stored = (self.store)(std::mem::take(&mut self.segment), self.memory)?;
        self.packed.segments.push(stored);
        (self.memory, self.block_start) = (0, 0);
        Ok(())
    }
}

/// Reads packed rows, and keeps the last block for the next scan.
pub(crate) struct PackedReader<'a> {
    packed: &'a PackedRows,
    loaded: Option<usize>,
    bytes: Vec<u8>,
}

impl<'a> PackedReader<'a> {
    pub(crate) fn new(packed: &'a PackedRows) -> Self {
        Self { packed, loaded: None, bytes: Vec::new() }
    }

    /// Visits the rows from the key `start` on.
    pub(crate) fn scan(&mut self, start: &[u8], visit: Visit<'_>) -> Result<(), IndexingError> {
        let PackedRows { segments, blocks } = self.packed;
        let first = blocks.partition_point(|block| *block.last_key < *start);
        for (number, block) in blocks.iter().enumerate().skip(first) {
            if self.loaded != Some(number) {
                let bytes = segments[block.segment].read(block.range.clone());
                let bytes = bytes.ok().filter(|bytes| xxh3_64(bytes) == block.checksum);
                (self.bytes, self.loaded) = (bytes.ok_or(IndexingError::Damaged)?, Some(number));
            }
            let mut rest = &self.bytes[..];
            while let Some((key, row)) = take_row(&mut rest) {
                if (number > first || key >= start) && !visit(key, row)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn take_row<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key_length, rest) = bytes.split_first_chunk()?;
    let (row_length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_length).into())?;
    let (row, rest) = rest.split_at_checked(u16::from_be_bytes(*row_length).into())?;
    *bytes = rest;
    Some((key, row))
}
