//! The search for an order. It proceeds to the next answer as soon as it has explained one, and
//! backtracks if necessary. The caller defines the states and the effects.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// The time in which an operation may take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    /// When it was sent.
    pub invoked_us: u64,
    /// The latest moment at which it took effect; absent if it may never have.
    pub due_us: Option<u64>,
    /// Whether the operation leaves every state as it is.
    pub only_reads: bool,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchOutcome {
    /// An order exists.
    Found,
    /// No order exists: nothing explains the answer of the operation at this position.
    Stuck {
        /// The position.
        at: usize,
    },
    /// The search exceeded its budget, or over 64 operations were concurrent. Those that may never
    /// take effect stay concurrent.
    GaveUp,
}

/// The concurrent operations that have taken effect, as a bit set, and the resulting state.
type Configuration<S> = (u64, S);

/// The configurations that the search has reached before one answer. If two differ only in optional
/// operations, the one in which fewer took effect can reach everything that the other can.
#[derive(Default)]
struct Visited<S>(HashMap<Configuration<S>, Vec<u64>>);

impl<S: Copy + Eq + Hash> Visited<S> {
    /// Adds a configuration unless it can reach nothing new. `optional` has the operations that may
    /// never take effect.
    fn add(&mut self, (done, state): Configuration<S>, optional: u64) -> bool {
        let used = done & optional;
        let others = self.0.entry((done & !optional, state)).or_default();
        if others.iter().any(|other| other & used == *other) {
            return false;
        }
        others.retain(|other| other & used != used);
        others.push(used);
        true
    }
}

/// An operation that may take effect before an answer.
#[derive(Clone, Copy)]
struct Concurrent {
    /// Its position.
    at: usize,
    /// Its bit in a configuration.
    bit: u64,
}

/// The moment by which an operation must have taken effect.
struct Answer {
    due: Concurrent,
    /// The operations that only read and must take effect.
    reads: Vec<Concurrent>,
    /// The other ones, in the order in which they are due.
    changes: Vec<Concurrent>,
    /// The operations that may never take effect, as a bit set.
    optional: u64,
}

/// Searches for an order of operations, whose intervals are sorted by their beginnings. `apply`
/// returns the state after the operation at a position; `None` if its answer contradicts the state.
pub fn search<S: Copy + Default + Eq + Hash>(
    intervals: &[Interval],
    apply: impl Fn(usize, S) -> Option<S>,
    budget: u64,
) -> SearchOutcome {
    let Some(answers) = answers(intervals) else { return SearchOutcome::GaveUp };
    let mut visited: Vec<Visited<S>> = answers.iter().map(|_| Visited::default()).collect();
    // A queue for each answer, so that the fewest operations that can explain it are tried first.
    let mut open = vec![VecDeque::from([(0, S::default())])];
    let (mut left, mut farthest) = (budget, 0);
    while let Some(number) = open.len().checked_sub(1) {
        let Some(answer) = answers.get(number) else { return SearchOutcome::Found };
        farthest = farthest.max(number);
        let Some((done, state)) = open[number].pop_front() else {
            open.pop();
            continue;
        };
        if done & answer.due.bit != 0 {
            open.push(VecDeque::from([(done & !answer.due.bit, state)]));
        } else if visited[number].add((done, state), answer.optional) {
            let Some(less) = left.checked_sub(1) else { return SearchOutcome::GaveUp };
            left = less;
            let take = |it: &Concurrent| {
                (done & it.bit == 0).then(|| Some((done | it.bit, apply(it.at, state)?)))?
            };
            // No order needs to postpone a read that is possible now. Otherwise each concurrent
            // read would double the configurations.
            let reads = answer.reads.iter().filter_map(take).map(|(done, _)| done);
            match reads.reduce(|one, other| one | other) {
                Some(done) => open[number].push_front((done, state)),
                None => open[number].extend(answer.changes.iter().filter_map(take)),
            }
        }
    }
    SearchOutcome::Stuck { at: answers[farthest].due.at }
}

/// The answers in their order. `None` if too many operations are concurrent.
fn answers(intervals: &[Interval]) -> Option<Vec<Answer>> {
    let due = intervals.iter().enumerate().filter_map(|(at, it)| Some((it.due_us?, at)));
    let mut due: Vec<(u64, usize)> = due.collect();
    due.sort_unstable();
    let mut asked = intervals.iter().enumerate().peekable();
    let (mut concurrent, mut free_bits) = (Vec::new(), u64::MAX);
    let answer = |(due_us, at)| {
        // An operation sent at the instant of an answer is concurrent with it.
        while let Some((at, _)) = asked.next_if(|(_, it)| it.invoked_us <= due_us) {
            let bit = 1_u64.checked_shl(free_bits.trailing_zeros())?;
            free_bits &= !bit;
            concurrent.push(Concurrent { at, bit });
        }
        concurrent.sort_by_key(|it| intervals[it.at].due_us.unwrap_or(u64::MAX));
        let is_optional = |it: &&Concurrent| intervals[it.at].due_us.is_none();
        let optional = concurrent.iter().filter(is_optional).map(|it| it.bit).sum();
        let is_read = |it: &Concurrent| intervals[it.at].only_reads && it.bit & optional == 0;
        let (reads, changes) = concurrent.iter().copied().partition(is_read);
        // An operation that was due before it was sent has no bit, and cannot take effect.
        let bit = concurrent.iter().find(|it| it.at == at).map_or(0, |it| it.bit);
        concurrent.retain(|it| it.at != at);
        free_bits |= bit;
        Some(Answer { due: Concurrent { at, bit }, reads, changes, optional })
    };
    due.into_iter().map(answer).collect()
}
