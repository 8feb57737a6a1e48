//! Decides whether the sender of the current request may have given up on it.
//!
//! Such a request must change nothing: its client may have repeated it through another router, and
//! have made later changes since. No clock of the client is involved. There are two signs: the
//! [router was paused](super::pauses), or the client has closed the connection.

use std::sync::Arc;
use std::time::Duration;

use crate::http::client_timeouts::Activity;
use crate::http::departure::Presence;
use crate::http::pauses::Pauses;

/// Interval at which a request looks for the result of a probe.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

tokio::task_local! {
    static SENDER: Arc<Sender>;
}

/// The client of one connection.
pub struct Sender {
    pub activity: Arc<Activity>,
    pub pauses: Arc<Pauses>,
    /// The number of pauses that had ended before the client connected.
    pub earlier_pauses: u64,
}

/// What is known about the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    Waits,
    /// It has closed at least its sending side. Call [`probed`].
    Unknown,
    MayHaveLeft,
}

impl Sender {
    /// Serves one of its requests.
    pub fn serve<F: Future>(self: Arc<Self>, request: F) -> impl Future<Output = F::Output> {
        SENDER.scope(self, request)
    }

    fn patience(&self) -> Patience {
        if self.pauses.has_paused_since(self.earlier_pauses) {
            return Patience::MayHaveLeft;
        }
        match self.activity.presence() {
            Presence::Closed if self.activity.is_multiplexed() => Patience::MayHaveLeft,
            Presence::Closed if self.activity.cancellable_request().is_some() => Patience::Unknown,
            // A request that outlasts its client only stores the bytes of an upload.
            Presence::Closed | Presence::Open | Presence::HalfClosed => Patience::Waits,
        }
    }
}

/// The router's own work has no sender, and counts as wanted.
pub fn patience() -> Patience {
    SENDER.try_with(|sender| sender.patience()).unwrap_or(Patience::Waits)
}

/// Waits for the [probe](super::departure). If the client has left, its connection ends meanwhile,
/// and drops the request.
pub async fn probed() -> Patience {
    loop {
        match patience() {
            Patience::Unknown => tokio::time::sleep(POLL_INTERVAL).await,
            known => return known,
        }
    }
}
