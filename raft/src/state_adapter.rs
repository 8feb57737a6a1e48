//! Lets openraft drive a state machine of `ranch-store`, which uses the stored protobuf messages
//! instead of openraft's types.

use std::io;
use std::pin::pin;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use openraft::alias::SnapshotOf;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use ranch_platform::host::{self, Simulator};
use ranch_store::{SnapshotBuilder, SnapshotHandle, StateMachine};

use crate::convert::{entry_to_store, snapshot_meta_from_wire, snapshot_meta_to_wire};
use crate::log::GroupLogReader;
use crate::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};

type Snapshot = SnapshotOf<TypeConfig, SnapshotHandle>;

/// A state machine with the log from which it applies entries.
pub struct StateAdapter {
    pub machine: StateMachine,
    pub log: GroupLogReader,
}

impl RaftStateMachine<TypeConfig> for StateAdapter {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotAdapter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = snapshot_meta_from_wire(self.machine.applied()).map_err(io::Error::other)?;
        Ok((applied.last_log_id, applied.last_membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let delay = host::simulator().map(Simulator::apply_delay);
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let entries = with_proposals(&self.log, entries).await.zip(stream::iter(responders));
        let entries =
            entries.map(|(entry, responder)| entry.map(|it| (entry_to_store(&it), responder)));
        self.machine.apply(pin!(entries), ApplyResponder::send).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotAdapter> {
        let can_build = force || self.machine.has_durable_entries();
        can_build.then(|| SnapshotAdapter(self.machine.snapshot_builder(force)))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotAdapter {
        SnapshotAdapter(self.machine.snapshot_builder(true))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> io::Result<()> {
        Ok(self.machine.install_snapshot(&snapshot_meta_to_wire(meta), snapshot).await?)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.machine.current_snapshot().map(snapshot_from_store).transpose()
    }
}

/// Reads consecutive entries again, a part at a time, because [`GroupLogReader`] gives them to
/// openraft without their proposals. If the log ends too early, an error takes the missing entry's
/// place.
async fn with_proposals(
    log: &GroupLogReader,
    entries: Vec<Entry>,
) -> impl Stream<Item = io::Result<Entry>> + Send + use<> {
    if !entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Normal(_))) {
        return stream::iter(entries).map(Ok).left_stream();
    }
    let (first, count) = (entries[0].log_id.index, entries.len());
    let stored = log.read_in_parts(first..first + count as u64).await;
    let missing = stream::repeat_with(|| Err(io::Error::other("the log lacks a committed entry")));
    stored.chain(missing).take(count).right_stream()
}

pub struct SnapshotAdapter(SnapshotBuilder);

impl RaftSnapshotBuilder<TypeConfig> for SnapshotAdapter {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        snapshot_from_store(self.0.build().await?)
    }
}

fn snapshot_from_store(snapshot: ranch_store::Snapshot) -> io::Result<Snapshot> {
    let meta = snapshot_meta_from_wire(&snapshot.meta).map_err(io::Error::other)?;
    Ok(Snapshot { meta, snapshot: snapshot.handle })
}
