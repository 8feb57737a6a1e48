//! Lets openraft drive a state machine of `ranch-store`, which uses the stored protobuf messages
//! instead of openraft's types.

use std::io;

use futures_util::{Stream, TryStreamExt as _};
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use ranch_proto::host::{self, Simulator};
use ranch_store::{SnapshotBuilder, SnapshotHandle, StateMachine};

use crate::convert::{entry_to_store, snapshot_meta_from_wire, snapshot_meta_to_wire};
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};

type Snapshot = SnapshotOf<TypeConfig, SnapshotHandle>;

pub struct StateAdapter(pub StateMachine);

impl RaftStateMachine<TypeConfig> for StateAdapter {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotAdapter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = snapshot_meta_from_wire(self.0.applied()).map_err(io::Error::other)?;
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
        let entries = entries.map_ok(|(entry, responder)| (entry_to_store(&entry), responder));
        self.0.apply(entries, ApplyResponder::send).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotAdapter> {
        let can_build = force || self.0.has_durable_entries();
        can_build.then(|| SnapshotAdapter(self.0.snapshot_builder(force)))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotAdapter {
        SnapshotAdapter(self.0.snapshot_builder(true))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> io::Result<()> {
        Ok(self.0.install_snapshot(&snapshot_meta_to_wire(meta), snapshot).await?)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.0.current_snapshot().map(snapshot_from_store).transpose()
    }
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
