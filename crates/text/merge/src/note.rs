//! The merge of notes: the properties by their keys, and the body by its lines.
//!
//! The merged body is parsed again, and counts only if its lines have the right [places]. So the
//! order of insertions affects only how often a merge succeeds.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Range;

use ranch_front_matter::Note;

use super::outline::{Body, Kind, Line};
use super::sequence::{self, Join, Piece};
use super::{BASE, LOCAL, REMOTE, anchors, doubles, lines, pick, places, timestamps, yaml};

pub fn merge(versions: [&str; 3]) -> Option<String> {
    let notes = versions.map(Note::split);
    let properties = timestamps::with_latest(notes.map(|note| note.yaml));
    let properties = yaml::merge(properties.each_ref().map(String::as_str))?;
    let body = merge_bodies(notes.map(|note| note.body))?;
    let delimiters @ [_, local, remote] = notes.map(|note| note.delimiters);
    let needed = local.or(remote).filter(|_| !properties.is_empty());
    let (first, last) = pick(delimiters).flatten().or(needed).unwrap_or_default();
    let merged = [first, properties.as_str(), last, body.as_str()].concat();
    // Thematic breaks of the body must not become delimiters.
    let keeps_body = Note::split(&merged).body == body;
    keeps_body.then_some(merged)
}

fn merge_bodies(versions: [&str; 3]) -> Option<String> {
    if let Some(body) = pick(versions) {
        return Some(body.to_owned());
    }
    let bodies = versions.map(|body| Body::new(lines(body)));
    let texts = bodies.each_ref().map(|body| body.texts.as_slice());
    let contexts = contexts(&bodies);
    let context = move |version: usize, index: usize| contexts[version][index];
    let pieces =
        sequence::merge(texts, context, |local: Range<usize>, remote: Range<usize>, _| {
            join(&bodies[LOCAL].lines[local], &bodies[REMOTE].lines[remote])
        })?;
    let merged = Body::new(pieces.iter().filter_map(|piece| piece.text).collect());
    let overlaps = overlaps(&pieces);
    let recurring = anchors::repeats(texts[BASE].iter().copied());
    let is_recurring = |text: &str| recurring.get(text) == Some(&true);
    let is_right = !has_label_twice(&pieces)
        && !doubles::exist(&pieces, &merged.lines, &overlaps, is_recurring)
        && places::are_kept(&bodies, &merged, &pieces, &overlaps);
    is_right.then(|| merged.texts.concat())
}

/// The runs of pieces in which changes of both sides meet, with at most blank lines between them.
/// Git reports a conflict for most of them, so they must pass stricter checks.
fn overlaps(pieces: &[Piece<'_>]) -> Vec<Range<usize>> {
    let separates = |piece: &Piece<'_>| {
        piece.authors == [false; 3] && piece.text.is_some_and(|text| !text.trim().is_empty())
    };
    let mut start = 0;
    let runs = pieces.split(separates).filter_map(|run| {
        let range = start..start + run.len();
        start = range.end + 1;
        let has_changed = |side: usize| run.iter().any(|piece| piece.is_changed_by(side));
        (has_changed(LOCAL) && has_changed(REMOTE)).then_some(range)
    });
    runs.collect()
}

/// What tells each line from equal ones, such as one task under several days: its closest ancestor
/// that every version has exactly once. `None` for the lines that only separate others. Ancestors
/// are numbered from 1, because a long one would otherwise be hashed for each of its children.
fn contexts(bodies: &[Body<'_>; 3]) -> [Vec<Option<usize>>; 3] {
    let repeats = bodies.each_ref().map(|body| anchors::repeats(body.texts.iter().copied()));
    let numbers: HashMap<&str, usize> = bodies[BASE].texts.iter().copied().zip(1..).collect();
    bodies.each_ref().map(|body| {
        // The context of each line's children.
        let mut passed_on: Vec<usize> = Vec::with_capacity(body.lines.len());
        let contexts = body.lines.iter().zip(&body.texts).map(|(line, &text)| {
            let inherited = line.parent.map_or(0, |parent| passed_on[parent]);
            let found = repeats.each_ref().map(|it| it.get(text).copied());
            passed_on.push(if found == [Some(false); 3] { numbers[text] } else { inherited });
            let is_layout = matches!(line.kind, Kind::Blank | Kind::Rule) || text == "```\n";
            (!is_layout).then_some(if found.contains(&Some(true)) { inherited } else { 0 })
        });
        contexts.collect()
    })
}

/// Orders two insertions at one place, so that each continues what its author has continued.
/// They share no lines, because two entries may only begin alike.
fn join(local: &[Line], remote: &[Line]) -> Option<Join> {
    let is_code = local.first()?.kind == Kind::Verbatim;
    (!is_code).then(|| Join { shared: 0, is_local_first: rank(local) < rank(remote) })
}

/// The insertion with the lower rank comes first: the one that is nested more deeply, and then the
/// one that is attached to the text above it.
fn rank(lines: &[Line]) -> ([Reverse<Option<usize>>; 2], [bool; 4]) {
    let is_blank = |line: &Line| line.kind == Kind::Blank;
    let levels = || lines.iter().filter(|line| !is_blank(line)).map(|line| line.level);
    let detachment = [
        lines.first().is_some_and(is_blank),
        !lines.last().is_some_and(is_blank),
        lines.iter().any(is_blank),
        // After a list item, a text would continue this item.
        lines.first().is_some_and(|line| line.kind != Kind::Text),
    ];
    ([levels().next(), levels().min()].map(Reverse), detachment)
}

/// Whether the two sides have defined the same footnote or link label.
fn has_label_twice(pieces: &[Piece<'_>]) -> bool {
    let mut authors = HashMap::new();
    pieces.iter().filter(|piece| piece.has_one_author()).any(|piece| {
        let definition = piece.text.and_then(|text| text.strip_prefix('[')?.split_once("]:"));
        let label = definition.map(|(label, _)| label).filter(|label| !label.contains(']'));
        label.is_some_and(|label| *authors.entry(label).or_insert(piece.authors) != piece.authors)
    })
}
