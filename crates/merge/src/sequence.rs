//! The three-way merge of sequences, such as the lines of a text or the elements of a list.
//!
//! `similar::TextMerge` would reject changes of adjacent lines, as Git does. In a list of tasks,
//! these are the usual case.

use std::collections::HashSet;
use std::ops::Range;

use similar::DiffTag;
use similar::algorithms::{Capture, Compact, Replace, myers};

use super::{BASE, LOCAL, REMOTE, pick};

/// Maximum pieces of a replaced part that are searched for edited pieces. The time is quadratic.
const SEARCHED_MAX: usize = 32;

/// What has become of a piece of the base, with its index in the changed version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Kept(usize),
    Edited(usize),
    Removed,
}

impl Fate {
    pub fn index(self) -> Option<usize> {
        match self {
            Self::Kept(index) | Self::Edited(index) => Some(index),
            Self::Removed => None,
        }
    }

    pub fn edit(self) -> Option<usize> {
        self.index().filter(|_| !self.is_kept())
    }

    pub fn is_kept(self) -> bool {
        matches!(self, Self::Kept(_))
    }
}

/// How a changed version differs from the base.
pub struct Alignment {
    /// One for each piece of the base.
    pub fates: Vec<Fate>,
    /// The new pieces before each piece of the base, and those at the end.
    pub insertions: Vec<Range<usize>>,
}

impl Alignment {
    pub fn of(base: &[&str], changed: &[&str]) -> Self {
        // `capture_diff_slices` would instantiate every algorithm.
        let mut edits = Compact::new(Replace::new(Capture::new()), base, changed);
        let Ok(()) = myers::diff(&mut edits, base, 0..base.len(), changed, 0..changed.len());
        let ops = edits.into_inner().into_inner().into_ops();
        let equal = ops.iter().filter(|op| op.tag() == DiffTag::Equal);
        let equal = equal.flat_map(|op| op.old_range().zip(op.new_range()));
        let mut alignment = Self { fates: Vec::new(), insertions: Vec::new() };
        let mut next = 0;
        for (old, new) in equal.chain([(base.len(), changed.len())]) {
            let similar = similar_pairs(base, changed, alignment.fates.len()..old, next..new);
            for (old, new) in similar.into_iter().chain([(old, new)]) {
                // The pieces between two pairs replace each other one by one.
                let mut added = next..new;
                for replaced in &base[alignment.fates.len()..old] {
                    alignment.push(Range::default(), fate(replaced, changed, added.next()));
                }
                match base.get(old) {
                    Some(piece) => alignment.push(added, fate(piece, changed, Some(new))),
                    None => alignment.insertions.push(added),
                }
                next = new + 1;
            }
        }
        alignment
    }

    fn push(&mut self, insertion: Range<usize>, fate: Fate) {
        self.insertions.push(insertion);
        self.fates.push(fate);
    }

    /// Whether the changes of this version at a gap of the base rule out that the other version
    /// inserts these pieces there.
    fn excludes(&self, own: &[&str], gap: usize, inserted: &[&str]) -> bool {
        let neighbours = &self.fates[gap.saturating_sub(1)..self.fates.len().min(gap + 1)];
        // This version may have inserted the same piece, and have edited the one beside it.
        let mut edits = neighbours.iter().filter_map(|fate| Some(own[fate.edit()?]));
        !inserted.is_empty()
            && (*neighbours == [Fate::Removed; 2]
                || edits.any(|edit| has_words(edit) && inserted.contains(&edit)))
    }
}

fn fate(piece: &str, changed: &[&str], index: Option<usize>) -> Fate {
    match index {
        Some(index) if changed[index] == piece => Fate::Kept(index),
        Some(index) => Fate::Edited(index),
        None => Fate::Removed,
    }
}

/// The pieces of a replaced part that were only edited, with their new indexes.
fn similar_pairs(
    base: &[&str],
    changed: &[&str],
    removed: Range<usize>,
    mut added: Range<usize>,
) -> Vec<(usize, usize)> {
    let mut pairs = Vec::new();
    if removed.len().max(added.len()) <= SEARCHED_MAX {
        for old in removed {
            if let Some(new) = added.clone().find(|new| is_similar(base[old], changed[*new])) {
                pairs.push((old, new));
                added.start = new + 1;
            }
        }
    }
    pairs
}

/// Whether one text has all words of the other, as a task has after it was ticked or extended.
pub fn is_similar(one: &str, other: &str) -> bool {
    let includes = |long: &str, short: &str| {
        let mut available = words(long);
        words(short).next().is_some()
            && words(short).all(|word| available.any(|it| it.eq_ignore_ascii_case(word)))
    };
    includes(one, other) || includes(other, one)
}

/// The words of a text, without the `x` of a ticked task.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric()).filter(|word| !matches!(*word, "" | "x" | "X"))
}

fn has_words(text: &str) -> bool {
    words(text).next().is_some()
}

/// A piece of the merged sequence, or one that was removed.
pub struct Piece<'a> {
    /// Its index in each version that has it.
    pub origins: [Option<usize>; 3],
    /// Whether each version has added or edited it.
    pub authors: [bool; 3],
    /// `None` if it was removed.
    pub text: Option<&'a str>,
}

impl<'a> Piece<'a> {
    /// Returns `None` if the two sides have changed the piece differently.
    fn new(versions: [&[&'a str]; 3], origins: [Option<usize>; 3]) -> Option<Self> {
        let texts = [BASE, LOCAL, REMOTE].map(|it| origins[it].map(|index| versions[it][index]));
        let authors = texts.map(|text| text.is_some() && text != texts[BASE]);
        Some(Self { origins, authors, text: pick(texts)? })
    }

    pub fn has_one_author(&self) -> bool {
        self.authors[LOCAL] != self.authors[REMOTE]
    }
}

/// How to keep the pieces that both sides have inserted at one place.
pub struct Join {
    /// Number of equal pieces at the beginning that are kept only once.
    pub shared: usize,
    pub is_local_first: bool,
}

/// Merges three sequences. Each piece of each version is the origin of one piece of the result.
///
/// If both sides have inserted at one place, `join` gets the local and the remote insertion, and
/// the number of equal pieces with which they begin. It returns `None` for a conflict.
pub fn merge<'a>(
    versions: [&[&'a str]; 3],
    join: impl Fn(Range<usize>, Range<usize>, usize) -> Option<Join>,
) -> Option<Vec<Piece<'a>>> {
    let [base, local, remote] = versions;
    let [ours, theirs] = [local, remote].map(|changed| Alignment::of(base, changed));
    let (mut pieces, mut given_up) = (Vec::new(), HashSet::new());
    let insertions = ours.insertions.iter().cloned().zip(theirs.insertions.iter().cloned());
    for (gap, (in_local, in_remote)) in insertions.enumerate() {
        if ours.excludes(local, gap, &remote[in_remote.clone()])
            || theirs.excludes(remote, gap, &local[in_local.clone()])
        {
            return None;
        }
        for origins in combine(versions, in_local, in_remote, &join)? {
            pieces.push(Piece::new(versions, origins)?);
        }
        if let Some(text) = base.get(gap) {
            let (here, there) = (ours.fates[gap], theirs.fates[gap]);
            pieces.push(Piece::new(versions, [Some(gap), here.index(), there.index()])?);
            if !here.is_kept() && !there.is_kept() && has_words(text) {
                given_up.insert(*text);
            }
        }
    }
    // One side has moved this piece, and the other side has removed it or moved it elsewhere.
    let is_contested = |piece: &Piece<'_>| {
        piece.has_one_author() && piece.text.is_some_and(|text| given_up.contains(text))
    };
    (!pieces.iter().any(is_contested)).then_some(pieces)
}

/// The origins of the pieces that the two sides have inserted at one place, in their new order.
fn combine(
    [_, local, remote]: [&[&str]; 3],
    in_local: Range<usize>,
    in_remote: Range<usize>,
    join: &impl Fn(Range<usize>, Range<usize>, usize) -> Option<Join>,
) -> Option<Vec<[Option<usize>; 3]>> {
    let (ours, theirs) = (&local[in_local.clone()], &remote[in_remote.clone()]);
    let shortest = ours.len().min(theirs.len());
    let common = ours.iter().zip(theirs).take_while(|(one, other)| one == other).count();
    // After a crash, one side may already have the pieces that the other has inserted.
    let (head, tail, is_local_first) = if common == shortest {
        (shortest, 0, false)
    } else if ours.ends_with(theirs) || theirs.ends_with(ours) {
        (0, shortest, false)
    } else {
        let Join { shared, is_local_first } = join(in_local.clone(), in_remote.clone(), common)?;
        (shared, 0, is_local_first)
    };
    let shared = |(here, there): (usize, usize)| [None, Some(here), Some(there)];
    let [here, there] = [&in_local, &in_remote].map(|it| it.start + head..it.end - tail);
    let last = (here.end..in_local.end).zip(there.end..in_remote.end).map(shared);
    let here = here.map(|index| [None, Some(index), None]);
    let there = there.map(|index| [None, None, Some(index)]);
    let mut origins: Vec<_> = in_local.zip(in_remote).take(head).map(shared).collect();
    if is_local_first {
        origins.extend(here.chain(there));
    } else {
        origins.extend(there.chain(here));
    }
    origins.extend(last);
    Some(origins)
}
