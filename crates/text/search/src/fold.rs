//! Folds a text into the form in which words are compared. Folding removes accents and replaces
//! each non-ASCII separator by a space. It inserts a space between scripts with and without spaces,
//! and around Korean words.
//!
//! ASCII letters keep their case, since [`crate::needle`] ignores it. So runs of ASCII, which make
//! up most texts, are simply copied.

use std::borrow::Cow;
use std::ops::Range;

use unicode_normalization::char::compose;

use crate::accents::Accents;
use crate::chars::{self, Case, Class};
use crate::words::{count_starts, is_word_byte};

/// The bounds of a partial fold. The margins outside `core` are also folded, to detect words that
/// continue across its bounds.
#[derive(Clone, Debug)]
pub(crate) struct Cuts {
    pub(crate) start: usize,
    pub(crate) core: Range<usize>,
    pub(crate) end: usize,
}

/// A folded text. Its buffers are reused for the next text.
#[derive(Debug)]
pub(crate) struct FoldedText {
    case: Case,
    bytes: Vec<u8>,
    pub(crate) accents: Accents,
    core: Range<usize>,
    /// For each byte, the position of its character in the original text. Only for snippets.
    origins: Option<Vec<usize>>,
    before: Before,
    /// Number of letters of scripts without spaces that follow another such letter.
    inner_letters: u64,
}

/// What the folded text so far ends with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Separator,
    Word,
    Hangul,
    Spaceless,
}

impl FoldedText {
    pub(crate) fn new(case: Case, with_origins: bool) -> Self {
        Self {
            case,
            bytes: Vec::new(),
            accents: Accents::default(),
            core: 0..0,
            origins: with_origins.then(Vec::new),
            before: Before::Separator,
            inner_letters: 0,
        }
    }

    /// Folds the whole of a short text.
    pub(crate) fn of(text: &str, case: Case) -> Self {
        let mut folded = Self::new(case, false);
        folded.fold(text.as_bytes(), &Cuts { start: 0, core: 0..text.len(), end: text.len() });
        folded
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The folded form of [`Cuts::core`].
    pub(crate) fn core(&self) -> Range<usize> {
        self.core.clone()
    }

    /// Number of words that start in the core. Each letter of a script without spaces counts as
    /// one.
    pub(crate) fn words(&self) -> u64 {
        count_starts(&self.bytes, self.core()) + self.inner_letters
    }

    /// The part of the original text that a range of bytes stands for.
    pub(crate) fn origin(&self, range: Range<usize>) -> Range<usize> {
        let Some(origins) = &self.origins else { return range };
        let origin = |index: usize| origins.get(index).copied();
        let last = origin(range.end.saturating_sub(1)).unwrap_or_default();
        // A letter may have become several bytes; its accents extend to the start of the next
        // letter.
        let end = (range.end..).map_while(origin).find(|&next| next > last);
        let end = end.unwrap_or(self.end_of_origins());
        origin(range.start).unwrap_or_default()..end
    }

    fn end_of_origins(&self) -> usize {
        // `fold` pushes the end position after the origins of all bytes.
        self.origins.as_ref().and_then(|origins| origins.last().copied()).unwrap_or_default()
    }

    /// Folds a text, replacing the previous contents.
    pub(crate) fn fold(&mut self, text: &[u8], cuts: &Cuts) {
        self.bytes.clear();
        self.accents.clear();
        if let Some(origins) = &mut self.origins {
            origins.clear();
        }
        self.before = Before::Separator;
        self.fold_part(text, cuts.start..cuts.core.start);
        self.inner_letters = 0;
        self.core.start = self.bytes.len();
        self.fold_part(text, cuts.core.clone());
        self.core.end = self.bytes.len();
        let inner_letters = self.inner_letters;
        self.fold_part(text, cuts.core.end..cuts.end);
        self.inner_letters = inner_letters;
        if let Some(origins) = &mut self.origins {
            origins.push(cuts.end);
        }
    }

    fn fold_part(&mut self, text: &[u8], range: Range<usize>) {
        let part = as_utf8(&text[range.clone()]);
        let mut rest = &*part;
        while let Some(c) = rest.chars().next() {
            let position = range.end - rest.len();
            let length = ascii_length(rest.as_bytes());
            if length > 0 {
                self.push_ascii(&rest.as_bytes()[..length], position);
                rest = &rest[length..];
            } else {
                self.push_char(c, position);
                rest = &rest[c.len_utf8()..];
            }
        }
    }

    fn push_ascii(&mut self, text: &[u8], position: usize) {
        let (Some(&first), Some(&last)) = (text.first(), text.last()) else { return };
        if matches!(self.before, Before::Hangul | Before::Spaceless) && is_word_byte(first) {
            self.push(b" ", position);
        }
        self.bytes.extend_from_slice(text);
        if let Some(origins) = &mut self.origins {
            origins.extend(position..position + text.len());
        }
        self.before = if is_word_byte(last) { Before::Word } else { Before::Separator };
    }

    fn push_char(&mut self, c: char, position: usize) {
        let fold = chars::fold(c, self.case);
        match fold.class {
            Class::ZeroWidth if !self.is_separated_by(c) => {}
            Class::Ignored => {}
            Class::Separator | Class::ZeroWidth => {
                self.push(b" ", position);
                self.before = Before::Separator;
            }
            Class::Joining => {
                if !self.join(fold.bytes()) {
                    self.push(fold.bytes(), position);
                }
                if self.before == Before::Separator {
                    self.before = Before::Word;
                }
            }
            Class::Word => self.push_letter(fold.bytes(), position, Before::Word),
            Class::Hangul => self.push_letter(fold.bytes(), position, Before::Hangul),
            Class::Spaceless => {
                self.inner_letters += u64::from(self.before == Before::Spaceless);
                self.push_letter(fold.bytes(), position, Before::Spaceless);
            }
        }
        self.accents.add(self.bytes.len(), fold.accents);
    }

    fn push_letter(&mut self, bytes: &[u8], position: usize, script: Before) {
        if self.before != script && self.before != Before::Separator {
            self.push(b" ", position);
        }
        self.push(bytes, position);
        self.before = script;
    }

    /// Whether a character without width ends the last word. Thai texts may or may not have
    /// zero-width spaces. A non-joiner precedes a suffix in Persian, and elsewhere only changes the
    /// look of letters.
    fn is_separated_by(&self, c: char) -> bool {
        if c == chars::ZERO_WIDTH_SPACE {
            return self.before != Before::Spaceless;
        }
        // The first bytes of U+0600 to U+06FF.
        matches!(self.bytes[..], [.., 0xd8..=0xdb, _])
    }

    fn push(&mut self, bytes: &[u8], position: usize) {
        self.bytes.extend_from_slice(bytes);
        if let Some(origins) = &mut self.origins {
            origins.extend(bytes.iter().map(|_| position));
        }
    }

    /// Replaces the last character by its combination with `mark`, if Unicode has a precomposed
    /// character for the two.
    fn join(&mut self, mark: &[u8]) -> bool {
        let start = self.bytes.iter().rposition(|&byte| !is_continuation(byte)).unwrap_or_default();
        let last = str::from_utf8(&self.bytes[start..]).ok().and_then(|last| last.chars().next());
        let mark = str::from_utf8(mark).ok().and_then(|mark| mark.chars().next());
        let joined = last.zip(mark).and_then(|(last, mark)| compose(last, mark));
        let Some(joined) = joined else { return false };
        self.bytes.truncate(start);
        let mut position = 0;
        if let Some(origins) = &mut self.origins {
            position = origins[start];
            origins.truncate(start);
        }
        self.push(joined.encode_utf8(&mut [0; 4]).as_bytes(), position);
        true
    }
}

pub(crate) fn is_continuation(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}

/// The text with every byte that is not UTF-8 replaced by one `?`, so that byte positions do not
/// change.
pub(crate) fn as_utf8(text: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(text) {
        return text.into();
    }
    let mut valid = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        valid.push_str(chunk.valid());
        valid.extend(chunk.invalid().iter().map(|_| '?'));
    }
    valid.into()
}

/// Number of ASCII bytes that a text begins with.
fn ascii_length(text: &[u8]) -> usize {
    const NOT_ASCII: u64 = 0x8080_8080_8080_8080;
    let (lanes, rest) = text.as_chunks::<8>();
    for (index, lane) in lanes.iter().enumerate() {
        let others = u64::from_le_bytes(*lane) & NOT_ASCII;
        if others != 0 {
            return index * 8 + others.trailing_zeros() as usize / 8;
        }
    }
    lanes.len() * 8 + rest.iter().take_while(|byte| byte.is_ascii()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folded(text: &str, case: Case) -> FoldedText {
        let mut folded = FoldedText::new(case, true);
        let cuts = Cuts { start: 0, core: 0..text.len(), end: text.len() };
        folded.fold(text.as_bytes(), &cuts);
        folded
    }

    #[test]
    fn texts_are_folded() {
        let expected = [
            ("Café — crème", "Cafe   creme", "Café   crème"),
            ("cafe\u{301}s", "cafes", "cafés"),
            ("ﬁne Straße", "fine Strasse", "ﬁne Straße"),
            ("か\u{3099}", "が", "が"),
            ("\u{1112}\u{1161}\u{11ab}", "한", "한"),
            ("iPhone手机2", "iPhone 手机 2", "iPhone 手机 2"),
            ("हिन्दी", "हिन्दी", "हिन्दी"),
            ("co\u{ad}op", "coop", "coop"),
            ("Redis를", "Redis 를", "Redis 를"),
            ("a\u{200b}b\u{200c}c", "a bc", "a bc"),
            ("ไป\u{200b}มา", "ไปมา", "ไปมา"),
            ("در\u{200c}ها", "در ها", "در ها"),
            ("Ranch™", "Ranch ", "Ranch "),
            ("ﾊﾞｽ", "バス", "ﾊﾞｽ"),
        ];
        for (text, ignoring, matching) in expected {
            let bytes = |case| String::from_utf8(folded(text, case).bytes).unwrap();
            assert_eq!(bytes(Case::Ignore), ignoring);
            assert_eq!(bytes(Case::Match), matching);
        }
    }

    #[test]
    fn origins_cover_whole_characters_and_their_accents() {
        let text = "x cafe\u{301}! ﬁne か\u{3099}く";
        let folded = folded(text, Case::Ignore);
        let origin = |word: &str| {
            let start = memchr::memmem::find(folded.bytes(), word.as_bytes()).unwrap();
            &text[folded.origin(start..start + word.len())]
        };
        assert_eq!(origin("cafe"), "cafe\u{301}");
        assert_eq!(origin("f"), "f");
        assert_eq!(origin("ine"), "ﬁne");
        assert_eq!(origin("が"), "か\u{3099}");
        assert_eq!(origin("く"), "く");
    }

    #[test]
    fn words_are_counted() {
        for (text, words) in [
            ("Ünïcode wörds", 2),
            ("東京都", 3),
            ("iPhone手机 用", 4),
            ("手机iPhone", 3),
            ("—é—", 1),
        ] {
            assert_eq!(folded(text, Case::Ignore).words(), words, "{text}");
        }
    }

    #[test]
    fn invalid_bytes_keep_their_places() {
        assert_eq!(as_utf8(b"a\xff\xc3b"), "a??b");
    }
}
