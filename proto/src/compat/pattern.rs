//! A pattern that is read both as arms and as words, for every scroll. Deletions, restores and
//! scopes use [`OldPattern::matches_strictly`], and everything else [`OldPattern::matches`].

use super::path_of;
use crate::coordinate::{self, Component, Coordinate, is_arm_separator, unescape};
use crate::pattern::arms::{self, Arms, Part, is_prefix};
use crate::pattern::words::{self, Words};

/// The first arm of every path.
const PATH_ROOT: [Component; 2] = [Component::Number(1), Component::Number(1)];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OldPattern {
    pub(crate) text: String,
    /// The pattern as versions before `Feature::ExactPaths` read it, if those versions accept it.
    form: Option<Form>,
    /// The words with which matching paths begin, if the text can be read as a path.
    pub(crate) words: Option<Words>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Form {
    Arms(Arms),
    /// The words of a path. They are the beginning of the second arm, after the first arm `1.1`.
    Path(Vec<Part>),
}

impl OldPattern {
    /// Whether a text matches all scrolls. Such a text must not be [parsed](Self::parse).
    pub(crate) fn is_all(text: &str) -> bool {
        let text = unescape(text);
        let text = text.trim_ascii();
        text.is_empty() || text.strip_suffix(is_arm_separator).unwrap_or(text).trim_ascii() == "*"
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let form = form(&unescape(text));
        let path = coordinate::normalized_path(text);
        let is_numeric = coordinate::looks_numeric(&path);
        let is_path = !is_numeric || form.is_some() || words::is_folder_or_beginning(&path);
        let words = words::parse(&path, !(is_numeric && form.is_some())).filter(|_| is_path);
        (form.is_some() || words.is_some()).then(|| Self { text: text.to_owned(), form, words })
    }

    pub(crate) fn matches(&self, coordinate: &Coordinate) -> bool {
        let path = path_of(coordinate);
        let by_arms = self.arms().is_some_and(|arms| match coordinate {
            _ if path.is_some() && !self.can_match_arms_of_paths(arms) => false,
            // The first arm of a path is 1.1. It has no other arms, so only `*` matches there.
            Coordinate::Path(_) => {
                is_prefix(&arms.0[0], &PATH_ROOT, Part::matches)
                    && arms.0[1..].iter().flatten().all(|part| *part == Part::Any)
            }
            _ => arms.begin(coordinate),
        });
        by_arms || path.is_some_and(|path| self.has_path(&path))
    }

    /// As [`Self::matches`], but compares a path only with the words of the pattern, and a
    /// coordinate only with its arms.
    pub(crate) fn matches_strictly(&self, coordinate: &Coordinate) -> bool {
        if let Some(path) = path_of(coordinate) {
            return self.has_path(&path);
        }
        let Some(arms) = self.arms() else { return false };
        let has_name =
            arms.0.iter().flatten().any(|part| matches!(part, Part::One(Component::Name(_))));
        let is_folder = self.text.ends_with('/');
        arms.begin(coordinate) && (!(has_name || is_folder) || arms.are_whole(coordinate))
    }

    /// Whether the pattern matches a scroll that was stored before `Feature::ExactPaths`. At that
    /// time, `log/07` and `log/7` were one path, so patterns for either must match.
    pub(crate) fn matches_legacy(&self, coordinate: &Coordinate) -> bool {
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

    /// Whether some coordinate may match both patterns.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        let has_paths_by_arms = |pattern: &Self| {
            pattern.arms().is_some_and(|arms| {
                pattern.can_match_arms_of_paths(arms)
                    && arms.0[0].len() <= 2
                    && arms::may_be_equal(&arms.0[0], &PATH_ROOT.map(Part::One))
            })
        };
        let words = self.words.as_ref().zip(other.words.as_ref());
        self.arms().zip(other.arms()).is_some_and(|(one, other)| one.may_overlap(other))
            || words.is_some_and(|(one, other)| words::may_overlap(one, other))
            || (has_paths_by_arms(self) && other.words.is_some())
            || (has_paths_by_arms(other) && self.words.is_some())
    }

    /// The key prefixes of all matches.
    pub(crate) fn key_prefixes(&self) -> Vec<Vec<u8>> {
        let mut prefixes = self.words.as_deref().map_or_default(words::key_prefixes);
        match &self.form {
            Some(Form::Arms(arms)) => prefixes.extend(arms.key_prefixes()),
            Some(Form::Path(parts)) => {
                prefixes.push(arms::key_prefix(&coordinate::PATH_ROOT, parts));
            }
            None => {}
        }
        prefixes
    }

    fn arms(&self) -> Option<&Arms> {
        if let Some(Form::Arms(arms)) = &self.form { Some(arms) } else { None }
    }

    fn has_path(&self, path: &str) -> bool {
        self.words.as_ref().is_some_and(|words| words.begin(path))
    }

    /// Whether the pattern's arms can match coordinates that represent paths, whose first arm is
    /// `1.1`. This is the case for `1`, `1.1` and `1.1/notes`, but not for `1/notes`, which is a
    /// path itself.
    fn can_match_arms_of_paths(&self, arms: &Arms) -> bool {
        match arms.0.as_slice() {
            [root, _, ..] => *root == PATH_ROOT.map(Part::One),
            _ => !self.text.ends_with('/'),
        }
    }
}

/// Parses a pattern like versions before `Feature::ExactPaths`. A text without dots that begins
/// with a name is a path. In any other text, `/` or `;` separate arms, and one trailing separator
/// is ignored.
fn form(text: &str) -> Option<Form> {
    let text = text.trim_ascii();
    let text = text.strip_suffix(is_arm_separator).unwrap_or(text);
    let is_path = !text.contains('.')
        && Part::parse(text.split(is_arm_separator).next()?)
            .is_some_and(|first| matches!(first, Part::One(Component::Name(_))));
    if is_path {
        return arms::parts(text.split(is_arm_separator)).map(Form::Path);
    }
    Arms::parse(text).map(Form::Arms)
}
