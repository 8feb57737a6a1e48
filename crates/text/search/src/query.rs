//! Parsed queries: words, phrases, exclusions and regular expressions.

use regex_automata::meta;
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};

use crate::chars::Case;
use crate::index::filter_of_regex;
use crate::term::{Pattern, Term};
use crate::{parse, wide_classes};

/// Maximum length of a query in bytes.
pub const QUERY_BYTES_MAX: usize = 1_024;
/// Maximum length of a question in plain text, in bytes.
pub const QUESTION_BYTES_MAX: usize = 64 << 10;
/// Maximum number of words, phrases and exclusions in a query.
pub const TERMS_MAX: usize = 32;

/// Maximum states in which a regular expression can be at a time. It bounds the time for a window,
/// since each byte may be compared with every state.
const REGEX_STATES_MAX: usize = 1_024;
/// Maximum memory of a compiled regular expression in bytes.
const REGEX_BYTES_MAX: usize = 1 << 20;
/// Maximum memory of the states that a search of a regular expression caches, in bytes.
const REGEX_CACHE_BYTES: usize = 4 << 20;
/// Maximum nesting of groups in a regular expression.
const REGEX_DEPTH_MAX: u32 = 50;
/// Maximum [`wide_classes`] of a regular expression. Each takes milliseconds.
const WIDE_CLASSES_MAX: usize = 64;

/// Why a query cannot be searched for. Positions count characters from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// There is nothing to search for.
    #[error("the query is empty: enter a word")]
    Empty,
    /// The query is longer than [`QUERY_BYTES_MAX`].
    #[error("the query has {bytes} bytes, more than {QUERY_BYTES_MAX}: shorten it")]
    TooLong {
        /// Length of the query.
        bytes: usize,
    },
    /// The plain text is longer than [`QUESTION_BYTES_MAX`].
    #[error("the query has {bytes} bytes, more than {QUESTION_BYTES_MAX}: shorten it")]
    QuestionTooLong { bytes: usize },
    /// The query has more than [`TERMS_MAX`] words, phrases and exclusions.
    #[error(
        "the query has more than {TERMS_MAX} words: leave out those from character {position} on"
    )]
    TooManyTerms {
        /// Where the first term beyond the limit begins.
        position: usize,
    },
    /// A phrase has no closing quotation mark.
    #[error(
        "the quotation mark at character {position} is not closed: add one at the end of the phrase"
    )]
    UnclosedQuote {
        /// Where the phrase begins.
        position: usize,
    },
    /// Every word is excluded.
    #[error("the query only excludes words: add a word to search for")]
    OnlyExclusions,
    /// The regular expression has a syntax error.
    #[error("the regular expression is invalid at character {position}: {reason}")]
    InvalidRegex { position: usize, reason: String },
    /// The regular expression needs too much memory or time.
    #[error("the regular expression is too large: use smaller repetitions or fewer classes")]
    RegexTooLarge,
}

/// A query, checked and ready to be searched for by any number of threads.
#[derive(Debug)]
pub struct Query {
    /// All must match.
    pub(crate) terms: Vec<Term>,
    /// None may match.
    pub(crate) excluded: Vec<Term>,
    pub(crate) case: Case,
    /// Identifies the query in cursors.
    pub(crate) hash: u64,
}

impl Query {
    /// Parses a query in words. A text matches if it fulfils all items:
    ///
    /// | | |
    /// |---|---|
    /// | `leader` | the whole word |
    /// | `lead*` | words that begin so |
    /// | `"new leader"` | these words, one after the other |
    /// | `-election` | not this word; also `-elect*` and `-"new leader"` |
    ///
    /// Punctuation only separates words, so `log-level` is the same as `"log level"`. An item
    /// without letters and digits, such as `=>` or an emoji, is searched for as it is. In scripts
    /// without spaces, such as Chinese and Thai, a word matches anywhere. A Korean word may be
    /// followed by a particle.
    ///
    /// # Errors
    /// If the query is malformed, too long, or asks for nothing.
    pub fn words(query: &str, case: Case) -> Result<Self, QueryError> {
        check_length(query)?;
        let (terms, excluded) = parse::terms(query, case)?;
        if terms.is_empty() {
            let is_empty = excluded.is_empty();
            return Err(if is_empty { QueryError::Empty } else { QueryError::OnlyExclusions });
        }
        Ok(Self { terms, excluded, case, hash: hash("words", query, case) })
    }

    /// Parses a regular expression in the syntax of Rust's `regex` crate. Its run time is linear in
    /// the length of a text. `^` and `$` match at line ends, and `.` matches within a line. Accents
    /// are never ignored.
    ///
    /// # Errors
    /// If the expression is malformed or too large.
    pub fn regex(expression: &str, case: Case) -> Result<Self, QueryError> {
        check_length(expression)?;
        if expression.is_empty() {
            return Err(QueryError::Empty);
        }
        if wide_classes::count(expression) > WIDE_CLASSES_MAX {
            return Err(QueryError::RegexTooLarge);
        }
        let parsed = ParserBuilder::new()
            .case_insensitive(case == Case::Ignore)
            .multi_line(true)
            .crlf(true)
            .nest_limit(REGEX_DEPTH_MAX)
            .build()
            .parse(expression)
            .map_err(|error| invalid_regex(expression, &error))?;
        let states = states(&parsed);
        if states > REGEX_STATES_MAX {
            return Err(QueryError::RegexTooLarge);
        }
        let config = meta::Config::new()
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(REGEX_BYTES_MAX))
            .hybrid_cache_capacity(REGEX_CACHE_BYTES);
        let regex = meta::Builder::new()
            .configure(config)
            .build_from_hir(&parsed)
            .map_err(|_| QueryError::RegexTooLarge)?;
        // With so few states, only a repetition without a limit can exceed the reach of a window.
        let is_unbounded = parsed.properties().maximum_len().is_none();
        let unbounded =
            is_unbounded.then(|| thompson::Compiler::new().build_from_hir(&parsed).ok());
        let unbounded = unbounded.map(|nfa| nfa.ok_or(QueryError::RegexTooLarge)).transpose()?;
        let matches_nothing = parsed.properties().minimum_len().is_none_or(|length| length == 0);
        let filter = filter_of_regex(&parsed);
        Ok(Self {
            terms: vec![Term::Pattern(Pattern {
                regex,
                unbounded,
                matches_nothing,
                states,
                filter,
            })],
            excluded: Vec::new(),
            case,
            hash: hash("regex", expression, case),
        })
    }

    /// How texts are folded; `None` if no term compares words.
    pub(crate) fn folding(&self) -> Option<Case> {
        let mut terms = self.terms.iter().chain(&self.excluded);
        terms.any(|term| matches!(term, Term::Phrase(_))).then_some(self.case)
    }

    pub(crate) fn is_regex(&self) -> bool {
        matches!(self.terms.as_slice(), [Term::Pattern(_)])
    }
}

/// The number of characters, assertions and branches of an expression, with repetitions written
/// out.
fn states(expression: &Hir) -> usize {
    match expression.kind() {
        HirKind::Empty | HirKind::Class(_) => 1,
        // A word boundary decodes and looks up two characters.
        HirKind::Look(_) => 4,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(capture) => states(&capture.sub),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1) as usize;
            let branches = repetition.max.map_or(1, |max| max - repetition.min) as usize;
            states(&repetition.sub).saturating_mul(copies).saturating_add(branches)
        }
        HirKind::Concat(parts) => parts.iter().map(states).fold(0, usize::saturating_add),
        HirKind::Alternation(parts) => parts.iter().map(states).fold(1, usize::saturating_add),
    }
}

fn check_length(query: &str) -> Result<(), QueryError> {
    let bytes = query.len();
    if bytes > QUERY_BYTES_MAX { Err(QueryError::TooLong { bytes }) } else { Ok(()) }
}

fn hash(kind: &str, query: &str, case: Case) -> u64 {
    xxhash_rust::xxh3::xxh3_64(format!("{kind} {case:?} {query}").as_bytes())
}

fn invalid_regex(expression: &str, error: &regex_syntax::Error) -> QueryError {
    let (offset, reason) = match error {
        regex_syntax::Error::Parse(error) => (error.span().start.offset, error.kind().to_string()),
        regex_syntax::Error::Translate(error) => {
            (error.span().start.offset, error.kind().to_string())
        }
        _ => (0, error.to_string()),
    };
    let before = expression.get(..offset).unwrap_or_default();
    QueryError::InvalidRegex { position: before.chars().count() + 1, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(query: &str) -> QueryError {
        Query::words(query, Case::Ignore).unwrap_err()
    }

    fn regex_error(expression: &str) -> QueryError {
        Query::regex(expression, Case::Ignore).unwrap_err()
    }

    #[test]
    fn errors_name_the_position() {
        assert_eq!(error(" \n"), QueryError::Empty);
        assert_eq!(error("\"\""), QueryError::Empty);
        assert_eq!(error("-a -\"b c\""), QueryError::OnlyExclusions);
        assert_eq!(error("é \"b c"), QueryError::UnclosedQuote { position: 3 });
        assert_eq!(error("é -\"b c"), QueryError::UnclosedQuote { position: 4 });
        assert_eq!(error(&"é ".repeat(33)), QueryError::TooManyTerms { position: 65 });
        assert_eq!(error(&"a".repeat(1025)), QueryError::TooLong { bytes: 1025 });
        let unclosed = regex_error("é(a");
        assert!(matches!(unclosed, QueryError::InvalidRegex { position: 2, .. }), "{unclosed}");
        let unknown = regex_error(r"é\p{Klingon}");
        assert!(matches!(unknown, QueryError::InvalidRegex { position: 2, .. }), "{unknown}");
        assert_eq!(regex_error(r"(\w{100}){100}"), QueryError::RegexTooLarge);
        assert_eq!(regex_error("a[ab]{5000}c"), QueryError::RegexTooLarge);
        assert_eq!(regex_error(&r"[\W_]".repeat(65)), QueryError::RegexTooLarge);
        assert_eq!(regex_error(&r"[[[\S]a]a]".repeat(22)), QueryError::RegexTooLarge);
        assert_eq!(regex_error(""), QueryError::Empty);
    }

    #[test]
    fn items_are_told_apart() {
        let count = |query: &str| {
            let query = Query::words(query, Case::Ignore).unwrap();
            (query.terms.len(), query.excluded.len())
        };
        assert_eq!(count("a -b \"c d\"* -\"e f\" g*"), (3, 2));
        assert_eq!(count("a\"b -"), (2, 0));
        assert_eq!(count("push --force"), (2, 0));
        assert_eq!(count("“a b” 5\" -🎉"), (2, 1));
    }
}
