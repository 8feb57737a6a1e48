//! Patterns, which select coordinates for lists, searches and watches.
//!
//! A pattern is read in two ways at once:
//!
//! - As arms of numeric and named coordinates, such as `1.5.*/3.7.3/*`. `*` matches any component.
//!   Components may be omitted at the end of an arm, and arms at the end of the pattern.
//! - As words of a path. `notes/todo` matches that path and everything below it. `notes/` and
//!   `notes/*` only match what is below. Within a word, `*` matches any characters, as in `*.md`.
//!   The word `**` matches any number of words.
//!
//! [`Pattern::key_ranges`] returns the ranges of keys that contain all matches. They may contain
//! other keys, so callers must also check [`Pattern::matches`].

mod words;

use std::fmt;
use std::str::FromStr;

use crate::coordinate::{
    self, BoundedText, CLASS_NAMED, CLASS_NUMERIC, COMPONENTS_MAX, Component, Coordinate,
    is_arm_separator, unescape,
};
use words::Word;

/// Inclusive lower and exclusive upper bound of a range of encoded coordinates. Without an upper
/// bound, the range includes all keys from the lower one on.
pub type KeyRange = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pattern {
    /// The original text. Empty for [`Pattern::ALL`].
    text: String,
    /// The pattern as versions before `Feature::ExactPaths` read it, if those versions accept it.
    form: Option<Form>,
    /// The words with which matching paths begin, if the text can be read as a path.
    words: Option<Vec<Word>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Form {
    /// The beginnings of up to three arms.
    Arms(Vec<Vec<Part>>),
    /// The words of a path. They are the beginning of the second arm, after the first arm `1.1`.
    Path(Vec<Part>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Part {
    /// `*`, which matches any component.
    Any,
    One(Component),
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
    /// An error for `text`, for callers that do not accept every pattern.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self { given: BoundedText::new(text) }
    }
}

impl Pattern {
    /// Matches every coordinate. Printed as `*`.
    pub const ALL: Self = Self { text: String::new(), form: None, words: None };

    /// Parses a pattern. An empty text and `*` match everything.
    ///
    /// # Errors
    /// If the text is neither the beginning of a coordinate nor a path.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        let form = form(&unescape(text));
        if matches!(&form, Some(Form::Arms(arms)) if arms.is_empty()) {
            return Ok(Self::ALL);
        }
        let words = words::parse(text, form.is_some());
        if form.is_none() && words.is_none() {
            return Err(PatternError::new(text));
        }
        Ok(Self { text: text.to_owned(), form, words })
    }

    /// Whether versions before `Feature::ExactPaths` accept this pattern.
    #[must_use]
    pub fn is_legacy_syntax(&self) -> bool {
        self.form.is_some() || *self == Self::ALL
    }

    /// Whether the pattern is useless without `Feature::Wildcards`. Earlier versions read `*` only
    /// as a whole word or component. So `agent.*` is a useful pattern in those versions, but `*.md`
    /// is not.
    #[must_use]
    pub fn needs_wildcards(&self) -> bool {
        let is_extension = self.text.rsplit('/').next().is_some_and(|last| last.starts_with("*."));
        (self.form.is_none() || is_extension) && self.words.iter().flatten().any(Word::is_wildcard)
    }

    /// Whether the pattern matches `coordinate`.
    #[must_use]
    pub fn matches(&self, coordinate: &Coordinate) -> bool {
        let by_arms = match &self.form {
            Some(Form::Arms(arms)) => {
                (coordinate.path().is_none() || self.can_match_arms_of_paths(arms))
                    && arms_match(arms, coordinate)
            }
            _ => *self == Self::ALL,
        };
        let by_words = |words| coordinate.path().is_some_and(|path| words::begin(words, &path));
        by_arms || self.words.as_deref().is_some_and(by_words)
    }

    /// Whether the pattern matches `coordinate` only in a way that the user may not have intended.
    /// Deletions skip such scrolls. Examples: `1` and `1.1` match all paths, the folder `7/`
    /// matches library 7, and `example.com` matches the named coordinate
    /// `example.com.au/inbox/todo`.
    #[must_use]
    pub fn matches_by_accident(&self, coordinate: &Coordinate) -> bool {
        self.matches(coordinate) && !self.matches_strictly(coordinate)
    }

    /// As [`Pattern::matches`], without the matches that come from reading a path as arms, or arms
    /// as a path. `example.com/` does not match `example.com.au/a/b`, and `1` matches no path.
    #[must_use]
    pub fn matches_strictly(&self, coordinate: &Coordinate) -> bool {
        if let Some(path) = coordinate.path() {
            return *self == Self::ALL
                || self.words.as_deref().is_some_and(|words| words::begin(words, &path));
        }
        let Some(Form::Arms(arms)) = &self.form else { return *self == Self::ALL };
        let has_name =
            arms.iter().flatten().any(|part| matches!(part, Part::One(Component::Name(_))));
        let is_folder = self.text.ends_with('/');
        let is_whole = |(index, parts): (usize, &Vec<Part>)| match coordinate {
            _ if parts.last() == Some(&Part::Any) => true,
            Coordinate::Named(named) => {
                let omitted = named.arms()[index].get(parts.len()..).unwrap_or_default();
                // All arms but the first are padded.
                omitted.iter().all(|component| index > 0 && *component == Component::Number(1))
            }
            _ => parts.len() == 3,
        };
        arms_match(arms, coordinate)
            && (!(has_name || is_folder) || arms.iter().enumerate().all(is_whole))
    }

    /// Whether some coordinate may match both patterns. `false` guarantees that none does.
    #[must_use]
    pub fn may_overlap(&self, other: &Self) -> bool {
        let is_common = |one: &[Part], other: &[Part]| {
            let mut pairs = one.iter().zip(other);
            pairs.all(|(one, other)| one == other || *one == Part::Any || *other == Part::Any)
        };
        let has_paths_by_arms = |pattern: &Self| match &pattern.form {
            Some(Form::Arms(arms)) => {
                let root = PATH_ROOT.map(Part::One);
                pattern.can_match_arms_of_paths(arms)
                    && arms.first().is_none_or(|arm| arm.len() <= 2 && is_common(arm, &root))
            }
            _ => *pattern == Self::ALL,
        };
        let by_arms = match (&self.form, &other.form) {
            (Some(Form::Arms(one)), Some(Form::Arms(other))) => {
                one.iter().zip(other).all(|(one, other)| is_common(one, other))
            }
            _ => *self == Self::ALL || *other == Self::ALL,
        };
        let by_words = match (&self.words, &other.words) {
            (Some(one), Some(other)) => words::may_overlap(one, other),
            _ => false,
        };
        by_arms
            || by_words
            || (has_paths_by_arms(self) && other.words.is_some())
            || (has_paths_by_arms(other) && self.words.is_some())
    }

    /// Whether the pattern's arms can match coordinates that represent paths, whose first arm is
    /// `1.1`. This is the case for `1`, `1.1` and `1.1/notes`, but not for `1/notes`, which is a
    /// path itself.
    fn can_match_arms_of_paths(&self, arms: &[Vec<Part>]) -> bool {
        match arms {
            [] => true,
            [_] => !self.text.ends_with('/'),
            [root, ..] => *root == PATH_ROOT.map(Part::One),
        }
    }

    /// Whether the pattern matches a scroll that was stored before `Feature::ExactPaths`. At that
    /// time, `log/07` and `log/7` were one path, so patterns for either must match.
    #[must_use]
    pub fn matches_legacy(&self, coordinate: &Coordinate) -> bool {
        let by_words = match (&self.form, coordinate) {
            (Some(Form::Path(parts)), Coordinate::Named(named)) => {
                // A trailing slash requires at least one further word.
                let further_words = usize::from(self.text.ends_with('/'));
                named.path_words().is_some_and(|words| {
                    is_prefix(parts, words, Part::matches)
                        && parts.len() + further_words <= words.len()
                })
            }
            _ => false,
        };
        by_words || self.matches(coordinate)
    }

    /// The smallest single range that contains all matches.
    ///
    /// If a pattern matches numeric and named coordinates, this range includes everything in
    /// between. [`Pattern::key_ranges`] is more precise.
    #[must_use]
    pub fn key_range(&self) -> KeyRange {
        if *self == Self::ALL {
            return (Vec::new(), None);
        }
        let mut ranges = self.key_ranges().into_iter();
        // `key_ranges` returns at least one range. If it did not, an empty range would be correct.
        let (low, high) = ranges.next().unwrap_or((Vec::new(), Some(Vec::new())));
        (low, ranges.last().map_or(high, |(_, high)| high))
    }

    /// The ranges that contain all matches, in key order and without overlap.
    #[must_use]
    pub fn key_ranges(&self) -> Vec<KeyRange> {
        if *self == Self::ALL {
            let all = [CLASS_NUMERIC, CLASS_NAMED].map(|class| vec![class]);
            return all.map(|prefix| (prefix.clone(), successor(prefix))).into();
        }
        let by_form = self
            .form
            .iter()
            .flat_map(|form| numeric_prefix(form).into_iter().chain([named_prefix(form)]));
        let mut prefixes: Vec<_> = by_form.chain(self.path_prefixes()).collect();
        // After sorting, a prefix precedes all longer ones whose ranges it includes.
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, first| later.starts_with(first));
        prefixes.into_iter().map(|prefix| (prefix.clone(), successor(prefix))).collect()
    }

    /// The prefixes of the keys of all paths that match the words.
    fn path_prefixes(&self) -> Vec<Vec<u8>> {
        let Some(words) = &self.words else { return Vec::new() };
        let Some(Word::Literal(first)) = words.first() else { return vec![vec![CLASS_NAMED]] };
        let mut below = coordinate::PATH_ROOT.to_vec();
        for word in words.iter().map_while(Word::literal) {
            // Leading zeros are encoded after the number, and scrolls of earlier versions were
            // stored without them.
            if coordinate::encode_word_start(word, &mut below) > 0 {
                break;
            }
        }
        // A path that looks like a named coordinate is stored as one.
        let arm: Option<Vec<_>> = first.split('.').map(Component::parse).collect();
        let in_arms = arm.map(|arm| {
            let mut prefix = vec![CLASS_NAMED];
            for component in &arm {
                coordinate::encode_component(component, &mut prefix);
            }
            coordinate::encode_arm_end(&mut prefix);
            prefix
        });
        in_arms.into_iter().chain([below]).collect()
    }
}

/// Whether each arm of `coordinate` begins with the parts of the same arm in `arms`.
fn arms_match(arms: &[Vec<Part>], coordinate: &Coordinate) -> bool {
    match coordinate {
        Coordinate::Numeric(components) => arms
            .iter()
            .zip(components.chunks_exact(3))
            .all(|(parts, arm)| is_prefix(parts, arm, |part, &n| part.matches_number(n))),
        Coordinate::Named(named) => {
            arms.iter().zip(named.arms()).all(|(parts, arm)| is_prefix(parts, arm, Part::matches))
        }
        // The first arm of a path is 1.1. It has no other arms, so only `*` matches there.
        Coordinate::Path(_) => match arms {
            [] => true,
            [root, rest @ ..] => {
                is_prefix(root, &PATH_ROOT, Part::matches)
                    && rest.iter().flatten().all(|part| *part == Part::Any)
            }
        },
    }
}

/// The common key prefix of all numeric matches; `None` if no numeric coordinate can match.
fn numeric_prefix(form: &Form) -> Option<Vec<u8>> {
    let Form::Arms(arms) = form else { return None };
    if arms.iter().any(|arm| arm.len() > 3) {
        return None;
    }
    let mut prefix = vec![CLASS_NUMERIC];
    let mut literal = true;
    for arm in arms {
        for part in arm {
            match part {
                Part::One(Component::Name(_)) => return None,
                Part::One(Component::Number(number)) if literal => {
                    coordinate::encode_number(*number, &mut prefix);
                }
                Part::One(Component::Number(_)) => {}
                Part::Any => literal = false,
            }
        }
        literal &= arm.len() == 3;
    }
    Some(prefix)
}

/// The common key prefix of all named matches. An arm may continue after the given components, so
/// only the first arm contributes to the prefix.
fn named_prefix(form: &Form) -> Vec<u8> {
    let (mut prefix, parts) = match form {
        Form::Arms(arms) => (vec![CLASS_NAMED], arms.first().map_or(&[][..], Vec::as_slice)),
        Form::Path(parts) => (coordinate::PATH_ROOT.to_vec(), parts.as_slice()),
    };
    for part in parts {
        let Part::One(component) = part else { break };
        coordinate::encode_component(component, &mut prefix);
    }
    prefix
}

/// The first arm of every path.
const PATH_ROOT: [Component; 2] = [Component::Number(1), Component::Number(1)];

impl Part {
    fn parse(text: &str) -> Option<Self> {
        if text.trim_ascii() == "*" {
            return Some(Self::Any);
        }
        Component::parse(text).map(Self::One)
    }

    fn matches(&self, component: &Component) -> bool {
        match self {
            Self::Any => true,
            Self::One(one) => one == component,
        }
    }

    fn matches_number(&self, number: u32) -> bool {
        match self {
            Self::Any => true,
            Self::One(one) => *one == Component::Number(number),
        }
    }
}

/// Whether the first components of `arm` match `parts`.
fn is_prefix<C>(parts: &[Part], arm: &[C], matches: impl Fn(&Part, &C) -> bool) -> bool {
    parts.len() <= arm.len() && parts.iter().zip(arm).all(|(part, c)| matches(part, c))
}

/// Parses a pattern like versions before `Feature::ExactPaths`. A text without dots that begins
/// with a name is a path. In any other text, `/` or `;` separate arms, and one trailing separator
/// is ignored. [`Pattern::ALL`] has no arms.
fn form(text: &str) -> Option<Form> {
    let text = text.trim_ascii();
    if text.is_empty() || text == "*" {
        return Some(Form::Arms(Vec::new()));
    }
    let text = text.strip_suffix(is_arm_separator).unwrap_or(text);
    let is_path = !text.contains('.')
        && Part::parse(text.split(is_arm_separator).next()?)
            .is_some_and(|first| matches!(first, Part::One(Component::Name(_))));
    if is_path {
        return parts(text.split(is_arm_separator)).map(Form::Path);
    }
    let arms = text.split(is_arm_separator).take(4).map(|arm| parts(arm.split('.')));
    let arms: Vec<_> = arms.collect::<Option<_>>()?;
    if matches!(arms.as_slice(), [only] if *only == [Part::Any]) {
        return Some(Form::Arms(Vec::new()));
    }
    (arms.len() <= 3).then_some(Form::Arms(arms))
}

fn parts<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Vec<Part>> {
    let parts: Vec<_> = texts.take(COMPONENTS_MAX + 1).map(Part::parse).collect::<Option<_>>()?;
    (parts.len() <= COMPONENTS_MAX).then_some(parts)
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
        f.write_str(if self.text.is_empty() { "*" } else { &self.text })
    }
}

impl FromStr for Pattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        Self::parse(text)
    }
}
