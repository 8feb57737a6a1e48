//! The errors that only the control plane returns. They convert into the router's common response.

use http::StatusCode;
use ranch_router::toolkit::{PartError, Row};

/// Why a request about nodes, shards, tenants or keys is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// No such node.
    #[error("no node {node:?}; `ranch status` lists them")]
    NoNode { node: String },
    /// No such shard.
    #[error("no shard {shard}; `ranch status` lists them")]
    NoShard { shard: u32 },
    /// No node is in the zone that a tenant should get as its home.
    #[error("home_zone must be the zone of a node: {}", zone_choices(zones))]
    NoZone { zones: Vec<String> },
    /// A tenant id that is taken.
    #[error("the tenant id {tenant:?} is taken")]
    TenantTaken { tenant: String },
    /// An API key that is in use.
    #[error("this key is in use; choose another one, or omit it to generate one")]
    KeyTaken,
    /// An API key that may not return in this way.
    #[error(
        "this key was revoked or replaced, or its tenant was purged; choose another one, or omit \
         it to generate one. Unless it was revoked, `ranch tenant key add ID --tenant-key KEY` \
         makes it valid again"
    )]
    KeyEnded,
    /// A lower quota, while the tenant's shard does not answer.
    #[error(
        "cannot check that this quota has room for the tenant's earlier versions, so nothing was \
         changed: try again, or add --force (force=true)"
    )]
    HistoryUnknown,
    /// The tenant has no such key.
    #[error("the tenant has no key of this name; list them to see their names")]
    NoKey,
    /// There is no such admin key.
    #[error("there is no admin key with this id; list them to see their ids")]
    NoAdminKey,
    /// A reload, although the router has no tenants file.
    #[error("this router follows no tenants file; start it with --tenants FILE")]
    NoTenantsFile,
    /// The tenants file did not take effect, for this reason.
    #[error("{reason}")]
    TenantsFile { reason: String },
    /// Something exists already, according to the meta group.
    #[error("{reason}")]
    Exists { reason: String },
}

impl PartError for AdminError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::NoNode { .. } => (S::NOT_FOUND, "no-node", Some("node")),
            Self::NoShard { .. } => (S::NOT_FOUND, "no-shard", Some("shard")),
            Self::NoZone { .. } => (S::BAD_REQUEST, "no-zone", Some("home_zone")),
            Self::TenantTaken { .. } => (S::CONFLICT, "tenant-taken", Some("tenant_id")),
            Self::KeyTaken | Self::KeyEnded => (S::CONFLICT, "key-taken", Some("key")),
            Self::HistoryUnknown => (S::SERVICE_UNAVAILABLE, "unavailable", None),
            Self::NoKey | Self::NoAdminKey => (S::NOT_FOUND, "no-key", Some("key_id")),
            Self::NoTenantsFile => (S::CONFLICT, "no-tenants-file", None),
            Self::TenantsFile { .. } => (S::UNPROCESSABLE_ENTITY, "tenants-file", None),
            Self::Exists { .. } => (S::CONFLICT, "exists", None),
        }
    }
}

fn zone_choices(zones: &[String]) -> String {
    if zones.is_empty() {
        return "no node has one; set `zone` in ranch.toml, and restart the nodes".to_owned();
    }
    format!("choose one of {}", zones.join(", "))
}
