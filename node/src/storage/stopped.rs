//! The data directory of a stopped node, read without changing any file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use ranch_config::NodeConfig;
use ranch_proto::directory::Directory;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{LogId, ReplicaLog, Survey};
use ranch_proto::{GroupId, NodeId, ReplicaId};
use ranch_raft::Entry;
use ranch_raft::log::{LogError, StoppedLog};
use ranch_store::StateStore;
use tempfile::TempDir;

use crate::error::NodeError;
use crate::membership::removed_node;
use crate::storage::identity::{Identity, file_error};
use crate::storage::recovery;
use crate::storage::replica_manifest::ReplicaManifest;

/// Number of applied entries that are read to find the time of the last command.
pub(crate) const STAMPED_ENTRIES: u64 = 64;

/// The node cannot start while this value exists.
pub(crate) struct StoppedNode {
    pub(crate) dir: PathBuf,
    pub(crate) identity: Identity,
    pub(super) log: StoppedLog,
    pub(super) store: Arc<StateStore>,
}

/// The timestamp field that `ShardEntry` and `MetaEntry` have in common.
#[derive(Message)]
struct Stamped {
    #[prost(uint64, tag = "2")]
    stamp_ms: u64,
}

impl StoppedNode {
    /// Blocks on the disk.
    pub(crate) fn open(node: &NodeConfig) -> Result<Self, NodeError> {
        Self::open_as(node.data_dir.clone(), node.id, &node.name)
    }

    /// Opens the data of whichever node is in `dir`, which may be a copy. Errors call it `name`.
    pub(crate) fn open_dir(dir: &Path, name: &str) -> Result<Self, NodeError> {
        match Self::open_as(dir.to_owned(), 0, name) {
            Err(NodeError::WrongNode { found, .. }) => Self::open_as(dir.to_owned(), found, name),
            opened => opened,
        }
    }

    fn open_as(dir: PathBuf, id: u32, name: &str) -> Result<Self, NodeError> {
        if !Identity::is_in(&dir) || !dir.join("log").is_dir() {
            return Err(NodeError::NoData { dir });
        }
        let identity = Identity::open(&dir, id)?;
        let log = match StoppedLog::open(&dir.join("log")) {
            Err(LogError::InUse { .. }) => {
                return Err(NodeError::StillRunning { name: name.to_owned() });
            }
            opened => opened?,
        };
        let store = StateStore::open_read_only(&dir.join("state"))?;
        Ok(Self { dir, identity, log, store })
    }

    /// Fails if the node would not start with this data.
    pub(crate) fn check_usable(&self) -> Result<(), NodeError> {
        removed_node::check_marker(NodeId(self.identity.node), &self.dir)?;
        recovery::check_marker(&self.dir)?;
        if !self.identity.settled {
            return Err(NodeError::NoData { dir: self.dir.clone() });
        }
        Ok(())
    }

    /// The directory after all entries in the log of the meta group, committed or not.
    pub(crate) fn directory(&self) -> Result<Directory, NodeError> {
        let mut entries = Vec::new();
        self.visit_unapplied(GroupId::META, |entry| {
            entries.push(entry);
            true
        })?;
        Ok(self.store.directory_after(entries, scratch_dir()?.path())?)
    }

    /// Calls `visit` with each entry that the rows of a group lack, until it returns false.
    pub(super) fn visit_unapplied(
        &self,
        group: GroupId,
        mut visit: impl FnMut(Entry) -> bool,
    ) -> Result<(), NodeError> {
        let applied = self.store.applied(group)?;
        Ok(self.log.visit_entries(group, applied.map_or(0, |id| id.index), |entry| {
            // After a crash, the state can be newer than the log, whose end is then obsolete.
            Some(entry.log_id.position()) <= applied.map(LogId::position) || visit(entry)
        })?)
    }

    /// The replicas, as the running node would report them.
    pub(crate) fn survey(&self) -> Result<Survey, NodeError> {
        let own = ReplicaId::new(NodeId(self.identity.node), self.identity.incarnation);
        let manifest = ReplicaManifest::open(&self.dir)?;
        let listed = manifest.live_replicas().into_iter();
        // The meta group is not in the manifest, nor are replicas that were created before the
        // manifest.
        let logged = self.log.groups().iter().map(|log| log.group);
        let unlisted = logged.filter(|group| manifest.local_replica(*group).is_none());
        let listed = listed.map(|(group, local)| (group, local.replica));
        let all = unlisted.map(|group| (group, own)).chain(listed);
        let replicas = all.map(|(group, replica)| self.replica_log(group, replica));
        let replicas = replicas.collect::<Result<_, _>>()?;
        Ok(Survey { node: self.identity.node, replicas, ..Survey::default() })
    }

    fn replica_log(&self, group: GroupId, replica: ReplicaId) -> Result<ReplicaLog, NodeError> {
        let summary = self.log.groups().iter().find(|log| log.group == group);
        let applied = self.store.applied_meta(group)?;
        let members = applied.membership.and_then(|stored| stored.membership).unwrap_or_default();
        let logged = summary.and_then(|log| log.last);
        let mut log = ReplicaLog {
            group: group.0,
            replica: replica.0,
            last: logged.into_iter().chain(applied.last).max_by_key(|id| id.position()),
            term: summary.and_then(|log| log.vote).map_or(0, |vote| vote.term),
            voters: members.voters,
            last_entry_ms: self.store.last_stamp_ms(group)?,
        };
        let first = applied.last.map_or(0, |id| id.index.saturating_sub(STAMPED_ENTRIES));
        self.log.visit_entries(group, first, |entry| {
            let is_new = Some(entry.log_id.position()) > applied.last.map(LogId::position);
            log.last_entry_ms = log.last_entry_ms.max(stamp_ms(&entry.payload));
            if is_new && let Payload::Membership(members) = entry.payload {
                log.voters = members.voters;
            }
            true
        })?;
        Ok(log)
    }
}

pub(super) fn scratch_dir() -> Result<TempDir, NodeError> {
    tempfile::tempdir().map_err(file_error("create", &std::env::temp_dir()))
}

/// The time of an entry's commands; 0 if it has none.
pub(crate) fn stamp_ms(payload: &Payload) -> u64 {
    let Payload::Normal(bytes) = payload else { return 0 };
    Stamped::decode(bytes.clone()).map_or(0, |entry| entry.stamp_ms)
}
