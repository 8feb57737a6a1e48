//! The tokens under which an index lists a text.
//!
//! They come from the same folded windows in which a scan looks for words, so both count alike.
//! Words of scripts without spaces match anywhere; their tokens are single letters and pairs.

use crate::chars::is_spaceless;
use crate::window::Window;
use crate::words::is_word_byte;

/// Maximum length of a token in bytes. Longer words are cut.
pub(crate) const TOKEN_BYTES_MAX: usize = 80;
/// The token of texts with a word that was cut.
pub(crate) const CUT_WORD: &[u8] = b"+";

/// Calls `visit` for each token that begins in a window that ignores case.
pub(crate) fn for_each(window: &Window<'_>, mut visit: impl FnMut(&[u8])) {
    let (text, core) = window.words();
    let mut buffer = [0; TOKEN_BYTES_MAX];
    let mut emit = |token: &[u8]| {
        let lowercase = &mut buffer[..token.len().min(TOKEN_BYTES_MAX)];
        for (target, byte) in lowercase.iter_mut().zip(token) {
            *target = byte.to_ascii_lowercase();
        }
        visit(lowercase);
    };
    let mut start = core.start;
    while start < core.end {
        let length = text[start..].iter().take_while(|&&byte| is_word_byte(byte)).count();
        let (word, end) = (&text[start..start + length], start + length);
        if length > 0 && (start == 0 || !is_word_byte(text[start - 1])) {
            let is_listed = spaceless_letter(word).is_none();
            if is_listed {
                emit(word);
            }
            let unlisted = word.get(if is_listed { TOKEN_BYTES_MAX } else { 0 }..);
            // Only ASCII is looked up within words.
            let hides_ascii = unlisted.is_some_and(|rest| rest.iter().any(u8::is_ascii));
            if hides_ascii || (end == text.len() && !window.is_last()) {
                emit(CUT_WORD);
            }
        }
        if !word.is_ascii() {
            for rest in (start..end.min(core.end)).map(|at| &text[at..end]) {
                spaceless_letter(rest).into_iter().chain(spaceless_pair(rest)).for_each(&mut emit);
            }
        }
        start = end + 1;
    }
}

/// The first letter of a word, if it is of a script without spaces.
fn spaceless_letter(word: &[u8]) -> Option<&[u8]> {
    // All of them have three or four bytes.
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
