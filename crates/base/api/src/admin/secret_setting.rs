//! Secret settings. The types with a value lack `Debug`, so that no log shows a value.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A secret setting's value.
#[derive(Clone, Default, Deserialize, Serialize, ToSchema)]
pub struct SecretValue {
    /// Empty if the setting does not exist.
    pub value: String,
    /// Grows with each change; 0 if the setting does not exist.
    pub revision: u64,
}

/// A change of a secret setting.
#[derive(Clone, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretChange {
    /// An empty value removes the setting.
    pub value: String,
    /// Fail with 409 unless the setting has this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub if_revision: Option<u64>,
}

/// The result of a change.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
pub struct SecretRevision {
    /// 0 if the setting does not exist.
    pub revision: u64,
}
