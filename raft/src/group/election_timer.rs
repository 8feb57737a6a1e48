//! Runs openraft's timer only while a replica may have to stand for election.
//!
//! The timer wakes its group twenty times a second, which is most of the work of an idle node. A
//! leader does not need it, because the node sends its heartbeats. A follower does not need it
//! before the lease of its leader has expired.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::core::RaftHandle;

/// When a replica last heard from its leader.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer {
    last_append: Mutex<Option<Instant>>,
}

impl ElectionTimer {
    pub(super) fn record_append(&self, arrived: Instant) {
        let mut last = self.last_append.lock();
        *last = Some(arrived).max(*last);
    }

    /// Starts or stops openraft's timer.
    pub(super) fn update(&self, raft: &RaftHandle, is_leader: bool, now: Instant) {
        let lease = Duration::from_millis(raft.config().election_timeout_max);
        let has_leader = is_leader || self.last_append.lock().is_some_and(|at| now < at + lease);
        raft.runtime_config().tick(!has_leader);
    }
}
