//! The query language: words, "phrases", -exclusions and `prefix*`.

use memchr::memmem::Finder;

use crate::chars::{self, Case};
use crate::fold::FoldedText;
use crate::needle::Needle;
use crate::query::{QueryError, TERMS_MAX};
use crate::term::{Phrase, Term, Word};
use crate::words::is_word_byte;

/// The terms of a query that must match, and those that must not.
pub(crate) fn terms(query: &str, case: Case) -> Result<(Vec<Term>, Vec<Term>), QueryError> {
    let (mut terms, mut excluded) = (Vec::new(), Vec::new());
    let mut rest = query.trim_start();
    while !rest.is_empty() {
        let position = query[..query.len() - rest.len()].chars().count() + 1;
        if terms.len() + excluded.len() == TERMS_MAX {
            return Err(QueryError::TooManyTerms { position });
        }
        let item = Item::take(&mut rest, position)?;
        let target = if item.is_excluded { &mut excluded } else { &mut terms };
        target.extend(term(&item, case));
        rest = rest.trim_start();
    }
    Ok((terms, excluded))
}

/// Makes the last word of a query a prefix, unless that word is excluded.
pub fn with_prefix(query: &str) -> String {
    let last = query.rsplit(char::is_whitespace).next().unwrap_or_default();
    let is_incomplete = last.ends_with(chars::is_word_char) && after_minus(last).is_none();
    [query, if is_incomplete { "*" } else { "" }].concat()
}

/// For each item of a query, whether it is excluded. The query may be too long, or end within a
/// phrase.
pub(crate) fn exclusions(query: &str) -> impl Iterator<Item = bool> {
    let mut rest = query;
    std::iter::from_fn(move || {
        rest = Some(rest.trim_start()).filter(|rest| !rest.is_empty())?;
        let is_excluded = after_minus(rest).is_some();
        if Item::take(&mut rest, 0).is_err() {
            rest = "";
        }
        Some(is_excluded)
    })
}

/// Whether a query has an `-exclusion`.
pub fn has_exclusion(query: &str) -> bool {
    exclusions(query).any(|is_excluded| is_excluded)
}

/// Whether a plain text looks like a query that only excludes. `-5` is a number there.
pub(crate) fn only_excludes_words(text: &str) -> bool {
    text.contains(char::is_alphabetic) && exclusions(text).all(|is_excluded| is_excluded)
}

/// Whether a valid query has a phrase in quotation marks.
pub(crate) fn has_phrase(query: &str) -> bool {
    query.split_whitespace().any(|item| item.starts_with(is_quote))
}

/// Whether a query has a `prefix*`. The `*emphasis*` of Markdown is none.
pub(crate) fn has_prefix(query: &str) -> bool {
    let mut stems = query.split_whitespace().filter_map(|item| item.strip_suffix('*'));
    stems.any(|stem| stem.ends_with(chars::is_word_char) && !stem.contains('*'))
}

struct Item<'a> {
    text: &'a str,
    is_excluded: bool,
    is_prefix: bool,
}

impl<'a> Item<'a> {
    /// Takes the first item off a text that does not begin with a space.
    fn take(rest: &mut &'a str, position: usize) -> Result<Self, QueryError> {
        let excluded = after_minus(rest);
        let (start, is_excluded) = (excluded.unwrap_or(rest), excluded.is_some());
        let (text, is_prefix) = if let Some(phrase) = start.strip_prefix(is_quote) {
            let Some((text, after)) = phrase.split_once(is_quote) else {
                let position = position + usize::from(is_excluded);
                return Err(QueryError::UnclosedQuote { position });
            };
            *rest = after.strip_prefix('*').unwrap_or(after);
            (text, after.starts_with('*'))
        } else {
            let end = start.find(char::is_whitespace).unwrap_or(start.len());
            *rest = &start[end..];
            (&start[..end], start[..end].ends_with('*'))
        };
        Ok(Self { text, is_excluded, is_prefix })
    }
}

/// The text after its first character, if it begins with an exclusion. `--force` and `->` are none.
fn after_minus(text: &str) -> Option<&str> {
    let rest = text.strip_prefix('-').filter(|rest| !rest.starts_with('-'))?;
    let mut item = rest.chars().take_while(|c| !c.is_whitespace());
    (rest.starts_with(is_quote) || item.any(|c| !c.is_ascii_punctuation())).then_some(rest)
}

/// Keyboards of phones write typographic quotation marks.
fn is_quote(c: char) -> bool {
    matches!(c, '"' | '“' | '”' | '„')
}

/// The term of an item; `None` for empty quotation marks.
fn term(item: &Item<'_>, case: Case) -> Option<Term> {
    let text = item.text;
    let folded = FoldedText::of(text, case);
    let mut bytes = folded.bytes().to_vec();
    if case == Case::Ignore {
        bytes.make_ascii_lowercase();
    }
    let (mut words, mut start) = (Vec::new(), 0);
    for letters in bytes.split(|&byte| !is_word_byte(byte)) {
        if !letters.is_empty() {
            words.push(word(letters, folded.accents.of(start..start + letters.len()), case));
        }
        start += letters.len() + 1;
    }
    if words.is_empty() {
        // The variant of an emoji does not matter.
        let symbols = text.trim().trim_matches(chars::is_invisible);
        return (!symbols.is_empty())
            .then(|| Term::Symbols(Box::new(Finder::new(symbols).into_owned())));
    }
    // A particle may follow a Korean word.
    let last = words.last().and_then(|word| str::from_utf8(word.needle.bytes()).ok());
    let is_prefix = item.is_prefix || last.is_some_and(|word| word.starts_with(chars::is_hangul));
    Some(Term::Phrase(Phrase { words, is_prefix }))
}

fn word(bytes: &[u8], accents: Vec<u8>, case: Case) -> Word {
    let first = str::from_utf8(bytes).ok().and_then(|word| word.chars().next());
    let is_spaceless = first.is_some_and(chars::is_spaceless);
    Word { needle: Needle::new(bytes, case), accents, is_spaceless }
}
