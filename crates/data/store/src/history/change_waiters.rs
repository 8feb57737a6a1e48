//! Requests that wait for changes of a tenant.
//!
//! While nobody waits, a batch costs one load of an atomic number. A request registers before it
//! reads, and the state machine looks for waiters after it has written. So a request either reads a
//! change or is woken by it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The requests that wait for changes in a shard.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    count: AtomicUsize,
    /// By tenant, with the number of its requests.
    tenants: Mutex<HashMap<String, (usize, Arc<Notify>)>>,
}

impl Waiters {
    /// Registers a request, until the result is dropped.
    pub(crate) fn register(self: &Arc<Self>, tenant: &str) -> Waiter {
        let mut tenants = self.tenants.lock();
        let (requests, notify) = tenants.entry(tenant.to_owned()).or_default();
        *requests += 1;
        let notify = Arc::clone(notify);
        drop(tenants);
        self.count.fetch_add(1, Ordering::SeqCst);
        Waiter { waiters: Arc::clone(self), tenant: tenant.to_owned(), notify }
    }

    pub(crate) fn has_any(&self) -> bool {
        self.count.load(Ordering::SeqCst) > 0
    }

    /// Wakes all requests that wait for a tenant.
    pub(crate) fn wake(&self, tenant: &str) {
        if let Some((_, notify)) = self.tenants.lock().get(tenant) {
            notify.notify_waiters();
        }
    }

    pub(crate) fn wake_all(&self) {
        for (_, notify) in self.tenants.lock().values() {
            notify.notify_waiters();
        }
    }
}

/// A registered request.
#[derive(Debug)]
pub struct Waiter {
    waiters: Arc<Waiters>,
    tenant: String,
    notify: Arc<Notify>,
}

impl Waiter {
    /// A future that is woken by the changes that follow its first poll or `enable`.
    pub fn notified(&self) -> tokio::sync::futures::Notified<'_> {
        self.notify.notified()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.waiters.count.fetch_sub(1, Ordering::SeqCst);
        let mut tenants = self.waiters.tenants.lock();
        if let Entry::Occupied(mut entry) = tenants.entry(std::mem::take(&mut self.tenant)) {
            entry.get_mut().0 -= 1;
            if entry.get().0 == 0 {
                entry.remove();
            }
        }
    }
}
