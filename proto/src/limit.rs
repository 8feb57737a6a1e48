//! Built-in limits that the simulation and the generated tests lower, so that a small load reaches
//! them.
//!
//! Otherwise, each limit is its constant. The simulation gives all nodes of a run the same limits
//! for their state machines, so that replicas still compute the same rows.

use std::cell::Cell;

thread_local! {
    static LOWERED: Cell<&'static [(Limit, u64)]> = const { Cell::new(&[]) };
    static SIMULATED: Cell<Option<&'static dyn SimulatedLimits>> = const { Cell::new(None) };
}

/// The limits of a simulated process.
pub trait SimulatedLimits {
    /// The value to which a built-in limit is lowered.
    fn limit(&self, limit: Limit) -> Option<u64>;
}

/// Gives this thread the limits of a simulated process.
pub fn simulate_on_this_thread(limits: Option<&'static dyn SimulatedLimits>) {
    SIMULATED.set(limits);
}

/// Replaces the limits of the code that runs on this thread outside of a simulation.
pub fn lower_on_this_thread(limits: &'static [(Limit, u64)]) {
    LOWERED.set(limits);
}

/// A limit that can be lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Memory of a shard's window of request ids, in bytes.
    RequestIdBytes,
    /// Time for which an idempotency key is remembered, in milliseconds. Clients rely on half.
    IdempotencyMs,
    /// Size of the texts that a shard keeps for one tenant's retries, in bytes.
    KeptReadBytes,
    /// Budget of a tenant's history, in bytes.
    HistoryBytes,
    /// Number of deletions that a tenant's change feed remembers.
    Deletions,
    /// Bytes that a log entry loads before it postpones commands.
    EntryLoadBytes,
    /// Number of changes on a page.
    PageChanges,
    /// Size of a page of changes, scrolls or directory records, in bytes.
    PageBytes,
    /// Work after which a page of a read ends. A row counts as 1,024 and its bytes.
    ReadSlice,
    /// Number of scrolls that a move, copy, deletion or restore changes in one step.
    StepScrolls,
    /// Work of one step of a job.
    StepWork,
    /// Number of changes that a router keeps for the watchers of a tenant.
    FeedChanges,
    /// Number of changes of the directory that a node keeps for routers.
    DirectoryChanges,
    /// Size of a command that is sent in one piece, in bytes.
    CommandBytes,
    /// Minimum size of a part of a file, in bytes. The other sizes of parts shrink with it.
    PartBytes,
    /// Time without a command after which an upload may be evicted, in milliseconds.
    UploadIdleMs,
    /// Size of a piece of a snapshot or of a moving tenant, in bytes.
    TransferBytes,
    /// Number of entries that a leader has proposed and not applied.
    EntriesInFlight,
    /// Minimum number of log entries to purge at once.
    PurgedEntries,
    /// Size of the slices in which replicas are compared, in bytes.
    VerifiedBytes,
    /// Memory for the newest log entries, in bytes.
    LogCacheBytes,
    /// Size of a segment file of the log, in bytes.
    SegmentBytes,
    /// Time for which an upgraded cluster keeps its version, in milliseconds.
    RollbackMs,
    /// The newest format that the binary supports. Lowering it simulates an earlier release.
    Format,
}

impl Limit {
    /// The value in effect, given the built-in one.
    #[inline]
    #[must_use]
    pub fn of<T: Ord + TryFrom<u64>>(self, built_in: T) -> T {
        let lowered = match SIMULATED.get() {
            Some(simulator) => simulator.limit(self),
            None => LOWERED.get().iter().find(|(limit, _)| *limit == self).map(|(_, value)| *value),
        };
        match lowered.and_then(|lowered| T::try_from(lowered).ok()) {
            Some(lowered) => lowered.min(built_in),
            None => built_in,
        }
    }
}
