//! Tenants restored from backups. They are disabled until all of their data is there.
//!
//! A tenant is enabled only if its data matches the totals in the backup. Only commands for a
//! tenant that is being restored may set the revisions and times of scrolls.

use std::collections::HashSet;

use bytes::Bytes;
use ranch_placement::ShardRing;
use ranch_proto::api_key::KeyHash;
use ranch_proto::child_key::revoke_forgotten;
use ranch_proto::directory::Directory;
use ranch_proto::ended_keys::KeySource;
use ranch_proto::schema::meta_refusal::{Code, TenantKey};
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    ClusterRecord, FinishRestore, KeyRecord, MetaStatus, Record, RemoveKey, RestoreTenant,
    RestoredFrom, Revocation, TenantRecord, record::Entity,
};

use super::keys::{check_identity, check_key, remove_key};
use super::tenants::{check_tenant, find_usable, placed};
use super::{Plan, Refusal, child_keys, put};

/// Length of the digest that identifies a backup.
const DIGEST_BYTES: usize = 32;
const SALT_BYTES: usize = 32;
/// Maximum number of other clusters whose keys this one accepts. Each cluster adds one hash
/// computation to the lookup of a foreign key.
const SALTS_MAX: usize = 16;

/// Adds a tenant with its keys as in a backup, on the shard that the ring assigns. It is disabled
/// until [`finish`]. A tenant that is already there from the same backup can only lose access.
pub(super) fn begin(
    directory: &Directory,
    ring: &ShardRing,
    mut request: RestoreTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let (Some(tenant), Some(cluster)) = (request.tenant.take(), &directory.cluster) else {
        return Err(Refusal::invalid(Code::CommandWithoutTenant(())));
    };
    check_tenant(&tenant)?;
    let from = tenant.restored.clone().unwrap_or_default();
    if from.backup.len() != DIGEST_BYTES {
        return Err(Refusal::invalid(Code::RestoreWithoutBackup(())));
    }
    if let Some(known) = directory.tenants.get(&tenant.id) {
        check_same_backup(known, &from)?;
        return resume(directory, known, from.enabled, &request, stamp_ms);
    }
    let salted = with_salts(cluster, &request.salts)?;
    let mut listed = [request.keys, request.child_keys].concat();
    revoke_forgotten(&mut listed, |mark| Some(directory.withdrawn_keys.get(mark)?.revoked_ms));
    let mut keys = match keys(directory, &tenant.id, &listed, request.details_follow) {
        Err(Refusal { status, .. })
            if request.all_keys_or_none && status == MetaStatus::MetaExists =>
        {
            Vec::new()
        }
        keys => keys?,
    };
    keys.extend(withdrawals(directory, &tenant.id, &request.withdrawn_keys, stamp_ms));
    let restored = Some(RestoredFrom { complete: false, ..from });
    let tenant = TenantRecord { from_file: false, enabled: false, restored, ..tenant };
    let answer = put(Entity::Tenant(placed(directory, ring, tenant, &request.dead_shards)));
    let mut records = vec![answer.clone()];
    records.extend(salted.filter(|_| !keys.is_empty()).map(|known| put(Entity::Cluster(known))));
    records.extend(keys);
    Ok(Plan { records, answer: Some(answer) })
}

/// Gives their labels and scopes to child keys that [`begin`] has restored without them. It has
/// decided which keys exist and are revoked, and no key works before [`finish`].
pub(super) fn add_details(directory: &Directory, keys: &[KeyRecord]) -> Result<Plan, Refusal> {
    let mut plan = Plan::default();
    for key in keys {
        let known = directory.key_by_hash(&check_key(key, &key.tenant)?);
        let is_restoring = find_usable(directory, &key.tenant)?.is_restoring();
        let is_bare =
            |it: &&KeyRecord| it.tenant == key.tenant && it.parent.is_some() && it.scope.is_empty();
        if let Some(known) = known.filter(is_bare).filter(|_| is_restoring) {
            let scope = if known.revoked { Vec::new() } else { key.scope.clone() };
            let label = key.label.clone();
            plan.records.push(put(KeyRecord { label, scope, ..known.clone() }.into_entity()));
        }
    }
    Ok(plan)
}

/// Marks a restored tenant as complete, and enables it if it was enabled in the backup.
pub(super) fn finish(directory: &Directory, request: &FinishRestore) -> Result<Plan, Refusal> {
    let known = find_usable(directory, &request.id)?;
    let Some(from) = known.restored.as_ref().filter(|_| known.generation == request.generation)
    else {
        return Err(Refusal::invalid(Code::TenantNotRestoring(known.id.clone())));
    };
    if from.complete {
        return Ok(Plan::unchanged(Entity::Tenant(known.clone())));
    }
    let restored = Some(RestoredFrom { complete: true, ..from.clone() });
    let enabled = from.enabled;
    Ok(Plan::single(put(Entity::Tenant(TenantRecord { enabled, restored, ..known.clone() }))))
}

/// Ends the access that the repository has recorded as ended since the first attempt. A tenant is
/// closed only once, so an administrator can enable it for good.
fn resume(
    directory: &Directory,
    known: &TenantRecord,
    enabled: bool,
    request: &RestoreTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let mut plan = Plan::unchanged(Entity::Tenant(known.clone()));
    if !directory.records_ended_access() {
        return Ok(plan);
    }
    if let Some(from) = known.restored.as_ref().filter(|from| from.enabled && !enabled) {
        let restored = Some(RestoredFrom { enabled, ..from.clone() });
        let closed = TenantRecord { enabled, restored, ..known.clone() };
        plan = Plan::single(put(Entity::Tenant(closed)));
    }
    let revoked = request.keys.iter().chain(&request.child_keys).filter(|key| key.revoked);
    let withdrawn = request.withdrawn_keys.iter().map(|hash| (hash, true));
    for (hash, forget) in revoked.map(|key| (&key.hash, false)).chain(withdrawn) {
        let key = KeyHash::from_slice(hash).and_then(|hash| directory.key_by_hash(&hash));
        if let Some(key) = key.filter(|key| key.tenant == known.id && !key.revoked) {
            let remove = RemoveKey { tenant: known.id.clone(), key_id: key.key_id.clone(), forget };
            plan.records.extend(remove_key(directory, &remove, stamp_ms)?.records);
        }
    }
    plan.records.extend(withdrawals(directory, &known.id, &request.withdrawn_keys, stamp_ms));
    Ok(plan)
}

/// The records of dropped keys that this cluster does not know. They keep an outdated tenants file
/// from adding these keys.
fn withdrawals(directory: &Directory, owner: &str, hashes: &[Bytes], stamp_ms: u64) -> Vec<Record> {
    if !directory.records_ended_access() {
        return Vec::new();
    }
    let is_unknown = |id: &&Bytes| {
        KeyHash::from_slice(id).is_some_and(|hash| !directory.has_key(&hash))
            && !directory.withdrawn_keys.contains_key(&id[..])
    };
    let withdrawal = |id: &Bytes| Revocation {
        id: id.clone(),
        revoked_ms: stamp_ms,
        tenant: owner.to_owned(),
        ..<_>::default()
    };
    hashes.iter().filter(is_unknown).map(withdrawal).map(Entity::WithdrawnKey).map(put).collect()
}

/// Records the ended keys that only backups know. It ends no key that works.
pub(super) fn record_ends(
    directory: &Directory,
    request: &RestoreTenant,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let Some(cluster) = &directory.cluster else { return Ok(Plan::default()) };
    let is_closed = |key: &KeyRecord| {
        !key.revoked && directory.tenants.get(&key.tenant).is_some_and(|it| !it.enabled)
    };
    let is_new = |end: &&Revocation| {
        let Some(hash) = KeyHash::from_slice(&end.id) else { return false };
        let key = directory.key_by_hash(&hash);
        key.is_none_or(|key| end.cause() == Cause::Purged && is_closed(key))
            && !directory.withdrawn_keys.contains_key(&end.id[..])
    };
    let stamped = |end: &Revocation| Revocation { revoked_ms: stamp_ms, ..end.clone() };
    let ends = request.ended_keys.iter().filter(is_new).map(stamped);
    let mut records: Vec<Record> = ends.map(Entity::WithdrawnKey).map(put).collect();
    if !records.is_empty() {
        records.extend(with_salts(cluster, &request.salts)?.map(Entity::Cluster).map(put));
    }
    Ok(Plan { records, answer: None })
}

fn check_same_backup(known: &TenantRecord, from: &RestoredFrom) -> Result<(), Refusal> {
    if known.purging {
        return Err(Refusal::exists(Code::TenantPurging(known.id.clone())));
    }
    if known.restored.as_ref().is_some_and(|known| known.backup == from.backup) {
        return Ok(());
    }
    Err(Refusal::exists(Code::TenantExists(known.id.clone())))
}

/// The cluster's record with these salts added; `None` if it already has all of them.
fn with_salts(cluster: &ClusterRecord, salts: &[Bytes]) -> Result<Option<ClusterRecord>, Refusal> {
    if salts.iter().any(|salt| salt.len() != SALT_BYTES) {
        return Err(Refusal::invalid(Code::BadSalt(())));
    }
    let mut more = cluster.clone();
    for salt in salts {
        if *salt != more.key_salt && !more.other_salts.contains(salt) {
            more.other_salts.push(salt.clone());
        }
    }
    if more.other_salts.len() > SALTS_MAX {
        return Err(Refusal::exists(Code::SaltsMax(SALTS_MAX as u32)));
    }
    Ok((more != *cluster).then_some(more))
}

/// The records of the keys in a backup, except those that this cluster has revoked. Keys that the
/// backup has as revoked stay revoked, too, and so do the descendants of all these keys.
fn keys(
    directory: &Directory,
    owner: &str,
    keys: &[KeyRecord],
    details_follow: bool,
) -> Result<Vec<Record>, Refusal> {
    let mut restored = Vec::with_capacity(keys.len());
    let mut hashes = HashSet::new();
    for key in keys {
        let hash = if details_follow && key.parent.is_some() {
            check_identity(key, owner)?
        } else {
            check_key(key, owner)?
        };
        let has_ended = directory.check_return(&[hash], KeySource::Backup).is_err();
        if has_ended && directory.has_revocations() {
            continue;
        }
        if directory.has_key(&hash) || !hashes.insert(hash) {
            let key = TenantKey { tenant: owner.to_owned(), key_id: key.key_id.clone() };
            return Err(Refusal::exists(Code::RestoredKeyTaken(key)));
        }
        restored.push(key.clone());
    }
    child_keys::revoke_orphans(&mut restored);
    Ok(restored.into_iter().map(KeyRecord::into_entity).map(put).collect())
}
