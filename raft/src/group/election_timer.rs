//! Runs openraft's timer only while a replica may have to stand for election.
//!
//! The timer wakes its group twenty times a second, which is most of the work of an idle node. A
//! leader does not need it, because the node sends its heartbeats. A follower does not need it
//! before the lease of its leader has expired, or while the group is asleep.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::core::RaftHandle;

/// When a replica last heard from its leader.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer {
    last_append: Mutex<Option<Append>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Append {
    arrived: Instant,
    /// Time until the next heartbeat, if the group is asleep.
    sleep: Option<Duration>,
}

impl Append {
    /// When the leader counts as gone unless another append arrives.
    fn expires(self, lease: Duration) -> Instant {
        self.arrived + self.sleep.map_or(lease, |sleep| sleep * 2)
    }
}

impl ElectionTimer {
    pub(super) fn record_append(&self, arrived: Instant, sleep: Option<Duration>) {
        let mut last = self.last_append.lock();
        *last = Some(Append { arrived, sleep }).max(*last);
    }

    /// Whether the leader has put the group to sleep, and its next heartbeat is not overdue.
    pub(super) fn is_asleep(&self, lease: Duration) -> bool {
        let last = *self.last_append.lock();
        last.is_some_and(|last| last.sleep.is_some() && Instant::now() < last.expires(lease))
    }

    /// Starts or stops openraft's timer.
    pub(super) fn update(&self, raft: &RaftHandle, is_leader: bool, lease: Duration, now: Instant) {
        let mut last = self.last_append.lock();
        if is_leader && let Some(last) = &mut *last {
            last.sleep = None;
        }
        let has_leader = is_leader || last.is_some_and(|last| now < last.expires(lease));
        raft.runtime_config().tick(!has_leader);
    }
}
