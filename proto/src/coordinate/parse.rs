//! Parsing coordinates. Numeric coordinates come first and need no allocation, because nearly every
//! request has one.

use std::borrow::Cow;

use super::component::{COMPONENTS_MAX, Component, number};
use super::path::{self, PATH_MARK, PathCoordinate, PathError};
use super::{Coordinate, NamedCoordinate};

/// The percent-encodings that are decoded. No other character of a coordinate needs one.
const ESCAPES: [(&str, char); 5] =
    [("2F", '/'), ("3B", ';'), ("2E", '.'), ("2A", '*'), ("20", ' ')];

/// Maximum characters of a malformed text in an error.
const QUOTED_CHARS_MAX: usize = 80;

/// A user's text in an error message: shortened if necessary, and escaped when printed.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{_0:?}")]
pub struct BoundedText(String);

impl BoundedText {
    pub(crate) fn new(text: &str) -> Self {
        let mut kept: String = text.chars().take(QUOTED_CHARS_MAX).collect();
        if kept.len() < text.len() {
            kept.push('…');
        }
        Self(kept)
    }

    /// Whether the text is a valid path after [`PATH_MARK`], and consists of numbers.
    pub(super) fn is_numeric_path(&self) -> bool {
        path::looks_numeric(&self.0) && path::check(&self.0).is_ok()
    }
}

/// Whether `c` separates arms.
pub(crate) fn is_arm_separator(c: char) -> bool {
    matches!(c, '/' | ';')
}

/// Decodes the percent-encodings in [`ESCAPES`] and keeps others, which makes the text malformed.
pub(crate) fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    let mut decoded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        decoded.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let code = rest.get(..2).unwrap_or_default();
        if let Some((_, c)) = ESCAPES.iter().find(|(hex, _)| hex.eq_ignore_ascii_case(code)) {
            decoded.push(*c);
            rest = &rest[2..];
        } else {
            decoded.push('%');
        }
    }
    decoded.push_str(rest);
    Cow::Owned(decoded)
}

/// Parses an address. The error is `None` if the text does not look like a path either.
pub(super) fn coordinate(text: &str) -> Result<Coordinate, Option<PathError>> {
    if let Some(path) = text.strip_prefix(PATH_MARK) {
        return Ok(Coordinate::of_path(path)?);
    }
    let unescaped = unescape(text);
    if let Some(components) = numeric(&unescaped) {
        return Ok(Coordinate::Numeric(components));
    }
    if is_malformed(&unescaped) {
        return Err(None);
    }
    let path = path::normalized(text);
    if let Some(named) = spelled(&path) {
        return Ok(Coordinate::Named(named));
    }
    path::check(&path)?;
    Ok(Coordinate::Path(PathCoordinate::new(&path, false)))
}

/// The address of a valid, normalized path.
pub(super) fn literal(path: &str) -> Coordinate {
    let named = spelled(path);
    match named {
        Some(named) if named.is_path() && named.to_string() == path => Coordinate::Named(named),
        _ => {
            let needs_mark = named.is_some() || is_malformed(&unescape(path));
            Coordinate::Path(PathCoordinate::new(path, needs_mark))
        }
    }
}

/// The named coordinate that a text stands for.
fn spelled(text: &str) -> Option<NamedCoordinate> {
    // Most paths of files have one dot, and the spelling of a coordinate has none or several.
    if text.bytes().filter(|byte| *byte == b'.').count() == 1 && !text.contains('%') {
        return None;
    }
    legacy(text).filter(|named| spells(text, named))
}

/// Whether a text that is not a numeric coordinate is rejected, because it is blank or was probably
/// meant as one. Folders of dates, such as `2026/12/17`, are a path.
fn is_malformed(text: &str) -> bool {
    let is_number = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
    let words = text.strip_prefix('/').unwrap_or(text);
    let is_date = words.find('/').is_some_and(|year| year >= 4) && words.split('/').all(is_number);
    text.split('/').all(|word| matches!(word.trim(), "" | "." | ".."))
        || (path::looks_numeric(text) && !is_date)
}

/// Whether a text stands for the named coordinate that [`legacy`] makes of it. A coordinate that
/// ends with three numbers may omit its padding. Any other one must be written in full.
fn spells(text: &str, named: &NamedCoordinate) -> bool {
    if !named.may_be_padded() {
        return named.to_string() == text || named.in_arms() == text;
    }
    let (given, full) = (unescape(text).replace(';', "/"), named.in_arms());
    let has_same_end = given.trim_ascii_end().rsplit('/').next() == full.rsplit('/').next();
    given == full || (!named.is_path() && has_same_end)
}

/// The numeric coordinate that a malformed text probably means: its first components, with 1 for
/// each 0. The other components are 1.
pub(super) fn nearest(malformed: &BoundedText) -> Option<[u32; 9]> {
    let text = unescape(&malformed.0);
    let mut components = [1; 9];
    let mut next = components.iter_mut();
    for (index, arm) in text.trim_matches(is_arm_separator).split(is_arm_separator).enumerate() {
        // If a middle arm is short, it is unclear which components are missing.
        if next.len() != 9_usize.checked_sub(3 * index)? {
            return None;
        }
        let mut places = next.by_ref().take(3);
        for word in arm.split('.') {
            *places.next()? = word.trim().parse::<u32>().ok()?.max(1);
        }
    }
    numeric(&text).is_none().then_some(components)
}

/// Parses a named coordinate or a path like versions before `Feature::ExactPaths`: pads short arms
/// and drops leading zeros and whitespace. This must never change, because scrolls are stored at
/// the resulting coordinates.
pub(crate) fn legacy(text: &str) -> Option<NamedCoordinate> {
    let text = unescape(text);
    if text.contains('.') { three_arms(&text) } else { legacy_path(&text) }
}

fn numeric(text: &str) -> Option<[u32; 9]> {
    let mut components = [0; 9];
    let mut arms = text.split(is_arm_separator);
    for arm in components.as_chunks_mut::<3>().0 {
        let mut words = arms.next()?.split('.');
        for component in arm {
            *component = number(words.next()?)?;
        }
        if words.next().is_some() {
            return None;
        }
    }
    arms.next().is_none().then_some(components)
}

fn three_arms(text: &str) -> Option<NamedCoordinate> {
    let mut arms = text.split(is_arm_separator);
    let mut next = || components(arms.next()?.split('.'));
    let three = [next()?, next()?, next()?];
    arms.next().is_none().then(|| NamedCoordinate::new(three)).flatten()
}

fn legacy_path(text: &str) -> Option<NamedCoordinate> {
    NamedCoordinate::from_path(components(text.split(is_arm_separator))?)
}

/// Parses the components of one arm. Stops after one more than the maximum, which is enough for the
/// caller to reject the arm.
fn components<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Vec<Component>> {
    texts.take(COMPONENTS_MAX + 1).map(Component::parse).collect()
}
