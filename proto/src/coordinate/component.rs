//! One component of a named coordinate or a pattern: a number or a name.

use std::fmt;

/// Maximum components in an arm of a named coordinate.
pub const COMPONENTS_MAX: usize = 16;
/// Maximum length of a name, in bytes. Names are ASCII.
pub const NAME_BYTES_MAX: usize = 64;

/// A component. The derived order depends on the order of the variants: numbers sort before names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Component {
    /// At least 1.
    Number(u32),
    /// `[A-Za-z0-9_][A-Za-z0-9_-]{0,63}`, not all digits.
    Name(Box<str>),
}

impl Component {
    /// Parses a number or a name. Ignores surrounding whitespace.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let word = trim_whitespace(text);
        if !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit()) {
            return number(word).map(Self::Number);
        }
        is_name(word).then(|| Self::Name(word.into()))
    }

    #[must_use]
    pub fn is_name(&self) -> bool {
        matches!(self, Self::Name(_))
    }
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// Parses a number from 1 to `u32::MAX`. Ignores surrounding whitespace.
pub(super) fn number(text: &str) -> Option<u32> {
    let digits = trim_whitespace(text);
    // `u32::from_str` would accept a plus sign.
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok().filter(|&number| number != 0)
}

/// Whether `word` is a valid name. A leading `-` is not allowed because it looks like a sign.
pub(super) fn is_name(word: &str) -> bool {
    let bytes = word.as_bytes();
    (1..=NAME_BYTES_MAX).contains(&bytes.len())
        && bytes[0] != b'-'
        && bytes.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
        && !bytes.iter().all(u8::is_ascii_digit)
}

/// Trims ASCII whitespace only.
fn trim_whitespace(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_ascii_whitespace())
}
