//! The sums of a phext's scrolls by ranges of coordinates, which a node keeps in memory.
//!
//! A write never touches them. A reader forgets the sums of the blocks that have changed since,
//! and reads only those again (`read/cached_blocks.rs`). See docs/decisions/043.

use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::ScrollCount;

/// Maximum rows that are read for one block. Two adjacent blocks are merged if they have no more.
pub(crate) const BLOCK_ROWS: usize = 256;
/// Memory of one kind of sums for all tenants of a node, in bytes. It suffices for millions of
/// scrolls.
pub(crate) const CACHE_BYTES: usize = 8 << 20;
/// Greater than every encoded coordinate.
pub(crate) const END: [u8; 1] = [0xFF];

/// What is known of consecutive scrolls.
pub(crate) trait Summary: Clone {
    /// Header rows that were read for it.
    fn rows(&self) -> usize;

    /// Adds the scrolls that follow.
    fn add(&mut self, next: &Self);

    fn heap_bytes(&self) -> usize {
        0
    }
}

/// The sizes of consecutive scrolls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub(crate) rows: usize,
    pub(crate) scrolls: u64,
    pub(crate) text_bytes: u64,
    /// Delimiters between the two coordinates of `numeric`.
    pub(crate) delimiters: u64,
    /// The first and the last numeric coordinate.
    pub(crate) numeric: Option<([u32; 9], [u32; 9])>,
}

impl Summary for Sum {
    fn rows(&self) -> usize {
        self.rows
    }

    fn add(&mut self, next: &Self) {
        self.rows += next.rows;
        self.scrolls += next.scrolls;
        self.text_bytes += next.text_bytes;
        self.delimiters += next.delimiters;
        if let (Some((_, last)), Some((next_first, next_last))) = (&mut self.numeric, next.numeric)
        {
            self.delimiters += delimiters_between(*last, next_first);
            *last = next_last;
        }
        self.numeric = self.numeric.or(next.numeric);
    }
}

/// The counts of consecutive scrolls by their groups, in key order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) rows: usize,
    pub(crate) list: Vec<ScrollCount>,
}

impl Summary for Counts {
    fn rows(&self) -> usize {
        self.rows
    }

    fn add(&mut self, next: &Self) {
        self.rows += next.rows;
        for count in &next.list {
            let Some(sum) = self.list.last_mut().filter(|last| last.name == count.name) else {
                self.list.push(count.clone());
                continue;
            };
            sum.scrolls += count.scrolls;
            sum.bytes += count.bytes;
            sum.revision = sum.revision.max(count.revision);
            sum.modified_ms = sum.modified_ms.max(count.modified_ms);
            sum.last = count.last.clone();
        }
    }

    fn heap_bytes(&self) -> usize {
        let names = self.list.iter().map(|count| count.name.capacity() + count.last.len());
        names.sum::<usize>() + self.list.capacity() * size_of::<ScrollCount>()
    }
}

/// The coordinates after those of the previous block, up to and including `last`.
#[derive(Clone, Debug)]
pub(crate) struct Block<S> {
    pub(crate) last: Vec<u8>,
    /// `None` if the rows must be read.
    pub(crate) sum: Option<S>,
}

/// Blocks in order. The last one of a complete list ends at [`END`].
#[derive(Clone, Debug)]
pub(crate) struct Blocks<S>(pub(crate) Vec<Block<S>>);

/// Blocks as of one revision.
#[derive(Debug)]
pub(crate) struct BlockSums<S> {
    /// The revision of the tenant.
    pub(crate) revision: u64,
    /// The version of the phext.
    pub(crate) version: Vec<u8>,
    pub(crate) blocks: Blocks<S>,
}

impl<S: Summary> Blocks<S> {
    /// One unread block that covers the whole phext.
    pub(crate) fn unknown() -> Self {
        Self(vec![Block { last: END.to_vec(), sum: None }])
    }

    /// Rows that were read for the known sums.
    pub(crate) fn rows(&self) -> usize {
        self.0.iter().filter_map(|block| block.sum.as_ref()).map(S::rows).sum()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let bytes = |it: &Block<S>| it.last.capacity() + it.sum.as_ref().map_or(0, S::heap_bytes);
        self.0.iter().map(bytes).sum::<usize>() + self.0.capacity() * size_of::<Block<S>>()
    }

    /// Forgets the sum of the block with this coordinate.
    pub(crate) fn invalidate(&mut self, coordinate: &[u8]) {
        let at = self.0.partition_point(|block| block.last.as_slice() < coordinate);
        if let Some(block) = self.0.get_mut(at) {
            block.sum = None;
        }
    }

    /// Removes and returns the blocks after a coordinate; all if it is empty. A block that spans
    /// the coordinate is divided.
    pub(crate) fn split_after(&mut self, after: &[u8]) -> Vec<Block<S>> {
        let at = self.0.partition_point(|block| block.last.as_slice() <= after);
        let mut rest = self.0.split_off(at);
        let boundary = self.0.last().map_or(&[][..], |block| &block.last);
        if let Some(spanning) = rest.first_mut().filter(|_| boundary != after) {
            spanning.sum = None;
            self.0.push(Block { last: after.to_vec(), sum: None });
        }
        rest
    }

    /// Appends a block, or merges it with the last one.
    pub(crate) fn push(&mut self, last: Vec<u8>, sum: S) {
        match self.0.last_mut() {
            Some(Block { last: end, sum: Some(previous) })
                if previous.rows() + sum.rows() <= BLOCK_ROWS =>
            {
                previous.add(&sum);
                *end = last;
            }
            _ => self.0.push(Block { last, sum: Some(sum) }),
        }
    }

    /// Appends a block whose sum is not kept.
    pub(crate) fn push_unknown(&mut self, last: Vec<u8>) {
        self.0.pop_if(|block| block.sum.is_none());
        self.0.push(Block { last, sum: None });
    }
}
