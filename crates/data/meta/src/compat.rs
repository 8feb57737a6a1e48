//! The meta group at earlier cluster versions.
//!
//! Today's plans apply their entries too. A command first loses what its version did not know, and
//! the plan is then corrected where that version decided otherwise.

use ranch_proto::directory::Directory;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{KeyRecord, MetaResult, Record, RemoveKey, record::Entity};
use ranch_proto::versions::Feature;

use crate::plan::{Plan, Refusal, child_keys, grants, keys};

/// Plans a command as its cluster version did. `today` plans it by today's rules.
pub(crate) fn plan(
    directory: &Directory,
    action: Action,
    stamp_ms: u64,
    today: impl FnOnce(Action) -> Result<Plan, Refusal>,
) -> Result<Plan, Refusal> {
    let lacks = |feature| !directory.allows(feature);
    let mut action = as_understood(action, lacks).map_err(Refusal::invalid)?;
    let has_fixed_limits = lacks(Feature::KeyLimits);
    if has_fixed_limits {
        drop_key_limits(&mut action);
    }
    let today =
        |action| today(action).map_err(|it| if has_fixed_limits { without_limit(it) } else { it });
    match &action {
        Action::RemoveKey(remove) if lacks(Feature::KeySuccessors) => {
            remove_key(directory, remove, stamp_ms)
        }
        Action::AddChildKey(_) if lacks(Feature::KeySuccessors) => {
            correct_child_key(directory, today(action)?, stamp_ms)
        }
        // Revoked keys were deleted with their tenant.
        Action::TenantPurged(purged) if lacks(Feature::Revocations) => {
            let revoked = directory.all_keys_of(&purged.id).filter(|key| key.revoked);
            let removal =
                |key: &KeyRecord| Record { entity: Some(Entity::Key(key.clone())), removed: true };
            let removals: Vec<_> = revoked.map(removal).collect();
            today(action).map(|plan| Plan { records: [removals, plan.records].concat(), ..plan })
        }
        // A recovery marked no tenants.
        Action::Recover(recover) if recover.cluster_version() < Feature::LossMarks.since() => {
            let mut plan = today(action)?;
            plan.records.retain(|record| !matches!(record.entity, Some(Entity::Tenant(_))));
            Ok(plan)
        }
        _ => today(action),
    }
}

/// Refuses a command that its cluster version did not have, and drops the fields that it lacked.
fn as_understood(mut action: Action, lacks: impl Fn(Feature) -> bool) -> Result<Action, Code> {
    match &mut action {
        Action::AddGrant(_) if lacks(Feature::Grants) => return Err(Code::GrantNeedsVersion(())),
        Action::SetSecret(_) if lacks(Feature::SecretSettings) => {
            return Err(Code::SecretsNeedVersion(()));
        }
        Action::AddChildKey(_) | Action::RevokeDescendant(_) if lacks(Feature::ChildKeys) => {
            return Err(Code::ChildNeedsVersion(()));
        }
        Action::ReplaceKey(_) | Action::MarkFileKey(_) if lacks(Feature::KeySuccessors) => {
            return Err(Code::NoAction(()));
        }
        Action::RenewGrant(renewal) if lacks(Feature::RefreshGrace) => renewal.seed.clear(),
        Action::Join(join) if lacks(Feature::MachineKeys) => {
            if let Some(node) = &mut join.node {
                (node.machine_key, node.router_url) = Default::default();
                if node.id != 0 && lacks(Feature::JoinTokens) {
                    join.token.clear();
                }
            }
        }
        Action::RestoreTenant(restore) => {
            if lacks(Feature::EndedKeys) {
                restore.ended_keys.clear();
            }
            if lacks(Feature::ChildKeys) {
                restore.child_keys.clear();
                restore.keys.iter_mut().for_each(|key| key.manages_keys = None);
            }
            for key in restore.keys.iter_mut().chain(&mut restore.child_keys) {
                key.from_file &= !lacks(Feature::KeySuccessors);
                key.inherits_expiry &= !lacks(Feature::InheritedExpiry);
                key.erases_history.take_if(|_| lacks(Feature::ErasureRights));
            }
        }
        Action::ReadmitNode(_) if lacks(Feature::Readmission) => return Err(Code::NoAction(())),
        Action::BackupResult(result) if lacks(Feature::RepositoryIds) => {
            (result.repository_id, result.unencrypted) = Default::default();
        }
        Action::ChangeCluster(change) if lacks(Feature::Healing) => {
            (change.replace_dead_after_s, change.pause_healing_s) = (None, None);
        }
        _ => {}
    }
    Ok(action)
}

/// Drops the fields of `Feature::KeyLimits`.
fn drop_key_limits(action: &mut Action) {
    let mut tenant = None;
    match action {
        Action::AddTenant(put) | Action::SetTenant(put) => tenant = put.tenant.as_mut(),
        Action::RestoreTenant(restore) => {
            (restore.details_follow, restore.detailed_keys) = Default::default();
            tenant = restore.tenant.as_mut();
        }
        Action::PatchTenant(patch) => {
            let unknown = KeyLimit::ALL.map(|limit| i32::from(limit.field()));
            patch.fields.iter_mut().filter(|it| unknown.contains(it)).for_each(|it| *it = 0);
        }
        Action::PutFileEntries(put) => {
            for state in put.entries.iter_mut().flat_map(|entry| &mut entry.states) {
                (state.child_keys_per_hour, state.child_keys_max) = (0, 0);
            }
        }
        _ => {}
    }
    if let Some(it) = tenant {
        (it.child_keys_per_hour, it.child_keys_max, it.forgotten_keys_ms) = Default::default();
    }
}

/// Before `Feature::KeyLimits`, the refusal of a child key does not name the limit.
fn without_limit(refusal: Refusal) -> Refusal {
    match refusal.code {
        Code::ChildKeysMax(_) => Refusal::invalid(Code::ChildTooMany(())),
        Code::ChildKeysPerHour(limit) => Refusal::invalid(Code::ChildTooOften(limit.wait_s)),
        _ => refusal,
    }
}

/// Before `Feature::KeySuccessors`, a revocation deletes the records of the key's own grants.
fn remove_key(directory: &Directory, remove: &RemoveKey, stamp_ms: u64) -> Result<Plan, Refusal> {
    let key = keys::find_key(directory, &remove.tenant, &remove.key_id)?;
    if key.grant.is_some() {
        return Ok(Plan::single(grants::removal(key)));
    }
    let mut plan = if directory.allows(Feature::Revocations) {
        keys::revoke(directory, key, remove, stamp_ms)?
    } else {
        let removed = remove.forget || remove.tenant.is_empty();
        Plan::single(Record { removed, ..child_keys::revocation(key) })
    };
    let is_granted = |other: &KeyRecord| other.is_granted_by(&key.hash);
    plan.records.extend(grants::removals(directory, &key.tenant, is_granted));
    let others = directory.descendants(key).filter(|other| !other.revoked && !is_granted(other));
    plan.records.extend(others.map(child_keys::revocation));
    Ok(plan)
}

/// Before `Feature::KeySuccessors`, no mark can replace revoked keys. Before
/// `Feature::LateKeyPruning`, each new child key revokes the expired ones.
fn correct_child_key(
    directory: &Directory,
    mut plan: Plan,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if plan.records.iter().any(|record| matches!(record.entity, Some(Entity::WithdrawnKey(_)))) {
        return Err(Refusal::invalid(Code::ChildTooManyRevoked(())));
    }
    if let Some(Record { entity: Some(Entity::Grant(key)), .. }) = &plan.answer
        && !directory.allows(Feature::LateKeyPruning)
    {
        let expired = child_keys::expired(directory, &key.tenant, stamp_ms);
        let missing: Vec<_> = expired.filter(|record| !plan.records.contains(record)).collect();
        // The deletions of obsolete keys must follow.
        plan.records.splice(1..1, missing);
    }
    Ok(plan)
}

/// A result as replicas store it. Before `Feature::RefusalCodes`, a refusal is its words alone.
pub fn as_stored(directory: &Directory, mut result: MetaResult) -> MetaResult {
    if !directory.allows(Feature::KeySuccessors) {
        result.descendants.clear();
    }
    if !directory.allows(Feature::RefusalCodes) {
        result = MetaResult { refusal: None, ..result.explained() };
    }
    result
}
