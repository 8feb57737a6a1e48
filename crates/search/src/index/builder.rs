//! Collects the tokens of texts for a segment, in bounded memory.

use std::collections::HashMap;
use std::ops::Range;

use super::entry::Entry;
use super::segment::{self, Block, Segment, Storage, TextInfo};
use super::sparse::label_token;
use crate::chars::Case;
use crate::tokens::{self, Kind, Token};
use crate::window::{Piece, Windows};

/// The ways in which queries fold texts. The number of words differs between them.
pub(super) const FOLDINGS: [Option<Case>; 3] = [Some(Case::Ignore), Some(Case::Match), None];
/// Maximum texts in a segment. A search has a counter for each text and term.
const TEXTS_MAX: usize = 1 << 16;
/// Memory of a token besides its bytes and postings, in bytes.
const TOKEN_COST: usize = 128;

/// Makes a [`Segment`].
#[derive(Debug)]
pub struct SegmentBuilder {
    windows: [Windows; 3],
    texts: Vec<TextInfo>,
    keys: Vec<u8>,
    incomplete: Vec<usize>,
    dictionary: Dictionary,
    full_bytes: usize,
}

#[derive(Debug, Default)]
struct Dictionary {
    tokens: HashMap<Box<[u8]>, Postings>,
    memory_bytes: usize,
    /// Buffer for an [`Entry`].
    entry: Vec<u8>,
}

/// The texts that have a token. The count of the last text may still grow.
#[derive(Debug)]
struct Postings {
    encoded: Vec<u8>,
    text: u32,
    gap: u32,
    count: u32,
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
        mut read: impl FnMut(Range<u64>) -> Result<T, E>,
    ) -> Result<(), E> {
        let number = self.texts.len() as u32;
        let name = self.windows[0].open(name.as_bytes(), 0);
        tokens::for_each(&name, |token| self.dictionary.add(&token, true, number));
        let start = self.keys.len() as u32;
        self.keys.extend_from_slice(key);
        let key = start..self.keys.len() as u32;
        let mut info = TextInfo { key, revision, ..TextInfo::default() };
        loop {
            let range = Piece::range_for(info.bytes.into());
            let text = read(range.clone())?;
            if self.add_piece(&Piece::new(text.as_ref(), &range), &mut info) {
                self.texts.push(info);
                return Ok(());
            }
        }
    }

    /// Gives the last added text labels, by which [`super::Index::labelled`] finds it.
    pub fn label(&mut self, labels: &[u32]) {
        let Some(number) = self.texts.len().checked_sub(1) else { return };
        for &label in labels {
            let (bytes, kind) = (&label_token(label), Kind::Compound);
            let token = Token { bytes, accents: &[], kind, position: 0, range: 0..0 };
            self.dictionary.add(&token, false, number as u32);
        }
    }

    /// Returns whether the text has ended.
    fn add_piece(&mut self, piece: &Piece<'_>, info: &mut TextInfo) -> bool {
        let number = self.texts.len();
        let [ignoring_case, others @ ..] = &mut self.windows;
        while let Some(position) = piece.window_at(info.bytes.into()) {
            let window = ignoring_case.open(piece.text, position);
            if self.dictionary.memory_bytes < 2 * self.full_bytes {
                tokens::for_each(&window, |token| {
                    self.dictionary.add(&token, false, number as u32);
                });
            } else if self.incomplete.last() != Some(&number) {
                self.incomplete.push(number);
            }
            info.words[0] += window.count_words() as u32;
            for (words, windows) in info.words[1..].iter_mut().zip(others.iter_mut()) {
                *words += windows.open(piece.text, position).count_words() as u32;
            }
            info.bytes += window.core.len() as u32;
            if window.is_last() {
                return true;
            }
        }
        false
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
        let Self { texts, keys, incomplete, dictionary, .. } = self;
        let (bytes, blocks) = dictionary.encode();
        let of_blocks = blocks.iter().map(|block| size_of::<Block>() + block.first_token.len());
        let of_texts = keys.len() + texts.len() * (size_of::<TextInfo>() + size_of::<bool>());
        let storage = store(bytes, size_of::<Segment>() + of_texts + of_blocks.sum::<usize>())?;
        Ok(Segment { texts: texts.into(), keys: keys.into(), incomplete, is_full, blocks, storage })
    }
}

impl Dictionary {
    fn add(&mut self, token: &Token<'_>, is_name: bool, text: u32) {
        Entry::encode(token, is_name, &mut self.entry);
        let token = &self.entry[..];
        let Some(postings) = self.tokens.get_mut(token) else {
            self.memory_bytes += TOKEN_COST + token.len();
            let postings = Postings { encoded: Vec::new(), text, gap: text, count: 1 };
            self.tokens.insert(token.into(), postings);
            return;
        };
        if postings.text != text {
            let capacity = postings.encoded.capacity();
            segment::put_posting(&mut postings.encoded, postings.gap, postings.count);
            self.memory_bytes += postings.encoded.capacity() - capacity;
            (postings.text, postings.gap, postings.count) = (text, text - postings.text, 0);
        }
        postings.count += 1;
    }

    fn encode(self) -> (Vec<u8>, Box<[Block]>) {
        let tokens = self.tokens.into_iter().map(|(token, mut postings)| {
            segment::put_posting(&mut postings.encoded, postings.gap, postings.count);
            (token, postings.encoded)
        });
        let mut tokens: Vec<_> = tokens.collect();
        tokens.sort_unstable();
        segment::encode(tokens)
    }
}
