//! Operations on a running ranch under load: machines join, are drained, leave, and fail meanwhile.
//! The checker of `ranch-chaos` verifies all responses. Tests name the promises of
//! `chaos/README.md` that they check, such as R1.

mod credentials;
mod data_of_another_ranch;
mod drain;
mod grow;
mod growing_ranch;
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
mod tenant_moves;
mod tls;
mod upgrade;
pub(crate) mod versions;
mod wrong_addresses;
mod zones;

use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Ranch, Workload};

use crate::support::{self, LIMIT, judge};

/// Tenant of the load.
const TENANT: &str = "will";

/// Number of tenants that send requests while machines join and leave.
const TENANTS: u32 = 100;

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
