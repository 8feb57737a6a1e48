//! Orders the conflicting bulk operations that wait to begin on this leader, so that none starves.
//!
//! A request waits only briefly, and its router then sends the command again. The operation keeps
//! its place in between, and loses it soon after its client has left. The queue only makes the
//! waiting fair: the planner of a job refuses to run it during a conflicting operation.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::Command;
use ranch_proto::schema::Idempotency;
use ranch_store::Footprint;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Time for which a waiting operation keeps its place without a request.
const GRACE: Duration = Duration::from_secs(3);
/// Maximum places that a tenant keeps between requests. Further operations wait without one.
const KEPT_MAX: usize = 256;

/// The places of all tenants of a shard.
#[derive(Default)]
pub(super) struct OperationQueue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    next_number: u64,
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    tenant: String,
    idempotency: Option<Idempotency>,
    footprint: Footprint,
    /// The `at` and `until` of the first request.
    moments: (u64, Option<u64>),
    requests: usize,
    /// Until when the place lasts without a request; `None` if it ends with the last one.
    kept_until: Option<Instant>,
}

/// The place of an operation, for one of its requests.
pub(super) struct Place<'a> {
    queue: &'a OperationQueue,
    number: u64,
}

impl OperationQueue {
    /// Finds the place of a command's operation, or gives it the last one. A restore gets the
    /// revisions of its first request, because an age such as `10m` moves on during the wait.
    pub(super) fn enter(&self, command: &mut Command, footprint: Footprint) -> Place<'_> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let State { next_number, entries } = &mut *state;
        entries.retain(|_, entry| entry.is_valid(now));
        let is_own =
            |it: &Entry| it.tenant == command.tenant && it.idempotency == command.retry.idempotency;
        if let Some((number, entry)) = entries.iter_mut().find(|(_, entry)| is_own(entry)) {
            // A move gets its link edits only in later commands.
            entry.footprint = footprint;
            entry.requests += 1;
            if let Some(op) = command.range_op_mut() {
                (op.at, op.until) = entry.moments;
            }
            return Place { queue: self, number: *number };
        }
        let entry = Entry {
            tenant: command.tenant.clone(),
            idempotency: command.retry.idempotency.clone(),
            footprint,
            moments: command.range_op().map_or((0, None), |op| (op.at, op.until)),
            requests: 1,
            kept_until: None,
        };
        *next_number += 1;
        entries.insert(*next_number, entry);
        Place { queue: self, number: *next_number }
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.state.lock().entries.get(&number).is_some_and(|it| it.is_valid(Instant::now()))
    }

    /// Completes when a request leaves its place after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

impl Entry {
    fn is_valid(&self, now: Instant) -> bool {
        self.requests > 0 || self.kept_until.is_some_and(|until| now < until)
    }
}

impl Place<'_> {
    /// The number of the nearest earlier place whose operation conflicts with this one.
    pub(super) fn predecessor(&self) -> Option<u64> {
        let (state, now) = (self.queue.state.lock(), Instant::now());
        let own = state.entries.get(&self.number)?;
        let conflicts = |it: &Entry| {
            it.tenant == own.tenant
                && it.is_valid(now)
                && it.footprint.conflicts_with(&own.footprint)
        };
        let found = state.entries.range(..self.number).rfind(|(_, entry)| conflicts(entry));
        found.map(|(number, _)| *number)
    }

    /// Keeps the place for the operation's next request.
    pub(super) fn keep(&self, tenant: &str) {
        let entries = &mut self.queue.state.lock().entries;
        let kept = entries.values().filter(|it| it.tenant == tenant && it.kept_until.is_some());
        if kept.count() < KEPT_MAX
            && let Some(entry) = entries.get_mut(&self.number)
        {
            entry.kept_until = Some(Instant::now() + GRACE);
        }
    }

    /// Gives the place up, because the operation has begun or was refused.
    pub(super) fn release(self) {
        if let Some(entry) = self.queue.state.lock().entries.get_mut(&self.number) {
            entry.kept_until = None;
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.queue.state.lock(), Instant::now());
        if let Some(entry) = state.entries.get_mut(&self.number) {
            entry.requests -= 1;
            entry.kept_until = entry.kept_until.map(|_| now + GRACE);
            if !entry.is_valid(now) {
                state.entries.remove(&self.number);
            }
        }
        drop(state);
        self.queue.changed.notify_waiters();
    }
}
