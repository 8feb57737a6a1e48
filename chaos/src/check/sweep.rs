//! Relates real time to revisions: for each instant, the highest revision known before it, and the
//! lowest revision that can only have come later.

use super::index::{Index, Position};
use crate::history::Operation;

/// Calls `visit` for each operation in the order in which they were sent, with the floor at that
/// instant: the highest revision that any client could know. The revision that `visit` returns
/// raises the floor once the operation is answered.
pub fn sweep(
    history: &[Operation],
    operations: &[Position],
    mut visit: impl FnMut(Position, u64) -> u64,
) {
    let mut by_invocation = operations.to_vec();
    by_invocation.sort_by_key(|&at| history[at].invoked_us);
    let mut by_return: Vec<(u64, usize)> = by_invocation
        .iter()
        .enumerate()
        .filter_map(|(nth, &at)| history[at].returned_us.map(|returned_us| (returned_us, nth)))
        .collect();
    by_return.sort_unstable();
    let mut raises = Vec::with_capacity(by_invocation.len());
    let mut returned = by_return.into_iter().peekable();
    let mut floor = 0;
    for &at in &by_invocation {
        // Only earlier answers count: events with equal timestamps count as concurrent.
        while let Some((_, nth)) = returned.next_if(|&(us, _)| us < history[at].invoked_us) {
            floor = floor.max(raises[nth]);
        }
        raises.push(visit(at, floor));
    }
}

/// For each instant, the lowest revision among the writes sent after it. Everything answered by
/// then came before that revision.
pub struct Ceilings(Vec<(u64, u64)>);

impl Ceilings {
    /// The ceilings for these writes with their revisions.
    pub fn of(index: &Index<'_>, writes: &[(u64, Position)]) -> Self {
        let asked = writes.iter().map(|&(revision, at)| {
            let invoked_us = index.history[at].invoked_us;
            (invoked_us, revision)
        });
        let mut asked: Vec<_> = asked.collect();
        asked.sort_unstable();
        let mut lowest = u64::MAX;
        for (_, revision) in asked.iter_mut().rev() {
            lowest = lowest.min(*revision);
            *revision = lowest;
        }
        Self(asked)
    }

    /// The lowest revision of the writes sent after this instant; `u64::MAX` if there are none.
    pub fn after(&self, instant_us: u64) -> u64 {
        let next = self.0.partition_point(|&(invoked_us, _)| invoked_us <= instant_us);
        self.0.get(next).map_or(u64::MAX, |&(_, lowest)| lowest)
    }
}
