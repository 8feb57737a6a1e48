//! Admission control: the tenants of all shards of a node take turns at expensive work.
//!
//! Each request has an estimated [work](work). Small requests start at once. Bulk writes, pages
//! and searches first wait for a [turn](turns), in an order that gives each tenant a share of the
//! time in proportion to its weight. A command stays queued while its router waits. If there is no
//! room or time left, a request is rejected with `Overloaded`. See decision 030.
//!
//! A node queues about a second of work, and a small request never queues behind bulk work. A
//! rejected request has no effect.

mod brake;
mod neighbours;
mod turns;
pub(crate) mod work;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_config::memory::NodeMemory;
use ranch_platform::shares::{Owner, Share, Shares};
use ranch_proto::ShardError;
use ranch_raft::group::Flow;
use ranch_store::StateStore;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::brake::Brake;
use self::neighbours::Neighbours;
pub(crate) use self::turns::{Turn, Turns};

/// Maximum work of bulk writes in progress, for each processor. It includes the time for
/// replication to a near majority.
const WRITES_PER_PROCESSOR: Duration = Duration::from_millis(128);
/// Heavy work that a tenant may have in progress while others send small requests, for each
/// processor and unit of its weight. With the pauses between turns, this is about a quarter of the
/// processors.
const PACED_WORK_PER_PROCESSOR: Duration = Duration::from_millis(1);
/// Pages that are read at a time for each processor.
const PAGES_PER_PROCESSOR: u32 = 4;
/// Memory of a decoded command and its entry, for each byte of its encoding.
const MEMORY_PER_BYTE: u64 = 4;
/// A tenant may hold this multiple of the command memory that is still free.
const SHARE_OF_FREE: u64 = 4;
/// Size from which a command that waits for a job needs a share of the command memory, in bytes. A
/// smaller one, such as the renewal of a lock, only counts in the budget of its link or router.
const BLOCKED_BYTES_MIN: usize = 16 << 10;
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
    pub(crate) neighbours: Neighbours,
    /// The groups count their ticks from this time.
    pub(crate) started: Instant,
    paced_work: Duration,
    /// Memory of the commands that wait or are in flight.
    commands: Shares,
    /// The half of it that commands may hold while they wait for a job.
    blocked: Shares,
    store: Arc<StateStore>,
}

impl Admission {
    /// Admits work for the groups in `store`.
    #[must_use]
    pub fn new(store: Arc<StateStore>, memory: NodeMemory) -> Self {
        let helpers = SEARCH_HELPERS_MAX.min(memory.processors - 1);
        Self {
            writes: Turns::new("writes", WRITES_PER_PROCESSOR * memory.processors),
            reads: Turns::new("reads", work::PAGE * PAGES_PER_PROCESSOR * memory.processors),
            searches: Turns::new("searches", work::SEARCH * SEARCHES),
            search_helpers: Arc::new(Semaphore::new(helpers as usize)),
            neighbours: Neighbours::default(),
            started: Instant::now(),
            paced_work: PACED_WORK_PER_PROCESSOR * memory.processors,
            commands: Shares::new(memory.commands_bytes, 0, SHARE_OF_FREE),
            blocked: Shares::new(memory.commands_bytes / 2, 0, SHARE_OF_FREE),
            store,
        }
    }

    /// The work that a tenant's heavy flow may have in progress; `None` if it has no quiet
    /// neighbour. Otherwise it would saturate the processors, and each step of a small request
    /// would wait for one.
    pub(crate) fn pace(&self, flow: Flow) -> Option<Duration> {
        self.neighbours
            .has_other_than(flow.id, Instant::now())
            .then(|| self.paced_work * flow.weight)
    }

    /// Reserves memory for a command of a tenant that has this size in an entry.
    pub(crate) fn reserve_memory(&self, flow: Flow, bytes: usize) -> Result<Share, ShardError> {
        let share = self.commands.try_take(Owner::Tenant(flow.id), bytes as u64 * MEMORY_PER_BYTE);
        let detail = "the waiting writes have used up their memory";
        share.ok_or_else(|| ShardError::Overloaded { detail: detail.to_owned() })
    }

    /// Reserves memory for a command that waits for a job. It does not count as its tenant's
    /// command memory, which the steps of that job need.
    pub(crate) fn reserve_blocked(&self, tenant: &str, bytes: usize) -> Option<[Share; 2]> {
        let owners = [(&self.blocked, Owner::tenant(tenant)), (&self.commands, Owner::Anonymous)];
        let [blocked, commands] = owners.map(|(shares, owner)| {
            if bytes < BLOCKED_BYTES_MIN {
                return Some(shares.empty(owner));
            }
            shares.try_take(owner, bytes as u64 * MEMORY_PER_BYTE)
        });
        Some([blocked?, commands?])
    }

    /// Takes all threads that are free to help a search.
    pub(crate) fn search_helpers(&self) -> Option<OwnedSemaphorePermit> {
        let free = self.search_helpers.available_permits() as u32;
        // Fails if another search has taken the threads first.
        Arc::clone(&self.search_helpers).try_acquire_many_owned(free).ok()
    }

    /// Whether bulk writes must wait, because the database would soon stall all writes.
    pub(crate) fn is_stall_near(&self) -> bool {
        self.store.is_stall_near()
    }
}
