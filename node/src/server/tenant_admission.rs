//! Checks that a tenant lives in the shard of a request, and determines its limits.

use std::cmp::Ordering;

use ranch_groups::ShardGroup;
use ranch_proto::directory::Directory;
use ranch_proto::{GroupId, ShardError};

use crate::calls::CallLimits;

/// The tenant whose rows a request concerns.
#[derive(Clone, Copy)]
pub(crate) struct TenantRef<'a> {
    pub(crate) group: GroupId,
    pub(crate) tenant: &'a str,
    /// Distinguishes the tenants that have had this id. 0 means the current tenant.
    pub(crate) generation: u64,
    /// Distinguishes the tenant's tenures on shards. `None` means the current tenure.
    pub(crate) arrived: Option<u64>,
    /// The request purges the tenant.
    pub(crate) purge: bool,
}

impl<'a> TenantRef<'a> {
    /// The current tenant of this id.
    pub(crate) fn current(group: GroupId, tenant: &'a str) -> Self {
        Self { group, tenant, generation: 0, arrived: None, purge: false }
    }
}

/// The current limits and generation of a tenant.
pub(crate) struct TenantAdmission {
    pub(crate) quota_bytes: Option<u64>,
    pub(crate) history_ms: Option<u64>,
    pub(crate) limits: CallLimits,
    /// The tenant's share of a busy node, relative to other tenants. At least 1.
    pub(crate) weight: u32,
    pub(crate) generation: u64,
    pub(crate) arrived: u64,
    /// The tenant has moved since the request was sent. The shard then answers only retries of
    /// commands that it has already applied.
    pub(crate) superseded: bool,
    /// The tenant is being restored from a backup that is not complete here yet.
    pub(crate) restoring: bool,
    /// A recovery is comparing the directory with the shards.
    pub(crate) is_reconciling: bool,
    /// The directory knows all tenants up to this generation.
    known_epoch: u64,
}

impl TenantAdmission {
    /// Checks that a replica has the tenant's current rows. A read checks this before it begins,
    /// and again when it has its result.
    pub(crate) fn check_fence(
        &self,
        shard: &ShardGroup,
        tenant: &str,
        is_stale: bool,
    ) -> Result<(), ShardError> {
        let moving = ShardError::Moving { is_final: false };
        if self.superseded {
            return Err(moving);
        }
        if !is_stale && !shard.reader().has_fences() && shard.core().is_leader() {
            return Ok(());
        }
        let fence = shard.reader().fence(tenant);
        let fence = fence.map_err(|error| ShardError::unavailable(error.to_string()))?;
        if is_stale && fence.floor < self.arrived {
            // This replica has not applied the arrival of the tenant.
            return Err(moving);
        }
        fence.check(self.generation.max(self.arrived))
    }

    /// Checks after a read that the rows do not belong to a later tenant with the same id. Only a
    /// directory that is behind the shard, or has lost changes, admits such a read.
    pub(crate) fn check_generation(
        &self,
        shard: &ShardGroup,
        tenant: &str,
        is_directory_lost: bool,
    ) -> Result<(), ShardError> {
        let reader = shard.reader();
        if (!is_directory_lost && reader.newest_generation() <= self.known_epoch)
            || reader.generation(tenant).is_ok_and(|stored| stored <= self.generation)
        {
            return Ok(());
        }
        Err(ShardError::unavailable("this node does not know yet that the tenant was deleted"))
    }
}

/// Checks that a tenant lives in this shard, and returns its limits.
pub(crate) fn admit(
    directory: &Directory,
    wanted: TenantRef<'_>,
) -> Result<TenantAdmission, ShardError> {
    let Some(record) = directory.tenants.get(wanted.tenant) else {
        // The router may have received the directory before this node.
        return Err(ShardError::unavailable("this node does not know the tenant yet"));
    };
    let reconciliation = directory.reconciliation();
    // A tenant whose record the recovery has corrected must skip revisions first.
    if reconciliation
        .is_some_and(|it| it.restarted.contains(&wanted.group.0) || record.arrived > it.epoch)
    {
        return Err(ShardError::unavailable("the shard is completing a recovery"));
    }
    let arrived = wanted.arrived.unwrap_or(record.arrived);
    let superseded = arrived < record.arrived;
    if arrived > record.arrived || (record.shard != wanted.group.0 && !superseded) {
        let has_moved = arrived > 0 || directory.tenant_moves.contains_key(wanted.tenant);
        return Err(if has_moved {
            ShardError::Moving { is_final: false }
        } else {
            ShardError::invalid("the tenant does not live in this shard")
        });
    }
    let generation = if wanted.generation == 0 { record.generation } else { wanted.generation };
    match record.generation.cmp(&generation) {
        Ordering::Less => {
            return Err(ShardError::unavailable(
                "this node does not know yet that the tenant was created",
            ));
        }
        Ordering::Greater => return Err(ShardError::invalid("another tenant has this id now")),
        Ordering::Equal => {}
    }
    match (wanted.purge, record.purging) {
        (true, false) => {
            Err(ShardError::unavailable("this node does not know yet that the tenant was deleted"))
        }
        (false, true) => Err(ShardError::invalid("the tenant is being deleted permanently")),
        _ => Ok(TenantAdmission {
            quota_bytes: record.quota_bytes,
            history_ms: record.history_ms(),
            limits: CallLimits::of(record),
            weight: record.effective_weight(),
            generation,
            arrived,
            superseded,
            restoring: record.is_restoring(),
            is_reconciling: reconciliation.is_some(),
            known_epoch: reconciliation.map_or(directory.epoch, |pending| pending.epoch),
        }),
    }
}
