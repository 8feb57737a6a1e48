//! The merge of notes: the properties by their keys, and the body by its lines.
//!
//! The merged body is parsed again, and counts only if each line has the same ancestors as in the
//! version that has written it. So the order of insertions affects only how often a merge succeeds.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use ranch_front_matter::Note;

use super::alignment::{is_similar, words};
use super::outline::{Kind, Line, outline};
use super::sequence::{self, Join, Piece};
use super::{BASE, LOCAL, REMOTE, anchors, doubles, lines, pick, yaml};

pub fn merge(versions: [&str; 3]) -> Option<String> {
    let notes = versions.map(Note::split);
    let properties = yaml::merge(notes.map(|note| note.yaml))?;
    let body = merge_bodies(notes.map(|note| note.body))?;
    let delimiters @ [_, local, remote] = notes.map(|note| note.delimiters);
    let needed = local.or(remote).filter(|_| !properties.is_empty());
    let (first, last) = pick(delimiters).flatten().or(needed).unwrap_or_default();
    let merged = [first, properties.as_str(), last, body.as_str()].concat();
    // Thematic breaks of the body must not become delimiters.
    let keeps_body = Note::split(&merged).body == body;
    keeps_body.then_some(merged)
}

struct Body<'a> {
    texts: Vec<&'a str>,
    lines: Vec<Line>,
}

impl<'a> Body<'a> {
    fn new(texts: Vec<&'a str>) -> Self {
        Self { lines: outline(&texts), texts }
    }

    /// For each line, a hash of its kind and of the ids and kinds of its ancestors.
    fn places(&self, ids: &[Id]) -> Vec<u64> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let mut places: Vec<u64> = Vec::with_capacity(self.lines.len());
        for line in &self.lines {
            let parent = line.parent.map(|parent| (places[parent], ids[parent]));
            places.push(hasher.hash_one((parent, line.kind)));
        }
        places
    }

    /// The indexes of the headings that another version lacks.
    fn own_headings(&self, other: &Self) -> HashSet<usize> {
        let known: HashSet<_> = other.headings().map(|index| other.texts[index]).collect();
        self.headings().filter(|index| !known.contains(self.texts[*index])).collect()
    }

    fn headings(&self) -> impl Iterator<Item = usize> {
        (0..self.lines.len()).filter(|index| self.lines[*index].kind == Kind::Heading)
    }
}

/// Identifies a line in all versions: the number of its piece, and whether the line has replaced
/// an unrelated one.
type Id = (usize, bool);

fn merge_bodies(versions: [&str; 3]) -> Option<String> {
    if let Some(body) = pick(versions) {
        return Some(body.to_owned());
    }
    let bodies = versions.map(|body| Body::new(lines(body)));
    let texts = bodies.each_ref().map(|body| body.texts.as_slice());
    let repeats = texts.map(|texts| anchors::repeats(texts.iter().copied()));
    let contexts = contexts(&bodies, &repeats);
    let context = |version: usize, index: usize| contexts[version][index];
    let pieces =
        sequence::merge(texts, context, |local: Range<usize>, remote: Range<usize>, common| {
            join(&bodies[LOCAL].lines[local], &bodies[REMOTE].lines[remote], common)
        })?;
    let merged = Body::new(pieces.iter().filter_map(|piece| piece.text).collect());
    let is_recurring = |text: &str| repeats[BASE].get(text) == Some(&true);
    let has_doubles =
        has_label_twice(&pieces) || doubles::exist(&pieces, &merged.lines, is_recurring);
    (!has_doubles && keeps_places(&bodies, &pieces, &merged)).then(|| merged.texts.concat())
}

/// What tells each line from equal ones, such as one task under several days: its closest ancestor
/// that every version has exactly once. `None` for the lines that only separate others. Ancestors
/// are numbered from 1, because a long one would otherwise be hashed for each of its children.
fn contexts(bodies: &[Body<'_>; 3], repeats: &[HashMap<&str, bool>; 3]) -> [Vec<Option<usize>>; 3] {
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
fn join(local: &[Line], remote: &[Line], common: usize) -> Option<Join> {
    // Both sides may have begun the same section. Two tables or code blocks only begin alike.
    let can_share = |line: &Line| {
        matches!(line.kind, Kind::Heading | Kind::Rule | Kind::Item { .. } | Kind::Text)
    };
    let shared = local[..common].iter().rposition(can_share).map_or(0, |last| last + 1);
    let (local, remote) = (&local[shared..], &remote[shared..]);
    let is_code = local.first()?.kind == Kind::Verbatim;
    (!is_code).then(|| Join { shared, is_local_first: rank(local) < rank(remote) })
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

/// Whether each line of the merged body is where the sides have put it.
fn keeps_places(bodies: &[Body<'_>; 3], pieces: &[Piece<'_>], merged: &Body<'_>) -> bool {
    let renamed = [LOCAL, REMOTE].map(|side| (side, renamed_headings(bodies, pieces, side)));
    let mut ids = bodies.each_ref().map(|body| vec![Id::default(); body.lines.len()]);
    let mut merged_ids = Vec::new();
    for (number, piece) in pieces.iter().enumerate() {
        let is_unrelated = renamed.iter().any(|(side, renamed)| {
            let pair = piece.origins[BASE].zip(piece.origins[*side]);
            pair.filter(|pair| piece.authors[*side] && !renamed.contains(pair))
                .is_some_and(|(old, new)| !is_edit(&bodies[BASE], old, bodies[*side].texts[new]))
        });
        for version in [BASE, LOCAL, REMOTE] {
            if let Some(index) = piece.origins[version] {
                ids[version][index] = (number, is_unrelated && piece.authors[version]);
            }
        }
        merged_ids.extend(piece.text.map(|_| (number, is_unrelated)));
    }
    let places = [BASE, LOCAL, REMOTE].map(|version| bodies[version].places(&ids[version]));
    let mut merged_places = merged.places(&merged_ids).into_iter();
    pieces.iter().all(|piece| {
        let found = [BASE, LOCAL, REMOTE].map(|it| Some(places[it][piece.origins[it]?]));
        if piece.text.is_none() {
            // Under another parent, the line may be a new one that only has the same text.
            return found.iter().all(|place| place.is_none() || *place == found[BASE]);
        }
        let place = merged_places.next();
        if piece.authors.contains(&true) {
            [LOCAL, REMOTE].into_iter().all(|side| !piece.authors[side] || found[side] == place)
        } else {
            pick(found) == Some(place)
        }
    })
}

/// Whether a line is still the same parent with this new text.
fn is_edit(base: &Body<'_>, index: usize, text: &str) -> bool {
    match base.lines[index].kind {
        // A new row fits only the columns for which it was written.
        Kind::Row => words(base.texts[index]).eq(words(text)),
        _ => is_similar(base.texts[index], text),
    }
}

/// The headings that have a new text but still one of their children, by their indexes in the base
/// and in one side.
fn renamed_headings(
    bodies: &[Body<'_>; 3],
    pieces: &[Piece<'_>],
    side: usize,
) -> HashSet<(usize, usize)> {
    let (base, changed) = (&bodies[BASE], &bodies[side]);
    let (gone, added) = (base.own_headings(changed), changed.own_headings(base));
    let parents = pieces.iter().filter(|piece| !piece.authors[side]).filter_map(|piece| {
        base.lines[piece.origins[BASE]?].parent.zip(changed.lines[piece.origins[side]?].parent)
    });
    parents.filter(|(old, new)| gone.contains(old) && added.contains(new)).collect()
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
