//! What this node has seen that can contradict the plan of a recovery.
//!
//! Times are in milliseconds since the Unix epoch. Other processes report ages, so the offsets
//! between clocks do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use ranch_platform::host;
use ranch_proto::ShardError;
use ranch_proto::schema::{ProbeRequest, RecoveryStatus, WatchRequest};
use serde::{Deserialize, Serialize};

use super::fence::FenceState;
use crate::calls::now_ms;
use crate::error::NodeError;
use crate::storage::identity::write_toml;

const FILE: &str = "served.toml";
/// Milliseconds by which a message can be late, and so seem to be from after a plan.
const DELAY_MAX_MS: i64 = 500;
/// Milliseconds after the last sign of a split at which it counts as resolved. Nodes probe each
/// other every two seconds.
const SPLIT_TIMEOUT_MS: u64 = 8_000;

#[derive(Default)]
pub(crate) struct Witness {
    state: Mutex<State>,
    /// The machine's uptime when this node started.
    pub(super) started_ms: u64,
    /// When a group of this node last had a majority, as far as this node knows; 0 for never.
    served_ms: AtomicU64,
    /// When this node last completed a client's write; 0 for never.
    wrote_ms: AtomicU64,
    /// When a lost node last reported that it accepts writes; 0 for never.
    rival_ms: AtomicU64,
}

#[derive(Default)]
struct State {
    /// When each node last ran, by node and by the process that says so: a router's `boot`, or 0.
    /// Uses [`uptime_before`].
    seen_ms: BTreeMap<(u32, u64), i64>,
    /// The nodes that last said that they have no data.
    empty: BTreeSet<u32>,
    /// The lost nodes of the plan that is prepared on this node.
    prepared: Vec<u32>,
    waits_for: String,
    /// Why this process has dropped its plan; empty if it has not.
    dropped: String,
    stored: Served,
    /// When each node of the other side of a split was last heard.
    split_ms: BTreeMap<u32, u64>,
}

/// The part of a [`Witness`] that survives a restart.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Served {
    pub(super) served_ms: u64,
    pub(super) wrote_ms: u64,
}

impl Witness {
    /// Reads the file in the data directory `dir`. Without it, the logs are the only evidence.
    pub(super) fn open(dir: &Path) -> Self {
        let bytes = std::fs::read(dir.join(FILE)).unwrap_or_default();
        let stored: Served = toml::from_slice(&bytes).unwrap_or_default();
        Self {
            state: Mutex::new(State { stored, ..State::default() }),
            started_ms: host::uptime_ms(),
            served_ms: stored.served_ms.into(),
            wrote_ms: stored.wrote_ms.into(),
            rival_ms: AtomicU64::default(),
        }
    }

    pub(super) fn served(&self) -> Served {
        Served { served_ms: self.served_ms.load(Relaxed), wrote_ms: self.wrote_ms.load(Relaxed) }
    }

    /// Writes the file if it is outdated. Blocks on the disk.
    pub(super) fn store(&self, dir: &Path) -> Result<(), NodeError> {
        let served = self.served();
        if served != self.state.lock().stored {
            write_toml(&dir.join(FILE), &served)?;
            self.state.lock().stored = served;
        }
        Ok(())
    }

    pub(crate) fn note_write(&self) {
        self.wrote_ms.store(now_ms(), Relaxed);
    }

    /// Records what a node says about its data, in a hello or in gossip.
    pub(crate) fn set_has_data(&self, node: u32, has_data: bool) {
        let empty = &mut self.state.lock().empty;
        if has_data {
            empty.remove(&node);
        } else {
            empty.insert(node);
        }
    }

    /// Records a message from a node. A node without data cannot serve, so it refutes no plan.
    pub(crate) fn note_node(&self, node: u32) {
        let mut state = self.state.lock();
        if !state.empty.contains(&node) {
            state.seen_ms.insert((node, 0), uptime_before(0));
        }
    }

    /// Records when a router last heard from the lost nodes of a prepared plan. Each request
    /// replaces the router's earlier one, which may have waited while this node started.
    pub(crate) fn note_router(&self, request: &WatchRequest) {
        let Some(router) = &request.caller else { return };
        let mut state = self.state.lock();
        for (&node, &age_ms) in &request.followed_ms_ago {
            if state.prepared.contains(&node) {
                state.seen_ms.insert((node, router.boot), uptime_before(age_ms));
            }
        }
    }

    /// Whether a node is known to have run with data in the last `age_ms` milliseconds.
    pub(super) fn has_seen(&self, node: u32, age_ms: u64) -> bool {
        let after_ms = uptime_before(age_ms) + DELAY_MAX_MS;
        let state = self.state.lock();
        state.seen_ms.range((node, 0)..=(node, u64::MAX)).any(|(_, seen_ms)| *seen_ms > after_ms)
    }

    /// Records that a group of this node had a majority at this time. Returns the latest such time.
    pub(super) fn note_served(&self, at_ms: u64) -> u64 {
        self.served_ms.fetch_max(at_ms, Relaxed).max(at_ms)
    }

    /// Records a node that keeps running on the other side of a recovery. Returns whether this was
    /// not known before.
    pub(super) fn note_split(&self, node: u32) -> bool {
        let last_ms = self.state.lock().split_ms.insert(node, now_ms());
        !last_ms.is_some_and(is_recent)
    }

    /// Records the probe of a lost node.
    pub(crate) fn note_lost_node(&self, request: ProbeRequest) {
        if request.refuses && self.note_split(request.node) {
            tracing::error!(
                node = request.node,
                "the cluster is split: a node that a recovery has declared lost has served since \
                 then. Stop the nodes of one side; see docs/how-to/recovery.md"
            );
        }
        if request.takes_writes {
            self.rival_ms.store(now_ms(), Relaxed);
        }
    }

    /// Refuses the requests of tenants while lost nodes accept writes, so that the two histories
    /// do not diverge further.
    pub(crate) fn check_no_rival(&self) -> Result<(), ShardError> {
        let rival_ms = self.rival_ms.load(Relaxed);
        if rival_ms != 0 && is_recent(rival_ms) {
            return Err(ShardError::unavailable(
                "nodes that a recovery has declared lost accept writes; see `ranch status`",
            ));
        }
        Ok(())
    }

    pub(super) fn set_prepared(&self, lost: &[u32]) {
        self.state.lock().prepared = lost.to_vec();
    }

    /// Records why a recovery cannot continue, and logs each new reason.
    pub(super) fn set_waiting(&self, why: String) {
        let mut state = self.state.lock();
        if !why.is_empty() && why != state.waits_for {
            tracing::warn!("the recovery waits: {why}");
        }
        state.waits_for = why;
    }

    pub(super) fn set_dropped(&self, why: String) {
        self.state.lock().dropped = why;
    }

    pub(super) fn status(&self, fence: FenceState) -> Option<RecoveryStatus> {
        let state = self.state.lock();
        let is_begun = state.prepared.is_empty() && !fence.survivors.is_empty();
        let pending = if is_begun { Vec::from_iter(fence.lost) } else { state.prepared.clone() };
        let split = state.split_ms.iter().filter(|(_, heard_ms)| is_recent(**heard_ms));
        let split_from: Vec<u32> = split.map(|(node, _)| *node).collect();
        let waits_for = if pending.is_empty() { &state.dropped } else { &state.waits_for };
        let is_reported = !pending.is_empty() || !split_from.is_empty() || !waits_for.is_empty();
        is_reported.then(|| RecoveryStatus {
            pending,
            waits_for: waits_for.clone(),
            split_from,
            set_aside: Vec::new(),
        })
    }
}

/// The machine's uptime `age_ms` ago, which is negative before its boot. The time of day can jump.
fn uptime_before(age_ms: u64) -> i64 {
    host::uptime_ms().cast_signed().saturating_sub_unsigned(age_ms)
}

pub(super) fn is_recent(at_ms: u64) -> bool {
    now_ms().abs_diff(at_ms) < SPLIT_TIMEOUT_MS
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::Watcher;

    use super::*;

    #[test]
    fn the_latest_report_of_each_router_counts() {
        let witness = Witness::default();
        witness.set_prepared(&[2, 3]);
        let report = |boot, age_ms| {
            let caller = Some(Watcher { boot, ..Watcher::default() });
            let followed_ms_ago = [(2, age_ms)].into();
            witness.note_router(&WatchRequest { caller, followed_ms_ago, ..<_>::default() });
            witness.has_seen(2, 60_000)
        };
        assert!(report(7, 1_000) && !witness.has_seen(3, 60_000));
        assert!(report(8, 90_000), "another router knows better");
        assert!(!report(7, 90_000), "the first report was late");
    }
}
