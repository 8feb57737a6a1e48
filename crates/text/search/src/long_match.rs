//! Finds the matches of a regular expression that reach too far beyond their [window](Window).
//!
//! The `regex` engines cannot pause, so this module runs the expression's automaton itself, and
//! carries its states from one window to the next. That is slow, and so it happens only where a
//! match could cross all of the window's reach. For most expressions, the next line break rules
//! this out.

use std::ops::Range;

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;

use crate::window::Window;

/// Maximum start positions that [`OpenMatches`] stores, so that it fits into a cursor.
const STARTS_MAX: usize = 64;

/// The matches that may continue in the next window, the earliest first.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OpenMatches {
    #[prost(uint32, repeated, tag = "1")]
    states: Vec<u32>,
    /// Where each of them begins in the text. The last position also stands for all further ones.
    #[prost(uint64, repeated, tag = "2")]
    starts: Vec<u64>,
}

impl OpenMatches {
    /// Continues through a window in which no short match begins. `position` is where its core
    /// begins in the text. Returns a match that ends in the core.
    pub(crate) fn advance(
        &mut self,
        nfa: &NFA,
        window: &Window<'_>,
        position: u64,
    ) -> Option<Range<u64>> {
        let Window { text, core, .. } = window;
        let may_begin = !window.is_last() && may_cross(nfa, text, core.end..window.end);
        if self.states.is_empty() && !may_begin {
            return None;
        }
        let mut run = Run::new(nfa, text, self.take_threads(nfa));
        for at in core.start..core.end + usize::from(window.is_last()) {
            let here = position.saturating_add((at - core.start) as u64);
            if may_begin {
                run.threads.push((nfa.start_anchored(), here));
            } else if run.threads.is_empty() {
                break;
            }
            if let Some(start) = run.step(at).filter(|start| *start < here) {
                return Some(start..here);
            }
        }
        self.states = run.threads.iter().map(|(state, _)| state.as_u32()).collect();
        self.starts = run.threads.iter().map(|(_, start)| *start).take(STARTS_MAX).collect();
        None
    }

    /// A client may have altered the cursor, so unknown states are dropped.
    fn take_threads(&mut self, nfa: &NFA) -> Vec<Thread> {
        let Self { states, starts } = std::mem::take(self);
        let last = starts.last().copied().unwrap_or(0);
        let threads = states.into_iter().zip(starts.into_iter().chain(std::iter::repeat(last)));
        let known = threads.filter(|(state, _)| (*state as usize) < nfa.states().len());
        known.map(|(state, start)| (StateID::must(state as usize), start)).collect()
    }
}

/// Whether any part of any match can consist of a range of a text.
fn may_cross(nfa: &NFA, text: &[u8], mut range: Range<usize>) -> bool {
    let threads = (0..nfa.states().len()).map(|state| (StateID::must(state), 0));
    // The automaton also has a prefix that skips any bytes, and no match includes it.
    let prefix = nfa.start_unanchored();
    let is_prefix = |state: StateID| match nfa.state(state) {
        _ if prefix == nfa.start_anchored() => false,
        State::ByteRange { trans } => trans.next == prefix,
        _ => state == prefix,
    };
    let mut run = Run::new(nfa, text, threads.filter(|(state, _)| !is_prefix(*state)).collect());
    range.all(|at| {
        run.step(at);
        !run.threads.is_empty()
    })
}

/// A state of the automaton, and the start of the match that has led to it.
type Thread = (StateID, u64);

/// Follows all paths of an automaton through a text at once.
struct Run<'a> {
    nfa: &'a NFA,
    text: &'a [u8],
    threads: Vec<Thread>,
    /// For each state, the last position at which a thread was in it.
    visited: Vec<usize>,
    stack: Vec<Thread>,
}

impl<'a> Run<'a> {
    fn new(nfa: &'a NFA, text: &'a [u8], threads: Vec<Thread>) -> Self {
        let visited = vec![usize::MAX; nfa.states().len()];
        Self { nfa, text, threads, visited, stack: Vec::new() }
    }

    /// Reads the byte at a position. Returns the start of the earliest match that ends before it.
    fn step(&mut self, at: usize) -> Option<u64> {
        let (byte, mut found) = (self.text.get(at).copied(), None);
        self.stack.extend(self.threads.drain(..).rev());
        while let Some((state, start)) = self.stack.pop() {
            if std::mem::replace(&mut self.visited[state.as_usize()], at) == at {
                continue;
            }
            let mut follow = |state: &StateID| self.stack.push((*state, start));
            let mut read = None;
            match self.nfa.state(state) {
                State::ByteRange { trans } => {
                    read = byte.filter(|byte| trans.matches_byte(*byte)).map(|_| trans.next);
                }
                State::Sparse(sparse) => read = byte.and_then(|byte| sparse.matches_byte(byte)),
                State::Dense(dense) => read = byte.and_then(|byte| dense.matches_byte(byte)),
                State::Look { look, next } => {
                    if self.nfa.look_matcher().matches(*look, self.text, at) {
                        follow(next);
                    }
                }
                State::Union { alternates } => alternates.iter().for_each(follow),
                State::BinaryUnion { alt1, alt2 } => [alt1, alt2].into_iter().for_each(follow),
                State::Capture { next, .. } => follow(next),
                State::Match { .. } => found = found.or(Some(start)),
                State::Fail => {}
            }
            self.threads.extend(read.map(|next| (next, start)));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expressions_that_can_span_a_range_need_the_slow_search() {
        let text = b"some words\nin two lines";
        let crosses = |expression| may_cross(&NFA::new(expression).unwrap(), text, 0..text.len());
        assert!(!crosses(r"\w+@\w+\.com") && !crosses("a.*b") && !crosses(r"\Aa.*b"));
        assert!(crosses("(?s)a.*b") && crosses(r"(?s)\Aa.*b") && crosses(r"[\w\s]+!"));
    }
}
