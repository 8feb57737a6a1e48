//! Says what one side has done to each piece of the base, and where it has inserted new ones.

use std::ops::Range;

use super::diff::{self, Pair};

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
#[derive(Default)]
pub struct Alignment {
    /// One for each piece of the base.
    pub fates: Vec<Fate>,
    /// The new pieces before each piece of the base, and those at the end.
    pub insertions: Vec<Range<usize>>,
    /// The parts of the base in which several pieces have no recognizable counterparts, in order.
    pub rewritten: Vec<Range<usize>>,
}

impl Alignment {
    pub fn of(base: &[&str], changed: &[&str]) -> Option<Self> {
        Self::through(base, changed, &[])
    }

    /// The alignment that keeps these anchors; `None` if its diff exceeds the budget.
    pub fn through(base: &[&str], changed: &[&str], anchors: &[Pair]) -> Option<Self> {
        let (mut equal, mut start) = (Vec::new(), (0, 0));
        for &end in anchors.iter().chain([&(base.len(), changed.len())]) {
            if start.0 < end.0 && start.1 < end.1 {
                let found = diff::equal_pairs(&base[start.0..end.0], &changed[start.1..end.1])?;
                equal.extend(found.into_iter().map(|(old, new)| (start.0 + old, start.1 + new)));
            }
            equal.push(end);
            start = (end.0 + 1, end.1 + 1);
        }
        let mut alignment = Self::default();
        let mut next = 0;
        for (old, new) in equal {
            let similar = similar_pairs(base, changed, alignment.fates.len()..old, next..new);
            for (old, new) in similar.into_iter().chain([(old, new)]) {
                // The pieces between two pairs replace each other one by one.
                let (removed, mut added) = (alignment.fates.len()..old, next..new);
                if removed.len() * added.len() > 1 {
                    alignment.rewritten.push(removed.clone());
                }
                for replaced in &base[removed] {
                    alignment.push(Range::default(), fate(replaced, changed, added.next()));
                }
                match base.get(old) {
                    Some(piece) => alignment.push(added, fate(piece, changed, Some(new))),
                    None => alignment.insertions.push(added),
                }
                next = new + 1;
            }
        }
        Some(alignment)
    }

    fn push(&mut self, insertion: Range<usize>, fate: Fate) {
        self.insertions.push(insertion);
        self.fates.push(fate);
    }

    /// Whether the changes of this version at a gap of the base rule out that the other version
    /// inserts these pieces there.
    pub fn excludes(&self, own: &[&str], gap: usize, inserted: &[&str]) -> bool {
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

pub fn has_words(text: &str) -> bool {
    words(text).next().is_some()
}
