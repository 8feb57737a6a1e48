//! A slow and simple search, to compare with.

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// A word, or several without spaces between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub text: String,
    pub is_spaceless: bool,
}

fn is_spaceless(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}')
}

fn is_korean(word: &str) -> bool {
    word.starts_with(|c| matches!(c, '\u{ac00}'..='\u{d7a3}'))
}

/// The words of a text, for the scripts that the tests use.
pub fn tokens(text: &str, ignore_case: bool) -> Vec<Token> {
    let normal: String = if ignore_case {
        let is_accent = |c: &char| matches!(c, '\u{300}'..='\u{36f}');
        let upper = text.nfkd().filter(|c| !is_accent(c)).flat_map(char::to_uppercase);
        upper.flat_map(char::to_lowercase).filter(|c| !is_accent(c)).nfkc().collect()
    } else {
        text.nfc().collect()
    };
    let mut tokens: Vec<Token> = Vec::new();
    let mut is_inside = false;
    for c in normal.chars() {
        if !c.is_alphanumeric() && !is_combining_mark(c) {
            is_inside = false;
            continue;
        }
        let is_same_script = |token: &Token| {
            token.is_spaceless == is_spaceless(c)
                && is_korean(&token.text) == is_korean(&c.to_string())
        };
        match tokens.last_mut() {
            // Marks belong to the letter before them.
            Some(token) if is_inside && (is_combining_mark(c) || is_same_script(token)) => {
                token.text.push(c);
            }
            _ => tokens.push(Token { text: c.into(), is_spaceless: is_spaceless(c) }),
        }
        is_inside = true;
    }
    tokens
}

/// The text with a letter of its own before each letter that has an accent, so that words with
/// other accents have other tokens.
pub fn with_visible_accents(text: &str) -> String {
    let mut visible = Vec::new();
    for c in text.replace('é', "e\u{301}").replace('Ё', "ʕЕ").replace('ß', "ʖss").chars() {
        let is_letter = |last: &char| last.is_alphanumeric() && !is_spaceless(*last);
        if c == '\u{301}' && visible.last().is_some_and(is_letter) {
            visible.insert(visible.len() - 1, 'ʔ');
        } else {
            visible.push(c);
        }
    }
    visible.into_iter().collect()
}

/// Length of a text in words.
pub fn words(tokens: &[Token]) -> usize {
    let letters = |text: &str| text.chars().filter(|&c| !is_combining_mark(c)).count();
    tokens.iter().map(|token| if token.is_spaceless { letters(&token.text) } else { 1 }).sum()
}

/// How often a phrase is in a text. In scripts without spaces, phrases are of one word.
pub fn count(text: &[Token], phrase: &[Token], is_prefix: bool) -> usize {
    if let [Token { text: word, is_spaceless: true }] = phrase {
        let count = |token: &Token| {
            token.text.char_indices().filter(|(at, _)| token.text[*at..].starts_with(word)).count()
        };
        return text.iter().map(count).sum();
    }
    let is_match = |found: &&[Token]| {
        let (last, first) = found.split_last().expect("phrases have a word");
        let (last_wanted, first_wanted) = phrase.split_last().expect("phrases have a word");
        let is_prefix = is_prefix || is_korean(&last_wanted.text);
        first == first_wanted
            && last.is_spaceless == last_wanted.is_spaceless
            && (last == last_wanted || (is_prefix && last.text.starts_with(&last_wanted.text)))
    };
    text.windows(phrase.len()).filter(is_match).count()
}

/// BM25 of texts, each given by its length and the frequencies of all terms.
pub fn scores(texts: &[(usize, Vec<usize>)]) -> Vec<f64> {
    let number = texts.len() as f64;
    let average = texts.iter().map(|(words, _)| *words as f64).sum::<f64>() / number;
    let score = |(words, frequencies): &(usize, Vec<usize>)| {
        let term = |(index, &frequency): (usize, &usize)| {
            let with_term = texts.iter().filter(|(_, all)| all[index] > 0).count() as f64;
            let idf = ((number - with_term + 0.5) / (with_term + 0.5)).ln();
            let idf = if idf <= 0.0 { 1e-6 } else { idf };
            let length = 1.0 - 0.75 + 0.75 * *words as f64 / average;
            idf * (frequency as f64 * 2.2) / (frequency as f64 + 1.2 * length)
        };
        frequencies.iter().enumerate().map(term).sum()
    };
    texts.iter().map(score).collect()
}
