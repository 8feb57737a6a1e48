//! Coordinates, the addresses of scrolls. A coordinate is numeric, named, or a path.
//!
//! [`Coordinate::parse`] and [`Coordinate::from_key`] only return valid coordinates. They do not
//! wrap, clamp or replace invalid components.
//!
//! Coordinates have one order, which `Ord`, the encoded keys and listings share: numeric
//! coordinates in numeric order, then named coordinates and paths, component by component, with
//! numbers before names.

mod component;
mod key;
mod named;
mod parse;
mod path;

use core::fmt::NumBuffer;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::{self, Write as _};
use std::str::FromStr;

pub use component::{COMPONENTS_MAX, Component, NAME_BYTES_MAX};
pub use key::FIRST_NAMED_KEY;
pub(crate) use key::{
    CLASS_NAMED, CLASS_NUMERIC, PATH_ROOT, encode_arm_end, encode_component, encode_number,
    encode_word_start, is_of_path,
};
pub use named::NamedCoordinate;
pub use parse::BoundedText;
pub(crate) use parse::{is_arm_separator, legacy, unescape};
pub use path::{
    PATH_BYTES_MAX, PATH_MARK, PathCoordinate, PathError, WORD_BYTES_MAX, WORDS_MAX, original_name,
};
pub(crate) use path::{
    check as check_path, composed, looks_numeric, normalized as normalized_path,
};

use crate::KeyError;

/// The address of a scroll within its phext.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Coordinate {
    /// Nine numbers, each at least 1, from library to scroll.
    Numeric([u32; 9]),
    /// Three arms of components, at least one of which is a name. Some named coordinates represent
    /// paths. Sorts after all numeric coordinates.
    Named(NamedCoordinate),
    /// A path that no named coordinate represents. Sorts among the named coordinates that represent
    /// paths.
    Path(PathCoordinate),
}

const MARK_HINT: &str = "; a path of numbers begins with ./";

/// A text that is not a coordinate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "malformed coordinate {given}: {}expected nine numbers like 1.1.1/1.1.1/1.1.1, \
     a named form like agent.1.1/notes.x.1/1.1.1, or a path like notes/todo{}",
    .fault.as_ref().map_or_default(|fault| format!("{fault}; ")),
    parse::nearest(given)
        .map(|meant| format!("; did you mean {}?", Coordinate::Numeric(meant)))
        .or_else(|| (fault.is_none() && given.is_numeric_path()).then(|| MARK_HINT.into()))
        .unwrap_or_default()
)]
pub struct CoordinateError {
    given: BoundedText,
    /// Why the text is not a valid path, if it looks like a path.
    fault: Option<PathError>,
}

impl CoordinateError {
    /// An error for `text`, for callers that do not accept every coordinate.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self { given: BoundedText::new(text), fault: None }
    }
}

impl Coordinate {
    /// The first coordinate of every phext, `1.1.1/1.1.1/1.1.1`.
    pub const ORIGIN: Self = Self::Numeric([1; 9]);

    /// Parses an address in any of its spellings.
    ///
    /// A coordinate has three arms, of which the first has three components and the third has three
    /// numbers. `/` or `;` separate them, possibly percent-encoded. Any other text is a path, and
    /// so is any text after [`PATH_MARK`]. A path is kept as it is, except that it is normalized to
    /// Unicode NFC and loses one leading `/`.
    ///
    /// # Errors
    /// If the text is neither. The error quotes the text, shortened if necessary, and names the
    /// expected forms.
    pub fn parse(text: &str) -> Result<Self, CoordinateError> {
        parse::coordinate(text)
            .map_err(|fault| CoordinateError { given: BoundedText::new(text), fault })
    }

    /// The address of a path, even if the text looks like a coordinate.
    pub fn of_path(path: &str) -> Result<Self, PathError> {
        let path = path::composed(path);
        path::check(&path)?;
        Ok(parse::literal(&path))
    }

    /// By how many bytes the printed coordinate of a key exceeds `limit`; 0 for a malformed key.
    #[must_use]
    pub fn printed_bytes_beyond(key: &[u8], limit: usize) -> usize {
        if key::printed_bytes_max(key) <= limit {
            return 0;
        }
        Self::from_key(key).map_or(0, |at| at.name().len().saturating_sub(limit))
    }

    /// The prefix of a numeric coordinate's key that encodes the first `components`. A key has this
    /// prefix if and only if its coordinate begins with the same components. `None` for other keys.
    #[must_use]
    pub fn numeric_key_start(key: &[u8], components: usize) -> Option<&[u8]> {
        key::numeric_start(key, components)
    }

    /// The printed form without [`PATH_MARK`]. A path and a coordinate can have the same name.
    #[must_use]
    pub fn name(&self) -> Cow<'_, str> {
        self.path().unwrap_or_else(|| self.to_string().into())
    }

    /// The path without [`PATH_MARK`], if this coordinate represents one.
    #[must_use]
    pub fn path(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Path(path) => Some(Cow::Borrowed(path.as_str())),
            Self::Named(named) if named.is_path() => Some(named.to_string().into()),
            Self::Numeric(_) | Self::Named(_) => None,
        }
    }

    /// Whether this coordinate is numeric. Phext text can only represent numeric coordinates.
    #[must_use]
    pub fn is_numeric(&self) -> bool {
        matches!(self, Self::Numeric(_))
    }

    /// The components of a numeric coordinate.
    #[must_use]
    pub fn numeric(&self) -> Option<[u32; 9]> {
        match self {
            Self::Numeric(components) => Some(*components),
            Self::Named(_) | Self::Path(_) => None,
        }
    }

    /// The encoding in keys and commands. It preserves the order of coordinates.
    #[must_use]
    pub fn to_key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(match self {
            Self::Numeric(_) => 16,
            Self::Named(_) => 64,
            Self::Path(path) => path.as_str().len() + 16,
        });
        self.encode_key(&mut key);
        key
    }

    /// Appends [`Coordinate::to_key`] to a buffer.
    pub fn encode_key(&self, key: &mut Vec<u8>) {
        key::encode(self, key);
    }

    /// Decodes the result of [`Coordinate::to_key`].
    ///
    /// # Errors
    /// If the bytes are not the key of a coordinate. Each coordinate has exactly one key, so other
    /// encodings of its components are errors, too.
    pub fn from_key(key: &[u8]) -> Result<Self, KeyError> {
        key::decode(key)
    }

    /// A text that identifies the coordinate across tenants. It begins with the tenant's id:
    /// `will.1.1.1/1.1.1/1.1.1`, or `will.1.1/notes.todo.1/1.1.1` for `notes/todo`, or
    /// `will.1.1/README.md` for a path that no named coordinate represents.
    #[must_use]
    pub fn namespaced(&self, tenant: &str) -> String {
        /// Enough for most coordinates, in bytes.
        const USUAL_BYTES: usize = 48;

        let mut text = String::with_capacity(tenant.len() + USUAL_BYTES);
        // Writing to a String cannot fail.
        let _ = match self {
            Self::Numeric(_) => write!(text, "{tenant}.{self}"),
            Self::Named(named) => write!(text, "{tenant}.{}", named.in_arms()),
            Self::Path(path) => write!(text, "{tenant}.1.1/{path}"),
        };
        text
    }
}

/// Compares keys, so that coordinates and keys have the same order.
impl Ord for Coordinate {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Numeric(one), Self::Numeric(other)) => one.cmp(other),
            _ => self.to_key().cmp(&other.to_key()),
        }
    }
}

impl PartialOrd for Coordinate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Coordinate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Numeric(components) => {
                let separators = ["", ".", ".", "/", ".", ".", "/", ".", "."];
                separators.iter().zip(components).try_for_each(|(separator, number)| {
                    f.write_str(separator)?;
                    f.write_str(number.format_into(&mut NumBuffer::new()))
                })
            }
            Self::Named(named) => named.fmt(f),
            Self::Path(path) => path.fmt(f),
        }
    }
}

impl FromStr for Coordinate {
    type Err = CoordinateError;

    fn from_str(text: &str) -> Result<Self, CoordinateError> {
        Self::parse(text)
    }
}
