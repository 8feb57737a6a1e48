//! `history/{c}`: the versions of a scroll.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::changes::{ChangeCause, known_cause};

#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
pub struct History {
    pub results: Vec<Version>,
    #[schema(required)]
    pub next: Option<String>,
}

/// A version or a deletion of a scroll.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct Version {
    pub revision: u64,
    pub op: VersionOp,
    pub bytes: u64,
    pub modified: String,
    /// Present if the version is a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub media_type: Option<String>,
    /// The XXH3-128 of the contents in hexadecimal, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub hash: Option<String>,
    /// The time of modification that the writer has stated, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub mtime_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
    /// Whether the history has dropped the contents, so that they cannot be read or restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
    #[serde(default, deserialize_with = "known_cause", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub cause: Option<ChangeCause>,
    /// The id of the key that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key_id: Option<String>,
    /// The label of that key, if it belongs to the tenant and has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key_label: Option<String>,
    /// The phext that contained this version, if the scroll was moved later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub p: Option<String>,
    /// The coordinate that this version had, if the scroll was moved later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub coordinate: Option<String>,
    /// The same as `coordinate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub c: Option<String>,
    /// The version from which the text was moved or copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub origin: Option<VersionOrigin>,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct VersionOrigin {
    pub p: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(required)]
    pub coordinate: String,
    /// The same as `coordinate`.
    pub c: String,
    pub revision: u64,
}

#[derive(Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum VersionOp {
    Write,
    Append,
    Delete,
}
