//! A pattern as the words of a path, with wildcards.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::slice;

use super::automaton::Automaton;
use crate::coordinate::{self, CLASS_NAMED, Component, NamedCoordinate};

/// Work to decode and print one byte of a path, in the unit of `Pattern::work`.
const BYTE_WORK: u64 = 4;
/// Work of one step of an automaton.
const STEP_WORK: u64 = 2;
/// Memory of a word besides its text, in bytes.
const WORD_BYTES: usize = 40;

/// The words of a pattern, and the automaton that matches them.
#[derive(Clone, Debug)]
pub(crate) struct Words {
    list: Vec<Word>,
    automaton: Automaton,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Word {
    Literal(Box<str>),
    /// `*`, which matches any word.
    Any,
    /// A word in which each `*` matches any characters.
    Glob(Box<str>),
    /// `**`, which matches any number of words.
    Folders,
}

impl Word {
    pub(crate) fn literal(&self) -> Option<&str> {
        if let Self::Literal(word) = self { Some(word) } else { None }
    }

    fn matches(&self, actual: &str) -> bool {
        match self {
            Self::Literal(word) => **word == *actual,
            Self::Any | Self::Folders => true,
            Self::Glob(_) => Automaton::new(slice::from_ref(self)).begins(actual),
        }
    }
}

impl Words {
    fn new(list: Vec<Word>) -> Self {
        Self { automaton: Automaton::new(&list), list }
    }

    /// Whether a path begins with these words.
    pub(crate) fn begin(&self, path: &str) -> bool {
        self.automaton.begins(path)
    }

    /// Whether all paths that begin with `other` begin with these words. It tests sample paths in
    /// which a NUL replaces each wildcard, because only a wildcard matches a NUL.
    pub(crate) fn enclose(&self, other: &[Word]) -> bool {
        let begin_sample = |folders: usize| {
            let words = other.iter().flat_map(|word| match word {
                Word::Literal(word) => vec![String::from(&**word)],
                Word::Glob(word) => vec![word.replace('*', "\0")],
                Word::Any => vec!["\0".to_owned()],
                Word::Folders => vec!["\0".to_owned(); folders],
            });
            self.begin(&words.collect::<Vec<_>>().join("/"))
        };
        begin_sample(0)
            && (!other.contains(&Word::Folders) || (begin_sample(1) && begin_sample(self.len())))
    }

    /// The work to match one byte of a path.
    pub(crate) fn work_per_byte(&self) -> u64 {
        BYTE_WORK + STEP_WORK * self.automaton.steps_per_byte() as u64
    }

    /// The memory besides the texts of the words, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.list.len() * WORD_BYTES + self.automaton.memory_bytes()
    }
}

impl Deref for Words {
    type Target = [Word];

    fn deref(&self) -> &[Word] {
        &self.list
    }
}

impl PartialEq for Words {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl Eq for Words {}

impl Hash for Words {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.list.hash(state);
    }
}

/// Parses the words of a normalized path. Without `has_globs`, `*` within a word is a character.
pub(crate) fn parse(text: &str, has_globs: bool) -> Option<Words> {
    let path = if text.ends_with('/') { format!("{text}*") } else { text.to_owned() };
    coordinate::check_path(&path).ok()?;
    let word = |word: &str| match word {
        "*" => Word::Any,
        "**" => Word::Folders,
        _ if has_globs && word.contains('*') => Word::Glob(word.into()),
        _ => Word::Literal(word.into()),
    };
    let mut words: Vec<_> = path.split('/').map(word).collect();
    // `notes/**` matches only what is below `notes`.
    if words.last() == Some(&Word::Folders) {
        words.push(Word::Any);
    }
    Some(Words::new(words))
}

/// Parses the words of a normalized path that has no wildcards.
pub(crate) fn parse_literal(text: &str) -> Option<Words> {
    let folder = text.strip_suffix('/');
    let path = folder.unwrap_or(text);
    coordinate::check_path(path).ok()?;
    let words = path.split('/').map(|word| Word::Literal(word.into()));
    Some(Words::new(words.chain(folder.map(|_| Word::Any)).collect()))
}

/// Whether a text of numbers clearly names a folder or the beginning of a word.
pub(crate) fn is_folder_or_beginning(text: &str) -> bool {
    text.ends_with('/') || text.ends_with("/*") || (text.ends_with('*') && !text.contains('.'))
}

/// The prefixes of the keys of all paths that begin with these words.
pub(crate) fn key_prefixes(words: &[Word]) -> Vec<Vec<u8>> {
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

/// Whether one of the paths that earlier versions stored at a coordinate begins with these words.
pub(crate) fn begin_shared(words: &Words, named: &NamedCoordinate) -> bool {
    if let Some(stored) = named.path_words() {
        let is_same = |(word, stored): (&Word, &Component)| match word {
            Word::Literal(word) => Component::parse(word).as_ref() == Some(stored),
            other => *other == Word::Any,
        };
        return words.len() <= stored.len() && words.iter().zip(stored).all(is_same);
    }
    if !named.may_be_padded() || !named.is_path() {
        return false;
    }
    let is_arm = |(index, word): (usize, &Word)| match word {
        Word::Literal(word) => named.has_arm(index, word),
        other => *other == Word::Any,
    };
    named.unpadded().iter().any(|path| words.begin(path))
        || (words.len() <= 3 && words.iter().enumerate().all(is_arm))
}

/// Whether a path may begin with both lists of words.
pub(crate) fn may_overlap(one: &[Word], other: &[Word]) -> bool {
    let pairs = one.iter().zip(other);
    let mut aligned =
        pairs.take_while(|pair| !matches!(pair, (Word::Folders, _) | (_, Word::Folders)));
    aligned.all(|pair| match pair {
        (Word::Literal(word), other) | (other, Word::Literal(word)) => other.matches(word),
        _ => true,
    })
}
