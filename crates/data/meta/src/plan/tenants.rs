//! Tenants: adding them on the shard that the ring assigns, changing them, and deleting them in
//! steps.

use std::collections::HashSet;

use ranch_placement::ShardRing;
use ranch_proto::backup::purge_mark;
use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, is_tenant_id};
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    KeyRecord, PatchTenant, PutTenant, Record, Revocation, TenantPurged, TenantRecord,
    record::Entity,
};
use ranch_proto::versions::Feature;

use super::keys::new_keys;
use super::{Plan, Refusal, grants, put};

/// Adds a tenant with its first keys, on the shard that the ring assigns.
pub(super) fn add(
    directory: &Directory,
    ring: &ShardRing,
    request: PutTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let tenant = request.tenant.ok_or_else(|| Refusal::invalid(Code::CommandWithoutTenant(())))?;
    check_tenant(&tenant)?;
    if directory.tenants.contains_key(&tenant.id) {
        return Err(Refusal::exists(Code::TenantExists(tenant.id)));
    }
    let tenant = TenantRecord { created_ms: stamp_ms, restored: None, ..tenant };
    let tenant = placed(directory, ring, tenant, &request.dead_shards);
    let keys = new_keys(directory, &tenant.id, request.keys, stamp_ms)?;
    Ok(with_keys(tenant, keys))
}

/// A tenant that is new to this cluster, with its shard and generation.
pub(super) fn placed(
    directory: &Directory,
    ring: &ShardRing,
    tenant: TenantRecord,
    dead_shards: &[u32],
) -> TenantRecord {
    TenantRecord {
        shard: choose_shard(directory, ring, &tenant.id, dead_shards).0,
        // Every change has its own epoch, so no two tenants have the same generation.
        generation: directory.epoch + 1,
        purging: false,
        arrived: 0,
        placed_by: 0,
        moved_ms: 0,
        unclaimed: false,
        loss: None,
        in_place: None,
        archived_revision: None,
        ..tenant
    }
}

/// The shard that the ring assigns to a new tenant, or the next one on the ring that is not dead.
fn choose_shard(
    directory: &Directory,
    ring: &ShardRing,
    tenant: &str,
    dead_shards: &[u32],
) -> GroupId {
    let first = ring.shard_for_new_tenant(tenant);
    let living = directory.shards.keys().copied().filter(|shard| !dead_shards.contains(&shard.0));
    if !dead_shards.contains(&first.0) || living.clone().next().is_none() {
        return first;
    }
    ShardRing::new(living).shard_for_new_tenant(tenant)
}

/// Replaces the settings of a tenant, but not its shard and creation time. Adds those keys that the
/// tenant does not have.
pub(super) fn set(
    directory: &Directory,
    request: PutTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let tenant = request.tenant.ok_or_else(|| Refusal::invalid(Code::CommandWithoutTenant(())))?;
    check_tenant(&tenant)?;
    let known = find_usable(directory, &tenant.id)?;
    let tenant = TenantRecord {
        shard: known.shard,
        created_ms: known.created_ms,
        generation: known.generation,
        purging: known.purging,
        restored: known.restored.clone(),
        arrived: known.arrived,
        placed_by: known.placed_by,
        moved_ms: known.moved_ms,
        unclaimed: known.unclaimed && !tenant.enabled,
        loss: known.loss,
        in_place: known.in_place.clone(),
        archived_revision: known.archived_revision,
        forgotten_keys_ms: known.forgotten_keys_ms.clone(),
        ..tenant
    };
    check_restored(&tenant)?;
    let held: HashSet<&[u8]> = directory.keys_of(&tenant.id).map(|key| &key.hash[..]).collect();
    let missing = request.keys.into_iter().filter(|key| !held.contains(&key.hash[..])).collect();
    let keys = new_keys(directory, &tenant.id, missing, stamp_ms)?;
    if keys.is_empty() && tenant == *known {
        return Ok(Plan::unchanged(Entity::Tenant(tenant)));
    }
    Ok(with_keys(tenant, keys))
}

/// Changes only the named fields of a tenant.
pub(super) fn patch(directory: &Directory, patch: &PatchTenant) -> Result<Plan, Refusal> {
    let mut tenant = find_usable(directory, &patch.id)?.clone();
    let before = tenant.clone();
    if !patch.apply(&mut tenant) {
        return Err(Refusal::invalid(Code::UnknownField(())));
    }
    tenant.unclaimed &= !tenant.enabled;
    if let Some(from) = tenant.restored.as_mut().filter(|from| !from.complete)
        && directory.records_ended_access()
    {
        // The end of the restore must not enable a tenant that was disabled meanwhile.
        from.enabled &= !patch.fields.contains(&i32::from(Field::Enabled));
    }
    check_tenant(&tenant)?;
    check_restored(&tenant)?;
    if tenant == before {
        return Ok(Plan::unchanged(Entity::Tenant(tenant)));
    }
    Ok(Plan::single(put(Entity::Tenant(tenant))))
}

/// Begins to delete a tenant permanently. From now on it cannot be used or changed. The leader of
/// the meta group makes the tenant's shard delete its rows, and then sends [`purged`].
pub(super) fn purge(directory: &Directory, id: &str, stamp_ms: u64) -> Result<Plan, Refusal> {
    let known = find_tenant(directory, id)?;
    if known.purging {
        return Ok(Plan::unchanged(Entity::Tenant(known.clone())));
    }
    let purging = TenantRecord { enabled: false, purging: true, ..known.clone() };
    let mut plan = Plan::single(put(Entity::Tenant(purging)));
    plan.records.extend(directory.tenant_moves.get(id).and_then(super::tenant_moves::cancelled));
    // Another cluster's backups have this tenant, and ours would not show that we ever had it.
    if known.restored.as_ref().is_some_and(|from| from.complete) && directory.records_ended_access()
    {
        let mark = Revocation { id: purge_mark(known), revoked_ms: stamp_ms, ..<_>::default() };
        plan.records.push(put(Entity::WithdrawnKey(mark)));
    }
    if directory.allows(Feature::EndedKeys) {
        let keys = directory.keys_of(id).filter(|key| key.may_be_listed());
        let end = |key: &KeyRecord| Revocation {
            id: key.hash.clone(),
            revoked_ms: stamp_ms,
            cause: Cause::Purged.into(),
            ..<_>::default()
        };
        plan.records.extend(keys.map(end).map(Entity::WithdrawnKey).map(put));
    }
    Ok(plan)
}

/// Forgets the purge of the restored tenants that `records` enable.
pub(super) fn after_enabling(directory: &Directory, records: &[Record]) -> Vec<Record> {
    let enabled = records.iter().filter_map(|record| match &record.entity {
        Some(Entity::Tenant(new)) if new.enabled => directory.tenants.get(&new.id),
        _ => None,
    });
    let hashes = enabled.filter(|it| !it.enabled).flat_map(|it| directory.purged_keys_of(&it.id));
    let ends = hashes.filter_map(|hash| directory.withdrawn_keys.get(&hash.0[..]).cloned());
    ends.map(|end| Record { entity: Some(Entity::WithdrawnKey(end)), removed: true }).collect()
}

/// Removes a tenant whose shard has deleted its rows: first its keys, then its record. Revoked
/// keys stay, so that no backup brings them back.
pub(super) fn purged(directory: &Directory, purged: &TenantPurged) -> Result<Plan, Refusal> {
    let known = find_tenant(directory, &purged.id)?;
    if !known.purging || known.generation != purged.generation {
        return Err(Refusal::invalid(Code::TenantNotPurging(known.id.clone())));
    }
    if directory.tenant_moves.contains_key(&known.id) {
        return Err(Refusal::exists(Code::PurgedTenantMoving(known.id.clone())));
    }
    let mut records = key_removals(directory, &known.id);
    let answer = Record { entity: Some(Entity::Tenant(known.clone())), removed: true };
    records.push(answer.clone());
    Ok(Plan { records, answer: Some(answer) })
}

/// The records that remove the grants of a tenant, and its keys except the revoked ones.
pub(super) fn key_removals(directory: &Directory, id: &str) -> Vec<Record> {
    let mut keys: Vec<&KeyRecord> =
        directory.all_keys_of(id).filter(|key| key.grant.is_none()).collect();
    keys.retain(|key| !key.revoked);
    // Maps have no order, but all replicas must make the same records.
    keys.sort_unstable_by(|a, b| a.hash.cmp(&b.hash));
    let removal =
        |key: &KeyRecord| Record { entity: Some(Entity::Key(key.clone())), removed: true };
    keys.into_iter().map(removal).chain(grants::removals(directory, id, |_| true)).collect()
}

fn with_keys(tenant: TenantRecord, keys: Vec<Record>) -> Plan {
    let answer = put(Entity::Tenant(tenant));
    let mut records = vec![answer.clone()];
    records.extend(keys);
    Plan { records, answer: Some(answer) }
}

/// Refuses to enable a tenant that is not completely restored.
fn check_restored(tenant: &TenantRecord) -> Result<(), Refusal> {
    if tenant.enabled && tenant.is_restoring() {
        return Err(Refusal::exists(Code::TenantRestoring(tenant.id.clone())));
    }
    Ok(())
}

pub(super) fn check_tenant(tenant: &TenantRecord) -> Result<(), Refusal> {
    if !is_tenant_id(&tenant.id) {
        return Err(Refusal::invalid(Code::BadTenantId(())));
    }
    if tenant.rate_per_s.is_some_and(|rate| !rate.is_finite() || rate < 0.0) {
        return Err(Refusal::invalid(Code::BadRate(())));
    }
    Ok(())
}

/// A tenant that is not being deleted.
pub(super) fn find_usable<'a>(
    directory: &'a Directory,
    id: &str,
) -> Result<&'a TenantRecord, Refusal> {
    let known = find_tenant(directory, id)?;
    if known.purging {
        return Err(Refusal::exists(Code::TenantPurging(id.to_owned())));
    }
    Ok(known)
}

fn find_tenant<'a>(directory: &'a Directory, id: &str) -> Result<&'a TenantRecord, Refusal> {
    let found = directory.tenants.get(id);
    found.ok_or_else(|| Refusal::not_found(Code::NoTenant(id.to_owned())))
}
