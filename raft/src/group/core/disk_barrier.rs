//! Confirms that a group can do without the data of the replicas that are down.
//!
//! Confirming the leader is not enough. An entry may have been committed with the help of such a
//! replica, and the others answer heartbeats even if they lack the entry or have not stored it yet.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::alias::InstantOf;
use openraft::type_config::TypeConfigExt as _;
use ranch_platform::round_trip::stretch;
use ranch_proto::ShardError;

use super::Core;
use crate::state_machine::StateMachine;
use crate::types::{LogId, TypeConfig};

/// Maximum wait on a LAN for a majority to store the committed entries.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

impl<M: StateMachine> Core<M> {
    /// As [`Core::confirm_leadership`], but also waits until a majority that answers during
    /// this call has all committed entries on disk. Call this before deleting data on the grounds
    /// that other replicas have it.
    ///
    /// # Errors
    /// As [`Core::read_barrier`], or when that majority does not store the entries in time.
    pub async fn disk_barrier(&self) -> Result<(), ShardError> {
        let began = TypeConfig::now();
        self.confirm_leadership().await?;
        let committed = self.metrics().local_committed;
        let wait = self.raft.wait(Some(stretch(STORE_TIMEOUT, self.majority_round_trip_max())));
        let stored = wait.metrics(
            |now| is_stored_by_live_majority(now, committed, began),
            "a live majority to store the committed entries",
        );
        let error = |_| ShardError::unavailable("no live majority has stored the leader's log");
        stored.await.map(drop).map_err(error)
    }
}

/// Whether a majority of each voter set has stored `entry`, and has answered a message that was
/// sent at or after `since`.
fn is_stored_by_live_majority(
    metrics: &RaftMetrics<TypeConfig>,
    entry: Option<LogId>,
    since: InstantOf<TypeConfig>,
) -> bool {
    let (Some(stored), Some(acked)) = (&metrics.replication, &metrics.heartbeat) else {
        return false;
    };
    let counts = |voter: &&u64| {
        let acked = acked.get(*voter).copied().flatten();
        let is_live = **voter == metrics.id || acked.is_some_and(|at| at.into_inner() >= since);
        is_live && stored.get(*voter).is_some_and(|last| *last >= entry)
    };
    let has_majority = |set: &BTreeSet<u64>| set.iter().filter(counts).count() * 2 > set.len();
    metrics.membership_config.get_joint_config().iter().all(has_majority)
}
