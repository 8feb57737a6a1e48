//! A network in memory, whose messages are direct calls of the other replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use openraft::alias::SnapshotOf;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory};
use parking_lot::Mutex;
use ranch_proto::{ReplicaId, ShardError};
use ranch_raft::group::{Backlogs, Followers, Heartbeats, Members, Network};
use ranch_raft::types::Vote;
use ranch_raft::{Core, TypeConfig};

use crate::counter::Counter;

/// The replicas that receive messages.
pub type Reachable = Arc<Mutex<BTreeMap<ReplicaId, Core<Counter>>>>;

/// The network of one replica.
#[derive(Clone, Default)]
pub struct MemoryNetwork {
    reachable: Reachable,
    announced_commit: Arc<AtomicU64>,
    backlogs: Arc<Backlogs>,
    heartbeats: Arc<Heartbeats>,
}

impl MemoryNetwork {
    pub fn new(reachable: &Reachable) -> Self {
        Self { reachable: Arc::clone(reachable), ..Self::default() }
    }

    fn find(&self, replica: ReplicaId) -> Result<Core<Counter>, Unreachable<TypeConfig>> {
        let core = self.reachable.lock().get(&replica).cloned();
        core.ok_or_else(|| unreachable(ShardError::unavailable("the replica is disconnected")))
    }
}

fn unreachable(error: impl std::error::Error + 'static) -> Unreachable<TypeConfig> {
    Unreachable::new(&error)
}

impl Network<Counter> for MemoryNetwork {}

impl RaftNetworkFactory<TypeConfig> for MemoryNetwork {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        Peer { network: self.clone(), target: ReplicaId(target) }
    }
}

impl Followers for MemoryNetwork {
    async fn still_follows(&self, leader: Vote, at: ReplicaId) -> bool {
        self.find(at).is_ok_and(|core| core.latest_vote().still_follows(&leader))
    }
}

impl Members for MemoryNetwork {
    fn is_connected(&self, replica: ReplicaId) -> bool {
        self.find(replica).is_ok()
    }

    fn round_trip(&self, _replica: ReplicaId) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn response_time(&self, replica: ReplicaId) -> Option<Duration> {
        self.round_trip(replica)
    }

    fn round_trip_max(&self, replica: ReplicaId) -> Option<Duration> {
        self.round_trip(replica)
    }

    fn is_apply_lagging(&self, replica: ReplicaId) -> bool {
        self.find(replica).is_ok_and(|core| core.is_apply_lagging())
    }

    fn is_node_lagging(&self, replica: ReplicaId) -> bool {
        self.is_apply_lagging(replica)
    }

    fn announced_commit(&self) -> u64 {
        self.announced_commit.load(SeqCst)
    }

    fn backlogs(&self) -> &Backlogs {
        &self.backlogs
    }

    fn heartbeats(&self) -> &Heartbeats {
        &self.heartbeats
    }
}

/// Sends openraft's messages to one other replica.
pub struct Peer {
    network: MemoryNetwork,
    target: ReplicaId,
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = u64;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.network.announced_commit.fetch_max(committed, SeqCst);
        let core = self.network.find(self.target)?;
        let _admitted = core.admit_append().map_err(unreachable)?;
        let result = core.raft().append_entries(request).await.map_err(unreachable)?;
        if result.is_ok() {
            core.record_append(Instant::now(), None);
        }
        self.network.backlogs.record_progress(self.target, core.apply_progress(), Instant::now());
        Ok(result)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.network.find(self.target)?.raft().vote(request).await.map_err(unreachable)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, u64>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let core = self.network.find(self.target)?;
        let installed = core.install_snapshot(vote, snapshot.meta, snapshot.snapshot).await;
        Ok(SnapshotResponse::new(installed.map_err(unreachable)?))
    }
}
