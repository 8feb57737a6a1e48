//! Admission control: the tenants of all shards of a node take turns at expensive work.
//!
//! Each request has an estimated [work](work). Small requests start at once. Bulk writes, pages
//! and searches first wait for a [turn](turns), in an order that gives each tenant a share of the
//! time in proportion to its weight. A request that cannot start soon is rejected with
//! `Overloaded`, and its router sends it again later. See decision 030.

mod fair_queue;
mod turns;
pub(crate) mod work;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::fair_queue::{FairQueue, Flow};
pub(crate) use self::turns::{TURN_TIMEOUT, Turn, Turns};
use crate::state::StateStore;

/// Work of bulk writes in progress for each processor. It includes the time for replication.
const WRITES_PER_PROCESSOR: Duration = Duration::from_millis(128);
/// Pages that are read at a time for each processor.
const PAGES_PER_PROCESSOR: u32 = 4;
/// Searches that run at a time.
const SEARCHES: u32 = 8;
/// Maximum additional threads for all searches together, beyond one for each.
const SEARCH_HELPERS_MAX: u32 = 3;

/// The queues that all groups of a node share.
#[derive(Debug)]
pub struct Admission {
    pub(crate) writes: Arc<Turns>,
    pub(crate) reads: Arc<Turns>,
    pub(crate) searches: Arc<Turns>,
    search_helpers: Arc<Semaphore>,
    store: Arc<StateStore>,
}

impl Admission {
    /// Admits work for the groups in `store`.
    #[must_use]
    pub fn new(store: Arc<StateStore>) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
        let helpers = SEARCH_HELPERS_MAX.min(processors - 1);
        Self {
            writes: Turns::new("writes", WRITES_PER_PROCESSOR * processors.max(2)),
            reads: Turns::new("reads", work::PAGE * PAGES_PER_PROCESSOR * processors.max(2)),
            searches: Turns::new("searches", work::SEARCH * SEARCHES),
            search_helpers: Arc::new(Semaphore::new(helpers as usize)),
            store,
        }
    }

    /// Takes all threads that are free to help a search.
    pub(crate) fn search_helpers(&self) -> Option<OwnedSemaphorePermit> {
        let free = self.search_helpers.available_permits() as u32;
        // Another search may be faster.
        Arc::clone(&self.search_helpers).try_acquire_many_owned(free).ok()
    }

    /// Whether bulk writes must wait, because the database would soon stall all writes.
    pub(crate) fn is_stall_near(&self) -> bool {
        self.store.is_stall_near()
    }
}
