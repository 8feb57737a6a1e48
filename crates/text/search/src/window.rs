//! Texts are searched in windows, so that a search can stop within a large text and continue there.

use std::ops::{ControlFlow, Range};

use crate::chars::Case;
use crate::fold::{Cuts, FoldedText, is_continuation};
use crate::query::Query;
use crate::term::Term;

/// Size of a window: the bytes of a text in which one step looks for the starts of matches. A
/// window is searched in less than a millisecond, and stays in the processor's cache for all terms.
pub(crate) const WINDOW_BYTES: usize = 128 << 10;
/// How many bytes beyond its window a match may reach. Longer matches of regular expressions need
/// a [slower search](crate::long_match).
pub(crate) const REACH_BYTES: usize = 8 << 10;
/// Bytes before a window that are folded with it, to know how the character before it joins.
const CONTEXT_BYTES: usize = 64;
/// How much of a large text is in memory at a time, in bytes.
const PIECE_BYTES: u64 = 4 << 20;

/// A part of a text that is in memory.
pub(crate) struct Piece<'a> {
    pub(crate) text: &'a [u8],
    /// Where it begins in the text.
    offset: u64,
    is_last: bool,
}

impl<'a> Piece<'a> {
    /// The range of a text to read for the windows from a position on.
    pub(crate) fn range_for(position: u64) -> Range<u64> {
        // Words may begin before the window.
        let offset = position.saturating_sub(REACH_BYTES as u64);
        offset..offset.saturating_add(PIECE_BYTES)
    }

    /// The piece of `text` in a range, clamped to the text's length.
    pub(crate) fn new(text: &'a [u8], range: &Range<u64>) -> Self {
        Self { text, offset: range.start, is_last: (text.len() as u64) < PIECE_BYTES }
    }

    pub(crate) fn whole(text: &'a [u8]) -> Self {
        Self { text, offset: 0, is_last: true }
    }

    /// Where a position of the text is in this piece; `None` if its window needs the next piece.
    pub(crate) fn window_at(&self, position: u64) -> Option<usize> {
        // Only a cursor that a client has altered has a position beyond the text.
        let position = usize::try_from(position.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        let left = self.text.len().saturating_sub(position);
        (self.is_last || left > WINDOW_BYTES + 2 * REACH_BYTES).then_some(position)
    }
}

/// A part of a text, ready to be searched.
#[derive(Debug)]
pub(crate) struct Window<'a> {
    pub(crate) text: &'a [u8],
    /// Matches begin here. Those that begin later belong to the next window.
    pub(crate) core: Range<usize>,
    /// Matches end here at the latest.
    pub(crate) end: usize,
    folded: Option<&'a FoldedText>,
}

/// Opens one window after the other.
#[derive(Debug)]
pub(crate) struct Windows {
    folded: Option<FoldedText>,
    /// Size of a window, at most [`WINDOW_BYTES`].
    bytes: usize,
}

impl Windows {
    /// Without a `case`, words are not searched for, so nothing is folded. Only windows with
    /// origins can tell where in the text a match is.
    pub(crate) fn new(case: Option<Case>, with_origins: bool) -> Self {
        Self { folded: case.map(|case| FoldedText::new(case, with_origins)), bytes: WINDOW_BYTES }
    }

    /// The windows in which a query is searched.
    pub(crate) fn of(query: &Query, with_origins: bool) -> Self {
        let bytes = match query.terms.as_slice() {
            [Term::Pattern(pattern)] => pattern.window_bytes(),
            _ => WINDOW_BYTES,
        };
        Self { bytes, ..Self::new(query.folding(), with_origins) }
    }

    /// Visits the windows of a text until `visit` breaks. `visit` also gets the position at which
    /// [`Window::text`] begins. `read` returns the given range of the text, clamped to its length.
    pub(crate) fn walk<T: AsRef<[u8]>, E>(
        &mut self,
        mut read: impl FnMut(Range<u64>) -> Result<T, E>,
        mut visit: impl FnMut(&Window<'_>, u64) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, E> {
        let mut position = 0;
        loop {
            let range = Piece::range_for(position);
            let text = read(range.clone())?;
            let piece = Piece::new(text.as_ref(), &range);
            while let Some(start) = piece.window_at(position) {
                let window = self.open(piece.text, start);
                let flow = visit(&window, range.start);
                if flow.is_break() || window.is_last() {
                    return Ok(flow);
                }
                position += window.core.len() as u64;
            }
        }
    }

    /// Whether the window at a position is the last. Appends change no other window.
    pub(crate) fn is_last(&self, text: &[u8], position: usize) -> bool {
        text.len() - char_start(text, position) <= self.bytes + REACH_BYTES
    }

    /// The window that begins at a position.
    pub(crate) fn open<'a>(&'a mut self, text: &'a [u8], position: usize) -> Window<'a> {
        let start = char_start(text, position);
        let (core_end, end) = if self.is_last(text, position) {
            (text.len(), text.len())
        } else {
            let core_end = char_start(text, start + self.bytes);
            (core_end, char_start(text, core_end + REACH_BYTES))
        };
        let core = start..core_end;
        let context = char_start(text, start.saturating_sub(CONTEXT_BYTES));
        let folded = self.folded.as_mut().filter(|_| !text[context..end].is_ascii());
        let folded = folded.map(|folded| {
            folded.fold(text, &Cuts { start: context, core: core.clone(), end });
            &*folded
        });
        Window { text, core, end, folded }
    }
}

impl<'a> Window<'a> {
    /// A window for a whole text that is folded already.
    pub(crate) fn of_folded(folded: &'a FoldedText) -> Self {
        let text = folded.bytes();
        Self { text, core: 0..text.len(), end: text.len(), folded: Some(folded) }
    }

    /// The encoded [accents](crate::accents) of a word, given as a range of [`Window::words`].
    #[inline]
    pub(crate) fn accents(&self, word: Range<usize>) -> Vec<u8> {
        self.folded.map_or_else(Vec::new, |folded| folded.accents.of(word))
    }

    /// Whether the window is ASCII, or is not searched for words.
    pub(crate) fn is_unfolded(&self) -> bool {
        self.folded.is_none()
    }

    pub(crate) fn is_last(&self) -> bool {
        self.core.end == self.text.len()
    }

    /// The bytes in which words are searched for, and the part of them where matches begin.
    pub(crate) fn words(&self) -> (&[u8], Range<usize>) {
        match self.folded {
            Some(folded) => (folded.bytes(), folded.core()),
            None => (&self.text[..self.end], self.core.clone()),
        }
    }

    /// Number of words that begin in this window.
    pub(crate) fn count_words(&self) -> u64 {
        match self.folded {
            Some(folded) => folded.words(),
            None => crate::words::count_starts(self.text, self.core.clone()),
        }
    }

    /// Where in the text a range of [`Window::words`] is.
    pub(crate) fn origin(&self, range: Range<usize>) -> Range<usize> {
        self.folded.map_or(range.clone(), |folded| folded.origin(range))
    }
}

/// A range of a text, clamped to the text's length.
pub fn cut<'a>(text: &'a [u8], range: &Range<u64>) -> &'a [u8] {
    let at = |position: u64| text.len().min(position as usize);
    &text[at(range.start)..at(range.end)]
}

/// The start of the character at a position, or the end of the text.
pub(crate) fn char_start(text: &[u8], position: usize) -> usize {
    let position = position.min(text.len());
    let is_start = |at: &usize| text.get(*at).is_none_or(|&byte| !is_continuation(byte));
    // A character has at most four bytes; more continuation bytes are not UTF-8.
    (position.saturating_sub(3)..=position).rev().find(is_start).unwrap_or(position)
}
