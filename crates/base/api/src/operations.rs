//! `operations`: the moves, copies, deletions, restores and erasures that a cluster runs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ranges::RangeReport;

/// The response of `operations`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct Operations {
    /// The running operations, oldest first.
    pub operations: Vec<Operation>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct Operation {
    pub id: String,
    pub kind: OperationKind,
    pub state: OperationState,
    /// The phext; `*` for a restore of all phexts.
    pub p: String,
    /// The source of a move or copy, or the pattern or scroll of any other operation. Empty for
    /// `moves`, which has no `to` either.
    pub from: String,
    /// The phext of the targets of a move or copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub to_p: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub to: Option<String>,
    /// The key that has begun the operation.
    pub key_id: String,
    #[schema(format = DateTime)]
    pub started: String,
    /// Why the operation has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub error: Option<String>,
    /// What it has changed so far.
    pub report: RangeReport,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OperationKind {
    Move,
    Copy,
    Delete,
    Restore,
    Erase,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OperationState {
    Running,
    Done,
    Cancelled,
    Failed,
}

/// An operation in the status of a cluster.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct TenantOperation {
    pub tenant: String,
    pub operation: Operation,
}
