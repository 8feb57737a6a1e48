//! Counts what a simulated process does. Unlike times, the counts do not depend on the machine.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The allocator that a program must install for [`Counter::Allocations`] and
/// [`Counter::AllocatedBytes`].
pub use stats_alloc::{INSTRUMENTED_SYSTEM as COUNTING_ALLOCATOR, StatsAlloc};

/// Something that costs processor time on a real machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// Allocations and reallocations of Rust code. `RocksDB` has another allocator.
    Allocations,
    /// Their bytes. Most of them are copies of texts, messages and futures.
    AllocatedBytes,
    /// Attempts to read from a socket. The task of a connection makes one whenever it is woken.
    SocketPolls,
    /// Writes to sockets.
    Messages,
    SentBytes,
    /// Wake-ups of threads outside of the runtime, such as the log writer.
    ThreadWakeUps,
    LogSyncs,
    /// Rows that the state machines read.
    RowsRead,
    /// Writes to the state database.
    StateWrites,
    /// Memory of these writes: entries, loaded texts and rows.
    StateBytes,
}

const COUNTERS: usize = Counter::StateBytes as usize + 1;

/// The counts of one process since its start.
#[derive(Default)]
pub(crate) struct Counters([AtomicU64; COUNTERS]);

impl Counters {
    pub(crate) fn add(&self, counter: Counter, count: u64) {
        self.0[counter as usize].fetch_add(count, Relaxed);
    }

    pub(crate) fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize].load(Relaxed)
    }

    /// Counts the allocations of all threads during `work`.
    pub(crate) fn count_allocations(&self, work: impl FnOnce()) {
        let before = COUNTING_ALLOCATOR.stats();
        work();
        let change = COUNTING_ALLOCATOR.stats() - before;
        self.add(Counter::Allocations, (change.allocations + change.reallocations) as u64);
        self.add(Counter::AllocatedBytes, change.bytes_allocated as u64);
    }
}
