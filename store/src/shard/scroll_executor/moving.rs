//! The totals of a tenant that leaves the shard or arrives at it.

use ranch_proto::keys::{self, Kind};

use super::ScrollExecutor;
use crate::db::totals_rows::UsageRow;
use crate::error::StateError;

impl ScrollExecutor {
    /// Replaces the totals of a tenant whose other rows are changed directly in the batch, and
    /// returns the previous ones.
    pub(in crate::shard) fn replace_totals(
        &mut self,
        tenant: &str,
        usage: UsageRow,
    ) -> Result<UsageRow, StateError> {
        self.phexts.evict_range(&keys::tenant_bounds(Kind::Phext, self.group, tenant));
        let slot = self.tenant(tenant)?;
        let before = self.tenants.get(slot);
        self.tenants.set(slot, usage);
        Ok(before)
    }
}
