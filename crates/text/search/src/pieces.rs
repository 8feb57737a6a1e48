//! Cuts a passage into pieces that a model accepts whole.
//!
//! Servers such as Ollama silently drop the end of a longer text, and Ranch does not know the
//! model's tokenizer. So the number of tokens is estimated, and too high rather than too low.

use std::collections::HashSet;
use std::iter;
use std::sync::LazyLock;

use crate::language::Language;
use crate::passages::first_cut;

/// Maximum letters of a word that tokenizers are assumed to cut into syllables.
const WORD_LETTERS_MAX: usize = 20;
/// Bytes for which at least one token is counted.
const TOKEN_BYTES_MAX: usize = 4;

/// Words that are one token each.
static COMMON_WORDS: LazyLock<HashSet<&str>> =
    LazyLock::new(|| Language::default().stop_words().collect());

/// An upper estimate for the tokenizers of BERT (`WordPiece`) and `RoBERTa` (byte-level BPE). It is
/// about twice the number of tokens of English prose, and still above that of random letters.
pub fn estimate_tokens(text: &str) -> usize {
    sizes(text).last().map_or(0, |(_, tokens)| tokens)
}

/// Cuts a text into pieces of up to `tokens_max`, without white space at their ends.
pub fn pieces(text: &str, tokens_max: usize) -> Vec<&str> {
    let (mut pieces, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let fitting = sizes(rest).take_while(|(_, tokens)| *tokens <= tokens_max).last();
        let mut bytes_max = fitting.map_or(0, |(bytes, _)| bytes).max(tokens_max.min(rest.len()));
        if bytes_max < rest.len() {
            // A last piece of a few words would have little meaning.
            bytes_max = bytes_max.min(rest.len() * 3 / 4);
        }
        let cut = first_cut(rest, bytes_max).max(rest.ceil_char_boundary(1));
        pieces.push(rest[..cut].trim_end());
        rest = rest[cut..].trim_start();
    }
    pieces
}

/// Cuts a text near its middle; `None` if it has a single character.
pub fn halves(text: &str) -> Option<[&str; 2]> {
    let (first, second) = text.split_at(first_cut(text, text.len() * 2 / 3));
    Some([first.trim(), second.trim()]).filter(|halves| !halves.contains(&""))
}

/// The bytes and tokens from the beginning of a text to the end of each word and other character.
fn sizes(text: &str) -> impl Iterator<Item = (usize, usize)> {
    let (mut end, mut tokens) = (0, 0);
    iter::from_fn(move || {
        let rest = &text[end..];
        let first = rest.chars().next()?;
        // A space is part of the token of the next word.
        let space = usize::from(first == ' ');
        let letters = rest.bytes().skip(space).take_while(u8::is_ascii_alphanumeric).count();
        if letters > 0 {
            tokens += word_tokens(&rest[space..space + letters]);
            end += space + letters;
        } else {
            tokens += first.len_utf8();
            end += first.len_utf8();
        }
        Some((end, tokens.max(end.div_ceil(TOKEN_BYTES_MAX))))
    })
}

/// `word` consists of ASCII letters and digits.
fn word_tokens(word: &str) -> usize {
    let lower = word.to_ascii_lowercase();
    let is_plain = word[1..] == lower[1..] && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let vowels = lower.matches(['a', 'e', 'i', 'o', 'u', 'y']).count();
    if is_plain && COMMON_WORDS.contains(lower.as_str()) {
        1
    } else if is_plain && word.len() <= WORD_LETTERS_MAX && 4 * vowels >= word.len() {
        word.len().div_ceil(2)
    } else {
        word.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_fit_and_lose_no_character() {
        let visible = |text: &str| text.split_whitespace().collect::<String>();
        let units = ["It eats. ", "馬は食べる。", "말", "3.14 ", "a[i]=b;\n", "Zm9v", "🐎", "a"];
        for unit in units {
            for (count, tokens_max) in [(1, 40), (30, 40), (300, 40), (300, 254)] {
                let text = unit.repeat(count);
                let pieces = pieces(&text, tokens_max);
                assert_eq!(visible(&pieces.concat()), visible(&text));
                for piece in pieces {
                    assert!((1..=tokens_max).contains(&estimate_tokens(piece)), "{piece}");
                }
            }
        }
    }

    #[test]
    fn prose_is_cut_after_sentences() {
        let text = "The mare gets her hay at six in the morning. ".repeat(20);
        let pieces = pieces(&text, 254);
        assert!(pieces.len() == 2 && pieces[0].ends_with("morning."), "{pieces:?}");
        assert_eq!(halves("Hay is dry. Grass is wet."), Some(["Hay is dry.", "Grass is wet."]));
        assert_eq!(halves("馬"), None);
    }
}
