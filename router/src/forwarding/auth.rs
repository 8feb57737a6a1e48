//! Authentication. Only the key determines the tenant. A tenant id in the request can refuse
//! access, but never grant it.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod confirmations;
pub(crate) mod open_tenant;
pub(crate) mod scope;
pub(crate) mod tokens;

use http::HeaderMap;
use http::header::{AUTHORIZATION, HeaderName};
use ranch_platform::shares::Owner;
use ranch_proto::Directory;
use ranch_proto::access::Denial;
use ranch_proto::api_key::KeyHash;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::{KeyRecord, Profile, Role, TenantRecord};

use crate::forwarding::ApiError;
use crate::forwarding::forward::{ForwardError, RequestKey, TenantLocation};
use crate::http::date;

const SQ_KEY: HeaderName = HeaderName::from_static("x-sq-api-key");
/// A proxy adds this header to requests from the public, which must not use admin keys.
const PUBLIC: HeaderName = HeaderName::from_static("x-ranch-public");

/// A tenant that uses one of its keys, or an administrator who acts for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    pub tenant: String,
    /// Where its scrolls are stored, and the key whose scope limits the access to them.
    pub shard: TenantLocation,
    /// Behaviour of `insert` and `select`.
    pub profile: Profile,
    /// Whether the caller may write.
    pub may_write: bool,
    /// Whether its calls are counted. Those of an administrator are not.
    pub counted: bool,
    /// Whether its calls are limited.
    pub limited: bool,
    /// The owner that is charged instead of the tenant. The request's connection is not counted.
    pub spare_owner: Option<Owner>,
}

impl Caller {
    /// The owner that is charged for this caller's use of the router's resources.
    pub fn owner(&self) -> Owner {
        self.spare_owner.unwrap_or_else(|| Owner::tenant(&self.tenant))
    }

    /// Checks that the caller's key and tenant still have access.
    pub fn check_access(&self, directory: &Directory) -> Result<(), ApiError> {
        let decision = directory.check_access(self.shard.key.map(RequestKey::hash), &self.tenant);
        decision.map_err(|denial| match denial {
            Denial::Ended => ApiError::Unauthorized,
            Denial::TenantDisabled => ApiError::TenantDisabled,
            Denial::Suspended => ForwardError::Unavailable.into(),
        })
    }
}

/// The owner of a valid key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Tenant(Caller),
    /// An administrator of the ranch.
    Admin,
    /// A program that reads metrics.
    Metrics,
}

/// Identifies the owner of the key in a request.
///
/// # Errors
/// [`ApiError::Unauthorized`] without a valid key, [`ApiError::TenantDisabled`] for a valid key of
/// a disabled tenant. [`ForwardError::Unavailable`] if the directory cannot decide.
pub fn identify(directory: &Directory, headers: &HeaderMap) -> Result<Identity, ApiError> {
    if !can_identify(directory, headers) {
        return Err(ForwardError::Unavailable.into());
    }
    let record = find_key(directory, headers).filter(|record| !is_expired(record));
    let record = record.ok_or(ApiError::Unauthorized)?;
    match record.role() {
        Role::Admin if headers.contains_key(PUBLIC) => Err(ApiError::AdminKeyInPublic),
        Role::Admin => Ok(Identity::Admin),
        _ => identify_tenant(directory, record),
    }
}

/// The identity of a valid key that belongs to a tenant.
pub fn identify_tenant(directory: &Directory, record: &KeyRecord) -> Result<Identity, ApiError> {
    let may_write = match record.role() {
        Role::ReadWrite => true,
        Role::ScopedReadWrite => record.write_rules().next().is_some(),
        Role::ReadOnly | Role::ScopedReadOnly | Role::Metrics => false,
        Role::Admin | Role::Unspecified => return Err(ApiError::Unauthorized),
    };
    let tenant = directory.tenants.get(&record.tenant).ok_or(ApiError::Unauthorized)?;
    let key = RequestKey::of(record).ok_or(ApiError::Unauthorized)?;
    let own = caller(directory, tenant, Some(key), may_write)?;
    if record.role() == Role::Metrics {
        return Ok(Identity::Metrics);
    }
    Ok(Identity::Tenant(Caller { counted: true, ..own }))
}

/// Whether the directory is recent enough to accept or reject the keys of a request. An unconfirmed
/// directory may lack a valid key, and a suspended key may be revoked.
pub fn can_identify(directory: &Directory, headers: &HeaderMap) -> bool {
    let is_known = |key| directory.hash_key(key).is_some_and(|hash| directory.has_key(&hash));
    let is_suspended = |key: &KeyRecord| {
        directory.check_access(KeyHash::from_slice(&key.hash), "") == Err(Denial::Suspended)
    };
    directory.is_usable()
        && (directory.suspensions.is_empty()
            || !find_key(directory, headers).is_some_and(is_suspended))
        && (directory.freshness == Freshness::Current
            || !has_key(headers)
            || presented_keys(headers).any(is_known))
}

/// Whether a request has a key that this directory does not know, not even as revoked.
pub fn has_unknown_key(directory: &Directory, headers: &HeaderMap) -> bool {
    let is_known = |key| directory.hash_key(key).is_some_and(|hash| directory.has_key(&hash));
    !presented_keys(headers).all(is_known)
}

/// The identity of a request without a key: the open tenant.
///
/// # Errors
/// [`ApiError::Unauthorized`] if there is no such tenant, [`ApiError::TenantDisabled`].
pub fn without_key(directory: &Directory, tenant: &str) -> Result<Identity, ApiError> {
    let record = directory.tenants.get(tenant).ok_or(ApiError::Unauthorized)?;
    Ok(Identity::Tenant(Caller { counted: true, ..caller(directory, record, None, true)? }))
}

/// Whether a request has a key, valid or not.
pub fn has_key(headers: &HeaderMap) -> bool {
    presented_keys(headers).next().is_some()
}

/// The record of the key in a request. It is not revoked, but may have expired.
pub fn find_key<'a>(directory: &'a Directory, headers: &HeaderMap) -> Option<&'a KeyRecord> {
    presented_keys(headers).find_map(|key| directory.find_key(key))
}

/// The id of the admin key in a request, for the audit log. The request may have just revoked it.
pub fn admin_key_name(directory: &Directory, headers: &HeaderMap) -> Option<String> {
    let records =
        presented_keys(headers).filter_map(|key| directory.key_by_hash(&directory.hash_key(key)?));
    let admins = records.filter(|record| record.role() == Role::Admin);
    admins.min_by_key(|record| record.revoked).map(|record| record.key_id.clone())
}

/// An administrator who acts for a tenant.
///
/// # Errors
/// [`ApiError::NoTenant`], [`ApiError::TenantDisabled`].
pub fn on_behalf_of(directory: &Directory, tenant: &str) -> Result<Caller, ApiError> {
    let record = directory.tenants.get(tenant);
    let record = record.ok_or_else(|| ApiError::NoTenant { tenant: tenant.to_owned() })?;
    caller(directory, record, None, true)
}

/// The headers of a request that contain its key.
pub fn credentials(headers: &HeaderMap) -> HeaderMap {
    let names = [AUTHORIZATION, SQ_KEY].into_iter();
    names.filter_map(|name| headers.get(&name).cloned().map(|value| (name, value))).collect()
}

fn caller(
    directory: &Directory,
    tenant: &TenantRecord,
    key: Option<RequestKey>,
    may_write: bool,
) -> Result<Caller, ApiError> {
    let caller = Caller {
        tenant: tenant.id.clone(),
        shard: TenantLocation { key, ..TenantLocation::from(tenant) },
        profile: tenant.profile(),
        may_write,
        counted: false,
        limited: tenant.rate_per_s.is_some() || tenant.calls_per_day.is_some(),
        spare_owner: None,
    };
    caller.check_access(directory)?;
    if directory.outdated.is_some() { Err(ForwardError::Unavailable.into()) } else { Ok(caller) }
}

fn is_expired(record: &KeyRecord) -> bool {
    record.expires_ms.is_some_and(|expires| expires <= date::now_ms())
}

/// The keys in a request, from every place that can contain one.
pub fn presented_keys(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let sq = headers.get(SQ_KEY).and_then(|value| value.to_str().ok()).map(str::trim);
    bearer(headers).into_iter().chain(sq).filter(|key| !key.is_empty())
}

/// The key or token in the header `Authorization`.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get(AUTHORIZATION)?.to_str().ok().map(without_scheme)
}

fn without_scheme(value: &str) -> &str {
    let value = value.trim();
    match value.split_once(' ') {
        Some((scheme, key)) if scheme.eq_ignore_ascii_case("bearer") => key.trim(),
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_proto::schema::{ClusterRecord, LogId, Record, record::Entity};
    use ranch_proto::suspensions::Credential;

    fn directory() -> Directory {
        let mut directory = Directory::default();
        let mut put = |entity| directory.apply(Record { entity: Some(entity), removed: false });
        let salt = vec![7; 32].into();
        put(Entity::Cluster(ClusterRecord { key_salt: salt, ..Default::default() }));
        for (id, enabled) in [("will", true), ("gone", false)] {
            put(Entity::Tenant(TenantRecord {
                id: id.into(),
                shard: 3,
                enabled,
                ..Default::default()
            }));
        }
        for (key, tenant, role, expires_ms) in [
            ("key-will", "will", Role::ReadWrite, None),
            ("key-read", "will", Role::ReadOnly, Some(u64::MAX)),
            ("key-late", "will", Role::ReadWrite, Some(1)),
            ("key-gone", "gone", Role::ReadWrite, None),
            ("key-lost", "nobody", Role::ReadWrite, None),
            ("key-none", "will", Role::Unspecified, None),
            ("key-admin", "", Role::Admin, None),
            ("key-metrics", "will", Role::Metrics, None),
        ] {
            let hash = ranch_proto::api_key::KeyHash::of(&[7; 32], key);
            let mut record = KeyRecord {
                hash: hash.0.to_vec().into(),
                tenant: tenant.into(),
                expires_ms,
                ..Default::default()
            };
            record.set_role(role);
            put(Entity::Key(record));
        }
        directory
    }

    fn with(pairs: &[(&'static str, &str)]) -> Result<Identity, ApiError> {
        let headers =
            pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        identify(&directory(), &headers.collect())
    }

    #[test]
    fn accepts_keys_in_every_place_and_form() {
        for pairs in [
            &[("authorization", "Bearer key-will")][..],
            &[("authorization", "bearer   key-will ")],
            &[("authorization", "BEARER key-will")],
            &[("authorization", "key-will")],
            &[("x-sq-api-key", "key-will")],
            &[("authorization", "Basic abc"), ("x-sq-api-key", "key-will")],
        ] {
            let Ok(Identity::Tenant(caller)) = with(pairs) else { panic!("{pairs:?}") };
            assert_eq!((caller.tenant.as_str(), caller.may_write), ("will", true));
            assert_eq!(caller.shard.shard.0, 3);
        }
    }

    #[test]
    fn evaluates_roles_expiry_and_disabled_tenants() {
        let one = |key| with(&[("authorization", key)]);
        assert_eq!(one("key-admin"), Ok(Identity::Admin));
        assert_eq!(one("key-metrics"), Ok(Identity::Metrics));
        assert!(matches!(one("key-read"), Ok(Identity::Tenant(c)) if !c.may_write));
        assert_eq!(one("key-gone"), Err(ApiError::TenantDisabled));
        for refused in ["key-late", "key-lost", "key-none", "key-wrong", "Bearer", "", "Bearer "] {
            assert_eq!(one(refused), Err(ApiError::Unauthorized), "{refused}");
        }
        assert_eq!(with(&[]), Err(ApiError::Unauthorized));
    }

    #[test]
    fn is_unavailable_until_the_directory_arrives() {
        let response = identify(&Directory::default(), &HeaderMap::new());
        assert_eq!(response, Err(ForwardError::Unavailable.into()));
    }

    #[test]
    fn a_key_waits_while_its_tenant_is_suspended() {
        let mut directory = directory();
        directory.freshness = Freshness::Current;
        let headers = HeaderMap::from_iter([(AUTHORIZATION, "key-will".parse().unwrap())]);
        let purge = LogId { index: 7, ..LogId::default() };
        directory.suspensions.update(None, vec![Credential::Tenant("will".into()).until(purge)]);
        assert!(!can_identify(&directory, &headers));
        directory.suspensions.update(Some(purge), Vec::new());
        assert!(can_identify(&directory, &headers));
    }

    #[test]
    fn an_administrator_may_act_for_an_enabled_tenant() {
        let directory = directory();
        assert_eq!(on_behalf_of(&directory, "will").unwrap().tenant, "will");
        assert_eq!(on_behalf_of(&directory, "gone"), Err(ApiError::TenantDisabled));
        assert!(matches!(on_behalf_of(&directory, "x"), Err(ApiError::NoTenant { .. })));
    }
}
