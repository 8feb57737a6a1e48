//! Tells a replica that installs a snapshot which [marks](super::erasure) it has missed.
//!
//! A shard records the last entry that has erased each tenant's data, and before cluster version 8
//! the last one that has moved its scrolls. These rows are replicated, so a snapshot changes
//! exactly those whose entries the replica skips. Marking the whole shard instead would rewrite
//! every file with any garbage.
//!
//! Because the rows are replicated, an entry must mark the same tenants on all replicas.

use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Bounds, Kind};

/// Why a range is marked. The byte is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    Erased = 1,
    Moved = 2,
}

/// Writes a shard's [`Kind::LastMark`] rows.
pub(crate) struct LastMarks {
    /// The rows' common prefix. A row with just this key says that the shard records its marks.
    prefix: Vec<u8>,
    is_recording: bool,
}

impl LastMarks {
    pub(crate) fn load(store: &StateStore, group: GroupId) -> Result<Self, StateError> {
        let prefix = keys::kind_bounds(group, Kind::LastMark).0;
        let is_recording = store.get(&prefix)?.is_some();
        Ok(Self { prefix, is_recording })
    }

    /// Once begun, this covers entries of any version, because a new leader's version can be stale.
    pub(crate) fn end_entry(&mut self, index: u64, format: Format, batch: &mut ApplyBatch) {
        if !self.is_recording && format.records_marks() {
            self.is_recording = true;
            batch.put(&self.prefix, b"");
        }
        for (reason, tenant) in batch.take_marked_tenants() {
            if self.is_recording {
                batch
                    .put(keys::last_mark(&self.prefix, reason as u8, &tenant), index.to_be_bytes());
            }
        }
    }
}

/// Ranges that cover the marks of the entries that a snapshot skips.
#[derive(Debug, Default)]
pub(in crate::db) struct MissedMarks {
    erased: Vec<Bounds>,
    moved: Vec<Bounds>,
}

impl MissedMarks {
    /// `changed` has the keys of the [`Kind::LastMark`] rows that the snapshot changes.
    pub(in crate::db) fn find(
        store: &StateStore,
        group: GroupId,
        changed: &[Box<[u8]>],
    ) -> Result<Self, StateError> {
        let (own, mut missed) = (LastMarks::load(store, group)?, Self::default());
        if !own.is_recording {
            missed.erased.push(keys::shard_bounds(group));
            return Ok(missed);
        }
        for key in changed {
            let Some((&reason, tenant)) = key[own.prefix.len()..].split_first() else { continue };
            let tenant = String::from_utf8_lossy(tenant);
            if reason == Reason::Moved as u8 {
                let bounds = |kind| keys::tenant_bounds(kind, group, &tenant);
                missed.moved.extend([Kind::Header, Kind::Body].map(bounds));
            } else {
                missed.erased.extend(keys::tenant_rows(group, &tenant));
            }
        }
        Ok(missed)
    }

    /// Call this before hiding rows, in case of a crash, and again afterwards, in case an erasure
    /// has begun in between.
    pub(in crate::db) fn write(&self, store: &StateStore) -> Result<(), StateError> {
        let mut batch = WriteBatch::default();
        self.erased.iter().for_each(|range| store.mark_for_erasure(range, &mut batch));
        self.moved.iter().for_each(|range| store.mark_moved(range, &mut batch));
        store.write(batch)
    }
}
