//! A replica's network, and what it knows about the other members of the group.

use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::network::NetSnapshot;
use ranch_proto::ReplicaId;

use super::barrier::Followers;
use super::flow_control::Backlogs;
use super::heartbeats::Heartbeats;
use crate::state_machine::StateMachine;
use crate::types::TypeConfig;

/// All that a replica of `M` needs from its network: openraft's messages, the confirmation of
/// reads, and knowledge of the members.
pub trait Network<M: StateMachine>:
    RaftNetworkFactory<TypeConfig, Network: NetSnapshot<TypeConfig, SnapshotData = M::SnapshotData>>
    + Followers
    + Members
{
}

/// The other replicas of a group, as the network sees them.
pub trait Members: Send + Sync + 'static {
    /// Whether there is a connection to a replica.
    fn is_connected(&self, replica: ReplicaId) -> bool;

    /// The round-trip time of the path to a replica, without queues. `None` if it is not measured,
    /// as for this replica.
    fn round_trip(&self, replica: ReplicaId) -> Option<Duration>;

    /// As [`Members::round_trip`], but with the waits for a CPU that delay every message.
    fn response_time(&self, replica: ReplicaId) -> Option<Duration>;

    /// As [`Members::round_trip`], but a long one of the last seconds, for timeouts.
    fn round_trip_max(&self, replica: ReplicaId) -> Option<Duration>;

    /// Whether the last response of a replica said that it applies entries late.
    fn is_apply_lagging(&self, replica: ReplicaId) -> bool;

    /// Whether a replica's node is catching up in any group, according to that group's leader.
    fn is_node_lagging(&self, replica: ReplicaId) -> bool;

    /// The highest index that has been announced to any other replica as committed.
    fn announced_commit(&self) -> u64;

    /// How much work the other replicas have yet to apply.
    fn backlogs(&self) -> &Backlogs;

    /// The heartbeats that the network sends to the other replicas.
    fn heartbeats(&self) -> &Heartbeats;
}
