//! A pattern as the words of a path, with wildcards.

use crate::coordinate;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Word {
    Literal(Box<str>),
    /// `*`, which matches any word.
    Any,
    /// A word in which each `*` matches any characters.
    Glob(Box<str>),
    /// `**`, which matches any number of words.
    Folders,
}

impl Word {
    pub(super) fn literal(&self) -> Option<&str> {
        if let Self::Literal(word) = self { Some(word) } else { None }
    }

    /// Whether versions before `Feature::Wildcards` take this wildcard literally.
    pub(super) fn is_wildcard(&self) -> bool {
        matches!(self, Self::Glob(_) | Self::Folders)
    }

    fn matches(&self, actual: &str) -> bool {
        match self {
            Self::Literal(word) => **word == *actual,
            Self::Any | Self::Folders => true,
            Self::Glob(glob) => last_star(glob, actual).is_some(),
        }
    }
}

/// Parses the words of a path. `is_arms` says whether the text is also valid as arms. If not, a
/// text of numbers only is rejected, unless it clearly names a folder or the beginning of a word.
pub(super) fn parse(text: &str, is_arms: bool) -> Option<Vec<Word>> {
    let text = coordinate::normalized_path(text);
    let is_numeric = coordinate::looks_numeric(&text);
    let is_folder = text.ends_with('/') || text.ends_with("/*");
    let is_beginning = text.ends_with('*') && !text.contains('.');
    if is_numeric && !is_folder && !is_arms && !is_beginning {
        return None;
    }
    let path = if text.ends_with('/') { format!("{text}*") } else { text.into_owned() };
    coordinate::check_path(&path).ok()?;
    // In `*.2`, the star stands for a component of an arm, not for characters of a word.
    let has_globs = !(is_numeric && is_arms);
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
    Some(words)
}

/// Whether a path begins with these words.
pub(super) fn begin(words: &[Word], path: &str) -> bool {
    let mut rest = path.split('/');
    // Taking the earliest match of each run of words leaves the most words for the later runs.
    for (index, run) in words.split(|word| *word == Word::Folders).enumerate() {
        loop {
            let mut actual = rest.clone();
            if run.iter().all(|word| actual.next().is_some_and(|actual| word.matches(actual))) {
                rest = actual;
                break;
            }
            if index == 0 || rest.next().is_none() {
                return false;
            }
        }
    }
    true
}

/// Whether a path may begin with both lists of words.
pub(super) fn may_overlap(one: &[Word], other: &[Word]) -> bool {
    let pairs = one.iter().zip(other);
    let mut aligned =
        pairs.take_while(|pair| !matches!(pair, (Word::Folders, _) | (_, Word::Folders)));
    aligned.all(|pair| match pair {
        (Word::Literal(word), other) | (other, Word::Literal(word)) => other.matches(word),
        _ => true,
    })
}

/// The characters that the last `*` of a glob matches; `None` if the word does not match.
fn last_star<'a>(glob: &str, word: &'a str) -> Option<&'a str> {
    let mut pieces = glob.split('*');
    let inner = word.strip_prefix(pieces.next()?)?.strip_suffix(pieces.next_back()?)?;
    pieces.try_fold(inner, |rest, piece| Some(rest.split_once(piece)?.1))
}
