//! Keys that tenants create. Their rules are in [`ranch_proto::child_key`].
//!
//! A child key that is not revoked has a parent that is not revoked, after every command.

use std::collections::HashSet;

use ranch_proto::child_key::{self, Addition, ChildKeyError, DEPTH_MAX};
use ranch_proto::directory::Directory;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::{KeyRecord, Record, Revocation, RevokeDescendant, record::Entity};

use super::{Plan, Refusal, grants, put};

pub(super) fn add(
    directory: &Directory,
    request: &KeyRecord,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let Addition { key, obsolete, marks, tenant } =
        child_key::add(directory, request, stamp_ms).map_err(refusal)?;
    let mut plan = Plan::single(put(key.clone().into_entity()));
    // This limits the number of child keys that keep a scope. It is final, and a single server's
    // clock may be wrong, so it waits until the limit is reached.
    let limit = directory.tenants.get(&key.tenant).map_or(0, |it| KeyLimit::Valid.of(it) as usize);
    if directory.keys_of(&key.tenant).filter(|it| it.parent.is_some()).count() >= limit {
        plan.records.extend(expired(directory, &key.tenant, stamp_ms));
    }
    plan.records.extend(obsolete.into_iter().map(grants::removal));
    plan.records.extend(tenant.map(Entity::Tenant).map(put));
    for id in marks {
        let earlier_ms = directory.withdrawn_keys.get(&id[..]).map_or(0, |mark| mark.revoked_ms);
        let mark = Revocation { id, revoked_ms: key.created_ms.max(earlier_ms), ..<_>::default() };
        plan.records.push(put(Entity::WithdrawnKey(mark)));
    }
    Ok(plan)
}

/// The records that revoke a tenant's expired child keys.
pub(crate) fn expired(
    directory: &Directory,
    tenant: &str,
    stamp_ms: u64,
) -> impl Iterator<Item = Record> {
    let children = directory.keys_of(tenant).filter(|key| key.parent.is_some());
    children.filter(move |key| !key.is_valid_at(stamp_ms)).map(revocation)
}

/// Revokes a child key or a grant, and its descendants. The records of grants stay, so that they
/// still count towards their rate limit.
pub(super) fn revoke(
    directory: &Directory,
    request: &RevokeDescendant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let key = child_key::find_revocable(directory, request, stamp_ms).map_err(refusal)?;
    let mut plan = Plan::single(revocation(key));
    plan.records.extend(directory.descendants(key).filter(|it| !it.revoked).map(revocation));
    Ok(plan)
}

/// A revoked child key loses its scope, so that all keys of a tenant fit into one restore request.
/// Its role stays scoped, and so allows nothing.
pub(crate) fn revocation(key: &KeyRecord) -> Record {
    let scope = if key.parent.is_some() { Vec::new() } else { key.scope.clone() };
    put(KeyRecord { revoked: true, scope, ..key.clone() }.into_entity())
}

/// Revokes the restored keys that have a revoked or missing ancestor.
pub(super) fn revoke_orphans(keys: &mut [KeyRecord]) {
    let mut rooted = HashSet::new();
    // Each round reaches at least one more level.
    for _ in 0..=DEPTH_MAX {
        for key in keys.iter().filter(|key| !key.revoked) {
            if key.parent_hash().is_none_or(|parent| rooted.contains(parent)) {
                rooted.insert(key.hash.to_vec());
            }
        }
    }
    for key in keys {
        key.revoked = !rooted.contains(&key.hash[..]);
    }
}

fn refusal(error: ChildKeyError) -> Refusal {
    Refusal::invalid(error.into())
}
