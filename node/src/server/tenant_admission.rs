//! Checks that a tenant lives in the shard of a request, and determines its limits.

use std::cmp::Ordering;

use ranch_proto::directory::Directory;
use ranch_proto::{GroupId, ShardError};

use crate::calls::CallLimits;

/// The tenant whose rows a request concerns.
#[derive(Clone, Copy)]
pub(crate) struct TenantRef<'a> {
    pub(crate) group: GroupId,
    pub(crate) tenant: &'a str,
    /// Distinguishes the tenants that have had this id. 0 is the current one, which is all that an
    /// older router can ask for.
    pub(crate) generation: u64,
    /// The request purges the tenant.
    pub(crate) purge: bool,
}

impl<'a> TenantRef<'a> {
    /// The current tenant of this id.
    pub(crate) fn current(group: GroupId, tenant: &'a str) -> Self {
        Self { group, tenant, generation: 0, purge: false }
    }
}

/// The current limits and generation of a tenant.
pub(crate) struct TenantAdmission {
    pub(crate) quota_bytes: Option<u64>,
    pub(crate) limits: CallLimits,
    /// The tenant's share of a busy node, relative to other tenants. At least 1.
    pub(crate) weight: u32,
    pub(crate) generation: u64,
    /// The tenant is being restored from a backup that is not complete here yet.
    pub(crate) restoring: bool,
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
    if record.shard != wanted.group.0 {
        return Err(ShardError::invalid("the tenant does not live in this shard"));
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
            limits: CallLimits::of(record),
            weight: record.effective_weight(),
            generation,
            restoring: record.restored.as_ref().is_some_and(|backup| !backup.complete),
        }),
    }
}
