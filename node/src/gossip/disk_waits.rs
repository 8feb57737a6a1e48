//! For how long each node has been waiting for one write to its disk.
//!
//! `storage/disk_probe.rs` makes this node's write. A peer's figure grows only by its gossip, so an
//! outdated report never reaches the healing delay.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::NodeId;
use ranch_proto::schema::Gossip;

/// The shortest wait that a node reports, in seconds.
const REPORTED_MIN_S: u64 = 10;

#[derive(Default)]
pub(crate) struct DiskWaits {
    /// When this node's unfinished write began.
    own: Mutex<Option<Instant>>,
    peers: Mutex<BTreeMap<NodeId, u64>>,
}

impl DiskWaits {
    /// Counts the time until a write of this node has finished.
    pub(crate) async fn time<T>(&self, write: impl Future<Output = T>) -> T {
        *self.own.lock() = Some(Instant::now());
        let result = write.await;
        *self.own.lock() = None;
        result
    }

    /// This node's wait in seconds, or 0 if it is too short to report.
    pub(crate) fn own_s(&self) -> u64 {
        let wait_s = self.own.lock().map(|began| began.elapsed().as_secs());
        wait_s.filter(|wait_s| *wait_s >= REPORTED_MIN_S).unwrap_or(0)
    }

    pub(crate) fn merge(&self, gossip: &Gossip) {
        self.peers.lock().insert(NodeId(gossip.node), gossip.disk_wait_s);
    }

    /// The wait that a peer has last reported.
    pub(crate) fn of_peer(&self, node: NodeId) -> Duration {
        Duration::from_secs(self.peers.lock().get(&node).copied().unwrap_or(0))
    }
}
