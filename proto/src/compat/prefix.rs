//! The source or target of a move or copy, as the beginning of printed coordinates.

use std::fmt;

use super::path_of;
use crate::coordinate::{self, Coordinate, PATH_MARK};
use crate::pattern::{Pattern, PatternError};

/// The beginning of printed coordinates, in whole words or components.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OldPrefix {
    /// Without a separator at the end. Empty for a whole phext.
    pub(crate) text: String,
    /// Whether it ends with a slash, and so excludes the scroll at `text`.
    is_folder: bool,
}

impl OldPrefix {
    /// Parses a scroll's address, a folder, or the first components of coordinates. An empty text,
    /// `/` and `*` stand for a whole phext.
    ///
    /// # Errors
    /// If no coordinate can begin with the text.
    pub(crate) fn parse(given: &str) -> Result<Self, PatternError> {
        if matches!(given, "" | "/" | "*") {
            return Ok(Self { text: String::new(), is_folder: given == "/" });
        }
        let folder = given.strip_suffix("/*").or_else(|| given.strip_suffix('/'));
        let text = folder.unwrap_or(given);
        let text = match parse_address(text) {
            Some(coordinate) if folder.is_none() => coordinate.to_string(),
            _ => coordinate::normalized_path(text).into_owned(),
        };
        let is_wildcard = coordinate::looks_numeric(&text) && text.contains('*');
        let prefix = Self { text, is_folder: folder.is_some() };
        if is_wildcard || coordinate::check_path(&prefix.text).is_err() || prefix.pattern().is_err()
        {
            return Err(PatternError::new(given));
        }
        Ok(prefix)
    }

    /// A pattern whose ranges of keys include all coordinates with this prefix.
    ///
    /// # Errors
    /// Never for a prefix that [`Self::parse`] has returned.
    pub(crate) fn pattern(&self) -> Result<Pattern, PatternError> {
        if self.text.is_empty() { Ok(Pattern::ALL) } else { Pattern::from_wire(&self.to_string()) }
    }

    /// What follows the prefix in a coordinate, with its separator; `None` if the coordinate does
    /// not have this prefix.
    pub(crate) fn strip_from(&self, at: &Coordinate) -> Option<String> {
        let printed = at.to_string();
        if self.text.is_empty() {
            return Some(format!("/{printed}"));
        }
        let rest = printed.strip_prefix(&self.text)?;
        let is_whole = match rest.bytes().next() {
            Some(b'/') => true,
            Some(b'.') => !self.is_folder && path_of(at).is_none(),
            Some(_) => false,
            None => !self.is_folder,
        };
        is_whole.then(|| rest.to_owned())
    }

    /// The prefix that replaces `from`. As with `mv`, if the target is a folder and `from` does not
    /// end with a slash, the last word of `from` is appended to the folder.
    pub(crate) fn as_target_of(&self, from: &Self) -> Self {
        let name = from.text.rsplit('/').next().unwrap_or_default();
        let keeps_name = self.is_folder && !from.is_folder && !name.is_empty();
        let text = match (keeps_name, self.text.as_str()) {
            (true, "") => name.to_owned(),
            (true, folder) => format!("{folder}/{name}"),
            (false, text) => text.to_owned(),
        };
        Self { is_folder: from.is_folder && !text.is_empty(), text }
    }

    /// Whether everything that begins with this prefix also begins with `other`.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        let rest = self.text.strip_prefix(&other.text);
        other.text.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The new address of `source`, given its `rest` after the old prefix. `None` if that is not a
    /// coordinate of the same kind. Different values of `rest` never get the same address.
    pub(crate) fn target(&self, source: &Coordinate, rest: &str) -> Option<Coordinate> {
        let text = match self.text.as_str() {
            "" => rest.strip_prefix('/')?.to_owned(),
            prefix => format!("{prefix}{rest}"),
        };
        if text == source.to_string() {
            return Some(source.clone());
        }
        let target = parse_address(&text).filter(|target| target.to_string() == text)?;
        (rest.is_empty() || path_of(&target).is_some() == path_of(source).is_some())
            .then_some(target)
    }
}

impl fmt::Display for OldPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_folder { "/" } else { "" })
    }
}

fn parse_address(text: &str) -> Option<Coordinate> {
    Coordinate::parse(text).ok().filter(|_| !text.starts_with(PATH_MARK))?.to_padded()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address that a move gives a scroll: `-` if the scroll stays, `!` if the new address is
    /// invalid.
    fn moved(from: &str, to: &str, at: &str) -> String {
        let from = OldPrefix::parse(from).unwrap();
        let to = OldPrefix::parse(to).unwrap().as_target_of(&from);
        for prefix in [&from, &to] {
            assert_eq!(OldPrefix::parse(&prefix.to_string()).as_ref(), Ok(prefix));
        }
        let at = parse_address(at).unwrap();
        let Some(rest) = from.strip_from(&at) else { return "-".to_owned() };
        let key = at.to_key();
        let ranges = from.pattern().unwrap().key_ranges();
        assert!(
            ranges.iter().any(|(low, high)| *low <= key && high.as_ref().is_none_or(|h| key < *h))
        );
        to.target(&at, &rest).map_or_else(|| "!".to_owned(), |target| target.to_string())
    }

    #[test]
    fn a_move_replaces_whole_words_and_components() {
        for (from, to, at, expected) in [
            ("notes/a", "old/b", "notes/a", "old/b"),
            ("notes/a", "old/b", "notes/a/x.md", "old/b/x.md"),
            ("notes/a", "old/b", "notes/a.md", "-"),
            ("notes/a", "old/b", "notes/ab", "-"),
            ("notes/a/", "old", "notes/a", "-"),
            ("/notes/*", "old/", "notes/07/a b.md", "old/07/a b.md"),
            ("notes/a.md", "old/", "notes/a.md", "old/a.md"),
            ("notes/a.md", "/", "notes/a.md", "a.md"),
            ("notes/", "/", "notes/x/y", "x/y"),
            ("notes/", "/", "notes/2.1", "!"),
            ("a*", "b", "ax/y", "-"),
            ("a*", "b", "a*/y", "b/y"),
            ("2026/", "2027/", "2026/jan.md", "2027/jan.md"),
            ("", "", "1.2.3/1.1.1/1.1.1", "1.2.3/1.1.1/1.1.1"),
            ("", "old/", "a/b", "old/a/b"),
            ("2.1", "7.7", "2.1.3/1.1.1/1.1.9", "7.7.3/1.1.1/1.1.9"),
            ("2.1", "7.7", "2.11.3/1.1.1/1.1.9", "-"),
            ("2.1", "7", "2.1.3/1.1.1/1.1.9", "!"),
            ("2.1", "old", "2.1.3/1.1.1/1.1.9", "!"),
            ("1.1", "2.2", "notes/todo", "-"),
            ("1.1.1/2", "3.3.3/4", "1.1.1/2.5.5/1.1.1", "3.3.3/4.5.5/1.1.1"),
            ("1.1.1;1.1.1;1.1.02", "notes/x", "1.1.1/1.1.1/1.1.2", "notes/x"),
            ("agent.1.1", "bot.1.1", "agent.1.1/notes.x.1/1.1.1", "bot.1.1/notes.x.1/1.1.1"),
        ] {
            assert_eq!(moved(from, to, at), expected, "{at} from {from:?} to {to:?}");
        }
    }

    #[test]
    fn malformed_prefixes_are_rejected() {
        for text in ["a//b", "a/../b", "//", "1.*.3", "a\u{1}"] {
            assert!(OldPrefix::parse(text).is_err(), "{text:?}");
        }
    }
}
