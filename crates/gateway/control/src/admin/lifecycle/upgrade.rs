//! Raises the cluster version by hand, for clusters with `hold_version`.

use http::StatusCode;
use ranch_api::admin::FinishUpgradeResponse;
use ranch_proto::schema::{RaiseVersion, meta_command::Action, record};
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::propose;

/// Raises the cluster version to the newest that all nodes are recorded to support. The meta group
/// refuses this if a node is down or runs another version by now.
pub async fn finish(call: &Call<'_>) -> Result<Response, ApiError> {
    let (before, to) = {
        let directory = call.app.directory().read();
        let newest = directory.nodes.values().map(|node| node.format_max.max(1)).min();
        (directory.version(), newest.unwrap_or(0).max(directory.version()))
    };
    let action = Action::RaiseVersion(RaiseVersion { to });
    match propose(call, action, "finish upgrade", &to.to_string()).await? {
        record::Entity::Cluster(cluster) => {
            let cluster_version = cluster.version.max(1);
            let response = FinishUpgradeResponse { cluster_version, before };
            Ok(response::json(StatusCode::OK, &response))
        }
        _ => Err(ApiError::InvalidReply),
    }
}

pub const FINISH: Description = Description::new(
    "Raise the cluster version to the newest that all nodes support; irreversible",
    &[],
    &[json::<FinishUpgradeResponse>(200, "The new state.")],
);
