//! Runs openraft's storage test suite with the log store and the state machine, on a disk.

use std::io;

use futures_util::{Stream, StreamExt, stream};
use openraft::storage::{EntryResponder, RaftLogStorage as _, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, OptionalSend, StorageError};
use ranch_proto::GroupId;
use ranch_raft::TypeConfig;
use ranch_raft::log::{GroupLog, LogOptions, LogStore};
use ranch_raft::state_adapter::{SnapshotAdapter, StateAdapter};
use ranch_raft::types::{Entry, LogId, SnapshotMeta, StoredMembership};
use ranch_store::{SnapshotHandle, StateMachine, StateOptions, StateStore};
use tempfile::TempDir;

/// The state machine, with blank entries for skipped indexes. The suite's fixtures skip some, but
/// Raft never does, and the state machine rejects it.
struct WithoutGaps {
    machine: StateAdapter<StateMachine>,
}

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotHandle>;

/// An item of the suite's stream, preceded by blank entries for the skipped indexes after `last`.
fn fill_gap(
    last: &mut Option<LogId>,
    item: io::Result<EntryResponder<TypeConfig>>,
) -> Vec<io::Result<EntryResponder<TypeConfig>>> {
    let Ok((entry, responder)) = item else { return vec![item] };
    let leader_id = entry.log_id.leader_id;
    let from = last.map_or(entry.log_id.index, |last| last.index + 1);
    *last = Some(entry.log_id);
    let blank = |index| {
        let log_id = LogId { leader_id, index };
        Ok((Entry { log_id, payload: EntryPayload::Blank }, None))
    };
    let skipped = (from..entry.log_id.index).map(blank);
    skipped.chain([Ok((entry, responder))]).collect()
}

impl RaftStateMachine<TypeConfig> for WithoutGaps {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotAdapter<SnapshotHandle>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.machine.applied_state().await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut last = self.machine.applied_state().await?.0;
        let filled = entries.flat_map(move |item| stream::iter(fill_gap(&mut last, item)));
        self.machine.apply(Box::pin(filled)).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        self.machine.try_create_snapshot_builder(force).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.machine.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> io::Result<()> {
        self.machine.install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.machine.get_current_snapshot().await
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, GroupLog, WithoutGaps, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, GroupLog, WithoutGaps), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let logs = LogStore::open(&dir.path().join("log"), LogOptions::default()).unwrap();
        let states = StateStore::open(dir.path().join("state"), StateOptions::default()).unwrap();
        let (machine, _) = StateMachine::shard(&states, GroupId(1)).unwrap();
        let mut log = logs.group(GroupId(1)).unwrap();
        let machine = StateAdapter { machine, log: log.get_log_reader().await };
        Ok((dir, log, WithoutGaps { machine }))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_the_storage_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}
