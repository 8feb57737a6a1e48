//! Checks a snapshot that arrives as a stream of all rows, and stages the rows that differ.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{SnapshotChunk, SnapshotEnd, SnapshotMeta, SnapshotRow};

use crate::db::stage::{SealedStage, Stage};
use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::{SnapshotFault, StateError};
use crate::keys;
use crate::snapshot::SnapshotHandle;
use crate::snapshot::digests::{CountedParts, after};
use crate::snapshot::draft::Draft;
use crate::snapshot::row_hasher::RowHasher;

/// A snapshot that is being received. If it is dropped before the end, all received data is
/// discarded. All methods block on the disk.
pub struct SnapshotStage {
    meta: SnapshotMeta,
    draft: Draft,
    hash: RowHasher,
    /// The smallest key that the next row may have.
    next: Vec<u8>,
}

impl SnapshotStage {
    /// Begins to receive the rows of `group` as of `meta`.
    pub fn begin(
        store: &Arc<StateStore>,
        group: GroupId,
        meta: SnapshotMeta,
    ) -> Result<Self, StateError> {
        let stage = Stage::open(store, group, false)?;
        let counted = CountedParts::of(&View::latest(store), group)?;
        let draft = Draft { stage, counted, steps: Arc::default() };
        Ok(Self {
            meta,
            draft,
            hash: RowHasher::default(),
            next: after(&keys::shard_bounds(group).0),
        })
    }

    /// Stages the next chunk.
    ///
    /// # Errors
    /// [`StateError::Snapshot`] for invalid rows, or an error of the disk.
    pub fn push(&mut self, chunk: &SnapshotChunk) -> Result<(), StateError> {
        let (keys, values) = (chunk.keys.len(), chunk.values.len());
        if keys != values {
            return Err(SnapshotFault::Unpaired { keys, values }.into());
        }
        let (start, mut rows) = (self.next.clone(), Vec::new());
        for (rest, value) in chunk.keys.iter().zip(&chunk.values) {
            let key = keys::moved_key(self.draft.stage.group, rest);
            self.hash.add(rest, value);
            if key < self.next {
                return Err(SnapshotFault::Order { at: self.hash.count() }.into());
            }
            self.next = after(&key);
            rows.push(SnapshotRow { key: key.into(), value: value.clone() });
        }
        let replaced = self.draft.replace(&(start, self.next.clone()), &rows);
        replaced.inspect_err(|error| self.draft.stage.store.record_damage(error))
    }

    /// Ends the transfer: verifies that all rows arrived as they were sent, and makes them durable.
    ///
    /// # Errors
    /// As [`SnapshotStage::push`].
    pub fn finish(self, end: &SnapshotEnd) -> Result<SnapshotHandle, StateError> {
        self.finish_staged(end).map(SnapshotHandle::staged)
    }

    pub(crate) fn finish_staged(self, end: &SnapshotEnd) -> Result<SealedStage, StateError> {
        let found = self.hash.count();
        if end.pairs != found {
            return Err(SnapshotFault::Count { expected: end.pairs, found }.into());
        }
        if end.hash != self.hash.finish().as_slice() {
            return Err(SnapshotFault::Hash.into());
        }
        self.draft.replace(&(self.next, keys::shard_bounds(self.draft.stage.group).1), &[])?;
        self.draft.stage.seal(self.meta)
    }
}
