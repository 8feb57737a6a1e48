//! The terms of a question, and the tokens that match them.
//!
//! Each distinct word has two terms: the word with its forms, and the words that differ from it by
//! one typing error, with their forms. The second term is used only if the first occurs in no text.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::typos::{corrections_towards, is_one_error};
use crate::chars::{Case, is_hangul};
use crate::fold::FoldedText;
use crate::index::PAST_MARKS;
use crate::language::Language;
use crate::tokens::{self, Kind, Outline, Token};
use crate::window::Window;

/// Maximum terms that rank texts. A longer question keeps its rarest words.
pub(crate) const TERMS_MAX: usize = 64;
/// Amount that an exact occurrence of a word adds to a frequency.
pub(crate) const EXACT_FORM: u32 = 5;
/// Amount that an occurrence of an inflected form, or with other accents, adds to a frequency.
const OTHER_FORM: u32 = 4;
/// Minimum length of a word whose typing errors are corrected, in characters. Shorter words have
/// too many similar words.
const TYPO_CHARS_MIN: usize = 4;
/// As [`TYPO_CHARS_MIN`], for the other forms of the corrected word.
const TYPO_FORM_CHARS_MIN: usize = 5;

/// The id of a term: twice the number of its word, plus one for the term of the word's corrections.
pub(crate) type TermId = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Word,
    Number,
    StopWord,
    /// A compound, or a single letter of a longer word. Other terms cover the same text.
    Detail,
}

#[derive(Debug, Default)]
pub(crate) struct Question {
    language: Language,
    stop_words: HashSet<&'static str>,
    /// The role of each word.
    roles: Vec<Role>,
    /// The numbers of words, by their tokens in the question.
    exact: HashMap<Vec<u8>, u32>,
    /// The tokens of the question, each followed by its accents.
    typed: HashSet<Vec<u8>>,
    has_accents: bool,
    stems: HashMap<String, u32>,
    /// Words that match as prefixes.
    beginnings: HashMap<String, u32>,
    correctable: Vec<(String, u32)>,
    /// Pairs of words that are adjacent in the question.
    neighbours: HashSet<(u32, u32)>,
    /// The tokens that can match without a correction: sorted, and without overlap.
    ranges: Vec<Range<Vec<u8>>>,
    /// A pair of the [`Outline`] of every token that can match is in its set.
    heads: BytePairs,
    seconds: BytePairs,
    tails: BytePairs,
    /// Identifies the question in cursors.
    pub(crate) hash: u64,
}

#[derive(Debug)]
struct BytePairs(Vec<[u64; 4]>);

impl Question {
    /// With `is_prefix`, a word at the very end of the text may be incomplete.
    pub(crate) fn new(text: &str, language: Language, is_prefix: bool) -> Self {
        let identity = format!("any {} {is_prefix} {text}", language.name());
        let mut question = Self {
            language,
            stop_words: language.stop_words().collect(),
            hash: xxhash_rust::xxh3::xxh3_64(identity.as_bytes()),
            ..Self::default()
        };
        let folded = FoldedText::of(text, Case::Ignore);
        let (bytes, mut previous) = (folded.bytes(), None);
        tokens::for_each(
            &Window::of_folded(&folded),
            |Token { bytes: token, accents, kind, range, .. }| {
                question.typed.insert([token, accents].concat());
                question.has_accents |= !accents.is_empty();
                let is_incomplete = is_prefix && range.end == bytes.len();
                let is_letter_at = |at| bytes.get(at).is_some_and(|byte: &u8| !byte.is_ascii());
                let is_alone =
                    || !is_letter_at(range.start.wrapping_sub(1)) && !is_letter_at(range.end);
                let word = match kind {
                    Kind::Word => question.add_word(token, is_incomplete),
                    Kind::Pair => question.add_token(token, Role::Word),
                    Kind::Letter if is_alone() => question.add_token(token, Role::Word),
                    // A Chinese character is often a word by itself.
                    Kind::Letter if token < "\u{3400}".as_bytes() => return,
                    Kind::Letter | Kind::Compound => {
                        question.add_token(token, Role::Detail);
                        return;
                    }
                    Kind::Cut => return,
                };
                question.neighbours.extend(previous.replace(word).map(|previous| (previous, word)));
            },
        );
        question.finish();
        question
    }

    /// Whether the question has no word.
    pub(crate) fn is_empty(&self) -> bool {
        self.roles.is_empty()
    }

    /// Whether the question has more words than can be used for ranking.
    pub(crate) fn is_long(&self) -> bool {
        self.roles.len() > TERMS_MAX
    }

    pub(crate) fn terms(&self) -> usize {
        2 * self.roles.len()
    }

    pub(crate) fn role(&self, term: TermId) -> Role {
        self.roles[term as usize / 2]
    }

    pub(crate) fn are_neighbours(&self, first: TermId, second: TermId) -> bool {
        self.neighbours.contains(&(first / 2, second / 2))
    }

    /// The terms of the words that have corrections.
    pub(crate) fn correctable(&self) -> impl Iterator<Item = TermId> {
        self.correctable.iter().map(|(_, word)| 2 * word)
    }

    pub(crate) fn ranges(&self) -> &[Range<Vec<u8>>] {
        &self.ranges
    }

    /// A quick test that excludes most of the tokens that match no term.
    #[inline]
    pub(crate) fn may_match(&self, token: Outline) -> bool {
        self.heads.contains(&token.first)
            || self.seconds.contains(&token.second)
            || self.tails.contains(&token.last)
    }

    /// Whether a matching token can have the same first two bytes as `head`.
    #[inline]
    pub(crate) fn may_begin_with(&self, head: &[u8]) -> bool {
        self.heads.contains(head)
    }

    /// Whether a token is in one of the [`Question::ranges`].
    pub(crate) fn may_be_form(&self, token: &[u8]) -> bool {
        self.may_begin_with(token) && {
            let next = self.ranges.partition_point(|range| *range.end <= *token);
            self.ranges.get(next).is_some_and(|range| *range.start <= *token)
        }
    }

    /// The words of which a token is a form, each with the amount that the token adds to its
    /// frequency.
    pub(crate) fn forms(&self, token: &[u8]) -> Vec<(TermId, u32)> {
        if !self.may_be_form(token) {
            return Vec::new();
        }
        let exact = self.exact.get(token).map(|word| (2 * word, EXACT_FORM));
        let mut forms: Vec<_> = exact.into_iter().collect();
        let Some(token) = plain_text(token) else { return forms };
        let stem = (!self.stop_words.contains(token)).then(|| self.language.stem(token));
        let ends = token.char_indices().map(|(at, c)| at + c.len_utf8());
        let begun = ends.filter_map(|end| self.beginnings.get(&token[..end]));
        for word in stem.and_then(|stem| self.stems.get(&*stem)).into_iter().chain(begun) {
            if forms.iter().all(|(term, _)| *term != 2 * word) {
                forms.push((2 * word, OTHER_FORM));
            }
        }
        forms
    }

    /// Lowers the amount of an exact form if the token's accents are not those that were typed.
    #[inline]
    pub(crate) fn with_accents(
        &self,
        (term, amount): (TermId, u32),
        token: &[u8],
        accents: &[u8],
    ) -> (TermId, u32) {
        let may_differ =
            amount == EXACT_FORM && term % 2 == 0 && (self.has_accents || !accents.is_empty());
        let differs = may_differ && !self.typed.contains(&[token, accents].concat());
        (term, if differs { OTHER_FORM } else { amount })
    }

    /// As [`Question::forms`], for the words of which a token is a correction, or a form of one.
    pub(crate) fn corrections(&self, token: &[u8]) -> Vec<(TermId, u32)> {
        let Some(text) = self.may_match(Outline::of(token)).then(|| plain_text(token)).flatten()
        else {
            return Vec::new();
        };
        let stem = LazyCell::new(|| self.language.stem(text));
        let amount = |word: &str| {
            if is_one_error(word, text) {
                return Some(EXACT_FORM);
            }
            let is_form = |corrected: &String| self.language.stem(corrected) == *stem;
            let has_forms =
                self.language.has_stems() && word.chars().count() >= TYPO_FORM_CHARS_MIN;
            (has_forms && corrections_towards(word, text).iter().any(is_form)).then_some(OTHER_FORM)
        };
        let found = self
            .correctable
            .iter()
            .filter_map(|(word, number)| Some((2 * number + 1, amount(word)?)));
        found.filter(|_| !self.stop_words.contains(text)).collect()
    }

    /// Adds a token that matches only itself. Returns the number of its word.
    fn add_token(&mut self, token: &[u8], role: Role) -> u32 {
        let next = self.roles.len() as u32;
        let word = *self.exact.entry(token.to_vec()).or_insert(next);
        if word == next {
            self.roles.push(role);
            // The range includes the entries that an index has for names and accents.
            self.add_range(token, PAST_MARKS);
        }
        word
    }

    /// Adds a word with its forms. Returns its number.
    fn add_word(&mut self, token: &[u8], is_incomplete: bool) -> u32 {
        let Some(text) = plain_text(token) else { return self.add_token(token, Role::Word) };
        let word = match self.exact.get(token) {
            Some(&word) => word,
            None if self.stop_words.contains(text) => self.add_token(token, Role::StopWord),
            None if text.chars().all(char::is_numeric) => self.add_token(token, Role::Number),
            None => self.add_forms(text),
        };
        if is_incomplete {
            self.add_beginning(text, word);
        }
        word
    }

    fn add_forms(&mut self, text: &str) -> u32 {
        let stem = self.language.stem(text);
        if let Some(&word) = self.stems.get(&*stem) {
            self.exact.insert(text.into(), word);
            self.add_range(text.as_bytes(), PAST_MARKS);
            return word;
        }
        let word = self.add_token(text.as_bytes(), Role::Word);
        for root in self.language.roots(text, &stem) {
            self.add_range(root.as_bytes(), u8::MAX);
        }
        if text.starts_with(is_hangul) {
            // Korean has too many endings to list, so the stem matches as a prefix. A stem of one
            // syllable would match too many words.
            self.add_beginning(if stem.chars().count() > 1 { &stem } else { text }, word);
        } else if text.chars().count() >= TYPO_CHARS_MIN && !text.contains(char::is_numeric) {
            self.correctable.push((text.to_owned(), word));
        }
        self.stems.insert(stem.into_owned(), word);
        word
    }

    fn add_beginning(&mut self, text: &str, word: u32) {
        self.beginnings.insert(text.to_owned(), word);
        self.add_range(text.as_bytes(), u8::MAX);
    }

    /// Adds the tokens that begin with `start` and do not continue with `limit` or a higher byte.
    fn add_range(&mut self, start: &[u8], limit: u8) {
        self.ranges.push(start.to_vec()..[start, &[limit]].concat());
        self.heads.insert(start);
        if let [first] = *start {
            (0..limit).for_each(|second| self.heads.insert(&[first, second]));
        }
    }

    fn finish(&mut self) {
        self.ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        self.ranges.dedup_by(|later, first| {
            let overlaps = later.start <= first.end;
            if overlaps && later.end > first.end {
                first.end = std::mem::take(&mut later.end);
            }
            overlaps
        });
        if self.is_long() {
            self.correctable.clear();
        }
        // A single typing error leaves the first two or the last two letters intact, unless it
        // swaps the middle two of four letters. Another form has other last letters, so there the
        // bytes that follow the error count. The error may shift them by a letter.
        for (word, _) in &self.correctable {
            let bytes = word.as_bytes();
            self.heads.insert(&[bytes[0], bytes[2]]);
            self.tails.insert(&bytes[bytes.len() - 2..]);
            let shifted = if word.is_ascii() { [1, 2, 3] } else { [0, 2, 4] };
            for at in shifted {
                self.seconds.insert(&bytes[at..]);
            }
        }
    }
}

/// `None` for a compound, and for a word that was cut within a character.
fn plain_text(token: &[u8]) -> Option<&str> {
    str::from_utf8(token).ok().filter(|_| tokens::is_plain(token))
}

impl Default for BytePairs {
    fn default() -> Self {
        Self(vec![[0; 4]; 256])
    }
}

impl BytePairs {
    /// The row, the word and the bit for the first two bytes. A missing byte counts as zero.
    #[inline]
    fn locate(bytes: &[u8]) -> (usize, usize, u64) {
        let byte = |at: usize| usize::from(bytes.get(at).copied().unwrap_or_default());
        (byte(0), byte(1) / 64, 1 << (byte(1) % 64))
    }

    fn insert(&mut self, bytes: &[u8]) {
        let (row, word, bit) = Self::locate(bytes);
        self.0[row][word] |= bit;
    }

    #[inline]
    fn contains(&self, bytes: &[u8]) -> bool {
        let (row, word, bit) = Self::locate(bytes);
        self.0[row][word] & bit != 0
    }
}
