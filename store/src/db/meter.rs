//! Counts the work of a read or of a step of an entry, so that it can end after a slice.
//!
//! The unit of work is one byte that is copied, compared, matched or allocated. The counts decide
//! where a step of an entry ends, so the weights belong to cluster version 5: other weights need
//! another `Feature`.

use std::sync::atomic::{AtomicU64, Ordering};

/// The work of finding or writing one row, without its bytes: about a microsecond.
pub(crate) const ROW_WORK: u64 = 1024;

/// The work that one job has done, and how much it may do before others get a turn.
///
/// One thread at a time charges a meter. The counter is atomic only so that a view is `Sync`.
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

    #[inline]
    pub(crate) fn work(&self) -> u64 {
        self.work.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_spent(&self) -> bool {
        self.slice != u64::MAX && self.work() >= self.slice
    }
}
