//! Lists the replicas of shards in a data directory, and those that have been deleted from it: a
//! small file beside the databases, replaced atomically.
//!
//! Invariants: a replica is listed, durably, before anything of it is stored, and it gets a
//! tombstone before anything of it is deleted. So after a crash it is known to which replica the
//! data in the databases belongs, and no deleted replica returns. The ranch's directory cannot tell
//! this, because this node's copy of it may be older than the databases.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use ranch_proto::{GroupId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::error::NodeError;
use crate::storage::identity::{read_toml, write_toml};

const FILE: &str = "replicas.toml";
const VERSION: u32 = 1;

/// A replica in this data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalReplica {
    pub(crate) replica: ReplicaId,
    /// Epoch of the directory that assigned the replica to this node. An older directory does not
    /// know about this replica.
    pub(crate) epoch: u64,
}

/// What is known about one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Entry {
    local: Option<LocalReplica>,
    /// The last replica that was deleted from this node. Neither it nor any earlier replica may
    /// return.
    tombstone: Option<ReplicaId>,
}

/// The list and the file that stores it.
#[derive(Debug)]
pub(crate) struct ReplicaManifest {
    path: PathBuf,
    entries: Mutex<BTreeMap<GroupId, Entry>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ManifestFile {
    version: u32,
    #[serde(default, rename = "shard")]
    shards: Vec<ShardEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShardEntry {
    id: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    replica: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    epoch: u64,
    #[serde(default, rename = "gone", skip_serializing_if = "is_zero")]
    tombstone: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde's signature
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl ReplicaManifest {
    /// Reads the list in `dir`. Without a file it is empty.
    pub(crate) fn open(dir: &Path) -> Result<Self, NodeError> {
        let path = dir.join(FILE);
        let entries = if path.exists() { read(&path)? } else { BTreeMap::new() };
        Ok(Self { path, entries: Mutex::new(entries) })
    }

    /// The replica of a group in this data directory.
    pub(crate) fn local_replica(&self, group: GroupId) -> Option<LocalReplica> {
        self.entries.lock().get(&group)?.local
    }

    /// The replicas without a tombstone, whether or not they are open.
    pub(crate) fn live_replicas(&self) -> Vec<(GroupId, LocalReplica)> {
        let entries = self.entries.lock();
        let live = entries.iter().filter_map(|(group, entry)| {
            let local = entry.local.filter(|local| Some(local.replica) > entry.tombstone)?;
            Some((*group, local))
        });
        live.collect()
    }

    /// Whether all replicas have been deleted completely.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.lock().values().all(|entry| entry.local.is_none())
    }

    /// Groups whose replica has a tombstone and whose deletion may be incomplete.
    pub(crate) fn tombstoned(&self) -> Vec<GroupId> {
        let entries = self.entries.lock();
        let tombstoned = entries
            .iter()
            .filter(|(_, entry)| entry.local.is_some_and(|l| Some(l.replica) <= entry.tombstone));
        tombstoned.map(|(group, _)| *group).collect()
    }

    /// Whether a replica was deleted here, or precedes one that was.
    pub(crate) fn has_tombstone(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.entries.lock().get(&group).is_some_and(|entry| Some(replica) <= entry.tombstone)
    }

    /// Whether a replica has no tombstone, and no other replica of its group must be deleted first.
    pub(crate) fn may_open(&self, group: GroupId, replica: ReplicaId) -> bool {
        !self.has_tombstone(group, replica)
            && self.local_replica(group).is_none_or(|local| local.replica == replica)
    }

    /// Lists the replicas that the directory of this epoch assigns, before they are opened for the
    /// first time. A group that is listed already keeps its entry.
    pub(crate) fn add(
        &self,
        replicas: &[(GroupId, ReplicaId)],
        epoch: u64,
    ) -> Result<(), NodeError> {
        if replicas.iter().all(|(group, _)| self.local_replica(*group).is_some()) {
            return Ok(());
        }
        self.change(|entries| {
            for &(group, replica) in replicas {
                entries
                    .entry(group)
                    .or_default()
                    .local
                    .get_or_insert(LocalReplica { replica, epoch });
            }
        })
    }

    /// Records that a replica never returns, before it is deleted.
    pub(crate) fn mark_tombstone(
        &self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<(), NodeError> {
        self.change(|entries| {
            let entry = entries.entry(group).or_default();
            entry.tombstone = entry.tombstone.max(Some(replica));
        })
    }

    /// Records that nothing of the group is stored here any more.
    pub(crate) fn remove(&self, group: GroupId) -> Result<(), NodeError> {
        self.change(|entries| entries.entry(group).or_default().local = None)
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<GroupId, Entry>)) -> Result<(), NodeError> {
        let mut entries = self.entries.lock();
        let mut changed = entries.clone();
        change(&mut changed);
        write_toml(&self.path, &to_file(&changed))?;
        *entries = changed;
        Ok(())
    }
}

fn read(path: &Path) -> Result<BTreeMap<GroupId, Entry>, NodeError> {
    let file = read_toml(path, VERSION, |file: &ManifestFile| file.version)?;
    let entries = file.shards.into_iter().map(|entry| {
        let replica = |id: u64| (id != 0).then_some(ReplicaId(id));
        let epoch = entry.epoch;
        let local = replica(entry.replica).map(|replica| LocalReplica { replica, epoch });
        (GroupId(entry.id), Entry { local, tombstone: replica(entry.tombstone) })
    });
    Ok(entries.collect())
}

fn to_file(entries: &BTreeMap<GroupId, Entry>) -> ManifestFile {
    let shards = entries.iter().map(|(group, entry)| ShardEntry {
        id: group.0,
        replica: entry.local.map_or(0, |local| local.replica.0),
        epoch: entry.local.map_or(0, |local| local.epoch),
        tombstone: entry.tombstone.map_or(0, |replica| replica.0),
    });
    ManifestFile { version: VERSION, shards: shards.collect() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use ranch_proto::NodeId;

    const GROUP: GroupId = GroupId(3);

    fn replica(number: u32) -> ReplicaId {
        ReplicaId::new(NodeId(2), number)
    }

    #[test]
    fn keeps_replicas_and_tombstones_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let local = LocalReplica { replica: replica(5), epoch: 17 };
        let manifest = ReplicaManifest::open(dir.path()).unwrap();
        assert_eq!(manifest.local_replica(GROUP), None);
        manifest.add(&[(GROUP, local.replica)], local.epoch).unwrap();
        assert!(manifest.may_open(GROUP, replica(5)) && !manifest.may_open(GROUP, replica(6)));
        let manifest = ReplicaManifest::open(dir.path()).unwrap();
        assert_eq!(manifest.local_replica(GROUP), Some(local));
        assert!(manifest.tombstoned().is_empty() && !manifest.has_tombstone(GROUP, replica(5)));
        assert!(manifest.live_replicas() == [(GROUP, local)] && !manifest.is_empty());
        manifest.mark_tombstone(GROUP, replica(5)).unwrap();
        let manifest = ReplicaManifest::open(dir.path()).unwrap();
        assert_eq!(manifest.tombstoned(), [GROUP]);
        assert!(manifest.live_replicas().is_empty() && !manifest.is_empty());
        manifest.remove(GROUP).unwrap();
        let manifest = ReplicaManifest::open(dir.path()).unwrap();
        assert!(manifest.tombstoned().is_empty() && manifest.local_replica(GROUP).is_none());
        assert!(manifest.is_empty());
        assert!(manifest.has_tombstone(GROUP, replica(4)));
        assert!(manifest.has_tombstone(GROUP, replica(5)));
        assert!(!manifest.has_tombstone(GROUP, replica(6)));
        assert!(!manifest.has_tombstone(GroupId(1), replica(5)));
        manifest.add(&[(GROUP, replica(6))], 20).unwrap();
        assert!(manifest.tombstoned().is_empty());
    }

    #[test]
    fn the_file_format_is_stable() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = ReplicaManifest::open(dir.path()).unwrap();
        manifest.mark_tombstone(GROUP, ReplicaId(7)).unwrap();
        manifest.add(&[(GROUP, ReplicaId(9))], 4).unwrap();
        let text = fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(text, "version = 1\n\n[[shard]]\nid = 3\nreplica = 9\nepoch = 4\ngone = 7\n");
        for damage in ["", "version = 1\nshard = 3\n"] {
            fs::write(dir.path().join(FILE), damage).unwrap();
            let error = ReplicaManifest::open(dir.path()).unwrap_err();
            assert!(matches!(error, NodeError::Identity { .. }), "{damage}");
        }
        fs::write(dir.path().join(FILE), "version = 2\n").unwrap();
        let error = ReplicaManifest::open(dir.path()).unwrap_err();
        assert!(matches!(error, NodeError::IdentityVersion { found: 2, .. }), "{error}");
    }
}
