//! Permits for searches. A search reads up to all texts of a tenant, so only few run at a time on a
//! node, and fewer of each tenant.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum searches that run at a time on a node.
const SEARCHES_MAX: usize = 4;
/// Maximum searches of a tenant that run at a time.
const TENANT_SEARCHES_MAX: usize = 2;
/// Maximum searches of a tenant that run or wait.
const TENANT_QUEUE_MAX: usize = 32;
/// Maximum additional threads for all searches together, beyond one for each.
const HELPERS_MAX: usize = 3;

/// Hands out the permits of a node.
#[derive(Debug)]
pub(crate) struct SearchLimiter {
    searches: Arc<Semaphore>,
    helpers: Arc<Semaphore>,
    /// Tenants with searches, and some that had one.
    tenants: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// Allows one search until it is dropped.
#[derive(Debug)]
pub(crate) struct SearchPermit {
    helpers: Option<OwnedSemaphorePermit>,
    _search: OwnedSemaphorePermit,
    _tenant: OwnedSemaphorePermit,
}

impl Default for SearchLimiter {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            helpers: Arc::new(Semaphore::new(HELPERS_MAX.min(processors - 1))),
            tenants: Mutex::default(),
        }
    }
}

impl SearchLimiter {
    /// Waits for a permit. `None` if too many searches of the tenant wait already.
    pub(crate) async fn acquire(&self, tenant: &str) -> Option<SearchPermit> {
        let of_tenant = self.tenant(tenant);
        // Each search that runs or waits has a reference.
        if Arc::strong_count(&of_tenant) > TENANT_QUEUE_MAX {
            return None;
        }
        // The semaphores are never closed, which is the only reason to fail.
        let tenant = of_tenant.acquire_owned().await.ok()?;
        let search = Arc::clone(&self.searches).acquire_owned().await.ok()?;
        let free = self.helpers.available_permits() as u32;
        // Another search may be faster.
        let helpers = Arc::clone(&self.helpers).try_acquire_many_owned(free).ok();
        Some(SearchPermit { helpers, _search: search, _tenant: tenant })
    }

    fn tenant(&self, id: &str) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        if let Some(known) = tenants.get(id).and_then(Weak::upgrade) {
            return known;
        }
        tenants.retain(|_, searches| searches.strong_count() > 0);
        let new = Arc::new(Semaphore::new(TENANT_SEARCHES_MAX));
        tenants.insert(id.to_owned(), Arc::downgrade(&new));
        new
    }
}

impl SearchPermit {
    /// How many threads may help the first one.
    pub(crate) fn helpers(&self) -> usize {
        self.helpers.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_tenant_cannot_take_all_permits() {
        let limiter = SearchLimiter::default();
        let acquire = |tenant| limiter.acquire(tenant).now_or_never().flatten();
        let (first, second) = (acquire("a").unwrap(), acquire("a").unwrap());
        assert_eq!(second.helpers(), 0, "the first search has all helpers");
        assert!(acquire("a").is_none());
        let others = [acquire("b").unwrap(), acquire("c").unwrap()];
        assert!(acquire("d").is_none(), "as many as may run on a node");
        let mut waiting = pin!(limiter.acquire("a"));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop((first, others));
        assert!(waiting.now_or_never().flatten().is_some());
    }

    #[test]
    fn the_queue_of_a_tenant_is_limited() {
        let limiter = SearchLimiter::default();
        let mut queue: Vec<_> =
            (0..TENANT_QUEUE_MAX).map(|_| Box::pin(limiter.acquire("a"))).collect();
        let running: Vec<_> = queue.iter_mut().filter_map(FutureExt::now_or_never).collect();
        assert_eq!(running.len(), TENANT_SEARCHES_MAX);
        assert!(limiter.acquire("a").now_or_never().unwrap().is_none());
        assert!(limiter.acquire("b").now_or_never().unwrap().is_some());
        drop((queue, running));
        assert!(limiter.acquire("a").now_or_never().unwrap().is_some());
        limiter.tenant("c");
        assert_eq!(limiter.tenants.lock().len(), 1, "idle tenants are forgotten");
    }
}
