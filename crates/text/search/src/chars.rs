//! What each character contributes to a word: its folded form and its class.
//!
//! The classes follow the tokenizer `unicode61` of FTS5, the search index of `SQLite`: letters and
//! digits form words, and everything else separates them. There are three differences. Vowel signs
//! belong to their word, as Indic scripts need. Accents are ignored in every script, not only in
//! Latin. Characters of scripts that are written without spaces are a class of their own, since
//! their words have no visible ends.
//!
//! Without case, letters and digits that keyboards write in several forms are also folded to one.

use std::sync::OnceLock;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::{canonical_combining_class, is_combining_mark};

/// Whether a search distinguishes case and accents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Case {
    /// `cafe` also finds `Café`.
    #[default]
    Ignore,
    /// `cafe` finds only `cafe`.
    Match,
}

/// The role of a character in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Accents, and characters without width such as soft hyphens.
    Ignored,
    Separator,
    Word,
    /// A Korean letter. Particles follow a word without a space, also a word in another script.
    Hangul,
    /// A zero-width space or non-joiner. It separates words only in some scripts.
    ZeroWidth,
    /// A letter of a script without spaces between words.
    Spaceless,
    /// Belongs to the character before it: vowel signs, voicing marks, the parts of Hangul
    /// syllables.
    Joining,
}

pub(crate) const ZERO_WIDTH_SPACE: char = '\u{200b}';
/// The zeros of the decimal digits of Arabic, Persian, the Indic scripts, Thai, Lao, Tibetan,
/// Burmese and Khmer.
const ZEROS: [u32; 16] = [
    0x660, 0x6f0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xe50, 0xed0,
    0xf20, 0x1040, 0x17e0,
];
/// Maximum length of a folded character, in bytes. Characters that exceed it are not folded.
const FOLD_BYTES_MAX: usize = 14;

/// The folded form of a character, which is used for comparisons.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CharFold {
    pub(crate) class: Class,
    /// Identifies the accents that were removed; 0 if there were none.
    pub(crate) accents: u16,
    length: u8,
    bytes: [u8; FOLD_BYTES_MAX],
}

impl CharFold {
    const fn without_text(class: Class) -> Self {
        Self { class, accents: 0, length: 0, bytes: [0; FOLD_BYTES_MAX] }
    }

    fn new(class: Class, text: &str) -> Option<Self> {
        let mut fold = Self::without_text(class);
        fold.bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        fold.length = text.len() as u8;
        Some(fold)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

const PAGE_CHARS: usize = 256;
/// Pages of the first two planes, which hold nearly all characters in use.
const PAGES: usize = 0x2_0000 / PAGE_CHARS;

type Page = OnceLock<Box<[CharFold]>>;
/// Folds by character, computed for a page of characters when one of them first occurs.
static IGNORING_CASE: [Page; PAGES] = [const { OnceLock::new() }; PAGES];
static MATCHING_CASE: [Page; PAGES] = [const { OnceLock::new() }; PAGES];

/// The folded form of a character outside of ASCII.
pub(crate) fn fold(c: char, case: Case) -> CharFold {
    let pages = match case {
        Case::Ignore => &IGNORING_CASE,
        Case::Match => &MATCHING_CASE,
    };
    let (page, index) = (c as usize / PAGE_CHARS, c as usize % PAGE_CHARS);
    let Some(folds) = pages.get(page) else { return compute(c, case) };
    let folds = folds.get_or_init(|| {
        let first = (page * PAGE_CHARS) as u32;
        let chars = (first..).take(PAGE_CHARS).map(char::from_u32);
        // Surrogates are not characters, and are never looked up.
        chars.map(|c| compute(c.unwrap_or(char::REPLACEMENT_CHARACTER), case)).collect()
    });
    folds[index]
}

fn compute(c: char, case: Case) -> CharFold {
    let accents = if case == Case::Ignore { accents_of(c) } else { 0 };
    CharFold { accents, ..without_accents(c, case) }
}

/// The sum of the codes of a character's accents. Letters that are folded to others count like
/// accents, because they also distinguish words: "Maße" and "Masse".
fn accents_of(c: char) -> u16 {
    // The dotted capital I of Turkish is an ordinary i, and the tatweel only stretches a word.
    if matches!(c, 'İ' | '\u{640}') {
        return 0;
    }
    let is_removed = |c: &char| is_accent(*c) || "øđłħŧæœßı".contains(*c);
    let removed = c.nfkd().flat_map(char::to_lowercase).filter(is_removed);
    // Fibonacci hashing to 12 bits gives neighbouring marks different codes.
    removed.map(|c| (u32::from(c).wrapping_mul(0x9e37_79b1) >> 20) as u16 + 1).sum()
}

fn without_accents(c: char, case: Case) -> CharFold {
    if matches!(c, ZERO_WIDTH_SPACE | '\u{200c}') {
        return CharFold::without_text(Class::ZeroWidth);
    }
    if is_invisible(c) || (case == Case::Ignore && is_accent(c)) {
        return CharFold::without_text(Class::Ignored);
    }
    if !is_word_char(c) {
        return CharFold::without_text(Class::Separator);
    }
    let folded: String = match case {
        Case::Ignore => without_case_and_accents(c),
        Case::Match => c.nfc().collect(),
    };
    let unchanged = c.to_string();
    let is_usable = !folded.is_empty() && folded.chars().all(is_word_char);
    let text = if is_usable { &folded } else { &unchanged };
    let class = match text.chars().next() {
        Some(first) if joins(first) => Class::Joining,
        Some(first) if is_spaceless(first) => Class::Spaceless,
        Some(first) if is_hangul(first) => Class::Hangul,
        _ => Class::Word,
    };
    let fold = CharFold::new(class, text).or_else(|| CharFold::new(class, &unchanged));
    fold.unwrap_or(CharFold::without_text(Class::Separator))
}

fn without_case_and_accents(c: char) -> String {
    let without_accents = c.nfkd().filter(|&c| !is_accent(c));
    // Lowercase alone leaves `ß` and `ς` different from `SS` and `Σ`.
    let upper = without_accents.flat_map(char::to_lowercase).flat_map(char::to_uppercase);
    let plain = upper.flat_map(char::to_lowercase).nfkd().filter(|&c| !is_accent(c)).nfc();
    plain.fold(String::new(), |mut text, c| {
        match plain_letters(c) {
            Some(letters) => text.push_str(letters),
            None => text.push(ascii_digit(c).unwrap_or(c)),
        }
        text
    })
}

fn ascii_digit(c: char) -> Option<char> {
    ZEROS.iter().find_map(|&zero| char::from_digit(u32::from(c).checked_sub(zero)?, 10))
}

/// Letters that Unicode does not decompose, although readers see them as variants of other letters.
fn plain_letters(c: char) -> Option<&'static str> {
    Some(match c {
        'ø' => "o",
        'đ' => "d",
        'ł' => "l",
        'ħ' => "h",
        'ŧ' => "t",
        'æ' => "ae",
        'œ' => "oe",
        // Arabic, Persian and Urdu keyboards have different forms of alef, kaf, heh and yeh.
        '\u{671}' => "\u{627}",
        '\u{6a9}' | '\u{6aa}' => "\u{643}",
        '\u{629}' | '\u{6be}' | '\u{6c1}' | '\u{6c3}' | '\u{6d5}' => "\u{647}",
        '\u{649}' | '\u{6cc}' => "\u{64a}",
        _ => return None,
    })
}

pub(crate) fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || is_combining_mark(c) || is_private_use(c)
}

fn is_private_use(c: char) -> bool {
    matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{f0000}'..='\u{ffffd}' | '\u{100000}'..='\u{10fffd}')
}

/// Whether a mark can be omitted without making a word unreadable. The combining class
/// distinguishes such marks from vowel signs. Among them are Hebrew and Arabic vowel points, and
/// the Arabic character that stretches words.
fn is_accent(c: char) -> bool {
    matches!(canonical_combining_class(c), 1 | 10..=36 | 200..)
        || matches!(c, '\u{640}' | '\u{20d0}'..='\u{20ff}')
}

/// Characters that change how their neighbours look or break, and have no glyph of their own.
pub(crate) fn is_invisible(c: char) -> bool {
    matches!(c,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}'
        | '\u{e0000}'..='\u{e0fff}')
}

/// Whether a character forms one unit with the character before it.
pub(crate) fn joins(c: char) -> bool {
    is_combining_mark(c) || matches!(c, '\u{e33}' | '\u{eb3}' | '\u{1160}'..='\u{11ff}')
}

pub(crate) fn is_hangul(c: char) -> bool {
    matches!(c, '\u{1100}'..='\u{11ff}' | '\u{3131}'..='\u{318e}' | '\u{ac00}'..='\u{d7a3}')
}

/// Letters and signs of scripts that are written without spaces between words.
pub(crate) fn is_spaceless(c: char) -> bool {
    matches!(c,
        '\u{e00}'..='\u{eff}' // Thai, Lao
        | '\u{1000}'..='\u{109f}' | '\u{a9e0}'..='\u{a9ff}' | '\u{aa60}'..='\u{aa7f}' // Burmese
        | '\u{1780}'..='\u{17ff}' // Khmer
        | '\u{1950}'..='\u{19df}' | '\u{1a20}'..='\u{1aaf}' | '\u{aa80}'..='\u{aadf}' // Tai
        | '\u{1b00}'..='\u{1b7f}' | '\u{a980}'..='\u{a9df}' // Balinese, Javanese
        | '\u{2e80}'..='\u{2fdf}' | '\u{3005}'..='\u{3007}' | '\u{3021}'..='\u{30ff}'
        | '\u{3100}'..='\u{312f}' | '\u{31a0}'..='\u{31ff}' | '\u{3400}'..='\u{4dbf}'
        | '\u{4e00}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{3ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folded(c: char) -> String {
        String::from_utf8(fold(c, Case::Ignore).bytes().to_vec()).unwrap()
    }

    #[test]
    fn letters_lose_case_and_accents() {
        let expected = [
            ('É', "e"),
            ('İ', "i"),
            ('ı', "i"),
            ('ß', "ss"),
            ('ẞ', "ss"),
            ('ς', "σ"),
            ('ﬁ', "fi"),
            ('Ǆ', "dz"),
            ('Ł', "l"),
            ('Æ', "ae"),
            ('ё', "е"),
            ('ᾳ', "α"),
            ('Ａ', "a"),
            ('²', "2"),
            ('½', "½"),
            ('ｶ', "カ"),
            ('가', "가"),
            ('が', "が"),
            ('أ', "ا"),
            ('\u{6a9}', "\u{643}"),
            ('۴', "4"),
            ('९', "9"),
            ('ﷲ', "الله"),
        ];
        for (c, text) in expected {
            assert_eq!(folded(c), text, "{c}");
        }
        assert_eq!(fold('É', Case::Match).bytes(), "É".as_bytes());
    }

    #[test]
    fn classes_follow_scripts() {
        let expected = [
            ('é', Class::Word),
            ('™', Class::Separator),
            ('—', Class::Separator),
            ('😀', Class::Separator),
            ('東', Class::Spaceless),
            ('ก', Class::Spaceless),
            ('𠀀', Class::Spaceless),
            ('\u{301}', Class::Ignored),
            ('\u{ad}', Class::Ignored),
            ('\u{93f}', Class::Joining),
            ('\u{94d}', Class::Joining),
            ('\u{3099}', Class::Joining),
            ('\u{1161}', Class::Joining),
        ];
        for (c, class) in expected {
            assert_eq!(fold(c, Case::Ignore).class, class, "{c} {}", c.escape_unicode());
        }
        assert_eq!(fold('\u{301}', Case::Match).class, Class::Joining);
    }
}
