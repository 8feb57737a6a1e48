//! Checks that the lines of a merged note are where their authors have put them.
//!
//! A new line must have the heading and the parents that its author chose. An old line may get
//! other ones, as when one side adds a heading far above a task that the other side ticks.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use super::alignment::is_similar;
use super::outline::{Body, Kind};
use super::sequence::Piece;
use super::{BASE, LOCAL, REMOTE, pick};

/// Identifies a parent in all versions: the number of a piece, and whether the line is new there
/// instead of the base's.
type Id = (u32, bool);

#[derive(Clone, Copy)]
struct Place {
    kind: Kind,
    parent: Option<Id>,
    /// The closest heading among the ancestors.
    heading: Option<Id>,
    /// A hash of the ids and kinds of the ancestors, up to the closest heading.
    ancestors: u64,
}

/// In `overlaps`, changes of both sides meet.
pub fn are_kept(
    bodies: &[Body<'_>; 3],
    merged: &Body<'_>,
    pieces: &[Piece<'_>],
    overlaps: &[Range<usize>],
) -> bool {
    let new_ids = new_ids(bodies, pieces);
    let mut ids = bodies.each_ref().map(|body| vec![Id::default(); body.lines.len()]);
    let mut merged_ids = Vec::new();
    for (number, (piece, &new)) in (0..).zip(pieces.iter().zip(&new_ids)) {
        for version in [BASE, LOCAL, REMOTE] {
            if let Some(index) = piece.origins[version] {
                ids[version][index] = if piece.authors[version] { new } else { (number, false) };
            }
        }
        merged_ids.extend(piece.text.map(|_| new));
    }
    let versions = [BASE, LOCAL, REMOTE].map(|version| places(&bodies[version], &ids[version]));
    let places_of =
        |piece: &Piece<'_>| [BASE, LOCAL, REMOTE].map(|it| Some(versions[it][piece.origins[it]?]));
    let mut merged_places = places(merged, &merged_ids).into_iter();
    let mut overlapping = vec![false; pieces.len()];
    for overlap in overlaps {
        overlapping[overlap.clone()].fill(true);
    }
    let is_disputed = |place: Place| place.parent.is_some_and(|it| overlapping[it.0 as usize]);
    // A line that one side has moved within its section may follow the other side's new heading.
    let moves = pieces.iter().filter(|piece| piece.text.is_none()).filter_map(|piece| {
        let (old, [base, local, remote]) = (piece.origins[BASE]?, places_of(piece));
        Some((bodies[BASE].texts[old], base?.heading, local.or(remote)?.heading))
    });
    let moves: HashSet<_> = moves.collect();
    // Both sides have written such a line, so it may begin two different entries.
    let is_common = |(number, is_new): Id| is_new && !pieces[number as usize].has_one_author();
    pieces.iter().enumerate().all(|(number, piece)| {
        let found = places_of(piece);
        let parents = found.map(|place| Some(place?.parent));
        let Some((text, place)) = piece.text.and_then(|it| Some((it, merged_places.next()?)))
        else {
            // Under another parent, the line may be a new one that only has the same text.
            return !overlapping[number]
                || parents.iter().all(|parent| parent.is_none() || *parent == parents[BASE]);
        };
        let written = [LOCAL, REMOTE].into_iter().filter(|side| piece.authors[*side]);
        let mut chosen = written.filter_map(|side| found[side]);
        // A line of another kind has only taken the place of the base's.
        if found[BASE].is_none_or(|old| chosen.clone().any(|it| it.kind != old.kind)) {
            let follows = |it: Place| {
                let parents = [it, place].map(|it| it.parent.filter(|_| it.parent != it.heading));
                moves.contains(&(text, it.heading, place.heading))
                    && (it.kind, parents[0]) == (place.kind, parents[1])
            };
            let joins_entries = piece.has_one_author() && place.parent.is_some_and(is_common);
            return !joins_entries && chosen.all(|it| it.allows(place) || follows(it));
        }
        let has_parent = match chosen.find(|it| Some(it.parent) != parents[BASE]) {
            Some(indented) => indented.parent == place.parent,
            None => !is_disputed(place) || pick(parents) == Some(Some(place.parent)),
        };
        has_parent && pick(found.map(|it| Some(it?.kind))) == Some(Some(place.kind))
    })
}

impl Place {
    /// Whether a line that its author has put here may end up in another place.
    fn allows(self, other: Self) -> bool {
        // The title above a section may come or go.
        let is_top_section = self.kind == Kind::Heading && self.parent.and(other.parent).is_none();
        self.kind == other.kind && (is_top_section || self.ancestors == other.ancestors)
    }
}

fn places(body: &Body<'_>, ids: &[Id]) -> Vec<Place> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let mut places: Vec<Place> = Vec::with_capacity(body.lines.len());
    for line in &body.lines {
        let ancestors = hasher.hash_one(line.parent.map(|parent| {
            let Place { kind, ancestors, .. } = places[parent];
            (ids[parent], kind, (kind != Kind::Heading).then_some(ancestors))
        }));
        let heading = line.parent.and_then(|it| {
            if places[it].kind == Kind::Heading { Some(ids[it]) } else { places[it].heading }
        });
        let parent = line.parent.map(|it| ids[it]);
        places.push(Place { kind: line.kind, parent, heading, ancestors });
    }
    places
}

/// For each piece, the id of its line in the merged text.
fn new_ids(bodies: &[Body<'_>; 3], pieces: &[Piece<'_>]) -> Vec<Id> {
    let mut ids: Vec<Id> = (0..).zip(pieces.iter().map(|it| it.authors.contains(&true))).collect();
    for side in [LOCAL, REMOTE] {
        let renamed = renamed(bodies, pieces, side);
        for (number, piece) in pieces.iter().enumerate().filter(|(_, it)| it.authors[side]) {
            let Some(new) = piece.origins[side] else { continue };
            let is_edit = |&old: &usize| {
                let (before, after) = (bodies[BASE].texts[old], bodies[side].texts[new]);
                match bodies[BASE].lines[old].kind {
                    Kind::Row => has_same_columns(before, after),
                    _ => is_similar(before, after),
                }
            };
            let edited = piece.origins[BASE].filter(is_edit).map(|_| number);
            if let Some(origin) = edited.or_else(|| renamed.get(&new).copied()) {
                ids[number] = (origin as u32, false);
            }
        }
    }
    ids
}

/// A new row fits only the columns for which it was written. They may be renamed, but not moved.
fn has_same_columns(old: &str, new: &str) -> bool {
    let [old, new] = [old, new].map(|row| row.split('|').map(str::trim).collect::<Vec<_>>());
    let known: HashSet<_> = old.iter().collect();
    old.len() == new.len() && old.iter().zip(&new).all(|it| it.0 == it.1 || !known.contains(it.1))
}

/// The lines of a side that stand in place of a parent and still have one of its children: their
/// indexes, and the numbers of those parents' pieces. Lines that swapped their texts do not count.
fn renamed(bodies: &[Body<'_>; 3], pieces: &[Piece<'_>], side: usize) -> HashMap<usize, usize> {
    let (base, changed) = (&bodies[BASE], &bodies[side]);
    let [old_texts, new_texts] = [base, changed].map(|it| it.texts.iter().collect::<HashSet<_>>());
    // For each changed line of a version: its piece, the number of kept texts above it, and whether
    // the other version has its text too.
    let (mut gone, mut added) = (HashMap::new(), HashMap::new());
    let mut kept = 0;
    for (number, piece) in pieces.iter().enumerate() {
        let (old, new) = (piece.origins[BASE], piece.origins[side]);
        if piece.is_changed_by(side) {
            gone.extend(old.map(|it| (it, (number, kept, new_texts.contains(&base.texts[it])))));
            added.extend(new.map(|it| (it, (kept, old_texts.contains(&changed.texts[it])))));
        } else if new.is_some_and(|it| changed.lines[it].kind != Kind::Blank) {
            kept += 1;
        }
    }
    let children = pieces.iter().filter_map(|piece| piece.origins[BASE].zip(piece.origins[side]));
    let children = children.filter(|&(old, new)| {
        base.texts[old] == changed.texts[new] || is_similar(base.texts[old], changed.texts[new])
    });
    let parents = children.filter_map(|(old, new)| {
        let (old, new) = (base.lines[old].parent?, changed.lines[new].parent?);
        let ((number, old_run, remains), (new_run, existed)) = (gone.get(&old)?, added.get(&new)?);
        let shapes = [base.lines[old], changed.lines[new]].map(|line| (line.kind, line.level));
        let fits = old_run == new_run && shapes[0] == shapes[1] && shapes[0].0 != Kind::Row;
        (fits && !(*remains && *existed)).then_some((new, *number))
    });
    parents.collect()
}
