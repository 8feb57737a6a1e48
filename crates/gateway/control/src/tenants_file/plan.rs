//! Translates the edits of a file into changes of the directory. No I/O.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use ranch_api::tenants_file::{Fault, FileContents, FileKey, FileTenant, Quota};
use ranch_proto::Directory;
use ranch_proto::api_key::KeyHash;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::schema::{
    KeyRecord, PatchTenant, PutTenant, RemoveKey, Role, TenantRecord, meta_command::Action,
};
use ranch_proto::versions::Feature;
use ranch_router::toolkit::{date, key_record};

use super::TenantsFileError;
use super::edits::{Edit, Edits, Listing};
use super::refusals::is_unknown;
use crate::tenant_records::check_zone;

/// With at least this many tenants, disabling most of them needs a confirmation.
const MANY: usize = 4;

/// The commands for one tenant, or for the admin key.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) tenant: String,
    pub(super) commands: Vec<Action>,
    pub(super) kind: Kind,
}

/// Effect of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Adds,
    Changes,
    Disables,
    /// Nothing that the summary counts.
    Other,
}

/// All changes.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    pub(super) unchanged: usize,
    pub(super) warnings: Vec<String>,
}

/// The changes that put the edits of the file into effect.
pub(super) fn plan(
    directory: &Directory,
    contents: &FileContents,
    edits: &Edits,
) -> Result<Plan, TenantsFileError> {
    let mut plan = Plan::default();
    if edits.by_id.contains_key("") {
        let admin: Vec<FileKey> = contents.admin_key.iter().cloned().collect();
        let commands = keys(directory, "", &admin, Role::Admin, &mut plan.warnings)?;
        if !commands.is_empty() {
            plan.changes.push(Change { tenant: String::new(), commands, kind: Kind::Other });
        }
    }
    for tenant in &contents.tenants {
        let mut tenant = Cow::Borrowed(tenant);
        if tenant.key_limits != [None; 2] && !directory.allows(Feature::KeyLimits) {
            let (id, version) = (&tenant.id, Feature::KeyLimits.since());
            plan.warnings.push(format!(
                "tenant {id:?} gets its limits on child keys with cluster version {version}"
            ));
            tenant.to_mut().key_limits = [None; 2];
        }
        match edits.by_id.get(&tenant.id) {
            Some(edit) => plan.tenant(directory, &tenant, edit)?,
            None => plan.unchanged += 1,
        }
    }
    // A namesake's entry has none of its tenant's keys, so the file has dropped those it had.
    for entry in contents.rejected.iter().filter(|it| it.error.fault == Fault::Namesake) {
        if directory.tenants.get(&entry.id).is_some_and(|it| it.from_file && it.enabled) {
            let commands = keys(directory, &entry.id, &[], Role::ReadWrite, &mut plan.warnings)?;
            let change = Change { tenant: entry.id.clone(), commands, kind: Kind::Changes };
            plan.changes.extend(Some(change).filter(|it| !it.commands.is_empty()));
        }
    }
    let rejected: BTreeSet<&String> = contents.rejected.iter().map(|entry| &entry.id).collect();
    for id in rejected {
        let disables = edits.by_id.get(id).is_some_and(|edit| edit.enabled == Some(false));
        let current = directory.tenants.get(id).filter(|it| disables && !it.purging);
        if current.is_some_and(|it| it.enabled || it.is_restoring()) {
            let commands = vec![patch(id, &[Field::Enabled], TenantRecord::default())];
            plan.changes.push(Change { tenant: id.clone(), commands, kind: Kind::Changes });
        }
    }
    let removed = edits.by_id.iter().filter(|(_, edit)| edit.listing == Listing::Removed);
    let removed = removed.filter_map(|(id, _)| directory.tenants.get(id));
    for current in removed.filter(|current| current.from_file && current.enabled) {
        let values = TenantRecord { disabled_by_file: true, ..TenantRecord::default() };
        let commands = vec![patch(&current.id, &[Field::Enabled], values)];
        plan.changes.push(Change { tenant: current.id.clone(), commands, kind: Kind::Disables });
    }
    check_removals(directory, contents, edits, &plan)?;
    Ok(plan)
}

/// Refuses a file that looks truncated.
fn check_removals(
    directory: &Directory,
    contents: &FileContents,
    edits: &Edits,
    plan: &Plan,
) -> Result<(), TenantsFileError> {
    let disabled_entries = edits.by_id.iter().filter(|(id, edit)| {
        let current = directory.tenants.get(id);
        edit.enabled == Some(false) && current.is_some_and(|current| current.enabled)
    });
    let missing = plan.changes.iter().filter(|change| change.kind == Kind::Disables);
    let disabled = disabled_entries.count() + missing.count();
    let is_listed = |it: &TenantRecord| it.from_file || edits.by_id.contains_key(&it.id);
    let tenants = directory.tenants.values().filter(|it| it.enabled && is_listed(it)).count();
    if contents.confirmed || tenants < MANY || disabled * 2 <= tenants {
        return Ok(());
    }
    Err(TenantsFileError::TooManyRemovals { disabled, tenants })
}

impl Plan {
    fn tenant(
        &mut self,
        directory: &Directory,
        entry: &FileTenant,
        edit: &Edit,
    ) -> Result<(), TenantsFileError> {
        let id = &entry.id;
        let current = directory.tenants.get(id);
        if current.is_some_and(|current| current.purging) {
            return Ok(());
        }
        let mut commands = Vec::new();
        if edit.keys || current.is_none() {
            commands = keys(directory, id, &entry.keys, Role::ReadWrite, &mut self.warnings)?;
        }
        let home_zone = self.home_zone(directory, entry);
        let kind = match current {
            Some(current) if current.is_restoring() => {
                self.warnings.push(format!(
                    "tenant {id:?} is being restored; its entry is ignored, except for its keys"
                ));
                Kind::Changes
            }
            Some(current) => {
                let is_added = edit.listing == Listing::Added;
                let added_again = is_added && is_disabled_by_file(current);
                if is_added && !current.enabled && !added_again && edit.enabled != Some(true) {
                    self.warnings.push(format!(
                        "tenant {id:?} was disabled by an administrator and remains disabled; \
                         `ranch tenant restore {id}` enables it"
                    ));
                }
                commands.extend(settings(current, entry, edit, home_zone, added_again));
                Kind::Changes
            }
            None if commands.is_empty() => {
                self.warnings.push(format!(
                    "tenant {id:?} does not exist in this ranch and cannot be added without a \
                     key; give it an api_key, or remove its entry"
                ));
                return Ok(());
            }
            None => {
                commands = vec![Action::AddTenant(add(entry, home_zone, commands))];
                Kind::Adds
            }
        };
        if commands.is_empty() {
            self.unchanged += 1;
        } else {
            self.changes.push(Change { tenant: id.clone(), commands, kind });
        }
        Ok(())
    }

    /// The home zone of an entry, as it is stored. An unknown zone must not hold up the other edits
    /// of the file, which may revoke keys.
    fn home_zone(&mut self, directory: &Directory, entry: &FileTenant) -> String {
        let zone = entry.home_zone.as_ref();
        if let Some(Err(error)) = zone.map(|zone| check_zone(directory, zone)) {
            self.warnings.push(format!("tenant {:?} is led from any zone: {error}", entry.id));
        }
        zone.cloned().unwrap_or_default()
    }
}

/// Whether a tenant is disabled only because a file lacked its entry. Below cluster version 3 this
/// was not recorded, so such a tenant stays disabled, as an administrator may have intended.
const fn is_disabled_by_file(current: &TenantRecord) -> bool {
    !current.enabled && current.from_file && current.disabled_by_file
}

fn add(entry: &FileTenant, home_zone: String, keys: Vec<Action>) -> PutTenant {
    let keys = keys.into_iter().filter_map(|action| match action {
        Action::AddKey(key) => Some(key),
        _ => None,
    });
    let mut tenant = TenantRecord {
        id: entry.id.clone(),
        enabled: entry.enabled.unwrap_or(true),
        quota_bytes: entry.quota.and_then(bytes),
        home_zone,
        created_ms: date::now_ms(),
        from_file: true,
        ..TenantRecord::default()
    };
    for (limit, value) in KeyLimit::ALL.into_iter().zip(entry.key_limits) {
        limit.set(&mut tenant, value);
    }
    PutTenant { tenant: Some(tenant), keys: keys.collect(), ..PutTenant::default() }
}

/// The change of the settings that were edited and differ from the tenant's record.
fn settings(
    current: &TenantRecord,
    entry: &FileTenant,
    edit: &Edit,
    home_zone: String,
    added_again: bool,
) -> Option<Action> {
    let mut fields = Vec::new();
    let mut values = TenantRecord { from_file: true, ..TenantRecord::default() };
    if !current.from_file {
        fields.push(Field::FromFile);
    }
    if let Some(quota) = entry.quota
        && edit.quota
        && bytes(quota) != current.quota_bytes
    {
        values.quota_bytes = bytes(quota);
        fields.push(Field::QuotaBytes);
    }
    if edit.home_zone && home_zone != current.home_zone {
        values.home_zone = home_zone;
        fields.push(Field::HomeZone);
    }
    for (at, limit) in KeyLimit::ALL.into_iter().enumerate() {
        limit.set(&mut values, entry.key_limits[at]);
        if edit.key_limits[at] && limit.of(&values) != limit.of(current) {
            fields.push(limit.field());
        }
    }
    let restored = (added_again && entry.enabled != Some(false)).then_some(true);
    if let Some(enabled) = edit.enabled.or(restored)
        && enabled != current.enabled
    {
        values.enabled = enabled;
        fields.push(Field::Enabled);
    }
    (!fields.is_empty()).then(|| patch(&current.id, &fields, values))
}

fn bytes(quota: Quota) -> Option<u64> {
    match quota {
        Quota::Unlimited => None,
        Quota::Bytes(bytes) => Some(bytes),
    }
}

/// A change of these fields of a tenant.
pub(super) fn patch(id: &str, fields: &[Field], values: TenantRecord) -> Action {
    let fields = fields.iter().map(|&field| field.into()).collect();
    Action::PatchTenant(PatchTenant { id: id.to_owned(), fields, values: Some(values) })
}

/// Marks the listed keys that came from elsewhere, so that they end when the file drops them. An
/// admin key from a node's configuration belongs to that node.
pub(super) fn key_marks(directory: &Directory, contents: &FileContents) -> Vec<Change> {
    // Routers follow the file while an old cluster waits for its upgrade.
    if directory.awaits_upgrade() {
        return Vec::new();
    }
    let entries = contents.tenants.iter().map(|entry| (&*entry.id, &entry.keys[..]));
    let entries = entries.chain([("", contents.admin_key.as_slice())]);
    let mark = |(owner, key): (&str, &FileKey)| {
        let key = directory.key_by_hash(&key.hash(directory)?)?;
        (key.tenant == owner && !key.from_file && !key.revoked && key.nodes.is_empty()).then(|| {
            let commands = vec![Action::MarkFileKey(key.hash.clone())];
            Change { tenant: owner.to_owned(), commands, kind: Kind::Other }
        })
    };
    entries.flat_map(|(id, keys)| keys.iter().map(move |key| (id, key))).filter_map(mark).collect()
}

/// Adds the keys that are missing, and removes those that earlier contents of the file have listed.
/// [`super::refusals`] has held back the entries that may be older copies.
fn keys(
    directory: &Directory,
    owner: &str,
    keys: &[FileKey],
    role: Role,
    warnings: &mut Vec<String>,
) -> Result<Vec<Action>, TenantsFileError> {
    let owner_name =
        || if owner.is_empty() { "admin_key".to_owned() } else { format!("{owner:?}") };
    let mut commands = Vec::new();
    let mut listed = HashSet::<KeyHash>::new();
    let is_revoked = |key: &FileKey| key.end(directory) == Some(Cause::Revoked);
    let has_new_key =
        keys.iter().any(|key| is_unknown(directory, key) && key.end(directory).is_none());
    for key in keys {
        let hash = key.hash(directory).ok_or(TenantsFileError::NotBootstrapped)?;
        listed.insert(hash);
        match directory.key_by_hash(&hash) {
            _ if is_revoked(key) => warnings.push(format!(
                "the key given for {} was revoked and remains invalid; use another one",
                owner_name()
            )),
            _ if has_new_key && key.end(directory).is_some() => warnings.push(format!(
                "a key given for {} was replaced or purged, and remains invalid",
                owner_name()
            )),
            None if matches!(key, FileKey::Hash(_)) => warnings.push(format!(
                "the hash given for {} matches no key of this ranch and is ignored",
                owner_name()
            )),
            None => commands.push(Action::AddKey(KeyRecord {
                from_file: true,
                ..key_record(hash, owner, role)
            })),
            Some(current) if current.tenant != owner => {
                return Err(TenantsFileError::KeyTaken { tenant: owner.to_owned() });
            }
            Some(current) if current.is_scoped() => warnings
                .push(format!("the key given for {} has a scope, and keeps it", owner_name())),
            Some(_) => {}
        }
    }
    // An entry with only revoked keys is from before a rotation, and must not end the successor.
    if !keys.is_empty() && keys.iter().all(is_revoked) {
        return Ok(commands);
    }
    let removed = directory.keys_of(owner).filter(|key| {
        let hash = KeyHash::from_slice(&key.hash);
        key.from_file && hash.is_none_or(|hash| !listed.contains(&hash))
    });
    let adds_key = !commands.is_empty();
    for key in removed {
        let key_id = &key.key_id;
        if owner.is_empty() && !adds_key && directory.is_last_admin_key(key_id, date::now_ms()) {
            warnings.push(format!(
                "{key_id} is the last admin key and remains valid; add another one, then run \
                 `ranch admin-key revoke {key_id}`"
            ));
            continue;
        }
        // A restricted key ends for good, because it would return without its restrictions.
        let is_limited = key.expires_ms.is_some()
            || key.parent.is_some()
            || !key.is_manager()
            || !key.may_erase();
        let forget = key.role() == role && !is_limited;
        let remove = RemoveKey { tenant: owner.to_owned(), key_id: key_id.clone(), forget };
        commands.push(Action::RemoveKey(remove));
    }
    Ok(commands)
}
