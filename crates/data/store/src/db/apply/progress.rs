//! The progress of a group's state: which entries are applied, and which of them are durable.
//!
//! `durable` never exceeds `applied` and never decreases. The Raft log may be purged only up to
//! `durable`, since the state has no write-ahead log of its own.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ranch_proto::ids::{GroupId, ReplicaId};
use ranch_proto::schema::{LogId, SnapshotMeta, StoredMembership};
use tokio::sync::watch;

use crate::db::apply::applied::{last_index, members};
use crate::db::apply::apply_barrier::ApplyBarriers;

/// Shared by a state machine, its readers, and the store that flushes its rows.
#[derive(Debug)]
pub struct Progress {
    group: GroupId,
    index: AtomicU64,
    visible_max: AtomicU64,
    watch: watch::Sender<u64>,
    applied: Mutex<SnapshotMeta>,
    durable: Mutex<SnapshotMeta>,
    snapshot: Mutex<Option<SnapshotMeta>>,
    barriers: ApplyBarriers,
}

impl Progress {
    /// Starts from the metadata found on disk.
    pub(crate) fn new(group: GroupId, found: SnapshotMeta) -> Self {
        let index = index_of(&found);
        Self {
            group,
            index: AtomicU64::new(index),
            visible_max: AtomicU64::new(index),
            watch: watch::Sender::new(index),
            applied: Mutex::new(found.clone()),
            durable: Mutex::new(found),
            snapshot: Mutex::new(None),
            barriers: ApplyBarriers::default(),
        }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Index of the last entry that is applied and visible to readers; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// The id of that entry.
    pub fn applied_id(&self) -> Option<LogId> {
        self.applied.lock().last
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

    /// Notifies of every change of [`Progress::applied`].
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.watch.subscribe()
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
        last_index(&self.applied.lock()) > durable
    }

    /// The voters of the last applied membership. A joint membership can list one twice.
    pub fn voters(&self) -> Vec<ReplicaId> {
        let applied = self.applied.lock();
        let sets = members(&applied).into_iter().flat_map(|all| &all.voters);
        sets.flat_map(|set| &set.replicas).copied().map(ReplicaId).collect()
    }

    pub(crate) fn applied_meta(&self) -> SnapshotMeta {
        self.applied.lock().clone()
    }

    pub(crate) fn durable_meta(&self) -> SnapshotMeta {
        self.durable.lock().clone()
    }

    /// Publishes a batch that has been written, with its membership if it changed.
    pub(crate) fn advance(&self, last: LogId, membership: Option<StoredMembership>) {
        let index = last.index;
        {
            let mut applied = self.applied.lock();
            applied.last = Some(last);
            if membership.is_some() {
                applied.membership = membership;
            }
        }
        self.publish(index);
    }

    /// Publishes an installed snapshot, which is durable at once.
    pub(crate) fn install(&self, meta: &SnapshotMeta) {
        *self.applied.lock() = meta.clone();
        *self.durable.lock() = meta.clone();
        *self.snapshot.lock() = Some(meta.clone());
        self.publish(index_of(meta));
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

    fn publish(&self, index: u64) {
        self.index.store(index, Ordering::Release);
        // Unlike `send`, this does not fail without receivers.
        self.watch.send_replace(index);
    }
}

fn index_of(meta: &SnapshotMeta) -> u64 {
    last_index(meta).unwrap_or(0)
}
