//! A scroll as the search sees it: its state, the effect of each operation, and the states that an
//! answer allows.

use std::collections::{HashMap, HashSet};

use super::order::{self, Interval, SearchOutcome};
use crate::check::swaps::CONDITION_FAILED;
use crate::history::{Action, Operation, Outcome};

/// The state of a scroll. Texts are compared by a 128-bit hash of their tokens, so collisions
/// within a history are practically impossible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    text: u128,
    /// The last write, counted from 1; 0 if the scroll does not exist.
    writer: u32,
}

/// An operation, reduced to what the search needs.
#[derive(Clone, Debug)]
struct Entry {
    /// Its position among the operations of the scroll.
    at: usize,
    interval: Interval,
    /// Whether it carries a token that no answer shows.
    unseen: bool,
    effect: Effect,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    /// Shows this text.
    Show(u128),
    /// Appends a token.
    Append(u128),
    /// Replaces the text by a token.
    Write(u128),
    /// A conditional write: replaces the text if the given write was the last one. `None` if the
    /// expected write is unknown.
    Swap(u128, Option<u32>),
    /// A refused conditional write: the given write was not the last one.
    Mismatch(u32),
    /// Deletes the scroll.
    Remove,
}

/// The operations on a scroll.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// In the order in which they were sent.
    all: Vec<Entry>,
    /// The texts that answers show, and all their prefixes.
    prefixes: HashSet<u128>,
}

impl Entries {
    /// Selects the operations that constrain the states of the scroll.
    pub fn of(operations: &[&Operation]) -> Self {
        let (writers, seen_us) = (writers(operations), seen_us(operations));
        let entry = |(at, operation): (usize, &&Operation)| {
            let effect = effect(operation, &writers)?;
            let unknown = matches!(operation.outcome, Outcome::Unknown { .. });
            let seen = operation.action.token().and_then(|token| seen_us.get(token).copied());
            let due_us = if unknown { seen } else { operation.returned_us };
            let unseen = unknown && operation.action.token().is_some() && seen.is_none();
            let only_reads = matches!(effect, Effect::Show(_) | Effect::Mismatch(_));
            let interval = Interval { invoked_us: operation.invoked_us, due_us, only_reads };
            Some(Entry { at, interval, unseen, effect })
        };
        let mut entries: Vec<_> = operations.iter().enumerate().filter_map(entry).collect();
        entries.sort_by_key(|entry| entry.interval.invoked_us);
        Self { all: entries, prefixes: prefixes(operations) }
    }

    /// Searches for an order. The outcome names a position among the operations of the scroll.
    pub fn search(&self, budget: u64) -> SearchOutcome {
        let intervals: Vec<_> = self.all.iter().map(|entry| entry.interval).collect();
        let apply = |nth: usize, state| Some(self.merged(self.all[nth].apply(state)?));
        match order::search(&intervals, apply, budget) {
            SearchOutcome::Stuck { at } => SearchOutcome::Stuck { at: self.all[at].at },
            other => other,
        }
    }

    /// Gives all texts that no append can turn into a shown one the same hash. Otherwise each order
    /// of overlapping appends would be a state of its own until the next read.
    fn merged(&self, state: State) -> State {
        if self.prefixes.contains(&state.text) { state } else { State { text: UNSHOWN, ..state } }
    }

    /// Whether there are writes that no answer shows.
    pub fn has_unseen(&self) -> bool {
        self.all.iter().any(|entry| entry.unseen)
    }

    /// The operations without the writes that no answer shows.
    pub fn without_unseen(&self) -> Self {
        let all = self.all.iter().filter(|entry| !entry.unseen).cloned().collect();
        Self { all, prefixes: self.prefixes.clone() }
    }
}

impl Entry {
    /// The state after the operation; `None` when its answer contradicts the state before.
    fn apply(&self, state: State) -> Option<State> {
        let writer = self.at as u32 + 1;
        match self.effect {
            Effect::Show(text) => (state.text == text).then_some(state),
            Effect::Append(token) => Some(State { text: extended(state.text, token), writer }),
            Effect::Write(token) => Some(State { text: extended(0, token), writer }),
            Effect::Swap(token, expected) => {
                let holds = expected.map_or(state.writer > 0, |expected| state.writer == expected);
                holds.then(|| State { text: extended(0, token), writer })
            }
            Effect::Mismatch(expected) => (state.writer != expected).then_some(state),
            Effect::Remove => (state.writer > 0).then(State::default),
        }
    }
}

/// Maps each revision to the position of its write, counted from 1. The revision in a condition
/// refers to the write that an earlier answer showed with this revision.
fn writers(operations: &[&Operation]) -> HashMap<u64, u32> {
    let mut tokens = HashMap::new();
    let mut writers = HashMap::from([(0, 0)]);
    for (at, operation) in operations.iter().enumerate() {
        if !operation.action.is_write() {
            continue;
        }
        if let Some(token) = operation.action.token() {
            tokens.insert(token, at as u32 + 1);
        }
        if let Outcome::Acked { revision } = operation.outcome {
            writers.insert(revision, at as u32 + 1);
        }
    }
    for operation in operations {
        if let Outcome::Seen { revision: Some(revision), tokens: shown, .. } = &operation.outcome
            && let Some(writer) = shown.last().and_then(|last| tokens.get(last.as_str()))
        {
            writers.entry(*revision).or_insert(*writer);
        }
    }
    writers
}

fn prefixes(operations: &[&Operation]) -> HashSet<u128> {
    let mut prefixes = HashSet::from([0]);
    for operation in operations {
        let Outcome::Seen { tokens, .. } = &operation.outcome else { continue };
        let mut text = 0;
        for token in tokens {
            text = extended(text, hash(token));
            prefixes.insert(text);
        }
    }
    prefixes
}

/// The earliest moment at which an answer showed each token.
fn seen_us<'a>(operations: &[&'a Operation]) -> HashMap<&'a str, u64> {
    let mut seen = HashMap::new();
    for operation in operations {
        let us = operation.returned_us.unwrap_or(u64::MAX);
        match (&operation.action, &operation.outcome) {
            (_, Outcome::Seen { tokens, .. }) => {
                for token in tokens {
                    let earliest = seen.entry(token.as_str()).or_insert(us);
                    *earliest = us.min(*earliest);
                }
            }
            (Action::Again(token), Outcome::Acked { .. }) => {
                let earliest = seen.entry(token.as_str()).or_insert(us);
                *earliest = us.min(*earliest);
            }
            _ => {}
        }
    }
    seen
}

fn effect(operation: &Operation, writers: &HashMap<u64, u32>) -> Option<Effect> {
    let done = !matches!(operation.outcome, Outcome::Refused { .. });
    Some(match (&operation.action, &operation.outcome) {
        (Action::Read | Action::TextRead | Action::Delete, Outcome::Seen { tokens, .. }) => {
            Effect::Show(tokens.iter().fold(0, |text, token| extended(text, hash(token))))
        }
        (Action::Append(token), _) if done => Effect::Append(hash(token)),
        (Action::Write(token), _) if done => Effect::Write(hash(token)),
        (Action::Swap { token, expected }, _) if done => {
            Effect::Swap(hash(token), writers.get(expected).copied())
        }
        (Action::Swap { expected, .. }, Outcome::Refused { status: CONDITION_FAILED }) => {
            Effect::Mismatch(*writers.get(expected)?)
        }
        (Action::Delete, _) if done => Effect::Remove,
        _ => return None,
    })
}

/// FNV-1a, 128 bits.
fn hash(token: &str) -> u128 {
    let step = |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(FNV_PRIME);
    token.bytes().fold(FNV_OFFSET, step)
}

/// The hash of a text with one more token. It is never 0, which stands for an absent scroll.
fn extended(text: u128, token: u128) -> u128 {
    (text.rotate_left(29) ^ token).wrapping_mul(FNV_PRIME) | 1
}

/// No text has this hash, because it is even.
const UNSHOWN: u128 = 2;
const FNV_PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
const FNV_OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
