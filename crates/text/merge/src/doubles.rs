//! Recognizes text that both sides have added at one place in similar forms, so that a merge would
//! have it twice. Entries that merely follow one pattern, such as "Buy hay" and "Buy oats", are
//! different, and so are entries that only have the same first line.

use std::collections::HashSet;
use std::ops::Range;

use super::alignment::{is_similar, words};
use super::outline::{Kind, Line};
use super::sequence::Piece;
use super::{BASE, LOCAL, REMOTE};

/// Maximum lines per side that are compared in pairs. The time is quadratic.
const PAIRED_MAX: usize = 32;
/// Minimum bytes that a line and its correction have in common.
const COMMON_BYTES_MIN: usize = 10;
/// Words in a phrase.
const PHRASE_WORDS: usize = 3;
/// Common phrases that indicate a copy, if they are over a quarter of one side's phrases.
const FEW_PHRASES: usize = 6;
/// Common phrases that always indicate a copy.
const MANY_PHRASES: usize = 30;

/// A line that only one side has added.
struct Added<'a> {
    text: &'a str,
    /// Its words in lower case, separated by spaces.
    wording: String,
    line: Line,
    /// Whether it is a heading or item with children.
    begins_entry: bool,
}

/// `lines` is the outline of the merged text. A line that `is_recurring` is meant to occur often.
pub fn exist(
    pieces: &[Piece<'_>],
    lines: &[Line],
    overlaps: &[Range<usize>],
    is_recurring: impl Fn(&str) -> bool,
) -> bool {
    let mut indexes = 0..;
    let merged: Vec<_> = pieces.iter().map(|it| Some((it.text?, indexes.next()?))).collect();
    let parents: HashSet<_> = lines.iter().filter_map(|line| line.parent).collect();
    let added_by = |side: usize, number: usize| {
        let (piece, (text, index)) = (&pieces[number], merged[number]?);
        let is_added = piece.origins[BASE].is_none() && piece.has_one_author();
        let line = lines[index];
        let begins_entry =
            matches!(line.kind, Kind::Heading | Kind::Item { .. }) && parents.contains(&index);
        if !is_added || !piece.authors[side] || line.kind == Kind::Fence || is_recurring(text) {
            return None;
        }
        let wording = words(text).collect::<Vec<_>>().join(" ").to_lowercase();
        (!wording.is_empty()).then_some(Added { text, wording, line, begins_entry })
    };
    overlaps.iter().any(|overlap| {
        let [ours, theirs]: [Vec<_>; 2] = [LOCAL, REMOTE]
            .map(|side| overlap.clone().filter_map(|it| added_by(side, it)).collect());
        have_twin_siblings(&ours, &theirs)
            || share_lines(&ours, &theirs)
            || share_phrases(&ours, &theirs)
    })
}

/// Whether a parent would get the same heading, item or sentence twice, perhaps once corrected.
fn have_twin_siblings(ours: &[Added<'_>], theirs: &[Added<'_>]) -> bool {
    let [ours, theirs] = [prose(ours), prose(theirs)];
    let known: HashSet<_> =
        ours.iter().map(|it| (it.line.parent, &it.wording, it.begins_entry)).collect();
    // Two entries with the same first line differ in their children.
    let is_repeated = |it: &&Added<'_>| {
        known.contains(&(it.line.parent, &it.wording, false))
            || (!it.begins_entry && known.contains(&(it.line.parent, &it.wording, true)))
    };
    let corrects = |one: &Added<'_>, other: &Added<'_>| {
        one.line.parent == other.line.parent
            && one.wording != other.wording
            && is_correction(&one.wording, &other.wording)
    };
    let paired = || theirs.iter().take(PAIRED_MAX);
    theirs.iter().any(is_repeated)
        || ours.iter().take(PAIRED_MAX).any(|one| paired().any(|other| corrects(one, other)))
}

/// The lines except for code and bare marks such as `> [!note]`.
fn prose<'a>(side: &'a [Added<'a>]) -> Vec<&'a Added<'a>> {
    let is_prose = |it: &&Added<'_>| match it.line.kind {
        Kind::Quote | Kind::Row => words(it.text).count() >= PHRASE_WORDS,
        kind => kind != Kind::Verbatim,
    };
    side.iter().filter(is_prose).collect()
}

/// Whether two wordings differ only by further words, a typo, or a small part without numbers.
fn is_correction(one: &str, other: &str) -> bool {
    let start = equal_bytes(one.chars(), other.chars());
    let end = equal_bytes(one[start..].chars().rev(), other[start..].chars().rev());
    let middles = [one, other].map(|it| &it[start..it.len() - end]);
    if start + end < COMMON_BYTES_MIN || middles.iter().any(|it| it.contains(char::is_numeric)) {
        return false;
    }
    let is_within_word = one[..start].ends_with(char::is_alphabetic)
        || one[one.len() - end..].starts_with(char::is_alphabetic);
    let differing = middles[0].len().max(middles[1].len());
    (is_within_word && differing <= 2.max((start + end) / 8)) || is_similar(one, other)
}

fn equal_bytes(one: impl Iterator<Item = char>, other: impl Iterator<Item = char>) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).map(|(it, _)| it.len_utf8()).sum()
}

/// Whether most of one side's lines are also among the other side's.
fn share_lines(ours: &[Added<'_>], theirs: &[Added<'_>]) -> bool {
    let ours: HashSet<_> = ours.iter().map(|it| &it.wording).collect();
    let theirs: HashSet<_> = theirs.iter().map(|it| &it.wording).collect();
    let common = ours.intersection(&theirs).count();
    common > 1 && 2 * common > ours.len().min(theirs.len())
}

/// Finds a copied passage even if it was edited in several places, or wrapped differently.
fn share_phrases(ours: &[Added<'_>], theirs: &[Added<'_>]) -> bool {
    // A link or a date counts as one word.
    let [ours, theirs] = [ours, theirs].map(|side| {
        let all = side.iter().flat_map(|it| it.text.split_ascii_whitespace());
        all.filter(|word| words(word).next().is_some()).collect::<Vec<_>>()
    });
    let [ours, theirs] =
        [&ours, &theirs].map(|side| side.windows(PHRASE_WORDS).collect::<HashSet<_>>());
    let common = ours.intersection(&theirs).count();
    common >= MANY_PHRASES || (common >= FEW_PHRASES && 4 * common > ours.len().min(theirs.len()))
}
