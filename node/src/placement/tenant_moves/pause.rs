//! Lets a move yield to the requests of tenants.
//!
//! While the source or the target has clients, the mover pauses after each piece. The pause is a
//! multiple of the time that the piece took, so a move slows down by itself on busy processors or a
//! slow disk.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Length of a pause, as a multiple of the piece before it.
const PAUSE_FACTOR: u32 = 3;
/// Maximum pause, so that a move also ends on a node that is always overloaded.
const PAUSE_MAX: Duration = Duration::from_millis(32);
/// Time after a request during which further requests are expected.
const EXPECTED_FOR: Duration = Duration::from_secs(2);

/// Whether this node serves requests of tenants.
#[derive(Default)]
pub(crate) struct Clients {
    has_new_request: AtomicBool,
    expected_until: Mutex<Option<Instant>>,
}

impl Clients {
    /// Records a request. It writes nothing unless a move has asked since the last request.
    pub(crate) fn note_request(&self) {
        if !self.has_new_request.load(Relaxed) {
            self.has_new_request.store(true, Relaxed);
        }
    }

    pub(super) fn are_active(&self, now: Instant) -> bool {
        let mut until = self.expected_until.lock();
        if self.has_new_request.swap(false, Relaxed) {
            *until = Some(now + EXPECTED_FOR);
        }
        until.is_some_and(|until| now < until)
    }
}

/// The pause after a piece that took this long.
pub(super) fn after(piece: Duration) -> Duration {
    PAUSE_MAX.min(piece * PAUSE_FACTOR)
}
