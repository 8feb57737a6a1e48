//! The progress of a group's state: which entries are applied, and which of them are durable.
//!
//! `durable` never exceeds `applied` and never decreases. The Raft log may be purged only up to
//! `durable`, since the state has no write-ahead log of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ranch_proto::ids::{GroupId, ReplicaId};
use ranch_proto::schema::{LogId, SnapshotMeta};
use ranch_raft::AppliedPosition;

use crate::db::apply::applied::{last_index, members};
use crate::db::apply::apply_barrier::ApplyBarriers;

/// Shared by a state machine, its readers, and the store that flushes its rows.
#[derive(Debug)]
pub struct Progress {
    group: GroupId,
    position: Arc<AppliedPosition>,
    visible_max: AtomicU64,
    durable: Mutex<SnapshotMeta>,
    snapshot: Mutex<Option<SnapshotMeta>>,
    barriers: ApplyBarriers,
}

impl Progress {
    /// Starts from the metadata found on disk.
    pub(crate) fn new(group: GroupId, found: SnapshotMeta) -> Self {
        Self {
            group,
            position: Arc::new(AppliedPosition::new(found.clone())),
            visible_max: AtomicU64::new(index_of(&found)),
            durable: Mutex::new(found),
            snapshot: Mutex::new(None),
            barriers: ApplyBarriers::default(),
        }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    pub(crate) fn position(&self) -> &Arc<AppliedPosition> {
        &self.position
    }

    /// Index of the last entry that is applied and visible to readers; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.position.index()
    }

    /// The id of that entry.
    pub fn applied_id(&self) -> Option<LogId> {
        self.position.log_id()
    }

    /// Index of the last entry whose effects a reader may have seen. It is ahead of
    /// [`Progress::applied`] while rows are being written.
    pub(crate) fn visible_max(&self) -> u64 {
        self.visible_max.load(Ordering::Acquire)
    }

    /// Announces that the rows up to `meta` are about to become visible.
    pub(crate) fn begin_write(&self, meta: &SnapshotMeta) {
        self.visible_max.store(index_of(meta), Ordering::Release);
    }

    /// Index of the last entry whose effects are durable; 0 if there is none.
    pub fn durable_applied(&self) -> u64 {
        index_of(&self.durable.lock())
    }

    /// Indexes at which the state machine pauses.
    pub(crate) fn barriers(&self) -> &ApplyBarriers {
        &self.barriers
    }

    /// Whether an applied entry is not durable yet.
    pub(crate) fn is_ahead_of_disk(&self) -> bool {
        let durable = last_index(&self.durable.lock());
        self.applied_id().map(|id| id.index) > durable
    }

    /// The voters of the last applied membership. A joint membership can list one twice.
    pub fn voters(&self) -> Vec<ReplicaId> {
        let applied = self.applied_meta();
        let sets = members(&applied).into_iter().flat_map(|all| &all.voters);
        sets.flat_map(|set| &set.replicas).copied().map(ReplicaId).collect()
    }

    pub(crate) fn applied_meta(&self) -> SnapshotMeta {
        self.position.meta()
    }

    pub(crate) fn durable_meta(&self) -> SnapshotMeta {
        self.durable.lock().clone()
    }

    /// Publishes an installed snapshot, which is already durable.
    pub(crate) fn install(&self, meta: &SnapshotMeta) {
        *self.durable.lock() = meta.clone();
        *self.snapshot.lock() = Some(meta.clone());
        self.position.install(meta);
    }

    /// Records that all entries up to `meta` are durable.
    pub(crate) fn set_durable(&self, meta: SnapshotMeta) {
        let mut durable = self.durable.lock();
        if last_index(&meta) > last_index(&durable) {
            *durable = meta;
        }
    }

    /// The last snapshot that was built or installed since the node started.
    pub(crate) fn snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshot.lock().clone()
    }

    pub(crate) fn set_snapshot(&self, meta: SnapshotMeta) {
        let mut snapshot = self.snapshot.lock();
        if snapshot.as_ref().is_none_or(|old| last_index(&meta) > last_index(old)) {
            *snapshot = Some(meta);
        }
    }
}

fn index_of(meta: &SnapshotMeta) -> u64 {
    last_index(meta).unwrap_or(0)
}
