//! Endpoints that move tenants, add shards, change the number of replicas, and show the plan.
//!
//! They reject requests that are impossible in the nodes' current state. The meta group checks all
//! other conditions.

pub(crate) mod plan;
pub(crate) mod settings;
pub(crate) mod tenant_move;

use ranch_placement::{LayoutChange, Survey, forecast};
use ranch_proto::schema::MetaStatus;
use ranch_proto::{Directory, NodeId};
use ranch_router::toolkit::describe::{FLAG, Parameter, query};
use ranch_router::toolkit::{ApiError, Call, ForwardError};

use crate::admin::change::{Change, change_directory};

const FORCE: Parameter = query("force", FLAG, "Proceed even if a node would lack disk space.");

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

/// Refuses a change that would take a node into its margin.
fn check_space(
    directory: &Directory,
    survey: &Survey,
    change: &LayoutChange,
) -> Result<(), ApiError> {
    let expected = forecast(directory, &survey.space(directory), change);
    let Some(objection) = expected.objection(directory) else { return Ok(()) };
    let reason =
        format!("{objection}. Nothing was changed. To insist, add --force (force=true in the API)");
    Err(ApiError::NotNow { reason })
}

fn node_name(directory: &Directory, node: NodeId) -> String {
    directory.nodes.get(&node).map_or_else(|| format!("node {node}"), |known| known.name.clone())
}
