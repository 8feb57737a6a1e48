//! What a client sends to continue a watch: `REVISION` or `REVISION-LISTED`.
//!
//! A plain revision asks for all deletions after it. That does not work for a listing of all
//! scrolls: the listing begins with old revisions, and the shard may have forgotten the deletions
//! that followed them. The client needs no deletion from before its listing began, so the cursors
//! of a listing also name the revision at which it began.

use std::fmt;
use std::str::FromStr;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A client's position in the changes of its tenant. In JSON, a plain revision is a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The client has received the changes up to this revision.
    pub revision: u64,
    /// The client needs no deletions up to this revision, at which its listing began. Either 0 or
    /// greater than `revision`.
    listed: u64,
}

/// A text that is not a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {}", Cursor::EXPECTED)]
pub struct CursorError;

impl Cursor {
    /// The accepted forms, for error messages.
    pub const EXPECTED: &str = "a revision, or the cursor of a change like 520-9200";

    /// The cursor of a client that needs no deletions up to `listed`.
    pub fn new(revision: u64, listed: u64) -> Self {
        Self { revision, listed: if revision > 0 && listed > revision { listed } else { 0 } }
    }

    /// The revision at which the listing began; `None` if the cursor is a plain revision.
    pub fn listed(self) -> Option<u64> {
        (self.listed > 0).then_some(self.listed)
    }
}

impl From<u64> for Cursor {
    fn from(revision: u64) -> Self {
        Self::new(revision, 0)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.revision)?;
        self.listed().map_or(Ok(()), |listed| write!(f, "-{listed}"))
    }
}

impl FromStr for Cursor {
    type Err = CursorError;

    fn from_str(text: &str) -> Result<Self, CursorError> {
        let number = |digits: &str| digits.parse::<u64>().map_err(|_| CursorError);
        let Some((revision, listed)) = text.split_once('-') else {
            return number(text).map(Self::from);
        };
        let cursor = Self::new(number(revision)?, number(listed)?);
        cursor.listed().map(|_| cursor).ok_or(CursorError)
    }
}

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.listed() {
            Some(_) => serializer.collect_str(self),
            None => serializer.serialize_u64(self.revision),
        }
    }
}

impl<'de> Deserialize<'de> for Cursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(CursorVisitor)
    }
}

struct CursorVisitor;

impl Visitor<'_> for CursorVisitor {
    type Value = Cursor;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Cursor::EXPECTED)
    }

    fn visit_u64<E: Error>(self, revision: u64) -> Result<Cursor, E> {
        Ok(revision.into())
    }

    /// Some SDKs send whole numbers as `5.0`, which prints as `5`.
    fn visit_f64<E: Error>(self, revision: f64) -> Result<Cursor, E> {
        self.visit_str(&revision.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Cursor, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_are_read_as_they_are_written() {
        for (cursor, text, json) in [
            (Cursor::from(0), "0", "0"),
            (Cursor::new(7, 7), "7", "7"),
            (Cursor::new(520, 9_200), "520-9200", "\"520-9200\""),
        ] {
            assert_eq!((cursor.to_string().as_str(), text.parse()), (text, Ok(cursor)));
            assert_eq!(serde_json::to_string(&cursor).unwrap(), json);
            assert_eq!(serde_json::from_str::<Cursor>(json).unwrap(), cursor);
        }
        assert_eq!(serde_json::from_str::<Cursor>("5.0").unwrap(), Cursor::from(5));
        for malformed in ["", "x", "-1", "1-", "0-5", "5-5", "5-4", "1-2-3", "1.5"] {
            assert_eq!(malformed.parse::<Cursor>(), Err(CursorError), "{malformed}");
        }
    }
}
