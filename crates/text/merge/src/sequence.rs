//! The three-way merge of sequences, such as the lines of a text or the elements of a list.

use std::collections::HashSet;
use std::ops::Range;

use super::alignment::has_words;
use super::{BASE, LOCAL, REMOTE, pick, stretches};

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

    /// Whether a side has added, edited or removed it.
    pub fn is_changed_by(&self, side: usize) -> bool {
        self.authors[side] || (self.origins[BASE].is_some() && self.origins[side].is_none())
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
/// Equal pieces can be mistaken for each other only if they have the same `context`, which gets a
/// version and an index. It returns `None` for layout, such as a blank line.
///
/// If both sides have inserted at one place, `join` gets the local and the remote insertion, and
/// the number of equal pieces with which they begin. It returns `None` for a conflict.
pub fn merge<'a>(
    versions: [&[&'a str]; 3],
    context: impl Fn(usize, usize) -> Option<usize>,
    join: impl Fn(Range<usize>, Range<usize>, usize) -> Option<Join>,
) -> Option<Vec<Piece<'a>>> {
    let [base, local, remote] = versions;
    let [ours, theirs] = stretches::align(versions, context)?;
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
