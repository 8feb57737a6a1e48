//! Counts the work of a read or of a step of an entry, so that it can end after a slice.
//!
//! The unit of work is one byte that is copied, compared, matched or allocated. The counts decide
//! where a step of an entry ends, so the weights belong to cluster version 5: other weights need
//! another `Feature`.

use std::sync::atomic::{AtomicU64, Ordering};

use ranch_proto::limit::Limit;
use ranch_proto::pattern::Pattern;
use ranch_proto::scope::Scope;

/// The work of finding or writing one row, without its bytes: about a microsecond.
pub(crate) const ROW_WORK: u64 = 1024;
/// The work after which a page of a read ends: about 15,000 small rows.
const READ_SLICE: u64 = 16 << 20;

/// The work that one job has done, and how much it may do before others get a turn.
///
/// The counter is atomic only so that a view is `Sync`. Threads that charge it at the same time can
/// lose counts. Only those of a search do so, and a search ends by its deadline.
#[derive(Debug)]
pub(crate) struct Meter {
    slice: u64,
    work: AtomicU64,
}

impl Meter {
    /// A meter that is spent after `slice` units of work.
    pub(crate) const fn new(slice: u64) -> Self {
        Self { slice, work: AtomicU64::new(0) }
    }

    /// A meter for one page of a read.
    pub(crate) fn for_page() -> Self {
        Self::new(Limit::ReadSlice.of(READ_SLICE))
    }

    /// A meter that counts and is never spent.
    pub(crate) const fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    #[inline]
    pub(crate) fn charge_rows(&self, rows: u64) {
        self.charge_bytes(rows.saturating_mul(ROW_WORK));
    }

    /// Charges bytes that were copied, compared, matched or allocated.
    #[inline]
    pub(crate) fn charge_bytes(&self, bytes: u64) {
        self.work.store(self.work().saturating_add(bytes), Ordering::Relaxed);
    }

    /// Charges one match of a pattern with an encoded coordinate.
    pub(crate) fn charge_match(&self, pattern: &Pattern, coordinate: &[u8]) {
        self.charge_bytes(pattern.work(coordinate.len()));
    }

    /// Calls [`Scope::contains`], and charges its matches.
    pub(crate) fn is_in_scope(&self, scope: &Scope, phext: &str, coordinate: &[u8]) -> bool {
        self.charge_bytes(scope.work(coordinate.len()));
        scope.contains(phext, coordinate)
    }

    /// Sets the count, to exempt work that has a limit of its own and that the next page would
    /// repeat. If such work used up the slice, each page would advance by only one row.
    pub(crate) fn reset_to(&self, work: u64) {
        self.work.store(work, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn work(&self) -> u64 {
        self.work.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_spent(&self) -> bool {
        self.slice != u64::MAX && self.work() >= self.slice
    }
}
