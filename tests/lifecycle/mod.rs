//! Operations on a running ranch under load: machines join, are drained, leave, and fail meanwhile.
//! The checker of `ranch-chaos` verifies all responses. Tests name the promises of
//! `chaos/README.md` that they check, such as R1.

mod credentials;
mod data_of_another_ranch;
mod drain;
mod grow;
mod healing;
mod https;
mod join;
mod join_secret;
mod join_with_tls;
mod kills_during_moves;
mod loopback_key;
mod model;
mod new_addresses;
mod refusals;
mod refused_certificates;
pub(crate) mod released;
mod router_restarts;
mod status;
mod tenant_moves;
mod tls;
mod upgrade;
pub(crate) mod versions;
mod wrong_addresses;
mod zones;

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Layout, Ranch, Response, Workload};

use crate::support::{self, LIMIT, judge};

/// Tenant of the load.
const TENANT: &str = "will";

/// Number of tenants that send requests while machines join and leave.
const TENANTS: u32 = 100;

/// One node, and two machines that may join it.
fn one_node() -> Layout {
    Layout { nodes: 1, spare: 2, ..Layout::default() }
}

/// Starts a prepared ranch, adds a tenant, and returns its key.
async fn start(ranch: &mut Ranch) -> String {
    support::start_and_wait(ranch).await;
    support::wait_until_formed(ranch, ranch.node_ids().len() as u32).await;
    ranch.add_tenant(TENANT).await.expect("a tenant can be added")
}

/// Sends a POST request to the cluster's admin API.
async fn post(ranch: &Ranch, path: &str) -> Response {
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let path = format!("/api/v2/admin/cluster/{path}");
    let json = [("accept", "application/json")];
    admin.send(Method::POST, &path, &json, "").await.expect("an answer")
}

/// Starts load of a hundred tenants with one client each, and waits until requests succeed. The
/// rate is limited, because unlimited clients would use the whole machine.
async fn load_of_a_hundred(ranch: &Ranch, seed: u64) -> RunningWorkload {
    let mut tenants = Vec::new();
    for number in 1..=TENANTS {
        let id = format!("tenant-{number}");
        let key = ranch.add_tenant(&id).await.expect("a tenant can be added");
        tenants.push((id, key));
    }
    let (id, key) = tenants[0].clone();
    let workload = Workload {
        tenants,
        clients: TENANTS,
        circle: 1,
        rate_per_s: Some(support::LOAD_RATE_PER_S),
        seed,
        ..Workload::new(ranch.addr(), &id, &key)
    };
    support::start_workload(workload).await
}

/// Starts load on a ranch and waits until requests succeed.
async fn load(ranch: &Ranch, key: &str, seed: u64) -> RunningWorkload {
    support::load(ranch, TENANT, key, seed).await
}
