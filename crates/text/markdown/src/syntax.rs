//! The dialect of Markdown, and the memory that its parser needs.

use std::borrow::Cow;

use pulldown_cmark::{Event, Options, Parser};
use ranch_front_matter::Note;

/// Memory for one mark (see [`Complexity`]), in bytes: two parser nodes in a vector that grows by
/// doubling, an entry in the parser's stacks, and the output.
pub(crate) const MARK_MEMORY_BYTES: u64 = 256;
/// Replaces the dollar sign of a price while a text is parsed. No scroll has this character.
const HIDDEN_DOLLAR: &str = "\u{1}";

pub(crate) const OPTIONS: Options = Options::ENABLE_TABLES
    .union(Options::ENABLE_FOOTNOTES)
    .union(Options::ENABLE_MATH)
    .union(Options::ENABLE_STRIKETHROUGH)
    .union(Options::ENABLE_TASKLISTS)
    .union(Options::ENABLE_WIKILINKS);

/// An upper bound of the work to parse a text, known before it is parsed.
#[derive(Clone, Copy, Debug)]
pub struct Complexity {
    pub(crate) bytes: u64,
    /// Characters that can begin or end a node, and cells of tables.
    pub(crate) marks: u64,
    pub(crate) has_dollar: bool,
}

impl Complexity {
    pub fn of(text: &[u8]) -> Self {
        let count = |bytes: &[u8], is_counted: fn(&u8) -> bool| {
            bytes.iter().filter(|byte| is_counted(byte)).count() as u64
        };
        let mut marks = count(text, |byte| byte.is_ascii_punctuation() || byte.is_ascii_control());
        // The parser fills short rows with empty cells, so a table of 3 KB can have 250,000 cells.
        let mut columns = 0;
        for line in text.split(|byte| *byte == b'\n') {
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            if line.iter().all(|byte| matches!(byte, b' ' | b'\t')) {
                columns = 0;
            }
            columns = columns.max(count(line, |byte| *byte == b'|'));
            marks += columns * (1 + count(line, |byte| *byte == b'\r'));
        }
        Self { bytes: text.len() as u64, marks, has_dollar: text.contains(&b'$') }
    }
}

/// The parts of a note, and the offset of its body. The Markdown parser's own option would mistake
/// two horizontal rules within a text for front matter.
pub(crate) fn split(text: &str) -> (Note<'_>, usize) {
    let note = Note::split(text.strip_prefix('\u{feff}').unwrap_or(text));
    (note, text.len() - note.body.len())
}

/// Hides the dollar signs in texts like `$5 to ($10)` from the parser, and keeps all offsets. As in
/// Pandoc, a dollar sign before a digit does not end a formula.
pub(crate) fn hide_prices(body: &str) -> Cow<'_, str> {
    let is_price =
        |at: usize| matches!(body.as_bytes()[at..], [b'$', digit, ..] if digit.is_ascii_digit());
    let mut hidden = Cow::Borrowed(body);
    if body.match_indices('$').skip(1).any(|(at, _)| is_price(at)) {
        for (event, range) in Parser::new_ext(body, OPTIONS).into_offset_iter() {
            if matches!(event, Event::InlineMath(_)) && is_price(range.end - 1) {
                for at in [range.start, range.end - 1] {
                    hidden.to_mut().replace_range(at..=at, HIDDEN_DOLLAR);
                }
            }
        }
    }
    hidden
}

/// Reverts [`hide_prices`] in a part of the text.
pub(crate) fn show_prices(text: &str) -> Cow<'_, str> {
    if text.contains(HIDDEN_DOLLAR) { text.replace(HIDDEN_DOLLAR, "$").into() } else { text.into() }
}
