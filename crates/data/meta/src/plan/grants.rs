//! Grants of OAuth clients. Their rules are in [`ranch_proto::grant`].
//!
//! A grant never exceeds or outlives the key from which it was made, and no backup contains it.

use ranch_proto::directory::Directory;
use ranch_proto::grant::{self, GrantError};
use ranch_proto::schema::{AddGrant, KeyRecord, Record, RenewGrant, record::Entity};

use super::{Plan, Refusal, put};

/// Adds a grant, and deletes the records of the tenant's grants that have ended.
pub(super) fn add(
    directory: &Directory,
    request: &AddGrant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let key = grant::add(directory, request, stamp_ms).map_err(refusal)?;
    let obsolete = removals(directory, &key.tenant, |key| key.is_obsolete_grant(stamp_ms));
    let mut plan = Plan::single(put(Entity::Grant(key)));
    plan.records.extend(obsolete);
    Ok(plan)
}

pub(super) fn renew(
    directory: &Directory,
    request: &RenewGrant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let key = grant::renew(directory, request, stamp_ms).map_err(refusal)?;
    Ok(Plan::single(put(Entity::Grant(key))))
}

/// The record that deletes a grant or an obsolete child key. A grant leaves no record of its
/// revocation, because no backup or file contains it.
pub(crate) fn removal(key: &KeyRecord) -> Record {
    Record { entity: Some(Entity::Grant(key.clone())), removed: true }
}

/// The records that delete some grants of a tenant.
pub(crate) fn removals(
    directory: &Directory,
    tenant: &str,
    is_selected: impl Fn(&KeyRecord) -> bool,
) -> Vec<Record> {
    let grants = directory.all_keys_of(tenant).filter(|key| key.grant.is_some());
    let mut selected: Vec<&KeyRecord> = grants.filter(|key| is_selected(key)).collect();
    // All replicas must make the same records, in whatever order they have loaded the keys.
    selected.sort_unstable_by(|a, b| a.hash.cmp(&b.hash));
    selected.into_iter().map(removal).collect()
}

fn refusal(error: GrantError) -> Refusal {
    match error {
        GrantError::TooOften { .. } => Refusal::exists(error.into()),
        _ => Refusal::invalid(error.into()),
    }
}
