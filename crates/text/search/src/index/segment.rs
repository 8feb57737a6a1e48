//! The immutable index of some texts, and its format.
//!
//! Memory holds the keys and lengths of the texts, and the first token of each block of the
//! dictionary. Everything else is in a [`Storage`], with checksums:
//!
//! ```text
//! segment  = (postings* block)*                   in the order of the tokens
//! block    = (length token length checksum)*      the last two describe the token's postings
//! postings = (gap * 2 | gap * 2 + 1, count)*      gap: to the number of the previous text
//! ```
//! All numbers are varints. A count of 1 is left out.

use std::fmt::Debug;
use std::io;
use std::ops::Range;

use memchr::memmem::Finder;

use super::IndexError;
use super::entry::Entry;
use super::filter::Tokens;
use crate::tokens::is_plain;

/// Size from which a block of the dictionary is complete, in bytes.
const BLOCK_BYTES: usize = 4 << 10;
/// Fixed cost of a read, as the number of bytes that could be decoded in the same time.
const READ_COST: usize = 256;

/// Holds the bytes of a segment.
pub trait Storage: Debug + Send + Sync {
    /// Returns a range of the bytes.
    ///
    /// # Errors
    /// If they cannot be read.
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>>;
}

impl Storage for Vec<u8> {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        Ok(self.get(range).ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    }
}

/// The index of some texts, made by a [`super::SegmentBuilder`].
#[derive(Debug)]
pub struct Segment {
    /// In the order of their keys. The position of a text is its number.
    pub(super) texts: Box<[TextInfo]>,
    pub(super) keys: Box<[u8]>,
    /// Numbers of the texts whose tokens did not all fit.
    pub(super) incomplete: Vec<usize>,
    /// In the order of their numbers.
    pub(super) sections: Vec<Section>,
    /// For each text, the number of [positions](super::positions) up to its end.
    pub(super) position_ends: Box<[u32]>,
    /// Whether the builder had no room for more.
    pub(super) is_full: bool,
    pub(super) blocks: Box<[Block]>,
    pub(super) storage: Box<dyn Storage>,
}

/// A part of a long text, which has a number as if it were a whole text. Its [`TextInfo`] counts
/// from the start of the text. The last section stands for the text, and has its name and labels.
/// The others are its heads.
#[derive(Clone, Debug)]
pub(super) struct Section {
    pub(super) number: usize,
    /// Its bytes in the text. They are whole windows, so they have the tokens that a scan sees.
    pub(super) range: Range<u32>,
    /// For a head, what identifies the text and all that grow from it.
    pub(super) source: Option<u64>,
}

impl Section {
    pub(super) fn is_head(&self) -> bool {
        self.source.is_some()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct TextInfo {
    /// A range of [`Segment::keys`].
    pub(super) key: Range<u32>,
    pub(super) revision: u64,
    pub(super) bytes: u32,
    /// Number of words with each of [`super::builder::FOLDINGS`].
    pub(super) words: [u32; 3],
}

#[derive(Debug)]
pub(super) struct Block {
    pub(super) first_token: Box<[u8]>,
    postings_at: usize,
    range: Range<usize>,
    checksum: usize,
}

/// Where the postings of a token are stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct PostingList {
    start: usize,
    pub(super) length: usize,
    checksum: usize,
}

impl Segment {
    pub(super) fn key(&self, text: &TextInfo) -> &[u8] {
        &self.keys[text.key.start as usize..text.key.end as usize]
    }

    pub(super) fn key_of(&self, section: &Section) -> &[u8] {
        self.key(&self.texts[section.number])
    }

    /// Calls `visit` with each entry of these tokens. Subtracts the bytes of the dictionary and the
    /// postings from `budget`, and returns false if that is used up before the end.
    pub(super) fn find(
        &self,
        tokens: &Tokens,
        budget: &mut usize,
        mut visit: impl FnMut(Entry<'_>, PostingList),
    ) -> Result<bool, IndexError> {
        let (Tokens::Equal(wanted) | Tokens::StartingWith(wanted) | Tokens::Containing(wanted)) =
            tokens;
        let finder = Finder::new(wanted);
        let is_wanted = |token: &[u8]| match tokens {
            Tokens::Equal(_) => token == wanted,
            Tokens::StartingWith(_) => token.starts_with(wanted),
            Tokens::Containing(_) => finder.find(token).is_some(),
        };
        let blocks = if let Tokens::Containing(_) = tokens {
            &self.blocks[..]
        } else {
            let next = self.blocks.partition_point(|block| *block.first_token <= **wanted);
            let more = self.blocks[next..]
                .partition_point(|block| is_wanted(Entry::decode(&block.first_token).token));
            &self.blocks[next.saturating_sub(1)..next + more]
        };
        for block in blocks {
            if *budget == 0 {
                return Ok(false);
            }
            *budget = budget.saturating_sub(block.range.len() + READ_COST);
            let entries = self.read(block.range.clone(), block.checksum)?;
            if finder.find(&entries).is_none() {
                continue;
            }
            // Skips compounds, whose words are tokens too.
            decode_block(block, &entries, |entry, list| {
                let entry = Entry::decode(entry);
                if is_wanted(entry.token) && (is_plain(entry.token) || entry.token == wanted) {
                    *budget = budget.saturating_sub(list.length + READ_COST);
                    visit(entry, list);
                }
            })?;
        }
        Ok(true)
    }

    /// The blocks that may have tokens in these sorted ranges.
    pub(super) fn blocks_of(&self, ranges: &[Range<Vec<u8>>]) -> Vec<&Block> {
        let (mut blocks, mut done) = (Vec::new(), 0);
        for Range { start, end } in ranges {
            let next = self.blocks.partition_point(|block| *block.first_token <= **start);
            let past = self.blocks.partition_point(|block| *block.first_token < **end);
            blocks.extend(&self.blocks[next.saturating_sub(1).max(done)..past]);
            done = past;
        }
        blocks
    }

    pub(super) fn for_each_token(
        &self,
        block: &Block,
        visit: impl FnMut(&[u8], PostingList),
    ) -> Result<(), IndexError> {
        decode_block(block, &self.read(block.range.clone(), block.checksum)?, visit)
    }

    /// Calls `visit` with the number of each text that has a token, and with the count.
    #[inline]
    pub(super) fn for_each_posting(
        &self,
        list: &PostingList,
        mut visit: impl FnMut(usize, u32),
    ) -> Result<(), IndexError> {
        let postings = self.read(list.start..list.start + list.length, list.checksum)?;
        let (mut postings, mut text) = (postings.as_slice(), 0);
        while !postings.is_empty() {
            let head = take_number(&mut postings)?;
            text += head / 2;
            let count = if head % 2 == 1 { take_number(&mut postings)? } else { 1 };
            if text >= self.texts.len() {
                return Err(IndexError::Damaged);
            }
            visit(text, count as u32);
        }
        Ok(())
    }

    /// Calls `visit` with each number of a list of [positions](super::positions).
    #[inline]
    pub(super) fn for_each_position(
        &self,
        list: &PostingList,
        mut visit: impl FnMut(usize),
    ) -> Result<(), IndexError> {
        let gaps = self.read(list.start..list.start + list.length, list.checksum)?;
        let (mut gaps, mut position) = (gaps.as_slice(), 0);
        while !gaps.is_empty() {
            position += take_number(&mut gaps)?;
            visit(position);
        }
        Ok(())
    }

    fn read(&self, range: Range<usize>, expected_checksum: usize) -> Result<Vec<u8>, IndexError> {
        let bytes = self.storage.read(range)?;
        if checksum(&bytes) == expected_checksum { Ok(bytes) } else { Err(IndexError::Damaged) }
    }
}

fn decode_block(
    block: &Block,
    mut entries: &[u8],
    mut visit: impl FnMut(&[u8], PostingList),
) -> Result<(), IndexError> {
    let mut start = block.postings_at;
    while !entries.is_empty() {
        let length = take_number(&mut entries)?;
        let token = entries.split_off(..length).ok_or(IndexError::Damaged)?;
        let (length, checksum) = (take_number(&mut entries)?, take_number(&mut entries)?);
        visit(token, PostingList { start, length, checksum });
        start += length;
    }
    Ok(())
}

/// The stored bytes and the blocks for sorted tokens with their postings.
pub(super) fn encode(tokens: Vec<(Box<[u8]>, Vec<u8>)>) -> (Vec<u8>, Box<[Block]>) {
    let (mut bytes, mut blocks, mut entries) = (Vec::new(), Vec::new(), Vec::new());
    let mut tokens = tokens.into_iter().peekable();
    while let Some((first_token, _)) = tokens.peek() {
        let (first_token, postings_at) = (first_token.clone(), bytes.len());
        while let Some((token, postings)) = tokens.next_if(|_| entries.len() < BLOCK_BYTES) {
            put_number(&mut entries, token.len());
            entries.extend_from_slice(&token);
            put_number(&mut entries, postings.len());
            put_number(&mut entries, checksum(&postings));
            bytes.extend_from_slice(&postings);
        }
        let range = bytes.len()..bytes.len() + entries.len();
        blocks.push(Block { first_token, postings_at, range, checksum: checksum(&entries) });
        bytes.append(&mut entries);
    }
    (bytes, blocks.into())
}

pub(super) fn put_posting(postings: &mut Vec<u8>, gap: u32, count: u32) {
    put_number(postings, gap as usize * 2 + usize::from(count > 1));
    if count > 1 {
        put_number(postings, count as usize);
    }
}

fn checksum(bytes: &[u8]) -> usize {
    xxhash_rust::xxh3::xxh3_64(bytes) as u32 as usize
}

pub(super) fn put_number(bytes: &mut Vec<u8>, number: usize) {
    prost::encoding::encode_varint(number as u64, bytes);
}

#[inline]
fn take_number(bytes: &mut &[u8]) -> Result<usize, IndexError> {
    let number = prost::encoding::decode_varint(bytes).map_err(|_| IndexError::Damaged)?;
    Ok(number as usize)
}
