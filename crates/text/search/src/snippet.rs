//! Snippets: the part of a text that best shows why it matches.

use std::ops::Range;

use crate::chars::{is_invisible, is_spaceless, is_word_char, joins};
use crate::fold::as_utf8;
use crate::term::Term;
use crate::window::Window;

/// Maximum length of a snippet in characters.
const CHARS_MAX: usize = 200;
/// Maximum length of the matches that a snippet is built around, in characters. The rest is for the
/// text around them.
const CLUSTER_CHARS_MAX: usize = 140;
/// Maximum number of characters that are left out so as not to cut a word.
const WORD_CHARS_MAX: usize = 30;
/// Maximum number of matches of each term that are considered.
const MATCHES_MAX: usize = 1_000;

/// A match of a term, in bytes of the text.
#[derive(Clone, Debug)]
pub(crate) struct TermMatch {
    pub(crate) range: Range<usize>,
    pub(crate) term: usize,
}

/// The matches in a window, by position.
pub(crate) fn find(terms: &[Term], window: &Window<'_>) -> Vec<TermMatch> {
    let mut found: Vec<_> = terms
        .iter()
        .enumerate()
        .flat_map(|(index, term)| {
            let matches = term.matches(window).take(MATCHES_MAX);
            matches.map(move |range| TermMatch { range: term.origin(window, range), term: index })
        })
        .collect();
    found.sort_by_key(|found| (found.range.start, found.range.end));
    found
}

/// The snippet, split so that every second part is a match.
pub(crate) fn parts(text: &[u8], matches: &[TermMatch]) -> Vec<String> {
    let text = &*as_utf8(text);
    let cluster = best_cluster(text, matches);
    let range = around(text, cluster);
    let mut parts = Vec::new();
    let mut position = range.start;
    for TermMatch { range: found, .. } in matches {
        let is_shown = found.start < range.end || found.is_empty();
        // Matches of different terms may overlap; the first one is shown.
        if (position..=range.end).contains(&found.start) && is_shown {
            let end = found.end.min(range.end);
            parts.push(text[position..found.start].to_owned());
            parts.push(text[found.start..end].to_owned());
            position = end;
        }
    }
    parts.push(text[position..range.end].to_owned());
    parts
}

/// The range with matches of the most terms. Ties go to the range with the most matches, and then
/// to the first.
fn best_cluster(text: &str, matches: &[TermMatch]) -> Range<usize> {
    let mut best = (0, 0, 0..0);
    let mut first = 0;
    let mut counts = vec![0_usize; matches.iter().map(|found| found.term + 1).max().unwrap_or(0)];
    let mut chars = 0;
    for (last, found) in matches.iter().enumerate() {
        if last > 0 {
            chars += count_chars(text, matches[last - 1].range.start..found.range.start);
        }
        counts[found.term] += 1;
        while first < last && chars + count_chars(text, found.range.clone()) > CLUSTER_CHARS_MAX {
            chars -= count_chars(text, matches[first].range.start..matches[first + 1].range.start);
            counts[matches[first].term] -= 1;
            first += 1;
        }
        let terms = counts.iter().filter(|&&count| count > 0).count();
        let number = last + 1 - first;
        if (terms, number) > (best.0, best.1) {
            let end = matches[first..=last].iter().map(|found| found.range.end).max();
            best = (terms, number, matches[first].range.start..end.unwrap_or_default());
        }
    }
    best.2
}

fn count_chars(text: &str, range: Range<usize>) -> usize {
    text[range].chars().count()
}

/// Extends a range on both sides to whole words, up to the length of a snippet.
fn around(text: &str, cluster: Range<usize>) -> Range<usize> {
    let (before, inner) = (&text[..cluster.start], &text[cluster.clone()]);
    let after = &text[cluster.end..];
    if let Some((cut, _)) = inner.char_indices().nth(CHARS_MAX) {
        return cluster.start..cluster.start + cut;
    }
    let spare = CHARS_MAX - inner.chars().count();
    let chars_after = after.chars().take(spare).count();
    let chars_before = before.chars().rev().take((spare / 2).max(spare - chars_after)).count();
    let start = before.char_indices().rev().take(chars_before).last().map_or(0, |(at, _)| at);
    let start = if chars_before == 0 { cluster.start } else { start };
    let end = after.char_indices().nth(spare - chars_before);
    let end = end.map_or(text.len(), |(at, _)| cluster.end + at);
    whole_word_start(text, start..cluster.start)..whole_word_end(text, cluster.end..end)
}

/// The first position in a range where no word is cut.
fn whole_word_start(text: &str, range: Range<usize>) -> usize {
    let positions = text[range.clone()].char_indices().map(|(at, _)| range.start + at);
    let mut positions = positions.chain([range.end]).take(WORD_CHARS_MAX);
    let whole = positions.clone().find(|&at| cut(text, at) == Cut::BetweenWords);
    let start = whole.or_else(|| positions.find(|&at| cut(text, at) != Cut::WithinCharacter));
    start.unwrap_or(range.end)
}

/// The last position in a range where no word is cut.
fn whole_word_end(text: &str, range: Range<usize>) -> usize {
    let positions = text[range.clone()].char_indices().rev().map(|(at, _)| range.start + at);
    let mut positions = [range.end].into_iter().chain(positions).take(WORD_CHARS_MAX);
    let whole = positions.clone().find(|&at| cut(text, at) == Cut::BetweenWords);
    let end = whole.or_else(|| positions.find(|&at| cut(text, at) != Cut::WithinCharacter));
    end.unwrap_or(range.start)
}

/// What a cut at a position divides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    BetweenWords,
    WithinWord,
    /// Within what readers see as one character: a letter and its accent, or an emoji of several
    /// code points.
    WithinCharacter,
}

fn cut(text: &str, position: usize) -> Cut {
    const JOINER: char = '\u{200d}';
    let last = text[..position].chars().next_back();
    let next = text[position..].chars().next();
    let (Some(last), Some(next)) = (last, next) else { return Cut::BetweenWords };
    let is_skin_tone = matches!(next, '\u{1f3fb}'..='\u{1f3ff}');
    let is_flag = |c| matches!(c, '\u{1f1e6}'..='\u{1f1ff}');
    if joins(next) || is_invisible(next) || is_skin_tone || last == JOINER {
        Cut::WithinCharacter
    } else if is_flag(last) && is_flag(next) {
        Cut::WithinWord
    } else if !(is_word_char(last) && is_word_char(next)) || is_spaceless(next) {
        Cut::BetweenWords
    } else {
        Cut::WithinWord
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Case;
    use crate::query::Query;
    use crate::window::Windows;

    fn snippet(query: &str, text: &str) -> Vec<String> {
        let query = Query::words(query, Case::Ignore).unwrap();
        let mut windows = Windows::new(Some(Case::Ignore), true);
        let window = windows.open(text.as_bytes(), 0);
        parts(text.as_bytes(), &find(&query.terms, &window))
    }

    #[test]
    fn short_texts_are_shown_whole() {
        assert_eq!(snippet("b", "a B c"), ["a ", "B", " c"]);
        assert_eq!(snippet("café", "Cafe\u{301}"), ["", "Cafe\u{301}", ""]);
        assert_eq!(snippet("fine", "a ﬁne!"), ["a ", "ﬁne", "!"]);
        assert_eq!(snippet("京", "東京都"), ["東", "京", "都"]);
        assert_eq!(snippet("\"a b\" b", "a b b"), ["", "a b", " ", "b", ""]);
    }

    #[test]
    fn the_closest_matches_are_shown() {
        let filler = "lorem ipsum ".repeat(50);
        let text = format!("raft {filler} log {filler} the raft log {filler} raft");
        let parts = snippet("raft log", &text);
        assert_eq!([&*parts[1], &*parts[3]], ["raft", "log"]);
        assert!(parts[0].ends_with(" the ") && parts[2] == " ");
        let shown = parts.concat();
        assert!(text.contains(&shown) && (150..=200).contains(&shown.chars().count()), "{shown}");
        let is_word = |word: &str| "lorem ipsum the raft log".contains(word);
        assert!(shown.split_whitespace().all(is_word), "{shown}");
    }

    #[test]
    fn no_character_is_cut() {
        for unit in ["e\u{301}", "👩‍💻", "👍🏽", "กำ", "が"] {
            let text = format!("{} x {}", unit.repeat(300), unit.repeat(300));
            let shown = snippet("x", &text).concat();
            let (before, after) = shown.split_once(" x ").unwrap();
            assert!(before.len() % unit.len() == 0 && after.len() % unit.len() == 0, "{shown}");
            assert!(shown.chars().count() <= 200);
        }
    }
}
