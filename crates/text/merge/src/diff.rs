//! A shortest diff of two sequences, within a budget that is proportional to their lengths.
//!
//! The time of Myers' algorithm is quadratic in the number of differences. Beyond the budget, that
//! of Hunt and Szymanski takes over, which is fast if few pieces repeat. Otherwise there is no
//! diff, and so a conflict: a rougher diff could pair the wrong pieces. The budget counts
//! comparisons, so the result does not depend on the machine.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::Hash;

use similar::DiffTag;
use similar::algorithms::{Capture, Compact, Replace, myers};

/// Maximum comparisons for each piece. They suffice for any two sequences of 500 pieces.
const STEPS_PER_PIECE: usize = 512;
/// Maximum comparisons of one diff. They suffice for about 10,000 differences.
const STEPS_MAX: usize = 1 << 26;

/// The indexes of a piece in the base and in a changed version.
pub type Pair = (usize, usize);

/// A piece that equals all others once no steps are left, which ends the diff.
struct Counted<'a> {
    id: usize,
    steps: &'a Cell<usize>,
}

impl PartialEq for Counted<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.steps.replace(self.steps.get().saturating_sub(1)) == 0 || self.id == other.id
    }
}

/// The equal pieces according to one diff; `None` if too many repeat and have changed.
pub fn equal_pairs<T: Eq + Hash>(base: &[T], changed: &[T]) -> Option<Vec<Pair>> {
    let pieces = base.len() + changed.len();
    let steps = Cell::new(STEPS_MAX.min((pieces + 1) * STEPS_PER_PIECE));
    let ids = [base, changed].map(|all| all.iter().zip(0..).collect::<HashMap<_, usize>>());
    let [(old_places, old), (new_places, new)] = [base, changed].map(|all| {
        let counted = all.iter().enumerate().filter_map(|(place, piece)| {
            let id = ids[0].get(piece).map_or(base.len() + place, |id| *id);
            // A piece that only one side has is in no pair, and would only use up steps.
            let is_needed =
                pieces <= STEPS_PER_PIECE || ids.iter().all(|it| it.contains_key(piece));
            is_needed.then_some((place, Counted { id, steps: &steps }))
        });
        counted.unzip::<_, _, Vec<_>, Vec<_>>()
    });
    let pairs = by_myers(&old, &new, &steps).or_else(|| by_matches(&old, &new))?;
    Some(pairs.into_iter().map(|(old, new)| (old_places[old], new_places[new])).collect())
}

fn by_myers<'a>(
    old: &[Counted<'a>],
    new: &[Counted<'a>],
    steps: &Cell<usize>,
) -> Option<Vec<Pair>> {
    // Past the end of the shorter sequence, the algorithm takes steps without comparing anything.
    let (head, tail) = equal_ends(old, new);
    let excess = old.len().abs_diff(new.len());
    if head + tail < old.len().min(new.len()) && excess.saturating_mul(excess) / 4 > steps.get() {
        return None;
    }
    // `capture_diff_slices` would instantiate every algorithm, and `myers::diff` compares copies.
    let mut edits = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) = myers::diff_deadline_raw(&mut edits, old, 0..old.len(), new, 0..new.len(), None);
    let ops = edits.into_inner().into_inner().into_ops();
    let equal = ops.iter().filter(|op| op.tag() == DiffTag::Equal);
    let pairs = equal.flat_map(|op| op.old_range().zip(op.new_range()));
    (steps.get() > 0).then(|| pairs.collect())
}

/// The longest chain of matches that ascends on both sides; `None` with more matches than pieces.
fn by_matches(old: &[Counted<'_>], new: &[Counted<'_>]) -> Option<Vec<Pair>> {
    let mut sorted: Vec<(usize, usize)> = old.iter().map(|piece| piece.id).zip(0..).collect();
    sorted.sort_unstable();
    // Each match, with the index of its predecessor.
    let mut links: Vec<(Pair, Option<usize>)> = Vec::new();
    // For each length, the last link of the chain that ends earliest in `old`.
    let mut ends: Vec<usize> = Vec::new();
    for (new_place, piece) in new.iter().enumerate() {
        let [start, end] =
            [piece.id, piece.id + 1].map(|id| sorted.partition_point(|it| it.0 < id));
        if links.len() + end - start > old.len() + new.len() {
            return None;
        }
        // In descending order, no match of this piece can follow another one.
        for &(_, old_place) in sorted[start..end].iter().rev() {
            let length = ends.partition_point(|link| links[*link].0.0 < old_place);
            ends.resize(ends.len().max(length + 1), 0);
            ends[length] = links.len();
            links.push(((old_place, new_place), ends[..length].last().copied()));
        }
    }
    let chain = std::iter::successors(ends.last().copied(), |link| links[*link].1);
    let mut pairs: Vec<Pair> = chain.map(|link| links[link].0).collect();
    pairs.reverse();
    Some(pairs)
}

/// The numbers of equal pieces at the beginning and at the end, which may overlap.
pub fn equal_ends<T: PartialEq>(base: &[T], changed: &[T]) -> (usize, usize) {
    let head = base.iter().zip(changed).take_while(|it| it.0 == it.1).count();
    (head, base.iter().rev().zip(changed.iter().rev()).take_while(|it| it.0 == it.1).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_algorithms_find_equally_many_pairs() {
        let steps = Cell::new(usize::MAX);
        let counted = |id: usize| Counted { id, steps: &steps };
        for factor in 1..60 {
            let old: Vec<_> = (0..50).map(|it| counted(it % 41)).collect();
            let new: Vec<_> = (0..50).map(|it| counted(it * factor % 61)).collect();
            let pairs = by_matches(&old, &new).unwrap();
            assert_eq!(pairs.len(), by_myers(&old, &new, &steps).unwrap().len(), "{factor}");
            assert!(pairs.iter().all(|pair| old[pair.0].id == new[pair.1].id));
            assert!(pairs.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1));
        }
    }

    #[test]
    fn sorting_a_long_list_is_no_conflict() {
        let text = |title: &str, factor: usize| {
            let items: Vec<_> = (0..1_500).map(|it| (it * factor % 1_500).to_string()).collect();
            format!("{title}\none\ntwo\nthree\n{}\n", items.join("\n"))
        };
        let versions = [text("old", 617), text("old", 1), text("new", 617)];
        let merged = crate::merge("list.txt", versions.each_ref().map(String::as_str));
        assert_eq!(merged, Some(text("new", 1)));
    }
}
