//! Parsing coordinates. Numeric coordinates come first and need no allocation, because nearly every
//! request has one.

use std::borrow::Cow;
use std::fmt;

use super::component::{COMPONENTS_MAX, Component, number};
use super::path::{self, PathCoordinate, PathError};
use super::{Coordinate, NamedCoordinate};

/// The percent-encodings that are decoded. No other character of a coordinate needs one.
const ESCAPES: [(&str, char); 5] =
    [("2F", '/'), ("3B", ';'), ("2E", '.'), ("2A", '*'), ("20", ' ')];

/// Maximum characters of a malformed text in an error.
const QUOTED_CHARS_MAX: usize = 80;

/// A user's text in an error message: shortened if necessary, and escaped when printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundedText(String);

impl BoundedText {
    pub(crate) fn new(text: &str) -> Self {
        let mut kept: String = text.chars().take(QUOTED_CHARS_MAX).collect();
        if kept.len() < text.len() {
            kept.push('…');
        }
        Self(kept)
    }
}

impl fmt::Display for BoundedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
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

/// Parses a coordinate. The error is `None` if the text does not look like a path either.
pub(super) fn coordinate(text: &str) -> Result<Coordinate, Option<PathError>> {
    let unescaped = unescape(text);
    if let Some(components) = numeric(&unescaped) {
        return Ok(Coordinate::Numeric(components));
    }
    let has_name = unescaped.split('/').any(|word| !matches!(word.trim(), "" | "." | ".."));
    if !has_name || path::looks_numeric(&unescaped) {
        return Err(None);
    }
    let path = path::normalized(text);
    if let Some(named) = named(&path) {
        return Ok(Coordinate::Named(named));
    }
    path::check(&path)?;
    Ok(Coordinate::Path(PathCoordinate::new(&path)))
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

/// The named coordinate that a text represents. If the first arm has three components, every
/// spelling is accepted. Otherwise, the text must be exactly what the coordinate is printed as, in
/// arms or as a path.
pub(super) fn named(text: &str) -> Option<NamedCoordinate> {
    legacy(text)
        .filter(|named| !named.is_path() || named.to_string() == text || named.in_arms() == text)
}

/// Parses a named coordinate or a path like versions before `Feature::ExactPaths`: pads short arms
/// and drops leading zeros and whitespace. This must never change, because scrolls are stored at
/// the resulting coordinates.
pub(super) fn legacy(text: &str) -> Option<NamedCoordinate> {
    let text = unescape(text);
    if text.contains('.') { three_arms(&text) } else { legacy_path(&text) }
}

fn numeric(text: &str) -> Option<[u32; 9]> {
    let mut components = [0; 9];
    let mut arms = text.split(is_arm_separator);
    for arm in components.chunks_exact_mut(3) {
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
