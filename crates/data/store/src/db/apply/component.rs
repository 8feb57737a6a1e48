//! What the components of a shard's state have in common.

use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;

/// A component of the state machine that owns some kinds of rows.
///
/// While entries are applied, a component caches the rows of the current batch, because later
/// entries need them before the database has them.
pub(crate) trait Component {
    /// Deletes the rows that have expired at this age of the shard.
    ///
    /// Called for entries that begin a batch on every replica: all rows of earlier entries are in
    /// the database, so all replicas delete the same ones.
    fn delete_expired(&mut self, _age_ms: u64, _batch: &mut ApplyBatch) -> Result<(), StateError> {
        Ok(())
    }

    /// Drops the cached state of a tenant, because the current batch deletes its rows.
    fn forget_tenant(&mut self, tenant: &str);

    /// Adds the deferred writes to the batch. The batch is written next.
    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError>;
}
