//! Decides when the next job of a tenant may begin on this replica, so that nobody starves.
//!
//! A job yields to the requests that wait for its scrolls, and to the earlier jobs that do. This
//! only makes the waiting fair: the state machine postpones whatever meets a job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::schema::Op;
use ranch_proto::spans::Spans;
use ranch_store::OpenJob;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Longer than the interval at which a waiting renewal is noted, plus the pause before its router
/// sends it again after a rejection.
const RENEWAL_GRACE: Duration = Duration::from_secs(2);

/// By tenant and number.
type Tickets = BTreeMap<String, BTreeMap<u64, Purpose>>;

/// The tickets of all tenants of a shard.
#[derive(Default)]
pub(super) struct JobQueue {
    tenants: Mutex<Tickets>,
    changed: Notify,
    /// By tenant and address: until when a scroll waits for a renewal that has met a job.
    renewals: Mutex<BTreeMap<(String, Vec<u8>), Instant>>,
}

/// Why a request has a ticket.
pub(super) enum Purpose {
    /// It has met a job, and runs before the next one with these scrolls.
    Passes(Arc<Spans>),
    /// The same for a read. It also runs before the first change of a job that has begun.
    Reads(Arc<Spans>),
    /// It will begin a job with these scrolls.
    Begins(Arc<Spans>),
    /// It has found room for its batch, which is not open yet.
    Opens,
    /// Its client waits for the result of its job, until the deadline.
    Awaits { request_id: Bytes, deadline: Instant },
}

/// A place in the queue, until it is dropped.
pub(super) struct Ticket<'a> {
    queue: &'a JobQueue,
    tenant: &'a str,
    number: u64,
}

impl JobQueue {
    pub(super) fn take<'a>(&'a self, tenant: &'a str, purpose: Purpose) -> Ticket<'a> {
        self.add(&mut self.tenants.lock(), tenant, purpose)
    }

    /// Takes a ticket for opening a batch, unless `room` of them are taken.
    pub(super) fn try_open<'a>(&'a self, tenant: &'a str, room: usize) -> Option<Ticket<'a>> {
        let mut tenants = self.tenants.lock();
        let tickets = tenants.get(tenant).into_iter().flat_map(BTreeMap::values);
        let taken = tickets.filter(|it| matches!(it, Purpose::Opens)).count();
        (taken < room).then(|| self.add(&mut tenants, tenant, Purpose::Opens))
    }

    fn add<'a>(&'a self, tenants: &mut Tickets, tenant: &'a str, purpose: Purpose) -> Ticket<'a> {
        let tickets = tenants.entry(tenant.to_owned()).or_default();
        let number = tickets.last_key_value().map_or(0, |(last, _)| last + 1);
        tickets.insert(number, purpose);
        Ticket { queue: self, tenant, number }
    }

    /// Whether the client of a job cannot know yet that its request has timed out.
    pub(super) fn is_awaited(&self, tenant: &str, job: &OpenJob) -> bool {
        let awaits = |purpose: &Purpose| match purpose {
            Purpose::Awaits { request_id, deadline } => {
                job.has_request_id(request_id) && Instant::now() < *deadline
            }
            Purpose::Passes(_) | Purpose::Reads(_) | Purpose::Begins(_) | Purpose::Opens => false,
        };
        self.tenants.lock().get(tenant).is_some_and(|tickets| tickets.values().any(awaits))
    }

    /// Whether a read waits for scrolls that a job changes.
    pub(super) fn has_read_of(&self, tenant: &str, job: &OpenJob) -> bool {
        let reads = |it: &Purpose| matches!(it, Purpose::Reads(spans) if job.changes(spans));
        self.tenants.lock().get(tenant).is_some_and(|tickets| tickets.values().any(reads))
    }

    /// Keeps a scroll from expiring while its renewal waits, or is being sent again.
    pub(super) fn note_renewal(&self, tenant: &str, op: &Op) {
        let (mut renewals, now) = (self.renewals.lock(), Instant::now());
        renewals.retain(|_, until| now < *until);
        let address = Spans::address(&op.phext, &op.coordinate);
        renewals.insert((tenant.to_owned(), address), now + RENEWAL_GRACE);
    }

    pub(super) fn awaits_renewal(&self, tenant: &str, op: &Op) -> bool {
        let key = (tenant.to_owned(), Spans::address(&op.phext, &op.coordinate));
        self.renewals.lock().get(&key).is_some_and(|until| Instant::now() < *until)
    }

    /// Completes when a ticket is dropped after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

impl Ticket<'_> {
    /// Whether a job with this ticket and these spans has nobody to yield to.
    pub(super) fn is_next(&self, spans: &Spans) -> bool {
        let goes_first = |(number, purpose): (&u64, &Purpose)| match purpose {
            Purpose::Passes(other) | Purpose::Reads(other) => other.overlaps(spans),
            Purpose::Begins(other) => *number < self.number && other.overlaps(spans),
            Purpose::Opens | Purpose::Awaits { .. } => false,
        };
        !self.queue.tenants.lock().get(self.tenant).into_iter().flatten().any(goes_first)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut tenants = self.queue.tenants.lock();
        if let Some(tickets) = tenants.get_mut(self.tenant) {
            tickets.remove(&self.number);
            if tickets.is_empty() {
                tenants.remove(self.tenant);
            }
        }
        drop(tenants);
        self.queue.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(phext: &str) -> Arc<Spans> {
        Arc::new(Spans::of_ops([&Op { phext: phext.to_owned(), ..Op::default() }]))
    }

    #[test]
    fn a_job_yields_only_to_those_who_wait_for_its_scrolls() {
        let (queue, a, b) = (JobQueue::default(), spans("a"), spans("b"));
        let first = queue.take("farm", Purpose::Begins(Arc::clone(&a)));
        let second = queue.take("farm", Purpose::Begins(Arc::clone(&a)));
        let elsewhere = queue.take("farm", Purpose::Begins(Arc::clone(&b)));
        let other_tenant = queue.take("zoo", Purpose::Begins(Arc::clone(&a)));
        assert!(first.is_next(&a) && !second.is_next(&a));
        let request = queue.take("farm", Purpose::Passes(Arc::clone(&a)));
        assert!(!first.is_next(&a) && elsewhere.is_next(&b) && other_tenant.is_next(&a));
        drop((request, first));
        assert!(second.is_next(&a));
    }
}
