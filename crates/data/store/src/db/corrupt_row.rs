//! Corrupts a stored row, as faulty hardware could, to test that other replicas notice.

use ranch_proto::ids::GroupId;
use rocksdb::WriteBatch;

use crate::db::store::StateStore;
use crate::error::StateError;
use crate::keys::{self, Kind};

impl StateStore {
    /// Flips the last bit of the first row of a kind, durably. Returns whether the group has such a
    /// row. Blocks on the disk.
    ///
    /// # Errors
    /// When the write fails.
    pub fn corrupt_row(&self, group: GroupId, kind: Kind) -> Result<bool, StateError> {
        let mut batch = WriteBatch::default();
        self.for_each(keys::kind_bounds(group, kind), |key, row| {
            let mut row = row.to_vec();
            if let Some(last) = row.last_mut() {
                *last ^= 1;
            }
            batch.put(key, row);
            Ok(false)
        })?;
        let found = !batch.is_empty();
        self.write(batch)?;
        self.flush()?;
        Ok(found)
    }
}
