//! When the last message of a peer arrived, and whether its process has restarted since.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::Hello;
use ranch_proto::versions::{Incompatible, SupportedVersions};

/// The process at the other end of a link, from its hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// Release version of its binary.
    pub version: String,
    /// Random number that the process chose when it started.
    pub boot: u64,
    pub support: SupportedVersions,
}

/// Liveness of the peer over all connections of a link. Times are accurate to a few milliseconds.
pub(super) struct PeerLiveness {
    start: Instant,
    /// When the last message arrived, in milliseconds since `start`.
    last_message_ms: AtomicU64,
    /// When bytes of an incomplete message last arrived, in milliseconds since `start`, plus one;
    /// 0 if none have.
    progress_ms: AtomicU64,
    /// `boot` of the peer's process; 0 before its first hello.
    boot: AtomicU64,
    /// When the previous process of the peer last sent anything, in milliseconds since `start`,
    /// plus one; 0 if there was none.
    died_ms: AtomicU64,
    /// The time since which the peer's address refuses connections, in milliseconds since `start`,
    /// plus one; 0 if that is not known.
    refused_ms: AtomicU64,
    /// When a ping was last overdue, in milliseconds since `start`, plus one; 0 if none was.
    stalled_ms: AtomicU64,
    peer: Mutex<Option<PeerInfo>>,
}

impl PeerLiveness {
    pub(super) fn new() -> Self {
        Self {
            start: Instant::now(),
            last_message_ms: AtomicU64::new(0),
            progress_ms: AtomicU64::new(0),
            boot: AtomicU64::new(0),
            died_ms: AtomicU64::new(0),
            refused_ms: AtomicU64::new(0),
            stalled_ms: AtomicU64::new(0),
            peer: Mutex::default(),
        }
    }

    pub(super) fn record_message(&self) {
        self.last_message_ms.store(self.start.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Records that a message is arriving slowly.
    pub(super) fn record_progress(&self) {
        self.progress_ms.store(self.start.elapsed().as_millis() as u64 + 1, Ordering::Relaxed);
    }

    /// The time of the last call of [`PeerLiveness::record_progress`].
    pub(super) fn last_progress(&self) -> Option<Instant> {
        self.instant(&self.progress_ms)
    }

    /// Records that the reply to a ping is overdue.
    pub(super) fn record_stall(&self) {
        self.stalled_ms.store(self.start.elapsed().as_millis() as u64 + 1, Ordering::Relaxed);
    }

    pub(super) fn last_stall(&self) -> Option<Instant> {
        self.instant(&self.stalled_ms)
    }

    /// Records a refused connection at an address where the peer had answered before. Returns
    /// whether this is the first refusal since the peer's last answer.
    pub(super) fn record_refusal(&self) -> bool {
        let now_ms = self.start.elapsed().as_millis() as u64;
        // Keeps the time of the first refusal.
        let first =
            self.refused_ms.compare_exchange(0, now_ms + 1, Ordering::Relaxed, Ordering::Relaxed);
        first.is_ok()
    }

    /// Records the hello of a peer with which this process can work. Call it before
    /// [`PeerLiveness::record_message`], which overwrites the time of the previous process's last
    /// message.
    pub(super) fn record_hello(&self, hello: &Hello) -> Result<(), Incompatible> {
        let support = SupportedVersions::from_wire(hello.versions.as_ref());
        SupportedVersions::ours().check_peer(support, &hello.version)?;
        let (version, boot) = (hello.version.clone(), hello.boot);
        *self.peer.lock() = Some(PeerInfo { version, boot, support });
        self.refused_ms.store(0, Ordering::Relaxed);
        let previous = self.boot.swap(boot, Ordering::Relaxed);
        if previous != 0 && previous != boot {
            let last_message_ms = self.last_message_ms.load(Ordering::Relaxed);
            self.died_ms.store(last_message_ms + 1, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn peer(&self) -> Option<PeerInfo> {
        self.peer.lock().clone()
    }

    /// See [`Link::silence`](super::Link::silence).
    pub(super) fn silence(&self) -> Duration {
        let last_message = Duration::from_millis(self.last_message_ms.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(last_message)
    }

    /// See [`Link::peer_died_at`](super::Link::peer_died_at).
    pub(super) fn died_at(&self) -> Option<Instant> {
        self.instant(&self.died_ms)
    }

    /// See [`Link::refused_since`](super::Link::refused_since).
    pub(super) fn refused_since(&self) -> Option<Instant> {
        self.instant(&self.refused_ms)
    }

    fn instant(&self, ms: &AtomicU64) -> Option<Instant> {
        let ms = ms.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.start + Duration::from_millis(ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hello_with_another_boot_number_means_that_the_peer_died() {
        let liveness = PeerLiveness::new();
        let versions = Some(SupportedVersions::ours().to_wire());
        let hello = |boot| Hello { versions, boot, ..Hello::default() };
        liveness.record_hello(&hello(7)).unwrap();
        liveness.record_message();
        assert_eq!(liveness.died_at(), None);
        liveness.record_hello(&hello(7)).unwrap();
        assert_eq!(liveness.died_at(), None, "the same process on a new connection");
        assert!(liveness.record_refusal() && !liveness.record_refusal());
        assert!(liveness.refused_since().is_some_and(|since| since <= Instant::now()));
        liveness.record_hello(&hello(7)).unwrap();
        assert_eq!(liveness.refused_since(), None, "the peer answers again");
        liveness.record_hello(&hello(8)).unwrap();
        assert_eq!(liveness.peer().map(|peer| peer.boot), Some(8));
        assert!(liveness.record_hello(&Hello { versions: None, ..hello(9) }).is_err());
        assert!(liveness.died_at().is_some_and(|died| died <= Instant::now()));
        assert!(liveness.silence() < Duration::from_secs(5));
    }
}
