//! Reports who lacks a resource, to a caller that can take it back from other owners.

use super::{Owner, SPARED_DIVISOR, Shares};

/// The need of the waiting owner that holds least. A nearly exhausted resource is short even if
/// nobody waits, because some requests are rejected instead.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shortage {
    /// That owner, and the amount that it waits for.
    pub waiter: Option<(Owner, u64)>,
    /// What its other requests hold.
    pub held: u64,
    /// The number of waiting owners.
    pub owners: usize,
    /// The number of earlier checks in a row that have found this shortage.
    pub checks: u32,
}

impl Shares {
    /// Checks for a shortage. A caller of [`Shares::pass_over`] must repeat this regularly.
    pub fn check_shortage(&self) -> Option<Shortage> {
        let mut state = self.0.lock();
        let queues = state.waiting.iter().filter(|(owner, _)| !state.passed_over.contains(*owner));
        let firsts = queues.filter_map(|(_, queue)| queue.iter().find(|it| !it.grant.is_closed()));
        let (mut found, mut ticket) = (Shortage::default(), 0);
        found.owners = firsts.clone().count();
        let ranked =
            firsts.map(|it| (state.held_by(it.growth.holder.0) - state.own(it.growth), it));
        if let Some((held, waiter)) = ranked.min_by_key(|(held, waiter)| (*held, waiter.ticket)) {
            found.waiter = Some((waiter.growth.holder.0, waiter.growth.goal - waiter.growth.from));
            (found.held, ticket) = (held, waiter.ticket);
        }
        let free = state.rule.capacity.saturating_sub(state.used);
        let is_short = ticket != 0 || free <= state.rule.capacity / SPARED_DIVISOR / 2;
        if is_short && ticket == state.shortage.0 {
            found.checks = state.shortage.1.saturating_add(1);
        }
        state.shortage = (ticket, found.checks);
        if found.checks == 0 && !state.passed_over.is_empty() {
            state.passed_over.clear();
            drop(state);
            // Serves their waiters.
            self.release((Owner::Admin, 0), 0);
        }
        is_short.then_some(found)
    }

    /// Delays an owner's new requests while the waiter of the last shortage waits. They would
    /// otherwise take what is released before it suffices for a large request.
    pub fn pass_over(&self, owner: Owner) {
        let mut state = self.0.lock();
        if state.shortage.0 != 0 {
            state.passed_over.insert(owner);
        }
    }
}
