//! The rules for child keys: API keys that the holder of another key creates.
//!
//! Child keys and [grants](crate::grant) form a tree below each key that an operator has created.
//! No command changes a key's role or scope. The command that revokes a key also revokes its
//! descendants, or gives them a successor that allows as much. Only an inherited expiry changes, to
//! the successor's. So a child never exceeds its parent, and authentication needs only its record.
//!
//! The meta group applies these pure functions. Routers call them first, so that a refused request
//! costs the meta group nothing.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use prost::Message as _;

use crate::api_key::KeyHash;
use crate::directory::Directory;
use crate::grant::{at_most, intersect, is_running, valid_key};
use crate::key_limit::KeyLimit;
use crate::pattern::{self, FolderOverlap, Pattern};
use crate::schema::meta_refusal::{Code, HourlyLimit};
use crate::schema::{KeyRecord, RevokeDescendant, Role, ScopeRule, TenantRecord, record::Entity};
use crate::scope::RULES_MAX;
use crate::versions::Feature;

/// Default for a tenant's maximum valid child keys.
pub const KEYS_MAX: usize = 100;
/// Default for the maximum child keys that one tenant creates within [`WINDOW_MS`].
pub const CREATIONS_MAX: usize = 100;
/// The period over which creations are counted, in milliseconds.
pub const WINDOW_MS: u64 = 60 * 60_000;
/// Maximum child key records of one tenant, including revoked and expired keys. A tenant that may
/// have more valid keys than [`KEYS_MAX`] has as many more records.
pub const RECORDS_MAX: usize = 1_000;
/// Maximum ancestors of a child key.
pub const DEPTH_MAX: usize = 4;
/// Maximum encoded size of a child key's scope, in bytes. Every process keeps it in memory.
pub const SCOPE_BYTES_MAX: usize = 2 << 10;

/// Why a child key is not added or revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", Code::from(*self))]
pub enum ChildKeyError {
    Version,
    TurnedOff,
    InvalidKey,
    NotManager,
    CannotErase,
    TooDeep,
    ReadOnly,
    OutOfScope { number: usize },
    ScopeTooLarge,
    LabelTaken,
    IdTaken,
    TooMany { limit: u32 },
    TooManyRevoked,
    HourlyLimit { limit: u32, wait_s: u64 },
    TooOften { wait_s: u64 },
    NoDescendant,
}

impl From<ChildKeyError> for Code {
    fn from(error: ChildKeyError) -> Self {
        match error {
            ChildKeyError::Version => Self::ChildNeedsVersion(()),
            ChildKeyError::TurnedOff => Self::ChildTurnedOff(()),
            ChildKeyError::InvalidKey => Self::ChildInvalidKey(()),
            ChildKeyError::NotManager => Self::ChildNotManager(()),
            ChildKeyError::CannotErase => Self::ChildCannotErase(()),
            ChildKeyError::TooDeep => Self::ChildTooDeep(()),
            ChildKeyError::ReadOnly => Self::ChildReadOnly(()),
            ChildKeyError::OutOfScope { number } => Self::ChildOutOfScope(number as u64),
            ChildKeyError::ScopeTooLarge => Self::ChildScopeTooLarge(()),
            ChildKeyError::LabelTaken => Self::ChildLabelTaken(()),
            ChildKeyError::IdTaken => Self::ChildIdTaken(()),
            ChildKeyError::TooMany { limit } => Self::ChildKeysMax(limit),
            ChildKeyError::HourlyLimit { limit, wait_s } => {
                Self::ChildKeysPerHour(HourlyLimit { limit, wait_s })
            }
            ChildKeyError::TooManyRevoked => Self::ChildTooManyRevoked(()),
            ChildKeyError::TooOften { wait_s } => Self::ChildTooOften(wait_s),
            ChildKeyError::NoDescendant => Self::ChildNoDescendant(()),
        }
    }
}

impl KeyRecord {
    /// The hash of the key that has created this child key or grant.
    pub fn parent_hash(&self) -> Option<&[u8]> {
        let of_grant = self.grant.as_ref().map(|grant| &grant.parent[..]);
        of_grant.or(self.parent.as_ref().map(|parent| &parent.hash[..]))
    }

    /// Whether the key may create child keys. By default, only an operator's key without any
    /// restriction may, because agents get the others.
    pub fn is_manager(&self) -> bool {
        self.manages_keys.unwrap_or(self.role() == Role::ReadWrite && self.parent_hash().is_none())
    }

    /// Whether the key may erase history, if it may write. Unless its record decides, only an
    /// operator's key may. Routers record a refusal in a new key with a scope.
    pub fn may_erase(&self) -> bool {
        self.erases_history.unwrap_or(self.parent_hash().is_none())
    }

    pub fn into_entity(self) -> Entity {
        if self.parent_hash().is_some() { Entity::Grant(self) } else { Entity::Key(self) }
    }
}

impl Directory {
    /// A key's parent, grandparent and so on, as far as their records exist.
    pub fn ancestors<'a>(&'a self, key: &'a KeyRecord) -> impl Iterator<Item = &'a KeyRecord> {
        let parent_of = move |key: &&'a KeyRecord| {
            let parent = self.key_by_hash(&KeyHash::from_slice(key.parent_hash()?)?)?;
            (parent.tenant == key.tenant).then_some(parent)
        };
        // A grant is one level below its key.
        std::iter::successors(Some(key), parent_of).skip(1).take(DEPTH_MAX + 1)
    }

    /// The child keys and grants below a key, including revoked ones, oldest first.
    pub fn descendants<'a>(&'a self, key: &'a KeyRecord) -> impl Iterator<Item = &'a KeyRecord> {
        let keys = self.all_keys_of(&key.tenant);
        keys.filter(move |&other| self.ancestors(other).any(|it| it.hash == key.hash))
    }
}

/// A new child key, and the records that must be deleted to make room for it.
#[derive(Debug, PartialEq)]
pub struct Addition<'a> {
    pub key: KeyRecord,
    pub obsolete: Vec<&'a KeyRecord>,
    /// The [`forgetting_mark`]s to record, if backups could bring some of these keys back.
    pub marks: BTreeSet<Bytes>,
    /// The tenant's new record, if some of these keys still count towards its hourly limit.
    pub tenant: Option<TenantRecord>,
}

/// Creates a key that allows only what both `request` and its parent allow.
pub fn add<'a>(
    directory: &'a Directory,
    request: &KeyRecord,
    now_ms: u64,
) -> Result<Addition<'a>, ChildKeyError> {
    let parent = actor(directory, request.parent_hash().unwrap_or_default(), now_ms)?;
    if directory.cluster.as_ref().is_some_and(|cluster| cluster.forbids_child_keys) {
        return Err(ChildKeyError::TurnedOff);
    }
    if !parent.is_manager() {
        return Err(ChildKeyError::NotManager);
    }
    if request.is_manager() && directory.ancestors(parent).count() + 1 >= DEPTH_MAX {
        return Err(ChildKeyError::TooDeep);
    }
    if request.may_erase() && !parent.may_erase() {
        return Err(ChildKeyError::CannotErase);
    }
    let (role, scope) = access(parent, request)?;
    let key = KeyRecord {
        hash: request.hash.clone(),
        key_id: request.key_id.clone(),
        tenant: parent.tenant.clone(),
        role: role.into(),
        label: request.label.clone(),
        expires_ms: request.expires_ms.map(|end| at_most(parent, end)).or(parent.expires_ms),
        created_ms: now_ms,
        scope,
        parent: request.parent.clone(),
        manages_keys: request.manages_keys,
        erases_history: request.erases_history,
        inherits_expiry: request.expires_ms.is_none()
            && parent.expires_ms.is_some()
            && directory.marks_inherited_expiries(),
        ..KeyRecord::default()
    };
    let others = || directory.all_keys_of(&parent.tenant);
    // An undo by label selects all keys that have it. Siblings may share one, for a rotation.
    let is_namesake = |other: &KeyRecord| other.label == key.label && other.parent != key.parent;
    if others().any(|other| is_namesake(other) && other.is_valid_at(now_ms)) {
        return Err(ChildKeyError::LabelTaken);
    }
    let is_free = KeyHash::from_slice(&key.hash).is_some_and(|hash| !directory.has_key(&hash));
    if !is_free || others().any(|other| other.key_id == key.key_id) {
        return Err(ChildKeyError::IdTaken);
    }
    make_room(directory, key, now_ms)
}

/// The id of the withdrawn key that records when revoked descendants of an operator's key were last
/// forgotten. No key has this hash.
#[must_use]
pub fn forgetting_mark(root_hash: &[u8]) -> Bytes {
    root_hash.iter().map(|byte| !byte).collect()
}

/// Revokes a key's children in a backup that precedes its [`forgetting_mark`], because nothing
/// tells which of them were revoked since. A later backup has the key that needed the room.
pub fn revoke_forgotten(keys: &mut [KeyRecord], marked_ms: impl Fn(&[u8]) -> Option<u64>) {
    let newest_ms = keys.iter().filter(|key| key.parent.is_some()).map(|key| key.created_ms).max();
    for key in keys {
        let mark = key.parent_hash().map(forgetting_mark);
        key.revoked |= mark.and_then(|mark| marked_ms(&mark)) > newest_ms;
    }
}

/// The key or grant that a request may revoke.
pub fn find_revocable<'a>(
    directory: &'a Directory,
    request: &RevokeDescendant,
    now_ms: u64,
) -> Result<&'a KeyRecord, ChildKeyError> {
    let mut candidates = directory.descendants(actor(directory, &request.ancestor, now_ms)?);
    let found = candidates.find(|key| key.key_id == request.key_id && !key.revoked);
    found.ok_or(ChildKeyError::NoDescendant)
}

/// The key that makes a request.
fn actor<'a>(
    directory: &'a Directory,
    hash: &[u8],
    now_ms: u64,
) -> Result<&'a KeyRecord, ChildKeyError> {
    let is_usable = |key: &&KeyRecord| {
        let is_enabled = directory.tenants.get(&key.tenant).is_some_and(|tenant| tenant.enabled);
        is_enabled && key.grant.is_none() && key.role() != Role::Metrics
    };
    valid_key(directory, hash, now_ms).filter(is_usable).ok_or(ChildKeyError::InvalidKey)
}

/// The role and scope of a new key.
fn access(
    parent: &KeyRecord,
    request: &KeyRecord,
) -> Result<(Role, Vec<ScopeRule>), ChildKeyError> {
    let writes = |key: &KeyRecord| key.role() == Role::ReadWrite || key.write_rules().count() > 0;
    let may_write = writes(request);
    if may_write && !writes(parent) {
        return Err(ChildKeyError::ReadOnly);
    }
    if !request.is_scoped() && !parent.is_scoped() {
        return Ok((if may_write { Role::ReadWrite } else { Role::ReadOnly }, Vec::new()));
    }
    let role = if may_write { Role::ScopedReadWrite } else { Role::ScopedReadOnly };
    let mut key = KeyRecord { role: role.into(), ..KeyRecord::default() };
    let everything = [ScopeRule::default()];
    let wanted = if request.is_scoped() { &request.scope[..] } else { &everything[..] };
    for (number, rule) in (1..).zip(wanted) {
        let rules = narrow(parent, rule, may_write).filter(|rules| !rules.is_empty());
        for rule in rules.ok_or(ChildKeyError::OutOfScope { number })? {
            if !key.scope.contains(&rule) {
                key.scope.push(rule);
            }
        }
        let bytes: usize = key.scope.iter().map(ScopeRule::encoded_len).sum();
        if key.scope.len() > RULES_MAX || bytes > SCOPE_BYTES_MAX {
            return Err(ChildKeyError::ScopeTooLarge);
        }
    }
    if key.scope.is_empty() {
        return Err(ChildKeyError::OutOfScope { number: 1 });
    }
    if may_write && !writes(&key) {
        return Err(ChildKeyError::ReadOnly);
    }
    Ok((role, key.scope))
}

/// The parts of a rule that the parent certainly allows. A parent's rule that overlaps it only
/// partly contributes nothing, because no pattern describes the common part.
fn narrow(parent: &KeyRecord, wanted: &ScopeRule, may_write: bool) -> Option<Vec<ScopeRule>> {
    let parse = |rule: &ScopeRule| Pattern::parse(pattern::as_given(&rule.pattern)).ok();
    let chosen = parse(wanted)?;
    let overlap = |rule: &ScopeRule| match parse(rule).filter(|_| !rule.changes_meaning()) {
        _ if chosen == Pattern::ALL => FolderOverlap::Within,
        Some(own) if chosen.includes(&own) => FolderOverlap::Within,
        Some(own) if own.includes(&chosen) => FolderOverlap::Whole,
        _ => FolderOverlap::Nothing,
    };
    let mut rules = intersect(parent, &wanted.phext, &chosen, may_write, overlap)?;
    if may_write && !wanted.allows_writes() {
        for rule in &mut rules {
            rule.access = wanted.access;
        }
    }
    Some(rules)
}

/// Checks a tenant's limits, and chooses the records to delete.
///
/// Records stay as long as there is room, because the history shows their labels. A revoked key's
/// record keeps backups from bringing the key back. It goes first if the key has also expired, or
/// if an ancestor's record has the same effect. Otherwise, a mark replaces the oldest ones.
fn make_room(
    directory: &Directory,
    mut key: KeyRecord,
    now_ms: u64,
) -> Result<Addition<'_>, ChildKeyError> {
    let tenant = directory.tenants.get(&key.tenant).ok_or(ChildKeyError::InvalidKey)?;
    // Revoked keys may belong to an earlier tenant with this id.
    let is_own = |key: &&KeyRecord| !key.revoked || key.created_ms >= tenant.created_ms;
    let keys = directory.all_keys_of(&tenant.id).filter(|key| key.parent.is_some()).filter(is_own);
    let keys: Vec<_> = keys.collect();
    check_limits(tenant, &keys, now_ms)?;
    if keys.len() < RECORDS_MAX + (KeyLimit::Valid.of(tenant) as usize).saturating_sub(KEYS_MAX) {
        return Ok(Addition { key, obsolete: Vec::new(), marks: BTreeSet::new(), tenant: None });
    }
    // Without this feature, only its record counts a key towards the hourly limit.
    let forgets_recent = directory.allows(Feature::KeyLimits);
    let parents: HashSet<_> = keys.iter().filter_map(|key| key.parent_hash()).collect();
    let may_go = |key: &&KeyRecord| {
        (forgets_recent || !is_recent(key.created_ms, now_ms)) && !parents.contains(&key.hash[..])
    };
    let candidates = keys.iter().copied().filter(may_go);
    let has_ended = |key: &&KeyRecord| {
        key.expires_ms.is_some_and(|end| end <= now_ms)
            || directory.ancestors(key).any(|ancestor| ancestor.revoked)
    };
    // The latest sessions keep their labels, because an undo is most likely to name them.
    let ended_max = if forgets_recent { RECORDS_MAX / 2 } else { usize::MAX };
    let mut obsolete: Vec<_> = candidates.clone().filter(has_ended).take(ended_max).collect();
    let mut marks = BTreeSet::new();
    if obsolete.is_empty() {
        obsolete.extend(candidates.filter(|key| key.revoked).take(RECORDS_MAX / 2));
        // A key that a tenants file has dropped leaves no record.
        let tops = obsolete.iter().map(|&key| directory.ancestors(key).last().unwrap_or(key));
        marks.extend(tops.map(|top| forgetting_mark(top.parent_hash().unwrap_or(&top.hash))));
        // The marks get this time. It must exceed those in all backups, even after a wrong clock.
        key.created_ms = now_ms.max(keys.last().map_or(0, |newest| newest.created_ms + 1));
    }
    if obsolete.is_empty() {
        return Err(ChildKeyError::TooManyRevoked);
    }
    let forgotten_keys_ms = recent_creations(tenant, &obsolete, now_ms);
    let tenant = (forgotten_keys_ms != tenant.forgotten_keys_ms)
        .then(|| TenantRecord { forgotten_keys_ms, ..tenant.clone() });
    Ok(Addition { key, obsolete, marks, tenant })
}

/// Whether a tenant with these child keys may create another.
fn check_limits(
    tenant: &TenantRecord,
    keys: &[&KeyRecord],
    now_ms: u64,
) -> Result<(), ChildKeyError> {
    let limit = KeyLimit::Valid.of(tenant);
    if keys.iter().filter(|key| key.is_valid_at(now_ms)).count() >= limit as usize {
        return Err(ChildKeyError::TooMany { limit });
    }
    let limit = KeyLimit::PerHour.of(tenant);
    match recent_creations(tenant, keys, now_ms).into_iter().nth_back(limit as usize - 1) {
        Some(oldest_ms) => {
            let wait_s = (oldest_ms + WINDOW_MS - now_ms).div_ceil(1_000);
            Err(ChildKeyError::HourlyLimit { limit, wait_s })
        }
        None => Ok(()),
    }
}

/// When these keys and the tenant's forgotten ones were created within the last hour, in order.
fn recent_creations(tenant: &TenantRecord, keys: &[&KeyRecord], now_ms: u64) -> Vec<u64> {
    let all = keys.iter().map(|key| key.created_ms).chain(tenant.forgotten_keys_ms.iter().copied());
    let mut recent: Vec<_> = all.filter(|&created_ms| is_recent(created_ms, now_ms)).collect();
    recent.sort_unstable();
    recent
}

fn is_recent(created_ms: u64, now_ms: u64) -> bool {
    is_running(created_ms + WINDOW_MS, WINDOW_MS, now_ms)
}
