//! Decides whether the sender of a request may have given up on it.
//!
//! Such a request must change nothing: its client may have repeated it through another router, and
//! have made later changes since. No clock of the client is involved. There are two signs: the
//! [router was paused](super::pauses), or the client has closed the connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::http::client_timeouts::Activity;
use crate::http::departure::Presence;
use crate::http::pauses::Pauses;

/// Interval at which a request looks for the result of a probe.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The client of one connection.
pub struct Connection {
    pub activity: Arc<Activity>,
    pub pauses: Arc<Pauses>,
    /// The number of pauses that had ended before the client connected.
    pub earlier_pauses: u64,
}

/// The client of one request. It travels in the request's body, and then in its context.
#[derive(Clone)]
pub struct Sender {
    pub connection: Arc<Connection>,
    /// When the request's head was read.
    pub arrived: Instant,
}

/// What is known about the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    Waits,
    /// It has closed at least its sending side. Call [`Sender::probed`].
    Unknown,
    MayHaveLeft,
}

impl Sender {
    pub fn patience(&self) -> Patience {
        let Connection { activity, pauses, earlier_pauses } = &*self.connection;
        if pauses.has_paused_since(*earlier_pauses) {
            return Patience::MayHaveLeft;
        }
        match activity.presence() {
            Presence::Closed if activity.is_multiplexed() => Patience::MayHaveLeft,
            Presence::Closed if activity.cancellable_request().is_some() => Patience::Unknown,
            // A request that outlasts its client only stores the bytes of an upload.
            Presence::Closed | Presence::Open | Presence::HalfClosed => Patience::Waits,
        }
    }

    /// Waits for the [probe](super::departure). If the client has left, its connection ends
    /// meanwhile, and drops the request.
    pub async fn probed(&self) -> Patience {
        while self.patience() == Patience::Unknown {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.patience()
    }
}
