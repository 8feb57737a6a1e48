//! The JSON of keys: those of tenants below `keys` and `admin/tenants/ID/keys`, and admin keys
//! below `admin/keys`.

use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// What a key of a tenant allows.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyRole {
    #[default]
    Rw,
    Ro,
    Metrics,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AdminRole {
    #[default]
    Admin,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyStatus {
    Active,
    Expired,
}

/// The status of something that has been revoked.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Revoked {
    Revoked,
}

/// What a rule of a scope allows.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleRole {
    Rw,
    Ro,
}

/// Allows access to some scrolls. A key may do what any rule of its scope allows, but an `ro` rule
/// that lies wholly inside an `rw` rule protects its scrolls.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScopeRule {
    /// The phext to which the rule applies; all phexts if absent.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub p: Option<String>,
    /// A pattern such as `notes/`; all scrolls if absent.
    #[serde(rename = "in")]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub pattern: Option<String>,
    /// `rw` or `ro`. Defaults to the role of the key.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false, pattern = "^(rw|ro)$")]
    pub role: Option<RuleRole>,
}

/// Rejects null for a member that grants more access when it is absent. Otherwise an unset variable
/// in a script could widen a key's access.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    json: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(json).map(Some)
}

/// The request for a key of a tenant.
#[derive(Clone, Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    #[serde(default)]
    pub role: KeyRole,
    /// The scrolls to which the key is limited; all of the tenant if absent.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false, min_items = 1, max_items = 64)]
    pub scope: Option<Vec<ScopeRule>>,
    #[schema(max_length = 100)]
    pub label: Option<String>,
    #[schema(format = DateTime)]
    pub expires_at: Option<String>,
    /// The key itself; a random one if absent.
    #[schema(min_length = 16)]
    pub key: Option<String>,
    /// Whether the key may create keys. By default, only an `rw` key without a scope may.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub manages_keys: Option<bool>,
    /// Whether the key may erase history. By default, only an `rw` key without a scope may.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub erases_history: Option<bool>,
}

/// A tenant's request for a key. The key gets at most the access and lifetime of its parent.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewChildKey {
    #[schema(min_length = 1, max_length = 100)]
    pub label: String,
    /// `rw` or `ro`. Defaults to `rw`.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(value_type = Option<String>, nullable = false, pattern = "^(rw|ro)$")]
    pub role: Option<RuleRole>,
    /// The scrolls to which the key is limited; those of its parent if absent.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false, min_items = 1, max_items = 64)]
    pub scope: Option<Vec<ScopeRule>>,
    #[schema(format = DateTime)]
    pub expires_at: Option<String>,
    /// Whether the key may create keys.
    #[serde(default)]
    pub manages_keys: bool,
    /// Whether the key may erase history.
    #[serde(default)]
    pub erases_history: bool,
}

/// The request for an admin key.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAdminKey {
    #[serde(default)]
    #[schema(value_type = String, pattern = "^admin$")]
    pub role: AdminRole,
    #[schema(max_length = 100)]
    pub label: Option<String>,
    #[schema(format = DateTime)]
    pub expires_at: Option<String>,
    /// The key itself; a random one if absent.
    #[schema(min_length = 16)]
    pub key: Option<String>,
}

/// A key of a tenant, without its secret.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct Key {
    pub key_id: String,
    pub role: KeyRole,
    /// Absent if the key has no scope.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub scope: Option<Vec<ScopeRule>>,
    #[schema(required)]
    pub label: Option<String>,
    pub status: KeyStatus,
    #[schema(required, format = DateTime)]
    pub expires_at: Option<String>,
    #[schema(format = DateTime)]
    pub created: String,
    /// Whether the key may create keys.
    #[serde(default)]
    pub manages_keys: bool,
    /// Whether the key may erase history.
    #[serde(default)]
    pub erases_history: bool,
    /// The id of the key that has created this one. Absent if an operator has.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub parent: Option<String>,
}

/// A new key of a tenant.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct CreatedKey {
    pub tenant_id: String,
    /// Only this response shows it.
    pub api_key: String,
    #[serde(flatten)]
    pub key: Key,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct Keys {
    pub tenant_id: String,
    pub keys: Vec<Key>,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct RevokedKey {
    pub tenant_id: String,
    pub key_id: String,
    pub status: Revoked,
    /// The child keys and OAuth grants that have ended with it. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub descendants: Vec<EndedKey>,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct EndedKey {
    pub key_id: String,
    #[schema(required)]
    pub label: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct AdminKey {
    pub key_id: String,
    /// Only when the key is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub api_key: Option<String>,
    #[schema(value_type = String, pattern = "^admin$")]
    pub role: AdminRole,
    #[schema(required)]
    pub label: Option<String>,
    pub status: KeyStatus,
    #[schema(required, format = DateTime)]
    pub expires_at: Option<String>,
    #[schema(format = DateTime)]
    pub created: String,
    /// The ids of the nodes that have it as their own admin key. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<u32>,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct AdminKeys {
    pub keys: Vec<AdminKey>,
}

#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct RevokedAdminKey {
    pub key_id: String,
    pub status: Revoked,
}
