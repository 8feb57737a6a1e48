//! The terms of a query, and their matches in a text.

use std::ops::Range;

use memchr::memmem;
use regex_automata::nfa::thompson::NFA;
use regex_automata::{Input, meta};

use crate::accents;
use crate::index::Filter;
use crate::needle::Needle;
use crate::window::{REACH_BYTES, WINDOW_BYTES, Window};
use crate::words::is_word_byte;

/// Maximum matches of a regular expression that are counted in a window. Further matches hardly
/// change a rank, and `.` would match a million times.
const COUNTED_MAX: usize = 100;
/// Maximum steps for the matches of a regular expression in a window, unless the first match needs
/// more. At worst, each match takes a step for each state and byte.
const STEPS_MAX: usize = 1 << 25;
/// Steps for one pass over a window. At worst they take about a tenth of a second.
const WINDOW_STEPS: usize = 1 << 23;

#[derive(Debug)]
pub(crate) enum Term {
    /// Words that follow each other, whatever separates them. A single word is the common case.
    Phrase(Phrase),
    /// Characters that form no word, such as `=>` or an emoji, as they are.
    Symbols(Box<memmem::Finder<'static>>),
    Pattern(Pattern),
}

#[derive(Debug)]
pub(crate) struct Phrase {
    /// The words, of which there is at least one.
    pub(crate) words: Vec<Word>,
    /// Whether the last word matches as a prefix.
    pub(crate) is_prefix: bool,
}

#[derive(Debug)]
pub(crate) struct Word {
    pub(crate) needle: Needle,
    /// The encoded accents with which it was typed.
    pub(crate) accents: Vec<u8>,
    /// Words of scripts without spaces have no visible ends, and match anywhere.
    pub(crate) is_spaceless: bool,
}

#[derive(Debug)]
pub(crate) struct Pattern {
    pub(crate) regex: meta::Regex,
    /// The automaton for [long matches](crate::long_match); `None` if all matches are short.
    pub(crate) unbounded: Option<NFA>,
    /// The expression matches the empty string, and so everywhere. Only the first match in a window
    /// is used.
    pub(crate) matches_nothing: bool,
    /// Maximum states in which the automaton is at a time.
    pub(crate) states: usize,
    pub(crate) filter: Filter,
}

impl Pattern {
    /// Large expressions get small windows, because a search cannot stop within a window.
    pub(crate) fn window_bytes(&self) -> usize {
        (WINDOW_STEPS / self.states.max(1)).clamp(REACH_BYTES, WINDOW_BYTES)
    }

    /// Maximum matches that are looked for in a window.
    fn matches_max(&self, window: &Window<'_>) -> usize {
        let steps = (self.states * (window.end - window.core.start)).max(1);
        if self.matches_nothing { 1 } else { (STEPS_MAX / steps).clamp(1, COUNTED_MAX) }
    }
}

impl Term {
    /// All matches that begin in a window, in order.
    pub(crate) fn matches<'a>(&'a self, window: &'a Window<'a>) -> Matches<'a> {
        let (start, left) = match self {
            Self::Phrase(_) => (window.words().1.start, usize::MAX),
            Self::Symbols(_) => (window.core.start, usize::MAX),
            Self::Pattern(pattern) => (window.core.start, pattern.matches_max(window)),
        };
        Matches { term: self, window, start, left }
    }

    pub(crate) fn is_in(&self, window: &Window<'_>) -> bool {
        self.matches(window).next().is_some()
    }

    /// Whether one of the matches in a window has the accents that were typed. The window must have
    /// a match.
    pub(crate) fn is_as_typed_in(&self, window: &Window<'_>) -> bool {
        let Self::Phrase(phrase) = self else { return true };
        if window.is_unfolded() {
            return phrase.words.iter().all(|word| word.has_accents(&[]));
        }
        self.matches(window).any(|found| phrase.is_as_typed_at(window, found.start))
    }

    /// Whether a word with these accents is as typed, if the term is a single word and matches it.
    pub(crate) fn has_accents(&self, accents: &[u8]) -> bool {
        let Self::Phrase(phrase) = self else { return true };
        phrase.words.iter().all(|word| word.has_accents(accents))
    }

    /// Number of matches that begin in a window.
    pub(crate) fn count(&self, window: &Window<'_>) -> usize {
        match self {
            // Count in one pass, because common words have hundreds of matches.
            Self::Phrase(phrase) => {
                let (text, core) = window.words();
                phrase.count(text, core)
            }
            Self::Symbols(_) | Self::Pattern(_) => self.matches(window).count(),
        }
    }

    /// Where in the text a match is.
    pub(crate) fn origin(&self, window: &Window<'_>, found: Range<usize>) -> Range<usize> {
        match self {
            Self::Phrase(_) => window.origin(found),
            Self::Symbols(_) | Self::Pattern(_) => found,
        }
    }
}

/// Ranges of [`Window::words`] for phrases, and of the text for other terms.
#[derive(Debug)]
pub(crate) struct Matches<'a> {
    term: &'a Term,
    window: &'a Window<'a>,
    start: usize,
    left: usize,
}

impl Iterator for Matches<'_> {
    type Item = Range<usize>;

    fn next(&mut self) -> Option<Range<usize>> {
        self.left = self.left.checked_sub(1)?;
        let Window { text, core, end, .. } = self.window;
        let found = match self.term {
            Term::Phrase(phrase) => {
                let (words, core) = self.window.words();
                let found = phrase.find(words, self.start..core.end)?;
                self.start = found.start + 1;
                return Some(found);
            }
            Term::Symbols(finder) => {
                let start = self.start + finder.find(text.get(self.start..*end)?)?;
                start..start + finder.needle().len()
            }
            Term::Pattern(pattern) => {
                let input = Input::new(text).range(self.start.min(*end)..*end);
                pattern.regex.search(&input)?.range()
            }
        };
        self.start = found.end;
        (found.start < core.end || (found.is_empty() && self.window.is_last())).then_some(found)
    }
}

impl Phrase {
    fn find(&self, text: &[u8], range: Range<usize>) -> Option<Range<usize>> {
        let first = &self.words.first()?.needle;
        first.find_map(text, range, |start| Some(start..self.end_at(text, start)?))
    }

    fn count(&self, text: &[u8], range: Range<usize>) -> usize {
        let Some(first) = self.words.first() else { return 0 };
        let mut count = 0;
        first.needle.find_map(text, range, |start| {
            count += usize::from(self.end_at(text, start).is_some());
            None::<()>
        });
        count
    }

    /// Whether the match that begins at a position has the accents that were typed.
    fn is_as_typed_at(&self, window: &Window<'_>, mut position: usize) -> bool {
        let (text, _) = window.words();
        self.words.iter().all(|word| {
            let separators = text[position..].iter().take_while(|&&byte| !is_word_byte(byte));
            let start = position + separators.count();
            position = start + word.needle.bytes().len();
            word.has_accents(&window.accents(start..position))
        })
    }

    /// Where the phrase ends if it begins at a position.
    fn end_at(&self, text: &[u8], start: usize) -> Option<usize> {
        let mut position = start;
        for (index, word) in self.words.iter().enumerate() {
            if index > 0 {
                let separators = text[position..].iter().take_while(|&&byte| !is_word_byte(byte));
                position += separators.count();
            }
            let is_last = index + 1 == self.words.len();
            if !word.is_at(text, position, self.is_prefix && is_last) {
                return None;
            }
            position += word.needle.bytes().len();
        }
        Some(position)
    }
}

impl Word {
    /// Whether a match has this word's accents, given those of the word in which the match begins.
    fn has_accents(&self, found: &[u8]) -> bool {
        self.is_spaceless || accents::of_prefix(found, self.needle.bytes().len()) == self.accents
    }

    fn is_at(&self, text: &[u8], position: usize, may_go_on: bool) -> bool {
        let end = position + self.needle.bytes().len();
        let begins_before = || position > 0 && is_word_byte(text[position - 1]);
        let goes_on = || text.get(end).is_some_and(|&byte| is_word_byte(byte));
        let is_whole = self.is_spaceless || !(begins_before() || (!may_go_on && goes_on()));
        is_whole && self.needle.is_at(text, position)
    }
}
