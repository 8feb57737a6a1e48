//! Snapshots transfer the rows of a group, as of one applied log id, between stores.
//!
//! Building a snapshot costs nothing: it only reports up to where the state of this node is
//! durable, which is how far the log may be purged. A replica that needs the rows [pulls](pull)
//! those that differ from the leader's [`server`]; see docs/decisions/019.

mod audit;
mod block_list;
mod digests;
mod draft;
mod hash;
mod local;
mod page;
mod pull;
pub(crate) mod row_hasher;
mod server;
mod tenant_source;

use std::sync::Arc;

pub use audit::{Audit, audit};
pub use hash::{HashAt, KindHash, StateHash, hash_at, hash_slice_at};
pub use pull::{SNAPSHOT_QUERIES_MAX, SnapshotLink, pull_snapshot};
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::SnapshotMeta;
use ranch_raft::Snapshot;
pub use server::SnapshotServer;
pub use tenant_source::{MovePass, MovePiece, TenantSource, hash_tenant_rows};

use crate::db::apply::applied::{decode_applied, nothing_applied};
use crate::db::apply::progress::Progress;
use crate::db::inbox::SealedInbox;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::{SnapshotFault, StateError};
use crate::keys;

/// Refers to the rows of a snapshot.
#[derive(Debug)]
pub struct SnapshotHandle(Rows);

#[derive(Debug)]
enum Rows {
    /// In the store of this node, where they are read on demand.
    Local { store: Arc<StateStore>, group: GroupId },
    /// In an inbox, complete and verified.
    Received(Box<SealedInbox>),
}

impl SnapshotHandle {
    /// Refers to the current rows of a group.
    pub fn local(store: &Arc<StateStore>, group: GroupId) -> Self {
        Self(Rows::Local { store: Arc::clone(store), group })
    }

    pub(crate) fn received(snapshot: SealedInbox) -> Self {
        Self(Rows::Received(Box::new(snapshot)))
    }

    /// Whether the snapshot can still be installed. Applying an entry discards received rows.
    pub fn is_current(&self) -> bool {
        !matches!(&self.0, Rows::Received(received) if received.inbox.check().is_err())
    }

    /// Returns the received rows of `group` for `store`. Rows of a local store are first copied.
    /// Blocks.
    pub(crate) fn receive_in(
        self,
        store: &Arc<StateStore>,
        group: GroupId,
    ) -> Result<SealedInbox, StateError> {
        match self.0 {
            Rows::Received(received) if received.inbox.group == group => Ok(*received),
            Rows::Local { store: from, group: of } if of == group => {
                local::copy(&from, store, group)?.receive_in(store, group)
            }
            _ => Err(StateError::Snapshot(SnapshotFault::Meta)),
        }
    }
}

/// The last applied entry and membership in a database snapshot.
pub(crate) fn applied(snapshot: &View<'_>, group: GroupId) -> Result<SnapshotMeta, StateError> {
    let row = snapshot.get(&keys::applied(group))?;
    row.map_or_else(|| Ok(nothing_applied()), |row| decode_applied(&row))
}

/// Reports up to where the state is durable. With `flush`, all applied entries become durable
/// first, if the disk has the space. openraft asks for that at each start, but needs only the
/// purged entries, which are durable already.
pub(crate) async fn build(
    store: Arc<StateStore>,
    progress: Arc<Progress>,
    flush: bool,
) -> Result<Snapshot<SnapshotHandle>, StateError> {
    let data = SnapshotHandle::local(&store, progress.group());
    if flush && progress.is_ahead_of_disk() {
        let task = host::spawn_blocking(move || {
            if store.has_space_to_flush() { store.flush_and_publish() } else { Ok(()) }
        });
        task.await.map_err(|_| StateError::ThreadLost { action: "flush" })??;
    }
    let meta = progress.durable_meta();
    progress.set_snapshot(meta.clone());
    Ok(Snapshot { meta, data })
}
