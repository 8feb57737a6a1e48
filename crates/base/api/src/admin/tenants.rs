//! The request that adds a tenant.

use ranch_proto::schema::Profile;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::keys::ScopeRule;

/// The revision of an archive that has failed, or is not known to be saved. No tenant reaches it,
/// so routers of every version refuse a purge.
pub const UNSAVED_REVISION: u64 = u64::MAX;

/// Body of `tenants/add`.
#[derive(Clone, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    #[schema(pattern = "^[a-z0-9][a-z0-9_-]{0,62}$")]
    pub tenant_id: String,
    #[schema(exclusive_minimum = 0)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_mb: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_email: Option<String>,
    #[schema(min_length = 16)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[schema(exclusive_minimum = 0)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_s: Option<f64>,
    #[schema(minimum = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls_per_day: Option<u64>,
    /// Child keys that the tenant may create in an hour; 100 by default.
    #[schema(minimum = 1, maximum = 3000)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_keys_per_hour: Option<u64>,
    /// Child keys that may be valid at the same time; 100 by default.
    #[schema(minimum = 1, maximum = 1000)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_keys_max: Option<u64>,
    #[schema(minimum = 1, maximum = 1000)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// The zone from which the tenant's shard is led.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home_zone: Option<String>,
    /// The scrolls that the model for searches by meaning never gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub embeddings_exclude: Vec<ScopeRule>,
    /// Seconds for which earlier versions are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<ProfileName>,
}

/// Behaviour of a tenant's `insert` and `select`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProfileName {
    Sq,
    Memory,
}

impl From<ProfileName> for Profile {
    fn from(name: ProfileName) -> Self {
        match name {
            ProfileName::Sq => Self::Sq,
            ProfileName::Memory => Self::Memory,
        }
    }
}

impl From<Profile> for ProfileName {
    fn from(profile: Profile) -> Self {
        match profile {
            Profile::Sq => Self::Sq,
            Profile::Memory => Self::Memory,
        }
    }
}
