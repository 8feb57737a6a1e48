//! Collects the tokens of texts for a segment, in bounded memory.

use std::collections::HashMap;
use std::ops::Range;

use super::Index;
use super::entry::Entry;
use super::positions::{self, Positions};
use super::segment::{self, Block, Section, Segment, Storage, TextInfo};
use super::sparse::label_token;
use crate::chars::Case;
use crate::tokens::{self, Kind, Token};
use crate::window::{Piece, Windows};

/// The ways in which queries fold texts. The number of words differs between them.
pub(super) const FOLDINGS: [Option<Case>; 3] = [Some(Case::Ignore), Some(Case::Match), None];
/// Maximum texts in a segment. A search has a counter for each text and term.
const TEXTS_MAX: usize = 1 << 16;
/// Memory of a token besides its bytes and postings, in bytes.
const TOKEN_COST: usize = 160;

/// Makes a [`Segment`].
#[derive(Debug)]
pub struct SegmentBuilder {
    windows: [Windows; 3],
    texts: Vec<TextInfo>,
    keys: Vec<u8>,
    incomplete: Vec<usize>,
    sections: Vec<Section>,
    position_ends: Vec<u32>,
    dictionary: Dictionary,
    full_bytes: usize,
}

#[derive(Debug, Default)]
struct Dictionary {
    tokens: HashMap<Box<[u8]>, Postings>,
    memory_bytes: usize,
    /// Buffer for an [`Entry`].
    entry: Vec<u8>,
    /// Number of words that have got a position.
    positions: u32,
}

/// The texts that have a token. The count of the last text may still grow.
#[derive(Debug, Default)]
struct Postings {
    encoded: Vec<u8>,
    text: u32,
    gap: u32,
    count: u32,
    positions: Positions,
}

/// Where a token occurs.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Name,
    Text,
    /// In a text whose words get [`positions`].
    ShortText,
}

impl SegmentBuilder {
    /// A builder that is full when it uses `full_bytes` of memory. The last text may double that
    /// amount. If its tokens still do not fit, every search reads that text.
    pub fn new(full_bytes: usize) -> Self {
        Self {
            windows: FOLDINGS.map(|case| Windows::new(case, false)),
            texts: Vec::new(),
            keys: Vec::new(),
            incomplete: Vec::new(),
            sections: Vec::new(),
            position_ends: Vec::new(),
            dictionary: Dictionary::default(),
            full_bytes,
        }
    }

    /// Whether no text has been added.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Whether further texts belong into another segment.
    pub fn is_full(&self) -> bool {
        self.texts.len() >= TEXTS_MAX
            || self.dictionary.memory_bytes + self.keys.len() >= self.full_bytes
    }

    /// Adds a text of less than 4 GiB, with its [name](crate::Names). Keys must increase from call
    /// to call. `read` returns the given range of the text, clamped to the text's length.
    ///
    /// # Errors
    /// If `read` fails. The builder must then be dropped.
    pub fn add<T: AsRef<[u8]>, E>(
        &mut self,
        key: &[u8],
        name: &str,
        revision: u64,
        read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<(), E> {
        self.add_growing(&Index::default(), key, name, revision, None, read)
    }

    /// As [`SegmentBuilder::add`], for the part of a text that `index` lacks. If versions of a text
    /// have the same `source`, the older must be a prefix of the newer.
    ///
    /// # Errors
    /// If `read` fails. The builder must then be dropped.
    pub fn add_growing<T: AsRef<[u8]>, E>(
        &mut self,
        index: &Index,
        key: &[u8],
        name: &str,
        revision: u64,
        source: Option<u64>,
        mut read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<(), E> {
        let head = index.last_head(key).map_or_default(|(_, head)| head.clone());
        let mut info = TextInfo { key: self.add_key(key), revision, ..head };
        let mut start = info.bytes;
        loop {
            let range = Piece::range_for(info.bytes.into());
            let text = read(range.clone())?;
            let piece = Piece::new(text.as_ref(), &range);
            while let Some(position) = piece.window_at(info.bytes.into()) {
                let is_last = self.windows[0].is_last(piece.text, position);
                if is_last && source.is_some() && info.bytes > start {
                    self.push(info.clone(), Some((start, source)));
                    start = info.bytes;
                }
                self.add_window(piece.text, position, &mut info);
                if is_last {
                    let number = self.texts.len() as u32;
                    let name = self.windows[0].open(name.as_bytes(), 0);
                    tokens::for_each(&name, |it| self.dictionary.add(&it, Place::Name, number));
                    self.push(info, (start > 0).then_some((start, None)));
                    return Ok(());
                }
            }
        }
    }

    /// Adds a text of this length without its tokens and labels, so every search reads it.
    pub fn add_unread(&mut self, key: &[u8], revision: u64, bytes: u32) {
        let key = self.add_key(key);
        self.incomplete.push(self.texts.len());
        self.push(TextInfo { key, revision, bytes, ..TextInfo::default() }, None);
    }

    fn add_key(&mut self, key: &[u8]) -> Range<u32> {
        self.keys.extend_from_slice(key);
        (self.keys.len() - key.len()) as u32..self.keys.len() as u32
    }

    /// Ends a text, or its section with this start and source.
    fn push(&mut self, info: TextInfo, section: Option<(u32, Option<u64>)>) {
        if let Some((start, source)) = section {
            let (number, range) = (self.texts.len(), start..info.bytes);
            self.sections.push(Section { number, range, source });
        }
        self.texts.push(info);
        self.position_ends.push(self.dictionary.positions);
    }

    /// Gives the last added text labels, by which [`Index::labelled`] finds it.
    pub fn label(&mut self, labels: &[u32]) {
        let Some(number) = self.texts.len().checked_sub(1) else { return };
        for &label in labels {
            let (bytes, kind) = (&label_token(label), Kind::Compound);
            let token = Token { bytes, accents: &[], kind, position: 0, range: 0..0 };
            self.dictionary.add(&token, Place::Text, number as u32);
        }
    }

    fn add_window(&mut self, text: &[u8], position: usize, info: &mut TextInfo) {
        let number = self.texts.len();
        let [ignoring_case, others @ ..] = &mut self.windows;
        let window = ignoring_case.open(text, position);
        info.bytes += window.core.len() as u32;
        if self.dictionary.memory_bytes < 2 * self.full_bytes {
            let place = if positions::are_listed(info) { Place::ShortText } else { Place::Text };
            tokens::for_each(&window, |token| self.dictionary.add(&token, place, number as u32));
        } else if self.incomplete.last() != Some(&number) {
            self.incomplete.push(number);
        }
        info.words[0] += window.count_words() as u32;
        for (words, windows) in info.words[1..].iter_mut().zip(others) {
            *words += windows.open(text, position).count_words() as u32;
        }
    }

    /// Makes the segment. `store` gets the bytes to keep, and the bytes of memory that the segment
    /// needs besides.
    ///
    /// # Errors
    /// If `store` fails.
    pub fn finish<E>(
        self,
        store: impl FnOnce(Vec<u8>, usize) -> Result<Box<dyn Storage>, E>,
    ) -> Result<Segment, E> {
        let is_full = self.is_full();
        let Self { texts, keys, incomplete, sections, position_ends, dictionary, .. } = self;
        let (bytes, blocks) = dictionary.encode(texts.len());
        let of_blocks = blocks.iter().map(|block| size_of::<Block>() + block.first_token.len());
        let of_texts = keys.len()
            + texts.len() * (size_of::<TextInfo>() + size_of::<bool>() + size_of::<u32>())
            + 2 * size_of_val(&*sections);
        let storage = store(bytes, size_of::<Segment>() + of_texts + of_blocks.sum::<usize>())?;
        let (texts, keys, position_ends) = (texts.into(), keys.into(), position_ends.into());
        Ok(Segment { texts, keys, incomplete, sections, position_ends, is_full, blocks, storage })
    }
}

impl Dictionary {
    fn add(&mut self, token: &Token<'_>, place: Place, text: u32) {
        Entry::encode(token, place == Place::Name, &mut self.entry);
        let postings = if let Some(postings) = self.tokens.get_mut(&self.entry[..]) {
            postings
        } else {
            self.memory_bytes += TOKEN_COST + self.entry.len();
            let postings = Postings { text, gap: text, ..Postings::default() };
            self.tokens.entry(self.entry[..].into()).or_insert(postings)
        };
        let capacity = postings.capacity();
        if postings.text != text {
            segment::put_posting(&mut postings.encoded, postings.gap, postings.count);
            (postings.text, postings.gap, postings.count) = (text, text - postings.text, 0);
        }
        postings.count += 1;
        if place == Place::ShortText && token.kind == Kind::Word {
            postings.positions.push(self.positions);
            self.positions += 1;
        }
        self.memory_bytes += postings.capacity() - capacity;
    }

    fn encode(self, texts: usize) -> (Vec<u8>, Box<[Block]>) {
        let mut tokens = Vec::with_capacity(self.tokens.len());
        for (entry, mut postings) in self.tokens {
            segment::put_posting(&mut postings.encoded, postings.gap, postings.count);
            tokens.extend(postings.positions.into_entry(&entry, postings.encoded.len(), texts));
            tokens.push((entry, postings.encoded));
        }
        tokens.sort_unstable();
        segment::encode(tokens)
    }
}

impl Postings {
    fn capacity(&self) -> usize {
        self.encoded.capacity() + self.positions.gaps.capacity()
    }
}
