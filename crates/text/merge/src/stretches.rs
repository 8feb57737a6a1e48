//! Decides whether the changes of two sides can be combined without a guess.
//!
//! The [anchors](super::anchors) that both sides have kept divide the base into stretches. If only
//! one side has changed a stretch, every alignment gives the same result. If both have, Git and
//! `similar::TextMerge` report a conflict. But changes of adjacent lines are the usual case in a
//! list of tasks, so they are combined here if each has only one reading. As in Git, a blank
//! line separates changes too, unless equal lines near it could be mistaken for each other.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::alignment::Alignment;
use super::diff::Pair;
use super::{BASE, LOCAL, REMOTE, anchors};

/// Pieces with the same id can be mistaken for each other. Layout has no id.
type Id = Option<u32>;
/// A range of pieces in each version.
type Stretch = [Range<usize>; 3];

struct Side<'a> {
    ids: &'a [Id],
    anchors: Vec<Pair>,
    alignment: Alignment,
}

struct Versions<'a> {
    base: &'a [Id],
    /// For each id of the base, whether it occurs there more than once.
    repeats: HashMap<u32, bool>,
    /// Whether over a quarter of a version's pieces repeat. The values then come from a small set,
    /// so an edited piece can equal its neighbour by chance.
    is_repetitive: bool,
    /// Whether most pieces of the base occur once.
    is_varied: bool,
    sides: [Side<'a>; 2],
}

/// Aligns the local and the remote version with the base. Returns `None` if their merge would
/// depend on a choice between alignments. See [`super::sequence::merge`] for `context`.
pub fn align(
    texts: [&[&str]; 3],
    context: impl Fn(usize, usize) -> Option<usize>,
) -> Option<[Alignment; 2]> {
    let ids = identify(texts, context);
    let [ours, theirs] = [LOCAL, REMOTE].map(|side| {
        let anchors = anchors::find(&ids[BASE], &ids[side])?;
        let alignment = Alignment::through(texts[BASE], texts[side], &anchors)?;
        Some(Side { ids: &ids[side], anchors, alignment })
    });
    let sides = [ours?, theirs?];
    let repeats = anchors::repeats(ids[BASE].iter().flatten().copied());
    let is_repetitive = ids.iter().any(|ids| {
        let known = || ids.iter().flatten().copied();
        let single = anchors::repeats(known()).into_values().filter(|it| !it).count();
        4 * single < 3 * known().count()
    });
    let is_varied =
        2 * repeats.values().filter(|it| !**it).count() > ids[BASE].iter().flatten().count();
    let versions = Versions { base: &ids[BASE], repeats, is_repetitive, is_varied, sides };
    let [ours, theirs] = &versions.sides;
    let shared =
        ours.anchors.iter().filter_map(|&(old, here)| Some([old, here, theirs.anchor(old)?]));
    for stretch in divided(&texts.map(|it| 0..it.len()), shared) {
        if !versions.has_one_author(texts, &stretch)
            && !versions.has_one_reading(stretch.clone())
            && !versions.is_divided_by_layout(texts, &stretch)
        {
            return None;
        }
    }
    Some(versions.sides.map(|side| side.alignment))
}

/// The parts of a stretch between some pieces, given by their indexes in each version.
fn divided(
    stretch: &Stretch,
    dividers: impl Iterator<Item = [usize; 3]>,
) -> impl Iterator<Item = Stretch> {
    let mut start = stretch.each_ref().map(|range| range.start);
    dividers.chain([stretch.each_ref().map(|range| range.end)]).map(move |end| {
        let part = [BASE, LOCAL, REMOTE].map(|it| start[it]..end[it]);
        start = end.map(|index| index + 1);
        part
    })
}

fn identify(texts: [&[&str]; 3], context: impl Fn(usize, usize) -> Option<usize>) -> [Vec<Id>; 3] {
    let mut known = HashMap::new();
    [BASE, LOCAL, REMOTE].map(|version| {
        let ids = texts[version].iter().enumerate().map(|(index, text)| {
            let next = known.len() as u32;
            Some(*known.entry((*text, context(version, index)?)).or_insert(next))
        });
        ids.collect()
    })
}

impl Versions<'_> {
    /// Whether at most one side has changed a stretch, or both in the same way.
    fn has_one_author(&self, texts: [&[&str]; 3], stretch: &Stretch) -> bool {
        let [ours, theirs] = &self.sides;
        let [base, local, remote] = [BASE, LOCAL, REMOTE].map(|it| &texts[it][stretch[it].clone()]);
        let is_same = local == remote && ours.kept(&stretch[BASE]).eq(theirs.kept(&stretch[BASE]));
        local == base || remote == base || is_same
    }

    /// Whether a stretch has distinct pieces, and layout that both sides have kept separates their
    /// changes.
    fn is_divided_by_layout(&self, texts: [&[&str]; 3], stretch: &Stretch) -> bool {
        let [ours, theirs] = &self.sides;
        let is_distinct = |(ids, range): (&[Id], &Range<usize>)| {
            anchors::repeats(ids[range.clone()].iter().flatten()).into_values().all(|it| !it)
        };
        let kept = |side: &Side<'_>, old: usize| {
            Some(side.alignment.fates[old]).filter(|fate| fate.is_kept())?.index()
        };
        let layout = stretch[BASE].clone().filter(|old| self.base[*old].is_none());
        let dividers = layout.filter_map(|old| Some([old, kept(ours, old)?, kept(theirs, old)?]));
        self.is_varied
            && [self.base, ours.ids, theirs.ids].into_iter().zip(stretch).all(is_distinct)
            && divided(stretch, dividers).all(|part| self.has_one_author(texts, &part))
    }

    /// Whether it is certain what each side has done in a stretch that both have changed.
    fn has_one_reading(&self, [base, local, remote]: Stretch) -> bool {
        let [ours, theirs] = &self.sides;
        let [here, there] =
            [(ours, local), (theirs, remote)].map(|(side, range)| side.new_ids(range));
        let is_clear = |old: usize| {
            let is_certain = |side: &Side<'_>| {
                side.anchor(old).is_some() || !side.alignment.fates[old].is_kept()
            };
            self.base[old].is_none_or(|id| {
                !self.is_repetitive && !self.repeats[&id] && self.sides.iter().all(is_certain)
            })
        };
        // If both sides remove blank lines, nothing says whether these are the same ones.
        let keeps_layout = |side: &Side<'_>| {
            side.kept(&base).zip(&self.base[base.clone()]).all(|(kept, id)| kept || id.is_some())
        };
        base.clone().all(is_clear)
            && self.sides.iter().any(keeps_layout)
            && !here.iter().chain(&there).any(|id| self.repeats.contains_key(id))
            && (!self.is_repetitive || here.is_disjoint(&there))
            && ours.is_alone_in_rewrites(theirs, &base)
            && theirs.is_alone_in_rewrites(ours, &base)
    }
}

impl Side<'_> {
    /// This side's index of a piece of the base, if that is an anchor.
    fn anchor(&self, old: usize) -> Option<usize> {
        let found = self.anchors.binary_search_by_key(&old, |pair| pair.0);
        found.ok().map(|index| self.anchors[index].1)
    }

    fn kept(&self, base: &Range<usize>) -> impl Iterator<Item = bool> {
        self.alignment.fates[base.clone()].iter().map(|fate| fate.is_kept())
    }

    /// The ids of this side's pieces in a range, except for its anchors.
    fn new_ids(&self, own: Range<usize>) -> HashSet<u32> {
        let is_new = |new: &usize| self.anchors.binary_search_by_key(new, |pair| pair.1).is_err();
        own.filter(is_new).filter_map(|new| self.ids[new]).collect()
    }

    /// Whether the other side has left alone the parts of a stretch that this side has rewritten.
    /// Nothing says where its changes would belong in the new text.
    fn is_alone_in_rewrites(&self, other: &Self, base: &Range<usize>) -> bool {
        let (rewritten, other) = (&self.alignment.rewritten, &other.alignment);
        let later = &rewritten[rewritten.partition_point(|part| part.start < base.start)..];
        let parts = later.iter().take_while(|part| part.end <= base.end).cloned();
        parts
            .flatten()
            .all(|old| other.fates[old].is_kept() && other.insertions[old + 1].is_empty())
    }
}
