//! Named coordinates: three arms of components, at least one of which is a name.
//!
//! Some represent paths: `1.1/notes.todo.1/1.1.1` represents `notes/todo` and is printed like that.
//! The words of the path are in the second arm.

use std::fmt::{self, Write as _};

use super::component::{COMPONENTS_MAX, Component};

/// Minimum components of the second and third arm. Shorter arms are padded with `1`.
const PADDED_LEN: usize = 3;

/// The three arms have 1 to 16 components. The second and third have at least three, because a text
/// may omit trailing `1`s there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamedCoordinate {
    arms: [Vec<Component>; 3],
}

impl NamedCoordinate {
    /// Pads the second and third arm. `None` if the length of an arm is invalid or no component is
    /// a name.
    pub(super) fn new(mut arms: [Vec<Component>; 3]) -> Option<Self> {
        if arms.iter().any(|arm| arm.is_empty() || arm.len() > COMPONENTS_MAX) {
            return None;
        }
        for arm in &mut arms[1..] {
            if arm.len() < PADDED_LEN {
                arm.resize(PADDED_LEN, Component::Number(1));
            }
        }
        arms.iter().flatten().any(Component::is_name).then_some(Self { arms })
    }

    /// As [`NamedCoordinate::new`], but returns `None` for arms that need padding.
    pub(super) fn from_padded(arms: [Vec<Component>; 3]) -> Option<Self> {
        let is_padded = arms[1..].iter().all(|arm| arm.len() >= PADDED_LEN);
        is_padded.then(|| Self::new(arms)).flatten()
    }

    /// The coordinate that represents the path with these words.
    pub(super) fn from_path(words: Vec<Component>) -> Option<Self> {
        let is_path = words.len() >= 2 && words[0].is_name();
        let (root, end) = (vec![Component::Number(1); 2], vec![Component::Number(1); PADDED_LEN]);
        is_path.then(|| Self::new([root, words, end])).flatten()
    }

    /// The three arms.
    #[must_use]
    pub fn arms(&self) -> &[Vec<Component>; 3] {
        &self.arms
    }

    /// The words of the path that this coordinate represents, if it represents one. The words do
    /// not include the padding: `a/b/1` is a different path from `a/b` and is stored as a
    /// `PathCoordinate`.
    pub(crate) fn path_words(&self) -> Option<&[Component]> {
        const ONE: Component = Component::Number(1);
        let [root, words, end] = &self.arms;
        if *root != [ONE; 2] || *end != [ONE; PADDED_LEN] || !words[0].is_name() {
            return None;
        }
        Some(match words.as_slice() {
            [words @ .., Component::Number(1)] if words.len() == 2 => words,
            words => words,
        })
    }

    /// Whether the printed form is a path: `notes/todo` is one, and so is `v1.2.3/a.b.c/app.log.1`.
    pub(crate) fn is_path(&self) -> bool {
        let end = &self.arms[2];
        !self.may_be_padded() || end.len() != PADDED_LEN || end.iter().any(Component::is_name)
    }

    /// Whether the first arm has three components. Versions before `Feature::LiteralPaths` stored
    /// all texts at such a coordinate that differ from it only by padding and leading zeros.
    pub(crate) fn may_be_padded(&self) -> bool {
        self.arms[0].len() == PADDED_LEN
    }

    /// The paths that differ from this coordinate only by omitted padding, shortest first.
    pub(crate) fn unpadded(&self) -> Vec<String> {
        let spellings = |arm: &[Component]| {
            let is_padding = |rest: &[Component]| rest.iter().all(|it| *it == Component::Number(1));
            let omits_padding = |&kept: &usize| arm.len() == PADDED_LEN && is_padding(&arm[kept..]);
            let lengths = (1..PADDED_LEN).filter(omits_padding).chain([arm.len()]);
            lengths.map(|kept| joined(&arm[..kept], ".")).collect::<Vec<_>>()
        };
        let (first, ends) = (&joined(&self.arms[0], "."), &spellings(&self.arms[2]));
        let paths = |middle: String| ends.iter().map(move |end| format!("{first}/{middle}/{end}"));
        spellings(&self.arms[1]).into_iter().flat_map(paths).collect()
    }

    /// Whether versions before `Feature::LiteralPaths` read a word as the arm with this index.
    pub(crate) fn has_arm(&self, index: usize, word: &str) -> bool {
        let given: Option<Vec<_>> = word.split('.').map(Component::parse).collect();
        given.is_some_and(|mut given| {
            if index > 0 && given.len() < PADDED_LEN {
                given.resize(PADDED_LEN, Component::Number(1));
            }
            given == self.arms[index]
        })
    }

    /// The three arms as text, even if they represent a path.
    pub(crate) fn in_arms(&self) -> String {
        self.arms.each_ref().map(|arm| joined(arm, ".")).join("/")
    }
}

impl fmt::Display for NamedCoordinate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.path_words().map(|words| joined(words, "/"));
        f.write_str(&text.unwrap_or_else(|| self.in_arms()))
    }
}

fn joined(components: &[Component], separator: &str) -> String {
    let mut text = String::with_capacity(32);
    for component in components {
        if !text.is_empty() {
            text.push_str(separator);
        }
        // Writing to a string cannot fail.
        let _ = write!(text, "{component}");
    }
    text
}
