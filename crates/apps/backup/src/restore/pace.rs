//! Limits the bytes that a restore has in flight, for all of its tenants together.
//!
//! The limit follows the slowest link, which may lie behind the router. So requests stay short
//! enough to meet their deadlines, and one that fails has little to repeat.

use std::time::Duration;

use ranch_proto::backup::SLICE_BYTES_MAX;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// The limit in bytes: at least, at first, and at most.
const BYTES_MIN: u64 = 64 << 10;
const BYTES_FIRST: u64 = 512 << 10;
const BYTES_MAX: u64 = 32 << 20;
/// The limit grows while requests take less than the first time, and shrinks above the second.
const QUICK: Duration = Duration::from_secs(1);
const SLOW: Duration = Duration::from_secs(3);

pub struct Pace {
    state: watch::Sender<State>,
    /// Makes requests wait in order, so that small ones cannot starve a large one.
    queue: Mutex<()>,
}

struct State {
    limit: u64,
    in_flight: u64,
}

/// Counts bytes as in flight until it is dropped.
struct Flight<'a>(&'a Pace, u64);

impl Pace {
    pub fn new() -> Self {
        let state = watch::Sender::new(State { limit: BYTES_FIRST, in_flight: 0 });
        Self { state, queue: Mutex::new(()) }
    }

    /// The size for the next request, in bytes. Several fit within the limit.
    pub fn request_bytes(&self) -> u64 {
        (self.state.borrow().limit / 3).min(SLICE_BYTES_MAX as u64)
    }

    /// Sends a request when there is room for its bytes. One that exceeds the limit goes alone.
    pub async fn send<E>(
        &self,
        bytes: u64,
        request: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let _flight = self.admit(bytes).await;
        let began = Instant::now();
        let result = request.await;
        self.state.send_modify(|State { limit, in_flight }| {
            let next = match began.elapsed() {
                _ if result.is_err() => *limit / 4,
                took if took > SLOW => limit.saturating_sub(bytes / 2).max(*limit / 2),
                // Quick requests prove nothing about a limit that they leave unused.
                took if took < QUICK && *in_flight > *limit / 8 => *limit + bytes,
                _ => *limit,
            };
            *limit = next.clamp(BYTES_MIN, BYTES_MAX);
        });
        result
    }

    async fn admit(&self, bytes: u64) -> Flight<'_> {
        let _first = self.queue.lock().await;
        let has_room = |it: &State| it.in_flight == 0 || it.in_flight + bytes <= it.limit;
        // This cannot fail, because `self` is the sender.
        drop(self.state.subscribe().wait_for(has_room).await);
        self.state.send_modify(|state| state.in_flight += bytes);
        Flight(self, bytes)
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| state.in_flight -= self.1);
    }
}
