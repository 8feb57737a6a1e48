//! When the leader of a shard must look for expired scrolls of each tenant.
//!
//! The schedule is only in memory and does not affect results: a check may come too early, but
//! never too late. The state machine adds a check for each new deadline, and the leader takes the
//! checks that are due. So a shard whose scrolls expire later gets no entries, and can sleep.

use std::collections::{BTreeSet, HashMap};

use parking_lot::Mutex;

use crate::scrolls::shard_timer::ShardTimer;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Check {
    /// Time of the check on the shard's timer.
    pub(crate) due_ms: u64,
    /// Deadline at which the check begins to read the tenant's queue. Starting there skips the
    /// tombstones of earlier rows.
    pub(crate) from_ms: u64,
}

impl Check {
    /// One check that covers both `self` and `other`.
    pub(crate) fn merged(self, other: Self) -> Self {
        Self { due_ms: self.due_ms.min(other.due_ms), from_ms: self.from_ms.min(other.from_ms) }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ExpirySchedule {
    /// The timer after the last applied entry.
    timer: Mutex<ShardTimer>,
    checks: Mutex<Checks>,
}

#[derive(Debug, Default)]
struct Checks {
    by_tenant: HashMap<String, Check>,
    by_time: BTreeSet<(u64, String)>,
}

impl ExpirySchedule {
    pub(crate) fn timer(&self) -> ShardTimer {
        *self.timer.lock()
    }

    pub(crate) fn set_timer(&self, timer: ShardTimer) {
        *self.timer.lock() = timer;
    }

    pub(crate) fn add(&self, tenant: &str, check: Check) {
        let mut checks = self.checks.lock();
        let before = checks.by_tenant.get(tenant).copied();
        let check = before.map_or(check, |before| before.merged(check));
        if before == Some(check) {
            return;
        }
        if let Some(before) = before {
            checks.by_time.remove(&(before.due_ms, tenant.to_owned()));
        }
        checks.by_time.insert((check.due_ms, tenant.to_owned()));
        checks.by_tenant.insert(tenant.to_owned(), check);
    }

    pub(crate) fn next_due_ms(&self) -> Option<u64> {
        self.checks.lock().by_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// Removes the earliest check, if it is due.
    pub(crate) fn take_due(&self, now_ms: u64) -> Option<(String, Check)> {
        let mut checks = self.checks.lock();
        checks.by_time.first().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        let (_, tenant) = checks.by_time.pop_first()?;
        checks.by_tenant.remove_entry(&tenant)
    }
}
