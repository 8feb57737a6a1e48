//! `GET admin/load`: what each tenant costs at the moment.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The load of all tenants during an interval.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct LoadResponse {
    /// Length of the interval.
    pub seconds: f64,
    /// The tenants that were active, highest load first.
    pub tenants: Vec<TenantRates>,
    /// Nodes whose load is missing, because they did not respond.
    pub nodes_missing: Vec<u32>,
}

/// The load of one tenant on all nodes and on the router that responds.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize, ToSchema)]
pub struct TenantRates {
    /// Id of the tenant.
    pub tenant_id: String,
    /// The shard that stores it.
    pub shard: u32,
    /// The tenant's share of a busy node is proportional to this weight.
    pub weight: u32,
    /// Milliseconds of work in each second.
    pub work_ms_per_s: f64,
    /// Milliseconds of waiting in each second, summed over its requests.
    pub wait_ms_per_s: f64,
    /// Rejections in each second. A request that the router retries can be rejected repeatedly.
    pub rejections_per_s: f64,
}
