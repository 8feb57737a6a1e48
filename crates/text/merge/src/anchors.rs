//! Finds the pieces that a changed version has certainly kept: its anchors.
//!
//! A diff gives one of the shortest ways from the base to a version. Where values repeat, there are
//! others: `0 0` to `5 0` replaces the first zero, or inserts the five and removes either zero. A
//! piece is an anchor only if all of these readings keep it, and at the same place.

use std::collections::HashMap;
use std::hash::Hash;

use super::diff::{self, Pair};

/// Maximum pieces that are removed or added between two distinct passages. With more, only the ends
/// of that part have anchors. Each piece of the base costs this many steps and bytes.
const CHANGES_MAX: usize = 256;

/// The steps of a reading, as bits.
const PAIR: u8 = 1;
const REMOVE: u8 = 2;
const ADD: u8 = 4;

/// The anchors, in order. A piece without an identity is layout, and never an anchor.
pub fn find(base: &[Option<u32>], changed: &[Option<u32>]) -> Option<Vec<Pair>> {
    let [(old_places, base), (new_places, changed)] = [base, changed].map(|all| {
        let known = all.iter().enumerate().filter_map(|(place, id)| Some((place, (*id)?)));
        known.unzip::<_, _, Vec<_>, Vec<_>>()
    });
    let equal = diff::equal_pairs(&base, &changed)?;
    // Three distinct pieces in a row are no coincidence, however much has changed around them. A
    // single one must do if there are too many changes to compare their readings.
    let row = if base.len() + changed.len() - 2 * equal.len() > CHANGES_MAX { 1 } else { 3 };
    let repeats = [&base, &changed].map(|ids| repeats(ids.iter().copied()));
    let is_distinct = |&(old, _): &Pair| repeats.iter().all(|it| !it[&base[old]]);
    let passages = equal.windows(row).enumerate().filter(|(_, pairs)| {
        pairs[row - 1] == (pairs[0].0 + row - 1, pairs[0].1 + row - 1)
            && pairs.iter().all(is_distinct)
    });
    let ends = passages.map(|(index, pairs)| (index + row / 2, pairs[row / 2]));
    let (mut anchors, mut start, mut first) = (Vec::new(), (0, 0), 0);
    for (index, end) in ends.chain([(equal.len(), (base.len(), changed.len()))]) {
        let found = undisputed(&base[start.0..end.0], &changed[start.1..end.1], index - first);
        anchors.extend(found.into_iter().map(|(old, new)| (start.0 + old, start.1 + new)));
        anchors.push(end);
        (start, first) = ((end.0 + 1, end.1 + 1), index + 1);
    }
    anchors.pop();
    Some(anchors.into_iter().map(|(old, new)| (old_places[old], new_places[new])).collect())
}

/// For each of the values, whether it occurs more than once.
pub fn repeats<T: Eq + Hash>(values: impl Iterator<Item = T>) -> HashMap<T, bool> {
    let mut repeats = HashMap::new();
    for value in values {
        repeats.entry(value).and_modify(|it| *it = true).or_insert(false);
    }
    repeats
}

/// The pairs that all readings share. A diff has found `equal` pieces in both sequences.
fn undisputed(base: &[u32], changed: &[u32], equal: usize) -> Vec<Pair> {
    let (removed, added) = (base.len() - equal, changed.len() - equal);
    if equal == 0 || removed + added > CHANGES_MAX {
        return pairs_at_ends(base, changed);
    }
    // To a person, a replacement is one edit.
    let mut pairs = shared_pairs(base, changed, removed, 1);
    // To a diff, it is a removal and an addition, which can slide along equal pieces.
    let is_in_place = removed == added && pairs.iter().all(|(old, new)| old == new);
    let (head, tail) = if is_in_place { untouched_ends(base, changed) } else { (0, 0) };
    let [base, changed] = [base, changed].map(|it| &it[head..it.len() - tail]);
    let middle = shared_pairs(base, changed, removed.min(base.len()), 2);
    pairs.retain(|&(old, new)| {
        !(head..head + base.len()).contains(&old)
            || middle.binary_search(&(old - head, new - head)).is_ok()
    });
    pairs
}

/// The pairs of the equal beginning and the equal end, except for those that could belong to both.
fn pairs_at_ends(base: &[u32], changed: &[u32]) -> Vec<Pair> {
    let (head, tail) = diff::equal_ends(base, changed);
    let shorter = base.len().min(changed.len());
    let last = (1..=tail.min(shorter - head)).rev().map(|it| (base.len() - it, changed.len() - it));
    (0..head.min(shorter - tail)).map(|it| (it, it)).chain(last).collect()
}

/// The number of pieces before the first replacement and after the last one. If several pieces are
/// replaced, those that equal the new piece beside them do not count: any of them may be new.
fn untouched_ends(base: &[u32], changed: &[u32]) -> (usize, usize) {
    let differs = |index: &usize| base[*index] != changed[*index];
    let mut replaced = (0..base.len()).filter(differs);
    let Some(first) = replaced.next() else { return (base.len(), 0) };
    let Some(last) = replaced.next_back() else { return (first, base.len() - first - 1) };
    let head = changed[..first].iter().rev().skip_while(|it| **it == changed[first]).count();
    (head, changed[last..].iter().skip_while(|it| **it == changed[last]).count())
}

/// The equal pairs that all cheapest readings share, if one reading removes `removed` pieces. A
/// removal and an addition cost 1 each.
fn shared_pairs(base: &[u32], changed: &[u32], removed: usize, replacement: u32) -> Vec<Pair> {
    // Only the band of the table of edit distances that such a reading can reach. The cell for the
    // first `old` and `new` pieces is in the row `old`, and the column `new + removed - old`.
    let width = 2 * removed + changed.len() - base.len() + 1;
    let mut cheapest_steps = vec![0; (base.len() + 1) * width];
    let mut costs = vec![u32::MAX / 2; width + 1];
    for (old, row) in cheapest_steps.chunks_mut(width).enumerate() {
        let mut left = u32::MAX / 2;
        for column in removed.saturating_sub(old)..width.min(changed.len() + removed + 1 - old) {
            let new = old + column - removed;
            let is_equal = old > 0 && new > 0 && base[old - 1] == changed[new - 1];
            let steps = [
                (PAIR, costs[column] + if is_equal { 0 } else { replacement }),
                (REMOVE, costs[column + 1] + 1),
                (ADD, left + 1),
            ];
            left = if old + new == 0 { 0 } else { steps[0].1.min(steps[1].1).min(steps[2].1) };
            costs[column] = left;
            row[column] = steps.iter().filter(|step| step.1 == left).map(|step| step.0).sum();
        }
    }
    // All cheapest readings lie between the two that prefer removals and additions.
    let [mut one, other] = [[REMOVE, PAIR, ADD], [ADD, PAIR, REMOVE]].map(|preferred| {
        let (mut old, mut new, mut pairs) = (base.len(), changed.len(), Vec::new());
        while old > 0 && new > 0 {
            let steps = cheapest_steps[old * width + new + removed - old];
            let step = preferred.into_iter().find(|step| steps & step != 0);
            old -= usize::from(step != Some(ADD));
            new -= usize::from(step != Some(REMOVE));
            if step == Some(PAIR) && base[old] == changed[new] {
                pairs.push((old, new));
            }
        }
        pairs.reverse();
        pairs
    });
    one.retain(|pair| other.binary_search(pair).is_ok());
    one
}
