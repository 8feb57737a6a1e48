//! Options of a group's replica, and the configuration of openraft.

use std::sync::Arc;

use openraft::{Config, ConfigError, SnapshotPolicy};
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::{GroupId, ReplicaId};

/// Timeouts of Raft, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timers {
    /// Interval between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Minimum election timeout.
    pub election_min_ms: u64,
    /// Maximum election timeout.
    pub election_max_ms: u64,
}

/// Options of one replica.
#[derive(Clone, Debug)]
pub struct CoreOptions {
    pub group: GroupId,
    /// This node's replica of the group.
    pub replica: ReplicaId,
    /// openraft's configuration, made by [`config`].
    pub config: Arc<Config>,
    /// Whether the group sends fewer heartbeats while it is idle. See decision 027.
    pub may_sleep: bool,
    /// Which followers are asked first before a read. Shared by all groups of the node.
    pub ranking: NodeRanking,
}

/// openraft's configuration, the same for all groups of a node.
///
/// These parts of openraft are not used:
/// - Snapshots: the node triggers them when the state is durable.
/// - Log purges: see [`Core::purge`](super::Core::purge).
/// - Heartbeats: the node sends those of all groups at once, so that they share messages.
/// - The delay between attempts to reach a replica: the network implementation decides it.
///
/// # Errors
/// When the timers contradict each other.
pub fn config(timers: Timers) -> Result<Arc<Config>, ConfigError> {
    let config = Config {
        cluster_name: "ranch".to_owned(),
        heartbeat_interval: heartbeat_interval_ms(timers),
        election_timeout_min: timers.election_min_ms,
        election_timeout_max: timers.election_max_ms,
        enable_heartbeat: false,
        enable_pre_vote: Some(true),
        // A restarted leader may lack entries that a later leader has committed, so it must be
        // elected again.
        enable_leader_restore: Some(false),
        // openraft then publishes a new configuration to its metrics before the next one can be
        // committed. So a read asks the voters of either the current or the previous configuration.
        broadcast_submitted_on_append: Some(false),
        // Reads depend on no clock, and wait for all committed entries.
        enable_local_lease_read: Some(false),
        enable_relaxed_read: Some(false),
        // `Heartbeats` mutes a leader without a majority instead.
        quorum_loss_probe_interval: None,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 64,
        install_snapshot_timeout: 60_000,
        ..Config::default()
    };
    config.validate().map(Arc::new)
}

/// Value for openraft's heartbeat interval. openraft sends no heartbeats here, but the interval is
/// also the time that a heartbeat may take. So the value is close to the maximum that openraft
/// accepts for the election timeout.
fn heartbeat_interval_ms(timers: Timers) -> u64 {
    timers.heartbeat_ms.max(timers.election_min_ms * 4 / 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(heartbeat_ms: u64, election_min_ms: u64, election_max_ms: u64) -> Option<u64> {
        let timers = Timers { heartbeat_ms, election_min_ms, election_max_ms };
        config(timers).ok().map(|config| config.heartbeat_interval)
    }

    #[test]
    fn heartbeat_interval_is_shorter_than_the_election_timeout() {
        assert_eq!(interval(100, 300, 600), Some(240));
        assert_eq!(interval(50, 150, 300), Some(120));
        assert_eq!(interval(100, 200, 400), Some(160));
        assert_eq!(interval(300, 200, 400), None, "contradictory timers are rejected");
    }

    /// The read barrier is correct only with these settings, see decision 021.
    #[test]
    fn linearizable_reads_can_rely_on_openraft() {
        let timers = Timers { heartbeat_ms: 100, election_min_ms: 300, election_max_ms: 600 };
        let config = config(timers).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.broadcast_submitted_on_append, Some(false));
    }
}
