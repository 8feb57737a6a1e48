//! Endpoints for administrators, and the status of the cluster.

pub(crate) mod admin_keys;
pub(crate) mod backup;
pub(crate) mod change;
pub(crate) mod growth;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod metrics;
pub(crate) mod notifications;
pub(crate) mod overview;
pub(crate) mod reload;
pub(crate) mod secrets;
pub(crate) mod tenants;
pub(crate) mod verify;

use http::StatusCode;
use ranch_api::admin::{ClusterResponse, Task};
use ranch_router::toolkit::describe::{self, Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use crate::cluster::monitor::Monitor;
use crate::cluster::{handover, node_statuses};

pub async fn status(call: &Call<'_>, monitor: &Monitor) -> Result<Response, ApiError> {
    if call.query.flag("current")? {
        call.app.catch_up().await?;
    }
    let mut tasks = Vec::new();
    if call.query.flag("tasks")? {
        for status in node_statuses(call.app).await.into_iter().filter_map(|(_, it)| it) {
            tasks.extend(status.tasks.into_iter().map(|task| Task::new(status.node, task)));
        }
    }
    let cluster = handover::wait_out(|| monitor.cluster(call.app)).await;
    let (tenants, tenant_counts) = tenants::list::places(call)?;
    let status = cluster.status().to_owned();
    let response = ClusterResponse { status, cluster, tenants, tenant_counts, tasks };
    Ok(response::json(StatusCode::OK, &response))
}

pub const STATUS: Description = Description::new(
    "Status of nodes, shards and leaders",
    &[
        describe::query("tasks", describe::FLAG, "Include the background tasks of the nodes."),
        describe::query("count_tenants", describe::FLAG, "Count tenants instead of listing them."),
        describe::query(
            "current",
            describe::FLAG,
            "Include every acknowledged change, or fail with 503.",
        ),
    ],
    &[json::<ClusterResponse>(200, "The current state.")],
);
