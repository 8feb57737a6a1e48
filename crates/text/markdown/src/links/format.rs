//! The kinds of texts that have links, and the memory to parse them.

use ranch_proto::Coordinate;

use super::find::{self, Link};
use super::{base, canvas};
use crate::syntax::{Complexity, MARK_MEMORY_BYTES};

/// Maximum [`Complexity`] of a text whose links are found.
const MARKS_MAX: u64 = 250_000;
/// Copies of a text that exist while its links are rewritten.
const TEXT_COPIES: u64 = 4;

/// Memory for the new paths of a text, and for parsing them, in bytes.
pub(super) const GROWTH_MEMORY_BYTES: u64 = 12 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Markdown.
    Note,
    /// JSON Canvas.
    Canvas,
    /// A base of Obsidian: YAML with expressions that select notes.
    Base,
}

impl Format {
    /// The format of a text. A text without an extension may be a note.
    pub fn of(at: &Coordinate) -> Option<Self> {
        extension(&at.name()).map_or(Some(Self::Note), Self::of_extension)
    }

    /// The format that a file would have if it were a text.
    pub fn of_file(at: &Coordinate) -> Option<Self> {
        Self::of_extension(extension(&at.name())?)
    }

    fn of_extension(extension: &str) -> Option<Self> {
        match extension.to_ascii_lowercase().as_str() {
            "md" | "mdx" | "markdown" => Some(Self::Note),
            "canvas" => Some(Self::Canvas),
            "base" => Some(Self::Base),
            _ => None,
        }
    }

    /// Whether a text may have links. This is much faster than [`Format::find`].
    pub fn may_have_links(self, text: &str) -> bool {
        self != Self::Note || find::has_links(text)
    }

    /// The links of a text, in order.
    pub fn find(self, text: &str) -> Vec<Link> {
        match self {
            Self::Note => find::find(text),
            Self::Canvas => canvas::find(text),
            Self::Base => base::find(text),
        }
    }

    /// The memory to find and rewrite the links of a text, in bytes; `None` if it is too complex.
    pub fn memory_bytes(self, text: &str) -> Option<u64> {
        let Complexity { bytes, mut marks, .. } = Complexity::of(text.as_bytes());
        if self == Self::Canvas && marks <= MARKS_MAX {
            // Escapes hide the lines of a card, and so the cells of its tables.
            marks = marks.max(canvas::marks_of_largest_card(text));
        }
        (marks <= MARKS_MAX)
            .then_some(bytes * TEXT_COPIES + marks * MARK_MEMORY_BYTES + GROWTH_MEMORY_BYTES)
    }
}

fn extension(name: &str) -> Option<&str> {
    name.rsplit_once('.').map(|(_, last)| last).filter(|last| {
        last.starts_with(|first: char| first.is_ascii_alphabetic())
            && last.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}
