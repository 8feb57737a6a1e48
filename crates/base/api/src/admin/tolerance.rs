//! How much more may fail before a group loses its majority, and how the cluster regains that.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The failures that every shard and the meta group would survive now.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Tolerance {
    /// Number of further nodes that may fail together, whichever they are.
    pub nodes: u32,
    /// The zones of which any one may fail.
    pub zones: Vec<String>,
    /// The zones whose failure would stop a group.
    pub critical_zones: Vec<String>,
}

/// What the cluster does about absent nodes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Healing {
    /// Seconds of absence after which a node is replaced; 0 if healing is off.
    pub delay_s: u64,
    /// Seconds until a pause ends; 0 if there is none.
    pub paused_s: u64,
    /// The nodes that are absent, or have only just returned.
    pub nodes: Vec<NodeHealing>,
}

/// What the cluster does about one node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct NodeHealing {
    pub node: u32,
    /// `delay`, `many_away`, `paused`, `off`, `moving`, `no_machine`, `no_space`, `no_majority`,
    /// `replaced` or `returning`.
    pub step: String,
    /// Seconds until its replacement starts; absent if it has started, or the time is unknown.
    pub replace_in_s: Option<u64>,
    /// Number of shards that still have a replica on it.
    pub replicas: u32,
    /// The same in words, with what to do.
    pub message: String,
}
