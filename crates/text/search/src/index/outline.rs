//! Which tokens a text must have to match a regular expression.
//!
//! The expression is multiplied out to a few outlines, one of which each match has. A word between
//! two separators is a whole token, which the index finds at once. Of other words, it only knows
//! that some token contains their ASCII letters, so it must read its whole dictionary.
//!
//! Parts of the expression that would exceed [`SIZE_MAX`] count as any text. The filter then lets
//! more texts through, and the scan rejects them.

use regex_syntax::hir::{Class, Hir, HirKind, Look};

use super::filter::{Filter, Tokens, infixes};
use crate::chars::{self, Case};
use crate::fold::FoldedText;
use crate::tokens::{self, Kind, TOKEN_BYTES_MAX};
use crate::window::Window;

/// Number of outlines beyond which a sequence is not multiplied out further.
const OUTLINES_MAX: usize = 16;
/// Maximum [`size`] of the outlines of a sequence or an alternation.
const SIZE_MAX: usize = 2_048;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    /// This character, or another that is folded to the same.
    Letter(char),
    /// Characters that belong to no word, or the start or end of a line.
    Separator,
    /// Any text, even none, that fulfils a filter.
    Text(Filter),
}

type Outline = Vec<Piece>;

const ANYTHING: Piece = Piece::Text(Filter::All(Vec::new()));

pub(crate) fn filter_of_regex(expression: &Hir) -> Filter {
    filter_of(&outlines(expression))
}

fn outlines(expression: &Hir) -> Vec<Outline> {
    match expression.kind() {
        HirKind::Empty => vec![Vec::new()],
        HirKind::Literal(literal) => {
            vec![String::from_utf8_lossy(&literal.0).chars().map(piece_of).collect()]
        }
        HirKind::Class(Class::Unicode(class)) => {
            let mut all = class.iter().flat_map(|range| range.start()..=range.end()).map(piece_of);
            let first = all.next().filter(|first| all.all(|other| is_same(first, &other)));
            vec![vec![first.unwrap_or(ANYTHING)]]
        }
        HirKind::Look(Look::Start | Look::End | Look::StartCRLF | Look::EndCRLF) => {
            vec![vec![Piece::Separator]]
        }
        HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) => vec![vec![ANYTHING]],
        HirKind::Capture(capture) => outlines(&capture.sub),
        HirKind::Repetition(repetition) => match (repetition.min, repetition.max) {
            (0, Some(1)) => distinct([Vec::new()].into_iter().chain(outlines(&repetition.sub))),
            (0, _) => vec![vec![ANYTHING]],
            _ => sequence(outlines(&repetition.sub), &[vec![ANYTHING]]),
        },
        HirKind::Concat(parts) => {
            parts.iter().fold(vec![Vec::new()], |before, part| sequence(before, &outlines(part)))
        }
        HirKind::Alternation(all) => {
            let all: Vec<_> = all.iter().flat_map(outlines).collect();
            if size(&all) > SIZE_MAX { vec![vec![ANYTHING]] } else { distinct(all) }
        }
    }
}

fn piece_of(letter: char) -> Piece {
    if letter.is_whitespace() || (letter.is_ascii() && !letter.is_ascii_alphanumeric()) {
        return Piece::Separator;
    }
    // The Kelvin sign and the long s are cases of ASCII letters.
    Piece::Letter(match letter {
        '\u{212a}' => 'k',
        'ſ' => 's',
        _ => letter.to_ascii_lowercase(),
    })
}

fn is_same(one: &Piece, other: &Piece) -> bool {
    let (Piece::Letter(one), Piece::Letter(other)) = (one, other) else { return one == other };
    if one.is_ascii() || other.is_ascii() {
        return one == other;
    }
    let [one, other] = [one, other].map(|letter| chars::fold(*letter, Case::Ignore));
    one.class == other.class && one.bytes() == other.bytes()
}

/// The outlines of one expression that is followed by another.
fn sequence(mut before: Vec<Outline>, after: &[Outline]) -> Vec<Outline> {
    let fits =
        |before: &[Outline]| size(before) * after.len() + size(after) * before.len() <= SIZE_MAX;
    if before.len() > 1 && (before.len() * after.len() > OUTLINES_MAX || !fits(&before)) {
        // The separator at the end of all outlines still begins the next word.
        let is_separated = before.iter().all(|it| it.last() == Some(&Piece::Separator));
        let summary = [Piece::Text(filter_of(&before))].into_iter();
        before = vec![summary.chain(is_separated.then_some(Piece::Separator)).collect()];
    }
    let anything = [vec![ANYTHING]];
    let after = if fits(&before) { after } else { &anything };
    let join = |first: &Outline, second: &Outline| {
        let mut both = [&first[..], second].concat();
        both.dedup_by(|one, other| one == other && !matches!(one, Piece::Letter(_)));
        both
    };
    distinct(before.iter().flat_map(|first| after.iter().map(move |second| join(first, second))))
}

/// The number of outlines, of their pieces, and of the conditions in these.
fn size(outlines: &[Outline]) -> usize {
    let of_piece = |piece: &Piece| if let Piece::Text(filter) = piece { filter.size() } else { 1 };
    outlines.len() + outlines.iter().flatten().map(of_piece).sum::<usize>()
}

fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

fn filter_of(outlines: &[Outline]) -> Filter {
    let mut all: Vec<_> = outlines.iter().map(|outline| conditions(outline)).collect();
    all.sort_by_key(Vec::len);
    // An outline that demands more than another one adds no text.
    let mut weakest: Vec<Vec<Filter>> = Vec::new();
    for next in all {
        if !weakest.iter().any(|known| known.iter().all(|filter| next.contains(filter))) {
            weakest.push(next);
        }
    }
    // What all outlines demand is kept once. Otherwise each further alternation would multiply it.
    let mut common = weakest.first().cloned().unwrap_or_default();
    common.retain(|filter| weakest.iter().all(|conditions| conditions.contains(filter)));
    for conditions in &mut weakest {
        conditions.retain(|filter| !common.contains(filter));
    }
    if weakest.len() > 1 {
        let choice = Filter::Any(weakest.into_iter().map(Filter::All).collect());
        common
            .insert(common.iter().take_while(|it| matches!(it, Filter::Tokens(_))).count(), choice);
    }
    Filter::All(common)
}

/// What a text with an outline fulfils. Whole tokens come first.
fn conditions(outline: &[Piece]) -> Vec<Filter> {
    let (mut whole, mut others) = (Vec::new(), Vec::new());
    let (mut word, mut is_at_start) = (String::new(), false);
    for piece in outline.iter().chain([&ANYTHING]) {
        match piece {
            Piece::Letter(letter) => {
                word.push(*letter);
                continue;
            }
            Piece::Separator if is_at_start => whole.extend(tokens_of(&word)),
            Piece::Separator => others.extend(infixes(word.as_bytes())),
            Piece::Text(filter) => {
                others.extend(infixes(word.as_bytes()));
                others.extend_from_slice(filter.parts());
            }
        }
        word.clear();
        is_at_start = *piece == Piece::Separator;
    }
    distinct(whole.into_iter().chain(others))
}

/// The tokens of a text between two separators.
fn tokens_of(word: &str) -> Vec<Filter> {
    let (folded, mut found) = (FoldedText::of(word, Case::Ignore), Vec::new());
    tokens::for_each(&Window::of_folded(&folded), |token| {
        // In a text, a character without width may join or separate words in another way.
        let is_certain = !word.contains(chars::is_invisible) && token.bytes.len() < TOKEN_BYTES_MAX;
        if is_certain && matches!(token.kind, Kind::Word | Kind::Letter | Kind::Pair) {
            found.push(Filter::Tokens(Tokens::Equal(token.bytes.to_vec())));
        }
    });
    found
}
