//! The error of a write that the router cannot merge.

use http::StatusCode;

use crate::forwarding::{PartError, Row};

/// A write whose base is outdated, and that cannot be merged with the current version.
#[derive(Debug, thiserror::Error)]
#[error("the scroll is at revision {found}, and nothing was merged: {reason}")]
pub struct MergeConflict {
    /// The scroll's current revision.
    pub found: u64,
    pub reason: &'static str,
}

impl PartError for MergeConflict {
    fn row(&self) -> Row {
        (StatusCode::PRECONDITION_FAILED, "merge-conflict", Some("merge_base"))
    }
}
