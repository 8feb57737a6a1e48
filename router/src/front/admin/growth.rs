//! Endpoints that move tenants, add shards, change the number of replicas, and show the plan.
//!
//! They reject requests that are impossible in the nodes' current state. The meta group checks all
//! other conditions.

pub(crate) mod plan;
pub(crate) mod settings;
pub(crate) mod tenant_move;

use ranch_placement::Survey;
use ranch_proto::schema::MetaStatus;
use ranch_proto::{Directory, NodeId};

use crate::cluster::catch_up::mib;
use crate::forwarding::{ApiError, Call, ForwardError};
use crate::front::admin::change::{Change, change_directory};

async fn propose(
    call: &Call<'_>,
    change: impl Into<Change<'_>>,
    audit_name: &'static str,
    tenant: &str,
) -> Result<(), ApiError> {
    let result = change_directory(call, change.into(), audit_name, tenant).await?;
    match result.status() {
        MetaStatus::MetaOk => Ok(()),
        MetaStatus::MetaExists | MetaStatus::MetaNotFound => {
            Err(ApiError::NotNow { reason: result.reason })
        }
        MetaStatus::MetaInvalid => Err(ApiError::Refused { reason: result.reason }),
        MetaStatus::MetaNotBootstrapped => Err(ForwardError::Unavailable.into()),
        MetaStatus::MetaUnspecified | MetaStatus::MetaKeyReused => Err(ApiError::InvalidReply),
    }
}

/// Refuses a change that adds more bytes to a node than it has free.
fn check_space(
    directory: &Directory,
    survey: &Survey,
    (node, bytes): (NodeId, u64),
) -> Result<(), ApiError> {
    let Some(free) = survey.free_bytes(node).filter(|free| *free < bytes) else { return Ok(()) };
    let reason = format!(
        "{} has too little disk space: it would get {}, and has {} free above its reserve; free \
         space or add nodes first",
        node_name(directory, node),
        mib(bytes),
        mib(free)
    );
    Err(ApiError::NotNow { reason })
}

fn node_name(directory: &Directory, node: NodeId) -> String {
    directory.nodes.get(&node).map_or_else(|| format!("node {node}"), |known| known.name.clone())
}
