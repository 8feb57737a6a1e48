//! The search for an order, one answer at a time.

use std::collections::HashMap;

use super::scroll::{Entries, Entry, State};

/// Maximum number of concurrent operations, including those that may never take effect.
const PLACES: usize = 64;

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

/// The concurrent operations that have taken effect, and the resulting state of the scroll.
type Configuration = (u64, State);

/// Configurations from which the search continues. If two differ only in optional operations, the
/// one in which fewer took effect can reach everything that the other can, so the other is dropped.
#[derive(Default)]
struct Frontier(HashMap<Configuration, Vec<u64>>);

impl Frontier {
    /// Adds a configuration unless an equivalent one exists. `optional` has the operations that may
    /// never take effect.
    fn add(&mut self, (done, state): Configuration, optional: u64) -> bool {
        let used = done & optional;
        let others = self.0.entry((done & !optional, state)).or_default();
        if others.iter().any(|other| other & used == *other) {
            return false;
        }
        others.retain(|other| other & used != used);
        others.push(used);
        true
    }

    fn all(&self) -> impl Iterator<Item = Configuration> {
        self.0
            .iter()
            .flat_map(|((done, state), used)| used.iter().map(move |used| (done | used, *state)))
    }
}

struct ConcurrentOperations<'a> {
    entries: &'a Entries,
    places: [Option<&'a Entry>; PLACES],
    /// The concurrent operations that may never take effect, as a bit set.
    optional: u64,
    left: u64,
}

/// Searches for an order.
pub fn search(entries: &Entries, budget: u64) -> SearchOutcome {
    let due = entries.all.iter().enumerate().filter_map(|(nth, entry)| Some((entry.due_us?, nth)));
    let mut due: Vec<(u64, usize)> = due.collect();
    due.sort_unstable();
    let mut asked = entries.all.iter().peekable();
    let mut concurrent =
        ConcurrentOperations { entries, places: [None; PLACES], optional: 0, left: budget };
    let mut frontier = Frontier::default();
    frontier.add((0, State::default()), 0);
    for (due_us, nth) in due {
        // An operation sent at the instant of an answer is concurrent with it.
        while let Some(entry) = asked.next_if(|entry| entry.invoked_us <= due_us) {
            if !concurrent.enter(entry) {
                return SearchOutcome::GaveUp;
            }
        }
        let at = entries.all[nth].at;
        let Some(next) = concurrent.answer(at, &frontier) else { return SearchOutcome::GaveUp };
        if next.0.is_empty() {
            return SearchOutcome::Stuck { at };
        }
        frontier = next;
    }
    SearchOutcome::Found
}

impl<'a> ConcurrentOperations<'a> {
    fn enter(&mut self, entry: &'a Entry) -> bool {
        let Some(free) = self.places.iter().position(Option::is_none) else { return false };
        self.places[free] = Some(entry);
        if entry.due_us.is_none() {
            self.optional |= 1 << free;
        }
        true
    }

    /// Returns the configurations in which the operation at `at` has taken effect, and removes it
    /// from the concurrent ones. `None` if the budget is exceeded.
    fn answer(&mut self, at: usize, frontier: &Frontier) -> Option<Frontier> {
        let is_it = |place: Option<&Entry>| place.is_some_and(|entry| entry.at == at);
        let Some(place) = self.places.iter().copied().position(is_it) else {
            return Some(Frontier::default());
        };
        let bit = 1 << place;
        let (mut next, mut visited) = (Frontier::default(), Frontier::default());
        let mut open: Vec<Configuration> = frontier.all().collect();
        while let Some((done, state)) = open.pop() {
            if done & bit != 0 {
                next.add((done & !bit, state), self.optional);
                continue;
            }
            self.left = self.left.checked_sub(1)?;
            for (other, entry) in self.places.iter().enumerate() {
                let Some(entry) = entry.filter(|_| done & (1 << other) == 0) else { continue };
                let Some(state) = entry.apply(state) else { continue };
                let after = (done | 1 << other, self.entries.merged(state));
                if visited.add(after, self.optional) {
                    open.push(after);
                }
            }
        }
        self.places[place] = None;
        Some(next)
    }
}
