//! The data directory of a node: its identity, its databases, the list of its replicas, and the
//! free space on its disk.

pub(crate) mod ballast;
pub(crate) mod disk;
pub(crate) mod disk_probe;
pub(crate) mod dump;
pub(crate) mod erasure;
pub(crate) mod identity;
pub(crate) mod open;
pub(crate) mod recovery;
pub(crate) mod replica_manifest;
pub(crate) mod salvage;
pub(crate) mod stopped;

use std::path::PathBuf;
use std::sync::Arc;

use ranch_disk::DamageMarker;
use ranch_proto::GroupId;
use ranch_raft::log::LogStore;
use ranch_store::StateStore;

use self::disk::Disk;

/// The handle for this node's databases and their disk.
pub(crate) struct Storage {
    /// The data directory.
    pub(crate) dir: PathBuf,
    pub(crate) log: LogStore,
    pub(crate) store: Arc<StateStore>,
    pub(crate) disk: Arc<Disk>,
    /// Where damage is recorded for the next start.
    pub(crate) damage: DamageMarker,
}

impl Storage {
    /// Index up to which a group's state is on disk.
    pub(crate) fn durable_index(&self, group: GroupId) -> u64 {
        self.store.progress(group).map_or(0, |progress| progress.durable_applied())
    }
}
