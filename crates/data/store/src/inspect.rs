//! Access to rows outside of a running node: for `ranch debug` and `ranch recover`.

use std::path::Path;
use std::sync::Arc;

use ranch_proto::directory::{Directory, SharedDirectory};
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{SnapshotMeta, Usage};
use ranch_raft::Entry;
use rocksdb::WriteBatch;

use crate::db::apply::applied::{decode_applied, nothing_applied};
use crate::db::options::StateOptions;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, Bounds};
use crate::meta::MetaFeed;
use crate::shard::Clock;
use crate::state_machine::StateMachine;

/// Bytes of rows that a copy holds in memory.
const COPY_BATCH_BYTES: usize = 4 << 20;

impl StateStore {
    /// The last entry that is applied to the stored rows of a group, and the membership at that
    /// entry.
    pub fn applied_meta(&self, group: GroupId) -> Result<SnapshotMeta, StateError> {
        let row = self.get(&keys::applied(group))?;
        row.map_or_else(|| Ok(nothing_applied()), |row| decode_applied(&row))
    }

    /// The stamp of the last command that a shard has applied; 0 if there is none.
    pub fn last_stamp_ms(&self, group: GroupId) -> Result<u64, StateError> {
        Ok(Clock::load(self, group)?.stamp_ms())
    }

    /// Calls `visit` with the key and value of each row in `bounds`, until it returns false.
    pub fn visit_rows(
        &self,
        bounds: Bounds,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateError> {
        self.for_each(bounds, |key, value| Ok(visit(key, value)))
    }

    /// Copies the rows of a group to a new database in the empty folder `scratch`, where further
    /// entries can be applied to them. Blocks on the disk.
    pub fn copy_group(&self, group: GroupId, scratch: &Path) -> Result<Arc<Self>, StateError> {
        let copy = Self::open(scratch, StateOptions::default())?;
        let mut batch = WriteBatch::default();
        self.for_each(keys::shard_bounds(group), |key, value| {
            batch.put(key, value);
            if batch.size_in_bytes() >= COPY_BATCH_BYTES {
                copy.write(std::mem::take(&mut batch))?;
            }
            Ok(true)
        })?;
        copy.write(batch)?;
        Ok(copy)
    }

    /// The directory after further entries of the meta group. See [`Self::copy_group`].
    pub fn directory_after(
        &self,
        entries: Vec<Entry>,
        scratch: &Path,
    ) -> Result<Directory, StateError> {
        let copy = self.copy_group(GroupId::META, scratch)?;
        let directory = SharedDirectory::default();
        StateMachine::meta(&copy, MetaFeed::new(Arc::clone(&directory)))?.replay(entries)?;
        Ok(std::mem::take(&mut *directory.write()))
    }
}

/// Decodes the row with the totals of a tenant.
pub fn decode_usage(row: &[u8]) -> Result<Usage, StateError> {
    let row = UsageRow::decode(row)?;
    let mut usage = Usage::default();
    row.fill(&mut usage);
    row.fill_history(&mut usage);
    Ok(usage)
}

/// Decodes from a tenant's totals when the last pin of its history by a restore ends, or has ended.
pub fn decode_pinned_until_ms(row: &[u8]) -> Result<Option<u64>, StateError> {
    Ok(UsageRow::decode(row)?.sizes.map(|sizes| sizes.pinned_until_ms).filter(|ms| *ms > 0))
}
