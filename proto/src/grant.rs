//! The rules for grants: scoped keys that OAuth clients get from the holder of another key.
//!
//! The meta group applies these pure functions. Routers call them first, so that a request that
//! would be refused costs the meta group nothing.

use bytes::Bytes;

use crate::api_key::KeyHash;
use crate::coordinate::{self, PATH_MARK};
use crate::directory::Directory;
use crate::pattern::{self, FolderOverlap, Pattern};
use crate::phext::PhextName;
use crate::schema::meta_refusal::Code;
use crate::schema::scope_rule::Access;
use crate::schema::{AccessToken, AddGrant, Grace, Grant, KeyRecord, RenewGrant, Role, ScopeRule};

const MINUTE_MS: u64 = 60_000;
/// Time within which a client must redeem its code, in milliseconds.
pub const CODE_MS: u64 = 5 * MINUTE_MS;
/// Lifetime of an access token, in milliseconds.
pub const ACCESS_MS: u64 = 60 * MINUTE_MS;
/// Time after a refresh in which its token may be presented again, in milliseconds. It is longer
/// than the 30 seconds after which many clients give up a request and repeat it.
pub const GRACE_MS: u64 = MINUTE_MS;
/// Time without a renewal after which a grant expires, in milliseconds.
pub const IDLE_MS: u64 = 30 * 24 * 60 * MINUTE_MS;
/// Maximum grants of an operator's key and its descendants together.
pub const GRANTS_MAX: usize = 100;
/// Time from its creation for which an ended grant still counts towards [`GRANTS_MAX`], in
/// milliseconds. This limits the rate at which a key can create grants.
pub const COUNTED_MS: u64 = 60 * MINUTE_MS;
/// Number of renewals that a grant may make at once.
pub const RENEWAL_BURST: u64 = 12;
/// Time in which a grant earns another renewal, in milliseconds.
pub const RENEWAL_INTERVAL_MS: u64 = 5 * MINUTE_MS;
/// Maximum difference between clocks, in milliseconds. A time further ahead than its lifetime and
/// this tolerance comes from a leader whose clock had jumped, and counts as past.
const CLOCK_TOLERANCE_MS: u64 = 15 * MINUTE_MS;
/// Number of valid access tokens of a grant. The previous token stays valid, because requests with
/// it may be in flight during a renewal.
const ACCESS_TOKENS_MAX: usize = 2;

/// Why a grant is not added or renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", Code::from(*self))]
pub enum GrantError {
    InvalidKey,
    TenantDisabled,
    ReadOnly,
    TurnedOff,
    InvalidPhext,
    InvalidFolder,
    OutOfScope,
    Indivisible,
    TooMany,
    IdTaken,
    Ended,
    TooOften { wait_s: u64 },
}

impl From<GrantError> for Code {
    fn from(error: GrantError) -> Self {
        match error {
            GrantError::InvalidKey => Self::GrantInvalidKey(()),
            GrantError::TenantDisabled => Self::GrantTenantDisabled(()),
            GrantError::ReadOnly => Self::GrantReadOnly(()),
            GrantError::TurnedOff => Self::GrantTurnedOff(()),
            GrantError::InvalidPhext => Self::GrantInvalidPhext(()),
            GrantError::InvalidFolder => Self::GrantInvalidFolder(()),
            GrantError::OutOfScope => Self::GrantOutOfScope(()),
            GrantError::Indivisible => Self::GrantIndivisible(()),
            GrantError::TooMany => Self::GrantTooMany(()),
            GrantError::IdTaken => Self::GrantIdTaken(()),
            GrantError::Ended => Self::GrantEnded(()),
            GrantError::TooOften { wait_s } => Self::GrantTooOften(wait_s),
        }
    }
}

impl KeyRecord {
    /// Whether the key is neither revoked nor expired.
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        let has_code = self.grant.as_ref().is_some_and(|grant| grant.access_tokens.is_empty());
        let is_ahead =
            |end_ms| if has_code { is_running(end_ms, CODE_MS, now_ms) } else { end_ms > now_ms };
        !self.revoked && self.expires_ms.is_none_or(is_ahead)
    }

    /// Whether this is a grant of the key with the hash `parent`.
    pub fn is_granted_by(&self, parent: &[u8]) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.parent == parent)
    }

    /// Whether this is a grant whose record is no longer needed.
    pub fn is_obsolete_grant(&self, now_ms: u64) -> bool {
        let is_counted = is_running(self.created_ms + COUNTED_MS, COUNTED_MS, now_ms);
        self.grant.is_some() && !self.is_valid_at(now_ms) && !is_counted
    }
}

/// A grant that is valid and whose parent is valid.
pub struct ValidGrant<'a> {
    pub key: &'a KeyRecord,
    pub parent: &'a KeyRecord,
    grant: &'a Grant,
}

impl<'a> ValidGrant<'a> {
    pub fn find(directory: &'a Directory, id: &[u8], now_ms: u64) -> Option<Self> {
        let key = valid_key(directory, id, now_ms)?;
        let grant = key.grant.as_deref()?;
        Some(Self { key, grant, parent: valid_key(directory, &grant.parent, now_ms)? })
    }

    /// The expiry time of the access token with this hash, if the token is still valid.
    pub fn access_expires_ms(&self, hash: &[u8], now_ms: u64) -> Option<u64> {
        let token = self.grant.access_tokens.iter().find(|token| is_same(&token.hash, hash))?;
        is_running(token.expires_ms, ACCESS_MS, now_ms).then_some(token.expires_ms)
    }

    /// Whether a request is answered with the tokens of the last refresh. This includes a request
    /// with the newest refresh token: if that token were replaced so soon, a delayed response could
    /// leave the client with a used one.
    pub fn is_repeated_by(&self, request: &RenewGrant, now_ms: u64) -> bool {
        let is_presented = |hash| is_same(hash, &request.presented_hash);
        self.grant.grace.as_ref().is_some_and(|grace| {
            !request.seed.is_empty()
                && is_running(grace.until_ms, GRACE_MS, now_ms)
                && (is_presented(&grace.used_hash) || is_presented(&self.grant.renewal_hash))
        })
    }
}

/// The record of a new grant, which expires unless its code is redeemed.
pub fn add(
    directory: &Directory,
    request: &AddGrant,
    now_ms: u64,
) -> Result<KeyRecord, GrantError> {
    let parent = valid_key(directory, &request.parent, now_ms).ok_or(GrantError::InvalidKey)?;
    let has_scrolls =
        parent.is_scoped() || matches!(parent.role(), Role::ReadWrite | Role::ReadOnly);
    let tenant = directory.tenants.get(&parent.tenant);
    let tenant = tenant.filter(|_| has_scrolls && parent.grant.is_none());
    if !tenant.ok_or(GrantError::InvalidKey)?.enabled {
        return Err(GrantError::TenantDisabled);
    }
    let key = KeyRecord {
        hash: request.id.clone(),
        key_id: request.key_id.clone(),
        tenant: parent.tenant.clone(),
        role: if request.may_write { Role::ScopedReadWrite } else { Role::ScopedReadOnly }.into(),
        label: request.label.clone(),
        expires_ms: Some(at_most(parent, now_ms + CODE_MS)),
        created_ms: now_ms,
        scope: scope(parent, request)?,
        grant: Some(Box::new(Grant {
            parent: parent.hash.clone(),
            renewal_hash: request.code_hash.clone(),
            ..Grant::default()
        })),
        ..KeyRecord::default()
    };
    let parent_writes = matches!(parent.role(), Role::ReadWrite | Role::ScopedReadWrite);
    if request.may_write && !(parent_writes && key.write_rules().next().is_some()) {
        return Err(GrantError::ReadOnly);
    }
    // Like a child key, a grant writes under its own id.
    if request.may_write
        && directory.cluster.as_ref().is_some_and(|cluster| cluster.forbids_child_keys)
        && directory.limits_grants_like_child_keys()
    {
        return Err(GrantError::TurnedOff);
    }
    let others = || directory.all_keys_of(&parent.tenant);
    let root = directory.ancestors(parent).last().unwrap_or(parent);
    let counted = directory.descendants(root).filter(|other| other.grant.is_some());
    if counted.filter(|other| !other.is_obsolete_grant(now_ms)).count() >= GRANTS_MAX {
        return Err(GrantError::TooMany);
    }
    let is_free = KeyHash::from_slice(&key.hash).is_some_and(|id| !directory.has_key(&id));
    if !is_free || others().any(|other| other.key_id == key.key_id) {
        return Err(GrantError::IdTaken);
    }
    Ok(key)
}

/// The record of a grant after a renewal. It is revoked if the client has presented a used code, or
/// a used refresh token after its grace period, because a thief may have been the first.
pub fn renew(
    directory: &Directory,
    request: &RenewGrant,
    now_ms: u64,
) -> Result<KeyRecord, GrantError> {
    let valid = ValidGrant::find(directory, &request.id, now_ms).ok_or(GrantError::Ended)?;
    let ValidGrant { key, parent, grant } = valid;
    if valid.is_repeated_by(request, now_ms) {
        return Ok(key.clone());
    }
    if !is_same(&grant.renewal_hash, &request.presented_hash) {
        return Ok(KeyRecord { revoked: true, ..key.clone() });
    }
    let burst_ms = RENEWAL_BURST * RENEWAL_INTERVAL_MS;
    let is_paid = is_running(grant.paid_until_ms, burst_ms, now_ms);
    let paid_until_ms = RENEWAL_INTERVAL_MS + if is_paid { grant.paid_until_ms } else { now_ms };
    let wait_ms = paid_until_ms.saturating_sub(now_ms + burst_ms);
    if wait_ms > 0 {
        return Err(GrantError::TooOften { wait_s: wait_ms.div_ceil(1_000) });
    }
    let hash = request.access_hash.clone();
    let newest = AccessToken { hash, expires_ms: at_most(parent, now_ms + ACCESS_MS) };
    let access_tokens = std::iter::once(newest).chain(grant.access_tokens.iter().cloned());
    // A code works only once (RFC 6749, section 4.1.2).
    let has_grace = !grant.access_tokens.is_empty() && !request.seed.is_empty();
    let grace = has_grace.then(|| Grace {
        used_hash: grant.renewal_hash.clone(),
        seed: request.seed.clone(),
        until_ms: now_ms + GRACE_MS,
    });
    let grant = Grant {
        parent: grant.parent.clone(),
        renewal_hash: request.refresh_hash.clone(),
        access_tokens: access_tokens.take(ACCESS_TOKENS_MAX).collect(),
        paid_until_ms,
        grace,
    };
    let expires_ms = Some(at_most(parent, now_ms + IDLE_MS));
    Ok(KeyRecord { expires_ms, grant: Some(Box::new(grant)), ..key.clone() })
}

/// The rules that allow what both the parent and the request allow.
fn scope(parent: &KeyRecord, request: &AddGrant) -> Result<Vec<ScopeRule>, GrantError> {
    if !request.phext.is_empty() {
        PhextName::parse(&request.phext).map_err(|_| GrantError::InvalidPhext)?;
    }
    let folder = (!request.folder.is_empty()).then(|| Folder::new(&request.folder)).transpose()?;
    let chosen = folder.as_ref().map_or(Pattern::ALL, |folder| folder.pattern.clone());
    let overlap =
        |rule: &ScopeRule| folder.as_ref().map_or(FolderOverlap::Within, |it| it.overlap(rule));
    let rules = intersect(parent, &request.phext, &chosen, request.may_write, overlap);
    let rules = rules.ok_or(GrantError::Indivisible)?;
    if rules.is_empty() { Err(GrantError::OutOfScope) } else { Ok(rules) }
}

/// Limits a parent's rules to a phext and a pattern. `overlap` compares a rule with that pattern.
/// Returns `None` if they overlap only partly.
pub(crate) fn intersect(
    parent: &KeyRecord,
    chosen_phext: &str,
    chosen: &Pattern,
    may_write: bool,
    overlap: impl Fn(&ScopeRule) -> FolderOverlap,
) -> Option<Vec<ScopeRule>> {
    let everything = [ScopeRule { pattern: Pattern::ALL.to_wire(), ..ScopeRule::default() }];
    let mut rules = Vec::new();
    for rule in if parent.is_scoped() { &parent.scope[..] } else { &everything[..] } {
        let phext = match (rule.phext.as_str(), chosen_phext) {
            ("", phext) | (phext, "") => phext.to_owned(),
            (own, other) if own == other => own.to_owned(),
            _ => continue,
        };
        let pattern = match overlap(rule) {
            FolderOverlap::Within => rule.pattern.clone(),
            FolderOverlap::Whole => chosen.to_wire(),
            FolderOverlap::Nothing => continue,
            FolderOverlap::Partial => return None,
        };
        let access = if may_write { rule.access } else { Access::Unspecified.into() };
        let rule = ScopeRule { phext, pattern, access };
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    Some(rules)
}

/// The folder that a person has chosen.
struct Folder {
    path: String,
    /// Selects everything below the folder.
    pattern: Pattern,
}

impl Folder {
    fn new(given: &str) -> Result<Self, GrantError> {
        let path = given.strip_prefix(PATH_MARK).unwrap_or(given).trim_matches('/');
        if path.contains('*') {
            return Err(GrantError::InvalidFolder);
        }
        let path = coordinate::composed(path).to_string();
        let pattern = Pattern::parse(&format!("{PATH_MARK}{path}/"));
        Ok(Self { path, pattern: pattern.map_err(|_| GrantError::InvalidFolder)? })
    }

    fn overlap(&self, rule: &ScopeRule) -> FolderOverlap {
        match Pattern::parse(pattern::as_given(&rule.pattern)) {
            Ok(pattern) if !rule.changes_meaning() => pattern.overlap_with_folder(&self.path),
            _ => FolderOverlap::Partial,
        }
    }
}

pub(crate) fn valid_key<'a>(
    directory: &'a Directory,
    hash: &[u8],
    now_ms: u64,
) -> Option<&'a KeyRecord> {
    directory.key_by_hash(&KeyHash::from_slice(hash)?).filter(|key| key.is_valid_at(now_ms))
}

/// Whether a period that lasts at most `length_ms` has not reached its end yet.
pub(crate) fn is_running(end_ms: u64, length_ms: u64, now_ms: u64) -> bool {
    now_ms < end_ms && end_ms <= now_ms + length_ms + CLOCK_TOLERANCE_MS
}

/// Limits an expiry time to that of the parent.
pub(crate) fn at_most(parent: &KeyRecord, expires_ms: u64) -> u64 {
    parent.expires_ms.map_or(expires_ms, |latest| latest.min(expires_ms))
}

/// Compares hashes in constant time. A malformed hash equals no other.
fn is_same(stored: &Bytes, presented: &[u8]) -> bool {
    KeyHash::from_slice(stored).is_some_and(|stored| KeyHash::from_slice(presented) == Some(stored))
}
