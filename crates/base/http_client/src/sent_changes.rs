//! Whether this process may have changed a ranch, which an interrupted command must report.

use parking_lot::Mutex;

/// The attempts of changes, except those that are known to have had no effect.
static POSSIBLY_APPLIED: Mutex<u64> = Mutex::new(0);

pub(crate) fn begin_attempt() {
    *POSSIBLY_APPLIED.lock() += 1;
}

pub(crate) fn record_no_effect() {
    *POSSIBLY_APPLIED.lock() -= 1;
}

/// Blocks all further changes, for a process that is about to end. Returns whether an earlier one
/// may have been applied.
pub fn stop_changes() -> bool {
    let attempts = POSSIBLY_APPLIED.lock();
    let may_have_applied = *attempts > 0;
    std::mem::forget(attempts);
    may_have_applied
}
