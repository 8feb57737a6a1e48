//! API keys: adding and revoking them.
//!
//! [`ranch_proto::ended_keys`] decides whether a key may return. The last admin key cannot be
//! revoked.

use std::collections::HashSet;

use ranch_proto::api_key::KeyHash;
use ranch_proto::directory::Directory;
use ranch_proto::ended_keys::KeySource;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{
    KeyRecord, Record, RemoveKey, ReplaceKey, Revocation, Role, record::Entity,
};
use ranch_proto::versions::Feature;

use super::tenants::find_usable;
use super::{Plan, Refusal, child_keys, grants, put};

/// Adds a key of a tenant, or of administrators if it names no tenant.
pub(super) fn add_key(
    directory: &Directory,
    key: KeyRecord,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if !key.tenant.is_empty() {
        find_usable(directory, &key.tenant)?;
    }
    if let Some(plan) = add_holders(directory, &key) {
        return Ok(plan);
    }
    // The router has asked too, but another one may have ended the key since.
    if key.from_file
        && directory.allows(Feature::EndedKeys)
        && let Some(hash) = KeyHash::from_slice(&key.hash)
        && directory.check_return(&[hash], KeySource::Listing).is_err()
    {
        return Err(Refusal::exists(Code::KeyHashTaken(())));
    }
    let owner = key.tenant.clone();
    let keys = new_keys(directory, &owner, vec![key], stamp_ms)?;
    let answer = keys.first().cloned();
    Ok(Plan { records: keys, answer })
}

/// Adds nodes to the holders of an admin key that came from a node's configuration. `None` for any
/// other key.
fn add_holders(directory: &Directory, key: &KeyRecord) -> Option<Plan> {
    let known = directory.key_by_hash(&KeyHash::from_slice(&key.hash)?)?;
    if known.revoked || known.nodes.is_empty() || key.nodes.is_empty() {
        return None;
    }
    let mut nodes = [&known.nodes[..], &key.nodes[..]].concat();
    nodes.sort_unstable();
    nodes.dedup();
    Some(Plan::single(put(Entity::Key(KeyRecord { nodes, ..known.clone() }))))
}

/// The changes of admin keys when a node is removed. A key that no other node has is revoked,
/// unless no other key is valid.
pub(super) fn without_holder(directory: &Directory, node: u32, stamp_ms: u64) -> Vec<Record> {
    let is_valid = |key: &KeyRecord| key.expires_ms.is_none_or(|expires| expires > stamp_ms);
    let others_remain = directory.keys_of("").any(|key| key.nodes != [node] && is_valid(key));
    let mut held: Vec<_> = directory.keys_of("").filter(|key| key.nodes.contains(&node)).collect();
    // All replicas must make the same records, in whatever order they have loaded the keys.
    held.sort_unstable_by(|a, b| a.hash.cmp(&b.hash));
    let update = |key: &KeyRecord| {
        let nodes: Vec<u32> = key.nodes.iter().copied().filter(|other| *other != node).collect();
        let revoked = nodes.is_empty() && others_remain;
        put(Entity::Key(KeyRecord { revoked, nodes, ..key.clone() }))
    };
    held.into_iter().map(update).collect()
}

/// Revokes the admin keys that only these machines hold. Every other node adds its own.
pub(super) fn revoke_of_machines(directory: &Directory, nodes: &[u32]) -> Vec<Record> {
    let is_theirs =
        |key: &&KeyRecord| !key.nodes.is_empty() && key.nodes.iter().all(|it| nodes.contains(it));
    let mut held: Vec<_> = directory.keys_of("").filter(is_theirs).collect();
    held.sort_unstable_by(|a, b| a.hash.cmp(&b.hash));
    let revoked = |key: &KeyRecord| KeyRecord { revoked: true, nodes: Vec::new(), ..key.clone() };
    held.into_iter().map(revoked).map(Entity::Key).map(put).collect()
}

/// Records that a tenants file lists a key.
pub(super) fn mark_from_file(directory: &Directory, hash: &[u8]) -> Result<Plan, Refusal> {
    let key = KeyHash::from_slice(hash).and_then(|hash| directory.key_by_hash(&hash));
    let key = key.ok_or_else(|| Refusal::not_found(Code::NoKeyWithHash(())))?;
    let records = vec![put(KeyRecord { from_file: true, ..key.clone() }.into_entity())];
    Ok(Plan { records, answer: None })
}

/// Revokes a tenant's key, and gives its children to an operator's key that allows as much.
pub(super) fn replace_key(
    directory: &Directory,
    request: &ReplaceKey,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let ReplaceKey { tenant, key_id, successor } = request;
    let key = find_key(directory, tenant, key_id)?;
    let heir = find_key(directory, tenant, successor).ok().filter(|heir| {
        let is_equal = (heir.role, &heir.scope) == (key.role, &key.scope);
        let is_other = heir.hash != key.hash && heir.parent_hash().is_none();
        let may_manage =
            (heir.is_manager() || !key.is_manager()) && (heir.may_erase() || !key.may_erase());
        !tenant.is_empty() && is_other && may_manage && (is_equal || heir.role() == Role::ReadWrite)
    });
    let heir = heir
        .filter(|heir| heir.is_valid_at(stamp_ms))
        .ok_or_else(|| Refusal::exists(Code::BadSuccessor(())))?;
    let mut plan = Plan::single(child_keys::revocation(key));
    if key.from_file {
        plan.records.push(put(Entity::Key(KeyRecord { from_file: true, ..heir.clone() })));
    }
    for child in directory.descendants(key).filter(|it| !it.revoked) {
        let is_direct = child.parent_hash() == Some(&key.hash[..]);
        if is_direct && child.expires_ms.unwrap_or(u64::MAX) > heir.expires_ms.unwrap_or(u64::MAX) {
            return Err(Refusal::exists(Code::ChildOutlivesSuccessor(child.key_id.clone())));
        }
        let mut between = directory.ancestors(child).take_while(|it| it.hash != key.hash);
        let inherits = child.inherits_expiry && between.all(|it| it.inherits_expiry);
        let follows = inherits && child.is_valid_at(stamp_ms);
        let expires_ms = if follows { heir.expires_ms } else { child.expires_ms };
        let mut child = KeyRecord { expires_ms, ..child.clone() };
        if !is_direct {
            plan.records.extend(follows.then(|| put(child.into_entity())));
            continue;
        }
        if let Some(parent) = &mut child.parent {
            parent.hash = heir.hash.clone();
        }
        if let Some(grant) = &mut child.grant {
            grant.parent = heir.hash.clone();
        }
        plan.records.push(put(child.into_entity()));
    }
    Ok(plan)
}

pub(crate) fn find_key<'a>(
    directory: &'a Directory,
    owner: &str,
    id: &str,
) -> Result<&'a KeyRecord, Refusal> {
    let found = directory.keys_of(owner).find(|key| key.key_id == id);
    found.ok_or_else(|| Refusal::not_found(Code::NoKey(id.to_owned())))
}

/// Revokes a key by its public name, and its descendants. These stay revoked even if an operator
/// adds the key again.
pub(super) fn remove_key(
    directory: &Directory,
    remove: &RemoveKey,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let key = find_key(directory, &remove.tenant, &remove.key_id)?;
    if key.grant.is_some() {
        return Ok(Plan::single(grants::removal(key)));
    }
    let mut plan = revoke(directory, key, remove, stamp_ms)?;
    // An undo of the key's changes needs the records of its grants.
    let others = directory.descendants(key).filter(|other| !other.revoked);
    plan.records.extend(others.map(child_keys::revocation));
    Ok(plan)
}

/// The record of a revoked key stays, unless the command says to forget a tenant's key.
pub(crate) fn revoke(
    directory: &Directory,
    key: &KeyRecord,
    remove: &RemoveKey,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let mut record = child_keys::revocation(key);
    let is_admin = remove.tenant.is_empty();
    if is_admin && directory.is_last_admin_key(&key.key_id, stamp_ms) {
        return Err(Refusal::exists(Code::LastAdminKey(key.key_id.clone())));
    }
    if is_admin || !remove.forget {
        return Ok(Plan::single(record));
    }
    record.removed = true;
    let mut plan = Plan::single(record);
    let tenant = if directory.records_ended_access() { key.tenant.clone() } else { String::new() };
    let withdrawn =
        Revocation { id: key.hash.clone(), revoked_ms: stamp_ms, tenant, ..<_>::default() };
    plan.records.push(put(Entity::WithdrawnKey(withdrawn)));
    Ok(plan)
}

/// The records of new keys of `owner`. Their hashes must be unused, and their names unused by this
/// owner.
pub(super) fn new_keys(
    directory: &Directory,
    owner: &str,
    keys: Vec<KeyRecord>,
    stamp_ms: u64,
) -> Result<Vec<Record>, Refusal> {
    let new_names: HashSet<&String> = keys.iter().map(|key| &key.key_id).collect();
    let old_names = directory.all_keys_of(owner).map(|key| &key.key_id);
    let mut names: HashSet<String> =
        old_names.filter(|name| new_names.contains(name)).cloned().collect();
    let mut hashes = HashSet::new();
    let mut records = Vec::with_capacity(keys.len());
    for key in keys {
        let hash = check_key(&key, owner)?;
        let has_ended = directory.check_return(&[hash], KeySource::Operator).is_err();
        if has_ended || directory.has_key(&hash) || !hashes.insert(hash) {
            return Err(Refusal::exists(Code::KeyHashTaken(())));
        }
        if !names.insert(key.key_id.clone()) {
            return Err(Refusal::exists(Code::KeyNameTaken(key.key_id)));
        }
        let withdrawn = directory.withdrawn_keys.get(&key.hash[..]).cloned();
        records.push(put(Entity::Key(KeyRecord { created_ms: stamp_ms, ..key })));
        if let Some(withdrawn) = withdrawn {
            records.push(Record { entity: Some(Entity::WithdrawnKey(withdrawn)), removed: true });
        }
    }
    Ok(records)
}

pub(super) fn check_key(key: &KeyRecord, owner: &str) -> Result<KeyHash, Refusal> {
    let hash = check_identity(key, owner)?;
    // Reject a scoped key without rules, as in a backup that an older version has processed, and
    // the reverse. A revoked child key has no rules.
    if key.is_scoped() == key.scope.is_empty() && !(key.revoked && key.parent.is_some()) {
        return Err(Refusal::invalid(Code::BadKeyScope(key.key_id.clone())));
    }
    Ok(hash)
}

/// Checks all of a key except its scope.
pub(super) fn check_identity(key: &KeyRecord, owner: &str) -> Result<KeyHash, Refusal> {
    let hash =
        KeyHash::from_slice(&key.hash).ok_or_else(|| Refusal::invalid(Code::BadKeyHash(())))?;
    if key.tenant != owner {
        return Err(Refusal::invalid(Code::KeyOfOtherTenant(())));
    }
    if key.key_id.is_empty() {
        return Err(Refusal::invalid(Code::KeyWithoutName(())));
    }
    let role = match key.role() {
        Role::Admin => owner.is_empty(),
        Role::ReadWrite
        | Role::ReadOnly
        | Role::Metrics
        | Role::ScopedReadWrite
        | Role::ScopedReadOnly => !owner.is_empty(),
        Role::Unspecified => false,
    };
    if !role {
        return Err(Refusal::invalid(Code::BadKeyRole(())));
    }
    Ok(hash)
}
