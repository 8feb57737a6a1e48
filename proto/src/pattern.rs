//! Patterns, which select scrolls for lists, searches, watches, scopes and all operations on many
//! scrolls.
//!
//! Each scroll is either at a path or at a coordinate, and a pattern has a reading for each kind:
//!
//! - Words select paths. `notes/todo` matches that path and everything below it. `notes/` and
//!   `notes/*` only match what is below. Within a word, `*` matches any characters, as in `*.md`.
//!   The word `**` matches any number of words.
//! - Arms select coordinates, as in `1.5.*/3.7.3/*`. `*` matches any component. Components may be
//!   omitted at the end of an arm, unless the pattern ends with a slash.
//!
//! A text such as `1.2` has both readings. `./1.2` and `/1.2` only have words, the former without
//! wildcards, and `1.2;` only has arms.
//!
//! [`Pattern::key_ranges`] returns the ranges of keys that contain all matches. They may contain
//! other keys, so callers must also check [`Pattern::matches`].

pub(crate) mod arms;
mod automaton;
pub(crate) mod words;

use std::fmt;

use crate::compat::OldPattern;
use crate::coordinate::{
    self, BoundedText, CLASS_NAMED, CLASS_NUMERIC, Component, Coordinate, PATH_MARK, unescape,
};
use arms::{Arms, Part};
use words::{Word, Words};

/// Precedes a pattern or prefix in messages and records if it has the meaning of
/// `Feature::LiteralPaths`. Earlier versions reject the character, so they cannot misread the text.
pub(crate) const WIRE_MARK: char = '\u{5}';

/// Work of a match besides that for the bytes of the path, in the unit of [`Pattern::work`].
const MATCH_WORK: u64 = 200;
/// Work to compare one byte of a coordinate with arms.
const ARMS_WORK_PER_BYTE: u64 = 4;

/// Inclusive lower and exclusive upper bound of a range of encoded coordinates. Without an upper
/// bound, the range includes all keys from the lower one on.
pub type KeyRange = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pattern(Form);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Form {
    All,
    /// At least one of the readings is present.
    Readings {
        text: String,
        words: Option<Words>,
        arms: Option<Arms>,
    },
    Old(OldPattern),
}

/// What a pattern selects of the scrolls below a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FolderOverlap {
    /// All of them.
    Whole,
    /// Some of them, and no other scrolls.
    Within,
    /// Perhaps some of them, and others.
    Partial,
    Nothing,
}

/// A text that is not a pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "malformed pattern {given}: expected the beginning of a coordinate, with * for any \
     component, like 1.5.*/3.7.3/* or 2.1 or notes/todo"
)]
pub struct PatternError {
    given: BoundedText,
}

impl PatternError {
    pub(crate) fn new(text: &str) -> Self {
        Self { given: BoundedText::new(text) }
    }
}

impl Pattern {
    /// Matches every scroll. Printed as `*`.
    pub const ALL: Self = Self(Form::All);

    /// Parses the text of a user. An empty text and `*` match everything.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        if matches!(text.trim_ascii(), "" | "*") {
            return Ok(Self::ALL);
        }
        Self::read(text, true)
    }

    /// Parses the result of [`Pattern::to_wire`] of any version.
    pub fn from_wire(text: &str) -> Result<Self, PatternError> {
        text.strip_prefix(WIRE_MARK).map_or_else(|| Self::old(text), Self::parse)
    }

    /// The text for messages and records, which also says what version of the rules applies.
    #[must_use]
    pub fn to_wire(&self) -> String {
        match &self.0 {
            Form::Readings { text, .. } => format!("{WIRE_MARK}{text}"),
            Form::All | Form::Old(_) => self.to_string(),
        }
    }

    fn old(text: &str) -> Result<Self, PatternError> {
        if OldPattern::is_all(text) {
            return Ok(Self::ALL);
        }
        OldPattern::parse(text).map(Form::Old).map(Self).ok_or_else(|| PatternError::new(text))
    }

    /// Finds the readings of a text. Without `has_wildcards`, `*` is a character.
    pub(crate) fn read(text: &str, has_wildcards: bool) -> Result<Self, PatternError> {
        let (words, arms) = if let Some(path) = text.strip_prefix(PATH_MARK) {
            (words::parse_literal(&coordinate::composed(path)), None)
        } else {
            let arms = read_arms(text).filter(|_| has_wildcards || !text.contains('*'));
            (read_words(text, arms.is_some(), has_wildcards), arms)
        };
        if words.is_none() && arms.is_none() {
            return Err(PatternError::new(text));
        }
        Ok(Self(Form::Readings { text: text.to_owned(), words, arms }))
    }

    pub(crate) fn as_old(&self) -> Option<&OldPattern> {
        if let Form::Old(old) = &self.0 { Some(old) } else { None }
    }

    /// Whether the text can mean both paths and coordinates.
    #[must_use]
    pub fn has_two_readings(&self) -> bool {
        matches!(self.0, Form::Readings { words: Some(_), arms: Some(_), .. })
    }

    pub(crate) fn has_only_arms(&self) -> bool {
        matches!(self.0, Form::Readings { words: None, .. })
    }

    #[must_use]
    pub fn matches(&self, coordinate: &Coordinate) -> bool {
        match &self.0 {
            Form::All => true,
            Form::Old(old) => old.matches(coordinate),
            Form::Readings { text, words, arms } => match coordinate.path() {
                Some(path) => words.as_ref().is_some_and(|words| words.begin(&path)),
                None => arms.as_ref().is_some_and(|arms| {
                    arms.begin(coordinate) && (!text.ends_with('/') || arms.are_whole(coordinate))
                }),
            },
        }
    }

    /// An estimate of the most work that one match takes, in about nanoseconds. `path_bytes` is the
    /// length of the path or of its key. Replicas must agree on the result, so only a new cluster
    /// version may change it.
    #[must_use]
    pub fn work(&self, path_bytes: usize) -> u64 {
        if matches!(self.0, Form::All) {
            return 0;
        }
        let per_byte = self.words().map_or(ARMS_WORK_PER_BYTE, Words::work_per_byte);
        MATCH_WORK + per_byte * path_bytes as u64
    }

    /// An estimate of the memory of the parsed pattern, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let text = match &self.0 {
            Form::All => return size_of::<Self>(),
            Form::Readings { text, .. } | Form::Old(OldPattern { text, .. }) => text,
        };
        let parts = text.split(['.', '/', ';']).take(3 * coordinate::COMPONENTS_MAX).count();
        let words = self.words().map_or(0, Words::memory_bytes);
        // The text is also stored as words and as arms.
        size_of::<Self>() + 3 * text.len() + 2 * parts * size_of::<Part>() + words
    }

    fn words(&self) -> Option<&Words> {
        match &self.0 {
            Form::All => None,
            Form::Readings { words, .. } | Form::Old(OldPattern { words, .. }) => words.as_ref(),
        }
    }

    /// Whether a list has a scroll that deletions, restores and scopes leave out. This only happens
    /// with a pattern from before `Feature::LiteralPaths`.
    #[must_use]
    pub fn matches_by_accident(&self, coordinate: &Coordinate) -> bool {
        self.as_old()
            .is_some_and(|old| old.matches(coordinate) && !old.matches_strictly(coordinate))
    }

    /// Whether the pattern matches any of the paths that earlier versions stored at a coordinate.
    /// For example, they stored `log/07` at `log/7`.
    #[must_use]
    pub fn matches_legacy(&self, coordinate: &Coordinate) -> bool {
        match (&self.0, coordinate) {
            (Form::Old(old), _) => old.matches_legacy(coordinate),
            (Form::Readings { words: Some(words), .. }, Coordinate::Named(named)) => {
                words::begin_shared(words, named) || self.matches(coordinate)
            }
            _ => self.matches(coordinate),
        }
    }

    /// Whether some scroll may match both patterns. `false` guarantees that none does.
    #[must_use]
    pub fn may_overlap(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::Old(one), Form::Old(other)) => one.may_overlap(other),
            (
                Form::Readings { words, arms, .. },
                Form::Readings { words: other_words, arms: other_arms, .. },
            ) => {
                let words = words.as_ref().zip(other_words.as_ref());
                let arms = arms.as_ref().zip(other_arms.as_ref());
                words.is_some_and(|(one, other)| words::may_overlap(one, other))
                    || arms.is_some_and(|(one, other)| one.may_overlap(other))
            }
            _ => true,
        }
    }

    /// `true` guarantees that this pattern matches every scroll that `other` matches.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::All, _) => true,
            (
                Form::Readings { words: Some(own), .. },
                Form::Readings { words: Some(words), arms: None, .. },
            ) => {
                // As below, a NUL stands for any word.
                let mut start: Vec<&str> = words.iter().map_while(Word::literal).collect();
                start.extend((start.len() < words.len()).then_some("\0"));
                words.starts_with(own) || own.begin(&start.join("/"))
            }
            _ => self == other,
        }
    }

    /// Whether `other` lies inside this pattern, as paths or as coordinates. It recognizes more
    /// cases than [`Pattern::includes`], whose results replicas must keep.
    pub(crate) fn encloses(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::All, _) => true,
            (
                Form::Readings { text, words, arms },
                Form::Readings { words: other_words, arms: other_arms, .. },
            ) => {
                // `07/` and `7/` are different folders, although their arms are equal.
                let are_folders = text.ends_with('/') && other_words.is_some();
                let words = words.as_ref().zip(other_words.as_ref());
                let arms = arms.as_ref().zip(other_arms.as_ref()).filter(|_| !are_folders);
                words.is_some_and(|(own, other)| own.enclose(other))
                    || arms.is_some_and(|(own, other)| own.enclose(other))
            }
            _ => self == other,
        }
    }

    /// `folder` is a normalized path.
    pub(crate) fn overlap_with_folder(&self, folder: &str) -> FolderOverlap {
        let (words, arms) = match &self.0 {
            Form::All => return FolderOverlap::Whole,
            Form::Old(_) => return FolderOverlap::Partial,
            Form::Readings { words: None, .. } => return FolderOverlap::Nothing,
            Form::Readings { words: Some(words), arms, .. } => (words, arms),
        };
        let own: Vec<Word> = folder.split('/').map(|word| Word::Literal(word.into())).collect();
        // No pattern contains a NUL, so only a wildcard that matches every word matches this one.
        if words.begin(&format!("{folder}/\0")) {
            FolderOverlap::Whole
        } else if words.starts_with(&own) && arms.is_none() {
            FolderOverlap::Within
        } else if words::may_overlap(words, &own) {
            FolderOverlap::Partial
        } else {
            FolderOverlap::Nothing
        }
    }

    /// The ranges that contain all matches, in key order and without overlap.
    #[must_use]
    pub fn key_ranges(&self) -> Vec<KeyRange> {
        let mut prefixes = match &self.0 {
            Form::All => vec![vec![CLASS_NUMERIC], vec![CLASS_NAMED]],
            Form::Old(old) => old.key_prefixes(),
            Form::Readings { words, arms, .. } => {
                let of_paths = words.as_deref().into_iter().flat_map(words::key_prefixes);
                of_paths.chain(arms.iter().flat_map(Arms::key_prefixes)).collect()
            }
        };
        // After sorting, a prefix precedes all longer ones whose ranges it includes.
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, first| later.starts_with(first));
        prefixes.into_iter().map(|prefix| (prefix.clone(), successor(prefix))).collect()
    }
}

/// Whether a pattern or prefix from a message or record needs `Feature::LiteralPaths`.
#[must_use]
pub fn is_literal(wire: &str) -> bool {
    wire.starts_with(WIRE_MARK)
}

/// A pattern or prefix from a message or record, as the user gave it.
#[must_use]
pub fn as_given(wire: &str) -> &str {
    wire.trim_start_matches(|character: char| character <= WIRE_MARK)
}

/// For a text with two readings, the texts that only select its paths, and only its coordinates.
#[must_use]
pub fn unambiguous(text: &str) -> [String; 2] {
    let mark = if text.contains('*') { "/" } else { PATH_MARK };
    [format!("{mark}{text}"), format!("{text};")]
}

/// The reading as arms. A text whose first word is a single name has none, unless it ends with `;`.
fn read_arms(given: &str) -> Option<Arms> {
    let text = unescape(given);
    if text.matches('*').count() != given.matches('*').count() {
        // Reject an escaped star (`%2A`), which would become a wildcard after unescaping.
        return None;
    }
    let text = text.trim_ascii();
    let explicit = text.strip_suffix(';');
    let text = explicit.unwrap_or(text);
    let arms = Arms::parse(text.strip_suffix('/').unwrap_or(text))?;
    let is_name = matches!(arms.0[0][..], [Part::One(Component::Name(_))]);
    (explicit.is_some() || !is_name).then_some(arms)
}

/// The reading as words. `is_arms` says whether the text also has the other reading.
fn read_words(text: &str, is_arms: bool, has_wildcards: bool) -> Option<Words> {
    if is_arms && text.ends_with(';') {
        return None;
    }
    // `1.1/notes.todo.1/1.1.1` is another spelling of `notes/todo`.
    let address = Coordinate::parse(text).ok();
    let path = address.as_ref().and_then(Coordinate::path);
    let path = path.unwrap_or_else(|| coordinate::normalized_path(text));
    let is_numeric = coordinate::looks_numeric(&path) && !text.starts_with('/');
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    // `1.0` is a folder, but `1.1.1/1.1.0` is a mistyped coordinate.
    let has_arms = path.split('/').filter(|word| word.contains('.')).count() > 1;
    let is_version = !has_arms && path.split(['/', '.']).all(is_number);
    if is_numeric && !is_arms && !is_version && !words::is_folder_or_beginning(&path) {
        return None;
    }
    // In `*.2`, the star stands for a component of an arm, not for characters of a word.
    let has_globs = !(is_numeric && is_arms);
    if has_wildcards { words::parse(&path, has_globs) } else { words::parse_literal(&path) }
}

/// The smallest key that is greater than all keys that begin with `prefix`.
fn successor(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    while let Some(last) = prefix.pop() {
        if let Some(next) = last.checked_add(1) {
            prefix.push(next);
            return Some(prefix);
        }
    }
    None
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.0 {
            Form::All => "*",
            Form::Readings { text, .. } | Form::Old(OldPattern { text, .. }) => text,
        })
    }
}
