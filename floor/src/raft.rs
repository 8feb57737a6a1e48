//! Three replicas of openraft that call each other directly, keep their logs in memory, and have no
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, OnceLock};

use futures_util::{Stream, TryStreamExt as _};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine,
};
use openraft::{Config, EmptyNode, OptionalSend, Raft, RaftLogReader, ServerState, SnapshotPolicy};
use parking_lot::Mutex;

use crate::Failure;

openraft::declare_raft_types!(Types: D = u32, R = (), NodeId = u64, Node = EmptyNode);

type Replica = Raft<Types, NoState>;

/// Commits entries one after the other, so that openraft cannot combine their steps.
pub async fn commit(entries: u32) -> Result<(), Failure> {
    let config = Config { snapshot_policy: SnapshotPolicy::Never, ..Config::default() };
    let (config, network) = (Arc::new(config.validate()?), Network::default());
    let mut replicas = Vec::new();
    for id in 0..3 {
        let config = Arc::clone(&config);
        replicas.push(Raft::new(id, config, network.clone(), Log::default(), NoState).await?);
    }
    let leader = &network.replicas.get_or_init(|| replicas)[0];
    leader.initialize(BTreeSet::from([0, 1, 2])).await?;
    leader.wait(None).state(ServerState::Leader, "the first replica leads").await?;
    for number in 0..entries {
        leader.client_write(number).await?;
    }
    Ok(())
}

#[derive(Clone, Default)]
struct Network {
    replicas: Arc<OnceLock<Vec<Replica>>>,
    target: usize,
}

impl Network {
    fn target(&self) -> Result<&Replica, RPCError<Types>> {
        let replica = self.replicas.get().map(|all| &all[self.target]);
        replica.ok_or_else(|| unreachable(&"the replica has not started"))
    }
}

fn unreachable(why: &impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Self;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Self {
        Self { target: target as usize, ..self.clone() }
    }
}

impl RaftNetworkV2<Types> for Network {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        self.target()?.append_entries(rpc).await.map_err(|error| unreachable(&error))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.target()?.vote(rpc).await.map_err(|error| unreachable(&error))
    }

    async fn full_snapshot(
        &mut self,
        _vote: VoteOf<Types>,
        _snapshot: SnapshotOf<Types, ()>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(StreamingError::Unreachable(Unreachable::from_string("there are no snapshots")))
    }
}

/// The entries by their indexes. Nothing is purged, and votes are not stored.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<BTreeMap<u64, EntryOf<Types>>>>);

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.0.lock().range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(None)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last_log_id = self.0.lock().last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, _vote: &VoteOf<Types>) -> io::Result<()> {
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.lock().extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.0.lock().retain(|index, _| last.is_some_and(|last| *index <= last.index));
        Ok(())
    }

    async fn purge(&mut self, _upto: LogIdOf<Types>) -> io::Result<()> {
        Ok(())
    }
}

struct NoState;

impl RaftSnapshotBuilder<Types> for NoState {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl RaftStateMachine<Types> for NoState {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok(Default::default())
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((_, responder)) = entries.try_next().await? {
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        Self
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}
