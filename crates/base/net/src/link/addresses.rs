//! The known addresses of a peer.
//!
//! The configuration, the directory and the peer itself may name different addresses, because nodes
//! can change them and even exchange them. The process that answers reports its node id, so the
//! links try all addresses in turn until the peer itself answers.

use parking_lot::Mutex;

/// Maximum addresses per peer. A further address replaces the oldest.
pub(super) const KNOWN_MAX: usize = 4;

/// The addresses of one peer. Its links share them.
#[derive(Debug)]
pub(super) struct Addresses(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Oldest first, without duplicates, never empty.
    known: Vec<String>,
    /// Index of the address to try next, or of the one where the peer answers.
    current: usize,
    /// Whether the last connection to the current address reached the peer.
    reached: bool,
}

impl Addresses {
    pub(super) fn new(addr: &str) -> Self {
        let known = vec![addr.to_owned()];
        Self(Mutex::new(State { known, current: 0, reached: false }))
    }

    /// Adds an address. It is tried next if the peer does not answer at the current one.
    pub(super) fn add(&self, addr: &str) {
        let mut state = self.0.lock();
        if state.known.iter().any(|known| known == addr) {
            return;
        }
        if state.known.len() == KNOWN_MAX {
            let oldest = usize::from(state.current == 0);
            state.known.remove(oldest);
            state.current -= usize::from(state.current > oldest);
        }
        state.known.push(addr.to_owned());
        if !state.reached {
            state.current = state.known.len() - 1;
        }
    }

    /// The address to try next, or the one where the peer answers.
    pub(super) fn current(&self) -> String {
        let state = self.0.lock();
        state.known[state.current].clone()
    }

    /// All addresses, in the order in which to try them.
    pub(super) fn all(&self) -> Vec<String> {
        let state = self.0.lock();
        let (before, from) = state.known.split_at(state.current);
        from.iter().chain(before).cloned().collect()
    }

    /// Records that the peer answered at `addr`.
    pub(super) fn succeeded(&self, addr: &str) {
        let mut state = self.0.lock();
        if let Some(at) = state.known.iter().position(|known| known == addr) {
            (state.current, state.reached) = (at, true);
        }
    }

    /// Records that the peer did not answer at `addr`. If that is the current address, the next one
    /// takes its place.
    pub(super) fn failed(&self, addr: &str) {
        let mut state = self.0.lock();
        if state.known[state.current] == addr {
            (state.current, state.reached) = ((state.current + 1) % state.known.len(), false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_tried_in_turn_until_the_peer_answers() {
        let addresses = Addresses::new("a");
        addresses.failed("a");
        assert_eq!(addresses.current(), "a", "there is no other address");
        addresses.add("b");
        assert_eq!(addresses.current(), "b", "a new address is tried first");
        addresses.failed("b");
        assert_eq!(addresses.all(), ["a", "b"]);
        addresses.succeeded("a");
        addresses.add("c");
        addresses.add("b");
        assert_eq!(addresses.all(), ["a", "b", "c"], "the peer answers at `a`");
        addresses.failed("b");
        assert_eq!(addresses.current(), "a", "another link failed at an older address");
        addresses.failed("a");
        assert_eq!(addresses.current(), "b");
    }

    #[test]
    fn a_further_address_replaces_the_oldest_except_for_the_current_one() {
        let addresses = Addresses::new("a");
        addresses.succeeded("a");
        for addr in ["b", "c", "d", "e", "f"] {
            addresses.add(addr);
        }
        assert_eq!(addresses.all(), ["a", "d", "e", "f"]);
        addresses.failed("a");
        addresses.add("g");
        assert_eq!(addresses.all(), ["g", "d", "e", "f"]);
    }
}
