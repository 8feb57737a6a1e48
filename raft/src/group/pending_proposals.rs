//! Entries that this replica has proposed, and that are not known to be applied or rejected.
//!
//! A client whose write has an unknown outcome reads before it writes again. Its entry may still be
//! in the leader's log, and be committed as soon as a majority is available again. So a read waits
//! for the pending entries whose writers may have been answered. It also waits for the entries that
//! a follower may already have shown to a stale read. In both cases, only entries of the read's
//! scope count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64;

use crate::types::LeaderId;

/// Time after which reads wait for an entry although it has not expired. Its client may have lost
/// its connection, or have stopped waiting before the deadline.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// The hash by which a read is matched with the pending commands of its scope.
pub(super) fn scope_hash(scope: &str) -> u64 {
    xxh3_64(scope.as_bytes())
}

/// A command of a pending entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingWrite {
    pub(super) scope_hash: u64,
    /// The earliest moment at which the client may be told that the outcome is unknown.
    pub(super) expires: Instant,
}

/// Pending entries of a group. The proposer adds them, and the read barrier waits for them.
#[derive(Debug, Default)]
pub(super) struct PendingProposals {
    entries: watch::Sender<Vec<PendingEntry>>,
    added: AtomicU64,
}

#[derive(Debug)]
struct PendingEntry {
    number: u64,
    leader: LeaderId,
    index_min: u64,
    overdue: Instant,
    writes: Vec<PendingWrite>,
}

/// An entry that is pending until it is settled. If this is dropped instead, the entry stays
/// pending until a later leadership of this replica has decided it.
#[must_use]
pub(super) struct PendingProposal {
    proposals: Arc<PendingProposals>,
    number: u64,
}

impl PendingProposals {
    /// Adds an entry that `leader` is about to append at `index_min` or later. `None` if one of the
    /// writes has expired; the entry must not be proposed then.
    pub(super) fn add(
        self: &Arc<Self>,
        leader: LeaderId,
        index_min: u64,
        writes: Vec<PendingWrite>,
    ) -> Option<PendingProposal> {
        let number = self.added.fetch_add(1, Ordering::Relaxed);
        let mut is_in_time = false;
        // Adding an entry unblocks no read, so no read is woken.
        self.entries.send_if_modified(|entries| {
            // Read under the lock: a read that has not seen this entry arrived before `now`.
            let now = Instant::now();
            is_in_time = writes.iter().all(|write| now < write.expires);
            if is_in_time {
                let overdue = now + OVERDUE_AFTER;
                entries.push(PendingEntry { number, leader, index_min, overdue, writes });
            }
            false
        });
        is_in_time.then(|| PendingProposal { proposals: Arc::clone(self), number })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.borrow().is_empty()
    }

    /// Forgets the entries of leaderships before `leader`, whose first entry has been applied here.
    pub(super) fn settle_before(&self, leader: LeaderId) {
        self.remove(|entry| entry.leader < leader);
    }

    fn remove(&self, is_settled: impl Fn(&PendingEntry) -> bool) {
        self.entries.send_modify(|entries| entries.retain(|entry| !is_settled(entry)));
    }

    /// Waits for the writes whose clients may have had an answer when a read `arrived`. Without a
    /// `scope` hash, the writes of all scopes count.
    pub(super) async fn wait_for_overdue(&self, scope: Option<u64>, arrived: Instant) {
        self.wait_for(scope, |entry, write| entry.overdue.min(write.expires) <= arrived).await;
    }

    /// Waits for the entries of a scope that may have an index up to `index`.
    pub(super) async fn wait_for_index(&self, scope: u64, index: u64) {
        self.wait_for(Some(scope), |entry, _| entry.index_min <= index).await;
    }

    async fn wait_for(
        &self,
        scope: Option<u64>,
        is_awaited: impl Fn(&PendingEntry, &PendingWrite) -> bool,
    ) {
        let blocks = |entry: &PendingEntry| {
            let is_in_scope =
                |write: &&PendingWrite| scope.is_none_or(|scope| scope == write.scope_hash);
            entry.writes.iter().filter(is_in_scope).any(|write| is_awaited(entry, write))
        };
        // Waiting cannot fail, because the sender lives as long as `self`.
        let _ = self.entries.subscribe().wait_for(|entries| !entries.iter().any(blocks)).await;
    }
}

impl PendingProposal {
    /// Records that the entry is applied here, or was never appended.
    pub(super) fn settle(self) {
        self.proposals.remove(|entry| entry.number == self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use openraft::vote::RaftLeaderId as _;

    use super::*;

    const SOON: Duration = Duration::from_millis(900);

    /// Adds an entry of scope 7 at index 10 or later.
    fn add(pending: &Arc<PendingProposals>, expires: Instant) -> Option<PendingProposal> {
        pending.add(LeaderId::new(1, 1), 10, vec![PendingWrite { scope_hash: 7, expires }])
    }

    fn waits(wait: impl Future<Output = ()>) -> bool {
        wait.now_or_never().is_none()
    }

    #[tokio::test]
    async fn read_waits_for_expired_writes_of_its_scope() {
        let (pending, now) = (Arc::default(), Instant::now());
        assert!(add(&pending, now).is_none(), "an expired write is not proposed");
        let proposal = add(&pending, now + SOON).unwrap();
        assert!(!waits(pending.wait_for_overdue(Some(7), now)));
        assert!(!waits(pending.wait_for_overdue(Some(8), now + SOON)));
        assert!(waits(pending.wait_for_overdue(None, now + SOON)));
        let mut waiting = std::pin::pin!(pending.wait_for_overdue(Some(7), now + SOON));
        assert!(waits(waiting.as_mut()));
        proposal.settle();
        waiting.await;
    }

    #[tokio::test]
    async fn read_waits_for_announced_entries_of_its_scope() {
        let pending = Arc::default();
        let _proposal = add(&pending, Instant::now() + SOON).unwrap();
        assert!(waits(pending.wait_for_index(7, 10)));
        assert!(!waits(pending.wait_for_index(7, 9)));
        assert!(!waits(pending.wait_for_index(8, 10)));
    }

    #[tokio::test]
    async fn entry_without_a_result_is_pending_until_the_next_leadership() {
        let pending = Arc::default();
        drop(add(&pending, Instant::now() + SOON).unwrap());
        pending.settle_before(LeaderId::new(1, 1));
        assert!(waits(pending.wait_for_index(7, 10)));
        pending.settle_before(LeaderId::new(2, 1));
        assert!(!waits(pending.wait_for_index(7, 10)));
    }
}
