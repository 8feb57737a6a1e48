//! Paths: relative file paths, stored exactly as they were written.
//!
//! Versions before [`Feature::ExactPaths`](crate::versions::Feature) converted `notes/todo` to the
//! named coordinate `1.1/notes.todo.1/1.1.1`. The conversion drops leading zeros and adds padding,
//! so several paths shared one coordinate. Now a path only uses its named coordinate if that is
//! printed as the same path. All other paths are [`PathCoordinate`]s. So each path has its own
//! coordinate, and most paths still have the one under which earlier versions stored their scrolls.

use std::borrow::Cow;
use std::fmt;

use unicode_normalization::UnicodeNormalization;

use super::parse::BoundedText;

/// Makes the text after it a literal path, in addresses, patterns and prefixes.
pub const PATH_MARK: &str = "./";
/// Maximum words of a path.
pub const WORDS_MAX: usize = 32;
/// Maximum bytes of a word.
pub const WORD_BYTES_MAX: usize = 255;
/// Maximum bytes of a path.
pub const PATH_BYTES_MAX: usize = 1024;

/// A path that no named coordinate represents. Sorts among named coordinates, word by word.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PathCoordinate {
    text: Box<str>,
    /// Whether the text is only read as this path after [`PATH_MARK`].
    needs_mark: bool,
}

impl PathCoordinate {
    /// The caller must have checked `text` with [`check`], and must know that no named coordinate
    /// represents it.
    pub(super) fn new(text: &str, needs_mark: bool) -> Self {
        Self { text: text.into(), needs_mark }
    }

    pub(crate) fn needs_mark(&self) -> bool {
        self.needs_mark
    }

    /// The path without [`PATH_MARK`].
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for PathCoordinate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needs_mark {
            f.write_str(PATH_MARK)?;
        }
        f.write_str(&self.text)
    }
}

/// Why a text is not a valid path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// Two consecutive slashes, or a slash at the end.
    #[error("word {number} is empty")]
    Empty {
        /// Number of the word, from 1.
        number: usize,
    },
    /// `.` or `..`.
    #[error("the word {word} stands for a folder, not for a name")]
    Folder { word: BoundedText },
    /// A control character. The delimiters of phext text are control characters.
    #[error("the word {word} contains the control character U+{character:04X}")]
    Control {
        word: BoundedText,
        /// The character's code point.
        character: u32,
    },
    /// A word that is too long.
    #[error("the word {word} is longer than {WORD_BYTES_MAX} bytes")]
    LongWord { word: BoundedText },
    /// Too many words.
    #[error("it has more than {WORDS_MAX} words")]
    Words,
    /// The path is too long.
    #[error("it is longer than {PATH_BYTES_MAX} bytes")]
    Long,
}

/// Normalizes a path to Unicode NFC and removes a leading slash.
pub(crate) fn normalized(text: &str) -> Cow<'_, str> {
    composed(text.strip_prefix('/').unwrap_or(text))
}

/// Normalizes a text to Unicode NFC.
pub(crate) fn composed(text: &str) -> Cow<'_, str> {
    if text.is_ascii() { Cow::Borrowed(text) } else { Cow::Owned(text.nfc().collect()) }
}

/// Checks a normalized path. The result must not depend on the version of Unicode, because replicas
/// with different binaries must store the same rows.
pub(crate) fn check(path: &str) -> Result<(), PathError> {
    if path.len() > PATH_BYTES_MAX {
        return Err(PathError::Long);
    }
    for (index, word) in path.split('/').enumerate() {
        if index == WORDS_MAX {
            return Err(PathError::Words);
        }
        check_word(index + 1, word)?;
    }
    Ok(())
}

fn check_word(number: usize, word: &str) -> Result<(), PathError> {
    let quoted = || BoundedText::new(word);
    if word.is_empty() {
        return Err(PathError::Empty { number });
    }
    if matches!(word, "." | "..") {
        return Err(PathError::Folder { word: quoted() });
    }
    if let Some(control) = word.chars().find(|character| character.is_control()) {
        return Err(PathError::Control { word: quoted(), character: control.into() });
    }
    if word.len() > WORD_BYTES_MAX {
        return Err(PathError::LongWord { word: quoted() });
    }
    Ok(())
}

/// Whether a text consists of digits and of characters that separate or decorate numbers, such as
/// `2.2.2`, `1,1,1` or `-1.1.1`. Such a text is meant as a numeric coordinate, so it must not
/// silently become a path. A dash inside of a word makes it a name, as in `2026-12-17`.
pub(crate) fn looks_numeric(text: &str) -> bool {
    let mut before = None;
    let only = text.chars().all(|character| {
        let sign = character == '-' && before.is_none_or(|before| !is_numeral(before));
        before = Some(character);
        let other = matches!(character, '.' | '/' | ';' | ',' | '\\' | '+' | '*');
        sign || other || is_numeral(character) || character.is_whitespace()
    });
    only && text.contains(is_numeral)
}

/// Whether Unicode 17 has this numeral. Replicas must agree on paths, whichever Rust compiled them.
fn is_numeral(character: char) -> bool {
    character.is_numeric() && !matches!(u32::from(character), 0x1246f | 0x12475..=0x12686)
}

/// The name of the file of which a sync has made this conflict copy, or else the name.
#[must_use]
pub fn original_name(name: &str) -> Cow<'_, str> {
    let mut original = Cow::Borrowed(name);
    // A copy can have conflicts, too.
    while let Some(shorter) = without_conflict_mark(&original) {
        original = Cow::Owned(shorter);
    }
    original
}

/// Removes a mark such as ` (conflict 2026-01-31 1a2b3c)`, which may end with a counter.
fn without_conflict_mark(name: &str) -> Option<String> {
    name.match_indices(" (conflict ").find_map(|(at, start)| {
        let (mark, rest) = name[at + start.len()..].split_once(')')?;
        let mut words = mark.split(' ');
        let (date, digest) = (words.next()?, words.next()?);
        let is_date = date.len() == 10 && date.bytes().all(|it| matches!(it, b'0'..=b'9' | b'-'));
        let is_digest = digest.len() == 6 && digest.bytes().all(|it| it.is_ascii_hexdigit());
        (is_date && is_digest).then(|| [&name[..at], rest].concat())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_marks_of_a_sync_are_removed() {
        for (name, original) in [
            ("Plan (conflict notes).md", "Plan (conflict notes).md"),
            ("Plan (conflict notes) (conflict 2026-01-31 1a2b3c).md", "Plan (conflict notes).md"),
            ("a (conflict 2026-01-31 1a2b3c) (conflict 2026-02-01 4d5e6f 2).md", "a.md"),
            ("a (v1 (conflict 2026-01-31 1a2b3c).2)", "a (v1.2)"),
        ] {
            assert_eq!(super::original_name(name), original);
        }
    }

    #[test]
    fn a_new_version_of_unicode_adds_no_numerals() {
        assert_eq!(('\0'..=char::MAX).filter(|it| super::is_numeral(*it)).count(), 1_924);
    }
}
