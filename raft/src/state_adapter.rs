//! Lets openraft drive a [`StateMachine`], which uses the stored protobuf messages instead of
//! openraft's types.

use std::io;
use std::pin::pin;

use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use openraft::alias::SnapshotOf;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use ranch_platform::host::{self, Simulator};

use crate::convert::{entry_to_apply, snapshot_meta_from_wire, snapshot_meta_to_wire};
use crate::log::GroupLogReader;
use crate::state_machine::{Snapshot, StateMachine};
use crate::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};

/// A state machine with the log from which it applies entries.
pub struct StateAdapter<M> {
    pub machine: M,
    pub log: GroupLogReader,
}

impl<M: StateMachine> RaftStateMachine<TypeConfig> for StateAdapter<M> {
    type SnapshotData = M::SnapshotData;
    type SnapshotBuilder = SnapshotAdapter<M::SnapshotData>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.machine.position().meta();
        let applied = snapshot_meta_from_wire(&applied).map_err(io::Error::other)?;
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
            entries.map(|(entry, responder)| entry.map(|it| (entry_to_apply(&it), responder)));
        let respond = |to: ApplyResponder<TypeConfig>, output: M::Output| to.send(Box::new(output));
        self.machine.apply(pin!(entries), respond).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        let can_build = force || self.machine.can_build_snapshot();
        can_build.then(|| SnapshotAdapter(Mutex::new(Box::pin(self.machine.build_snapshot(force)))))
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        SnapshotAdapter(Mutex::new(Box::pin(self.machine.build_snapshot(true))))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: M::SnapshotData,
    ) -> io::Result<()> {
        self.machine.install_snapshot(&snapshot_meta_to_wire(meta), data).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, M::SnapshotData>>> {
        self.machine.current_snapshot().map(snapshot_to_openraft).transpose()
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

/// Builds one snapshot. The mutex is never locked, but openraft requires a builder to be `Sync`.
pub struct SnapshotAdapter<Data>(Mutex<BoxFuture<'static, io::Result<Snapshot<Data>>>>);

impl<Data: Send + 'static> RaftSnapshotBuilder<TypeConfig> for SnapshotAdapter<Data> {
    type SnapshotData = Data;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, Data>> {
        snapshot_to_openraft(self.0.get_mut().await?)
    }
}

fn snapshot_to_openraft<Data: Send + 'static>(
    snapshot: Snapshot<Data>,
) -> io::Result<SnapshotOf<TypeConfig, Data>> {
    let meta = snapshot_meta_from_wire(&snapshot.meta).map_err(io::Error::other)?;
    Ok(SnapshotOf::<TypeConfig, _> { meta, snapshot: snapshot.data })
}
