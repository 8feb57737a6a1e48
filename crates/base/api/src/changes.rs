//! `watch`: the changes of a tenant.

use std::borrow::Cow;

use ranch_proto::schema::{self, Cause};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::Cursor;

/// The data of the events `ready` and `bookmark`.
#[derive(Debug, Deserialize)]
pub struct Bookmark {
    pub revision: u64,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct Change<'a> {
    pub revision: u64,
    pub op: ChangeOp,
    pub p: Cow<'a, str>,
    pub coordinate: String,
    pub bytes: u64,
    pub modified: String,
    /// Present if a file was written. A file never has a `text`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub media_type: Option<Cow<'a, str>>,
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
    /// Whether the scroll has a time to live.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expires: bool,
    #[serde(default, deserialize_with = "known_cause", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub cause: Option<ChangeCause>,
    /// Present if the scroll was moved with its folder, and the key may read both folders.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub folder_move: Option<FolderMove>,
    /// Present for a move. A recursive `restore` to this revision with `operation=true`
    /// undoes the whole move, with its updated links.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub undo_at: Option<u64>,
    /// The id of the key that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key_id: Option<Cow<'a, str>>,
    /// Present only if the revision alone is not enough to continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, value_type = Option<String>)]
    pub cursor: Option<Cursor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub text: Option<Cow<'a, str>>,
}

/// The old and the new path of a folder. Both end with a slash.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct FolderMove {
    pub from: String,
    pub to: String,
}

impl From<&schema::FolderMove> for FolderMove {
    fn from(moved: &schema::FolderMove) -> Self {
        Self { from: format!("{}/", moved.from), to: format!("{}/", moved.to) }
    }
}

#[derive(Debug, Deserialize, Serialize, PartialEq, Eq, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChangeOp {
    Write,
    Delete,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
pub struct PollResponse<'a> {
    pub changes: Vec<Change<'a>>,
    /// The `from` of the next request.
    pub revision: u64,
}

/// Why a scroll was changed, unless a client wrote or deleted it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeCause {
    Expiry,
    Move,
    Copy,
    Restore,
}

impl ChangeCause {
    pub fn of(change: &schema::Change) -> Option<Self> {
        Self::new(change.details.as_ref()?.cause())
    }

    pub fn new(cause: Cause) -> Option<Self> {
        match cause {
            Cause::Unspecified => None,
            Cause::Expiry => Some(Self::Expiry),
            Cause::Move => Some(Self::Move),
            Cause::Copy => Some(Self::Copy),
            Cause::Restore => Some(Self::Restore),
        }
    }
}

/// Ignores a cause that only a later version knows.
pub(crate) fn known_cause<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<ChangeCause>, D::Error> {
    Ok(ChangeCause::deserialize(serde_json::Value::deserialize(from)?).ok())
}
