//! The drill's workload: a light load on temporary tenants, through every router.

use std::collections::BTreeMap;
use std::time::Duration;

use ranch_http_client::api::temporary_tenants::TemporaryTenants;
use ranch_http_client::{Http, Trust};

use super::{DrillError, status};
use crate::client::{Client, Endpoint};
use crate::error::HarnessError;
use crate::workload::{Mix, Workload};

/// Maximum number of shards under load.
const SHARDS_MAX: usize = 12;
/// Maximum number of tenants that are created to find one on each shard.
const TENANTS_MAX: usize = 40;
/// Minimum number of clients per tenant.
const CLIENTS_MIN: usize = 4;
/// Maximum time for a router's first response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses at which these comma-separated URLs respond. Each URL needs at least one; a name
/// often has an IPv6 address on which nothing listens.
pub(super) async fn routers(urls: &str, trust: &Trust) -> Result<Vec<Endpoint>, DrillError> {
    let mut routers = Vec::new();
    for url in urls.split(',').map(str::trim) {
        let resolved = Endpoint::resolve(url, trust).await;
        let (before, mut reason) = (routers.len(), String::new());
        for router in resolved.map_err(HarnessError::io(format!("resolving {url}")))? {
            match Client::at(&router, None).with_limit(PROBE_TIMEOUT).get("/api/v2/version").await {
                Ok(_) => routers.push(router),
                Err(error) => reason = error.to_string(),
            }
        }
        if routers.len() == before {
            return Err(DrillError::NotReady { reason });
        }
    }
    Ok(routers)
}

/// Creates tenants until each shard has one, and returns one id and key per shard. A fault on any
/// leader then affects the workload.
pub(super) async fn cover_shards(
    http: &Http,
    tenants: &mut TemporaryTenants,
) -> Result<Vec<(String, String)>, DrillError> {
    let mut by_shard = BTreeMap::new();
    loop {
        let (id, key) = tenants.add().await?;
        let cluster = status(http).await?;
        let shard = cluster.shard_of(&id).map(|shard| shard.id);
        by_shard.entry(shard).or_insert((id, key.expose().to_owned()));
        let is_covered = by_shard.len() >= cluster.shards.len().min(SHARDS_MAX);
        if is_covered || tenants.ids().len() == TENANTS_MAX {
            return Ok(by_shard.into_values().collect());
        }
    }
}

pub(super) fn workload(
    routers: &[Endpoint],
    tenants: Vec<(String, String)>,
    rate: u32,
) -> Workload {
    // Clients take tenants and routers in turn. Repeating each router pairs it with every tenant.
    let repeated = routers.iter().flat_map(|router| vec![router.clone(); tenants.len()]);
    Workload {
        routers: repeated.collect(),
        clients: (tenants.len() * routers.len().max(CLIENTS_MIN)) as u32,
        tenants,
        circle: 5,
        seed: fastrand::u64(..),
        mix: Mix { swap: 5, again: 5, ..Mix::PLAIN },
        keyed_percent: 50,
        rate_per_s: Some(rate.into()),
        open_loop: true,
        ..Workload::new(routers[0].addr, "", "")
    }
}
