//! Which tokens a text must have to match a term.

use crate::chars::Case;
use crate::term::{Term, Word};
use crate::tokens::{CUT_WORD, TOKEN_BYTES_MAX, spaceless_pair};

/// Minimum length of a substring that is looked up in the index, in bytes. A shorter one would
/// match nearly every text.
const INFIX_BYTES_MIN: usize = 3;

/// A condition that all texts with a match fulfil.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    /// Each occurrence of these tokens is a match, and there are no other matches.
    Tokens(Tokens),
    /// The text may match if it fulfils all of these filters. An empty list accepts every text.
    All(Vec<Filter>),
    /// The text may match if it fulfils one of these.
    Any(Vec<Filter>),
}

/// A set of tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tokens {
    Equal(Vec<u8>),
    StartingWith(Vec<u8>),
    Containing(Vec<u8>),
}

impl Filter {
    /// The filters that a text must all fulfil.
    pub(super) fn parts(&self) -> &[Self] {
        if let Self::All(parts) = self { parts } else { std::slice::from_ref(self) }
    }

    /// The number of its conditions, including nested ones.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Tokens(_) => 1,
            Self::All(parts) | Self::Any(parts) => 1 + parts.iter().map(Self::size).sum::<usize>(),
        }
    }

    pub(super) fn of_term(term: &Term, case: Case) -> Self {
        match term {
            Term::Symbols(_) => Self::All(Vec::new()),
            Term::Pattern(pattern) => pattern.filter.clone(),
            // Outside of ASCII, letters and the ends of words depend on the folding.
            Term::Phrase(phrase) if case == Case::Match => {
                let words = phrase.words.iter().map(|word| word.needle.bytes());
                Self::All(words.flat_map(infixes).collect())
            }
            Term::Phrase(phrase) => {
                let is_prefix = |number| phrase.is_prefix && number == phrase.words.len();
                let words = phrase.words.iter().zip(1..);
                let mut all: Vec<_> =
                    words.map(|(word, number)| Self::of_word(word, is_prefix(number))).collect();
                if all.len() == 1 { all.remove(0) } else { Self::All(all) }
            }
        }
    }

    fn of_word(word: &Word, is_prefix: bool) -> Self {
        let bytes = word.needle.bytes();
        let equal = |token: &[u8]| Self::Tokens(Tokens::Equal(token.to_vec()));
        if word.is_spaceless {
            if spaceless_pair(bytes).is_none_or(|pair| pair == bytes) {
                return equal(bytes);
            }
            let pairs = (0..bytes.len()).filter_map(|at| spaceless_pair(&bytes[at..]));
            Self::All(pairs.map(equal).collect())
        } else if let Some(cut) = bytes.get(..TOKEN_BYTES_MAX) {
            Self::All(vec![equal(cut)])
        } else if is_prefix {
            Self::Tokens(Tokens::StartingWith(bytes.to_vec()))
        } else {
            equal(bytes)
        }
    }
}

/// Folding keeps a run of ASCII letters and digits within one word.
pub(super) fn infixes(text: &[u8]) -> impl Iterator<Item = Filter> {
    let runs = text.split(|byte| !byte.is_ascii_alphanumeric());
    runs.filter(|run| run.len() >= INFIX_BYTES_MIN).map(|run| {
        let sets = [Tokens::Containing(run.to_ascii_lowercase()), Tokens::Equal(CUT_WORD.to_vec())];
        Filter::Any(sets.map(Filter::Tokens).into())
    })
}
