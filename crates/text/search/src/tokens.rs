//! The tokens of a text, by which an index lists it and a question finds it.
//!
//! They come from the same folded windows in which a scan looks for words, so the index and a scan
//! get the same counts. Words of scripts without spaces match anywhere; their tokens are single
//! letters and pairs.

use std::cell::Cell;
use std::ops::Range;

use crate::chars::is_spaceless;
use crate::window::Window;
use crate::words::is_word_byte;

/// Maximum length of a token in bytes. Longer words are cut.
pub(crate) const TOKEN_BYTES_MAX: usize = 80;
/// The token that marks texts with a truncated word.
pub(crate) const CUT_WORD: &[u8] = b"+";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Word,
    /// A letter of a script without spaces.
    Letter,
    /// Such a letter and the next one.
    Pair,
    /// A word with punctuation that belongs to it: `c++`, `--force`, `#todo`. Also two words that
    /// punctuation joins: `snake_case`, or `v1.2` and `2.3` in `v1.2.3`.
    Compound,
    /// [`CUT_WORD`].
    Cut,
}

pub(crate) struct Token<'a> {
    /// In lowercase.
    pub(crate) bytes: &'a [u8],
    /// The encoded [accents](crate::accents) of a [`Kind::Word`]; empty for other kinds.
    pub(crate) accents: &'a [u8],
    pub(crate) kind: Kind,
    /// The number of words and [letters](Kind::Letter) in the window, up to this token.
    pub(crate) position: u32,
    /// A range of [`Window::words`].
    pub(crate) range: Range<usize>,
}

/// Three pairs of a word's bytes, in lowercase. A missing byte is zero.
#[derive(Clone, Copy)]
pub(crate) struct Outline {
    pub(crate) first: [u8; 2],
    pub(crate) second: [u8; 2],
    pub(crate) last: [u8; 2],
}

impl Outline {
    #[inline]
    pub(crate) fn of(word: &[u8]) -> Self {
        let byte = |at: usize| word.get(at).map_or(0, u8::to_ascii_lowercase);
        let pair = |at: usize| [byte(at), byte(at + 1)];
        Self { first: pair(0), second: pair(2), last: pair(word.len().saturating_sub(2)) }
    }
}

/// Calls `visit` for each token that begins in a window that ignores case.
pub(crate) fn for_each(window: &Window<'_>, visit: impl FnMut(Token<'_>)) {
    for_each_wanted(window, |_| true, visit);
}

/// As [`for_each`], but may skip a word if `is_wanted` rejects its [`Outline`]. The compounds that
/// begin with the word are skipped with it.
pub(crate) fn for_each_wanted(
    window: &Window<'_>,
    is_wanted: impl Fn(Outline) -> bool,
    mut visit: impl FnMut(Token<'_>),
) {
    let (text, core) = window.words();
    let mut buffer = [0; TOKEN_BYTES_MAX];
    let position = Cell::new(0);
    let mut emit = |kind: Kind, range: Range<usize>| {
        let token = if kind == Kind::Cut { CUT_WORD } else { &text[range.clone()] };
        let lowercase = &mut buffer[..token.len().min(TOKEN_BYTES_MAX)];
        for (target, byte) in lowercase.iter_mut().zip(token) {
            *target = byte.to_ascii_lowercase();
        }
        position.update(|count| count + u32::from(matches!(kind, Kind::Word | Kind::Letter)));
        let accents = if kind == Kind::Word { window.accents(range.clone()) } else { Vec::new() };
        visit(Token { bytes: lowercase, accents: &accents, kind, position: position.get(), range });
    };
    let mut start = core.start;
    while start < core.end {
        let end = word_end(text, start);
        let word = &text[start..end];
        if let Some(outline) = outline_of_simple_word(text, start..end)
            && !is_wanted(outline)
        {
            position.update(|count| count + 1);
            start = end + 1;
            continue;
        }
        if end > start && (start == 0 || !is_word_byte(text[start - 1])) {
            let is_listed = spaceless_letter(word).is_none();
            if is_listed {
                emit(Kind::Word, start..end);
                let compounds = [sign_start(text, start)..end, start..compound_end(text, end)];
                for compound in compounds {
                    if (word.len() + 1..=TOKEN_BYTES_MAX).contains(&compound.len()) {
                        emit(Kind::Compound, compound);
                    }
                }
            }
            let unlisted = word.get(if is_listed { TOKEN_BYTES_MAX } else { 0 }..);
            // Only ASCII strings are looked up within words, so only unlisted ASCII bytes matter.
            let hides_ascii = unlisted.is_some_and(|rest| rest.iter().any(u8::is_ascii));
            if hides_ascii || (end == text.len() && !window.is_last()) {
                emit(Kind::Cut, start..end);
            }
        }
        if !word.is_ascii() {
            for at in start..end.min(core.end) {
                if let Some(letter) = spaceless_letter(&text[at..end]) {
                    emit(Kind::Letter, at..at + letter.len());
                }
                if let Some(pair) = spaceless_pair(&text[at..end]) {
                    emit(Kind::Pair, at..at + pair.len());
                }
            }
        }
        start = end + 1;
    }
}

/// Whether a token has neither punctuation nor any other mark.
pub(crate) fn is_plain(token: &[u8]) -> bool {
    token.iter().all(|&byte| is_word_byte(byte))
}

/// The outline of a word, if it is a whole ASCII word and all its tokens begin with it.
#[inline]
fn outline_of_simple_word(text: &[u8], range: Range<usize>) -> Option<Outline> {
    let follows_space = text.get(range.start.wrapping_sub(1)).is_some_and(u8::is_ascii_whitespace);
    let is_whole = follows_space && range.end < text.len() && range.len() <= TOKEN_BYTES_MAX;
    let word = Some(&text[range]).filter(|word| is_whole && word.is_ascii())?;
    (word.len() > 1).then(|| Outline::of(word))
}

fn word_end(text: &[u8], start: usize) -> usize {
    start + text[start..].iter().take_while(|&&byte| is_word_byte(byte)).count()
}

/// The start of a word, including a sign before it.
fn sign_start(text: &[u8], start: usize) -> usize {
    match &text[..start] {
        [before @ .., b'-', b'-'] | [before @ .., b'#' | b'@' | b'$' | b'.']
            if before.last().is_none_or(|&byte| !is_word_byte(byte) && byte != b'.') =>
        {
            before.len()
        }
        _ => start,
    }
}

/// The end of a word, including a sign or a joined word after it.
fn compound_end(text: &[u8], end: usize) -> usize {
    match text[end - 1..] {
        [_, b'+', b'+', ..] => end + 2,
        [_, b'#', ..] => end + 1,
        [_, b'.' | b'_', next, ..] if is_word_byte(next) => word_end(text, end + 1),
        // Between letters, a hyphen is only one of several spellings of a compound.
        [last, b'-', next, ..]
            if next.is_ascii_digit() || (last.is_ascii_digit() && is_word_byte(next)) =>
        {
            word_end(text, end + 1)
        }
        _ => end,
    }
}

/// The first letter of a word, if it is of a script without spaces.
fn spaceless_letter(word: &[u8]) -> Option<&[u8]> {
    // All letters of these scripts have three or four bytes.
    let letter = first_char(word).filter(|letter| letter.len() > 2)?;
    str::from_utf8(letter).ok()?.starts_with(is_spaceless).then_some(letter)
}

/// The first two letters of a word, if the first is of a script without spaces.
pub(crate) fn spaceless_pair(word: &[u8]) -> Option<&[u8]> {
    let first = spaceless_letter(word)?.len();
    Some(&word[..first + first_char(&word[first..])?.len()])
}

fn first_char(text: &[u8]) -> Option<&[u8]> {
    text.get(..text.first()?.leading_ones().max(1) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_words_change_no_other_token_or_position() {
        let text = "One two.three --Force a.b c++ #to xy_to 東京 to\tTotal (two) x zoж onto last";
        let folded = crate::fold::FoldedText::of(text, crate::Case::Ignore);
        let window = Window::of_folded(&folded);
        let tokens = |skips: bool| {
            let mut tokens = Vec::new();
            let is_wanted = |word: Outline| !skips || word.first == *b"to" || word.last == *b"to";
            for_each_wanted(&window, is_wanted, |token| {
                tokens.push((String::from_utf8_lossy(token.bytes).into_owned(), token.position));
            });
            tokens
        };
        let (mut all, wanted) = (tokens(false), tokens(true));
        let skipped = [("two", 2), ("two.three", 2), ("xy", 9), ("xy_to", 9)];
        all.retain(|(token, position)| !skipped.contains(&(token.as_str(), *position)));
        assert_eq!(wanted, all);
    }
}
