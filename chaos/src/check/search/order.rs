//! The search for an order, one answer at a time. The caller defines the states and the effects.

use std::collections::HashMap;
use std::hash::Hash;

/// Maximum number of concurrent operations, including those that may never take effect.
const PLACES: usize = 64;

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
    /// The search exceeded its budget.
    GaveUp,
}

/// The concurrent operations that have taken effect, and the resulting state.
type Configuration<S> = (u64, S);

/// Configurations from which the search continues. If two differ only in optional operations, the
/// one in which fewer took effect can reach everything that the other can, so the other is dropped.
#[derive(Default)]
struct Frontier<S>(HashMap<Configuration<S>, Vec<u64>>);

impl<S: Copy + Eq + Hash> Frontier<S> {
    /// Adds a configuration unless an equivalent one exists. `optional` has the operations that may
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

    fn all(&self) -> impl Iterator<Item = Configuration<S>> {
        self.0
            .iter()
            .flat_map(|((done, state), used)| used.iter().map(move |used| (done | used, *state)))
    }
}

struct ConcurrentOperations {
    /// The position of each operation.
    places: [Option<usize>; PLACES],
    /// The concurrent operations that may never take effect, as a bit set.
    optional: u64,
    /// The concurrent operations that only read and must take effect, as a bit set.
    reads: u64,
    left: u64,
}

/// Searches for an order of operations, whose intervals are sorted by their beginnings. `apply`
/// returns the state after the operation at a position; `None` if its answer contradicts the state.
pub fn search<S: Copy + Default + Eq + Hash>(
    intervals: &[Interval],
    apply: impl Fn(usize, S) -> Option<S>,
    budget: u64,
) -> SearchOutcome {
    let due = intervals.iter().enumerate().filter_map(|(at, it)| Some((it.due_us?, at)));
    let mut due: Vec<(u64, usize)> = due.collect();
    due.sort_unstable();
    let mut asked = intervals.iter().enumerate().peekable();
    let mut concurrent =
        ConcurrentOperations { places: [None; PLACES], optional: 0, reads: 0, left: budget };
    let mut frontier = Frontier::default();
    frontier.add((0, S::default()), 0);
    for (due_us, at) in due {
        // An operation sent at the instant of an answer is concurrent with it.
        while let Some((next, interval)) = asked.next_if(|(_, it)| it.invoked_us <= due_us) {
            if !concurrent.enter(next, interval) {
                return SearchOutcome::GaveUp;
            }
        }
        let Some(next) = concurrent.answer(at, &frontier, &apply) else {
            return SearchOutcome::GaveUp;
        };
        if next.0.is_empty() {
            return SearchOutcome::Stuck { at };
        }
        frontier = next;
    }
    SearchOutcome::Found
}

impl ConcurrentOperations {
    fn enter(&mut self, at: usize, interval: &Interval) -> bool {
        let Some(free) = self.places.iter().position(Option::is_none) else { return false };
        self.places[free] = Some(at);
        if interval.due_us.is_none() {
            self.optional |= 1 << free;
        } else if interval.only_reads {
            self.reads |= 1 << free;
        }
        true
    }

    /// Returns the configurations in which the operation at `at` has taken effect, and removes it
    /// from the concurrent ones. `None` if the budget is exceeded.
    fn answer<S: Copy + Default + Eq + Hash>(
        &mut self,
        at: usize,
        frontier: &Frontier<S>,
        apply: impl Fn(usize, S) -> Option<S>,
    ) -> Option<Frontier<S>> {
        let Some(place) = self.places.iter().position(|place| *place == Some(at)) else {
            return Some(Frontier::default());
        };
        let bit = 1 << place;
        let (mut next, mut visited) = (Frontier::default(), Frontier::default());
        let mut open: Vec<_> = frontier.all().collect();
        while let Some((done, state)) = open.pop() {
            if done & bit != 0 {
                next.add((done & !bit, state), self.optional);
                continue;
            }
            self.left = self.left.checked_sub(1)?;
            let step = |candidates: u64| {
                let places = (0..PLACES).filter(move |place| candidates & !done & 1 << place != 0);
                places.filter_map(|place| {
                    Some((done | 1 << place, apply(self.places[place]?, state)?))
                })
            };
            // No order needs to postpone a read that is possible now. Otherwise each concurrent
            // read would double the configurations.
            let read = step(self.reads).map(|(done, _)| done).reduce(|one, other| one | other);
            let others = step(if read.is_some() { 0 } else { !self.reads });
            for after in read.map(|done| (done, state)).into_iter().chain(others) {
                if visited.add(after, self.optional) {
                    open.push(after);
                }
            }
        }
        self.places[place] = None;
        self.reads &= !bit;
        Some(next)
    }
}
