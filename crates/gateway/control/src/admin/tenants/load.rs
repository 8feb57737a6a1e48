//! `admin/load`: the rates of work, waiting time and rejections of tenants, from two samples of
//! their counters.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use ranch_api::admin::{LoadResponse, TenantRates};
use ranch_proto::Directory;
use ranch_proto::schema::{LoadCounters, TenantLoads};
use ranch_router::toolkit::describe::{Description, Parameter, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::tenant_loads::{LoadSample, sample};
use ranch_router::toolkit::{ApiError, Call};

const SECONDS_DEFAULT: u64 = 2;
/// Maximum interval, well below the timeouts of clients and proxies.
const SECONDS_MAX: u64 = 30;

pub async fn respond(call: &Call<'_>) -> Result<Response, ApiError> {
    let seconds = call.query.number("seconds")?.unwrap_or(SECONDS_DEFAULT);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(ApiError::BadParameter { field: "seconds", expected: "a number from 1 to 30" });
    }
    let began = Instant::now();
    let before = sample(call.app).await;
    tokio::time::sleep_until((began + Duration::from_secs(seconds)).into()).await;
    let interval = began.elapsed();
    let after = sample(call.app).await;
    let rates = rates(&call.app.directory().read(), &before, &after, interval);
    Ok(response::json(StatusCode::OK, &rates))
}

fn rates(
    directory: &Directory,
    before: &LoadSample,
    after: &LoadSample,
    interval: Duration,
) -> LoadResponse {
    let mut sums: BTreeMap<&str, LoadCounters> = BTreeMap::new();
    let mut processes = vec![(&before.router, &after.router)];
    let mut nodes_missing = Vec::new();
    for (node, after) in &after.nodes {
        match (before.nodes.get(node), after) {
            (Some(Some(before)), Some(after)) => processes.push((before, after)),
            _ => nodes_missing.push(node.0),
        }
    }
    for (tenant, counters) in processes.into_iter().flat_map(|(from, to)| increases(from, to)) {
        sums.entry(tenant).or_default().add(&counters);
    }
    let mut sums: Vec<_> = sums.into_iter().filter(|(_, sum)| *sum != <_>::default()).collect();
    sums.sort_by_key(|(_, sum)| Reverse((sum.work_ns, sum.rejections, sum.wait_ns)));
    let seconds = interval.as_secs_f64();
    let tenants = sums.into_iter().filter_map(|(id, sum)| {
        let tenant = directory.tenants.get(id)?;
        Some(TenantRates {
            tenant_id: id.to_owned(),
            shard: tenant.shard,
            weight: tenant.effective_weight(),
            work_ms_per_s: sum.work_ns as f64 / 1e6 / seconds,
            wait_ms_per_s: sum.wait_ns as f64 / 1e6 / seconds,
            rejections_per_s: sum.rejections as f64 / seconds,
        })
    });
    LoadResponse { seconds, tenants: tenants.collect(), nodes_missing }
}

/// How much the totals of each tenant have grown in one process.
fn increases<'a>(
    before: &'a TenantLoads,
    after: &'a TenantLoads,
) -> impl Iterator<Item = (&'a str, LoadCounters)> {
    let subtract = |after: &LoadCounters, before: &LoadCounters| {
        Some(LoadCounters {
            work_ns: after.work_ns.checked_sub(before.work_ns)?,
            wait_ns: after.wait_ns.checked_sub(before.wait_ns)?,
            rejections: after.rejections.checked_sub(before.rejections)?,
            ..LoadCounters::default()
        })
    };
    after.tenants.iter().map(move |(tenant, after)| {
        // Counters begin at 0 for a tenant that was idle, and after a restart.
        let increase = before.tenants.get(tenant).and_then(|before| subtract(after, before));
        (tenant.as_str(), increase.unwrap_or(*after))
    })
}

const SECONDS: Parameter = query(
    "seconds",
    r#"{"type":"integer","minimum":1,"maximum":30}"#,
    "Length of the measurement; 2 if absent.",
);

pub const MEASURE: Description = Description::new(
    "Measure the load of tenants",
    &[SECONDS],
    &[json::<LoadResponse>(200, "The active tenants, loudest first.")],
);

#[cfg(test)]
mod tests {
    use ranch_proto::NodeId;
    use ranch_proto::schema::TenantRecord;

    use super::*;

    fn loads(work_ms: &[(&str, u64)]) -> TenantLoads {
        let counters = |ms: u64| LoadCounters { work_ns: ms * 1_000_000, ..<_>::default() };
        let tenants = work_ms.iter().map(|(id, ms)| ((*id).to_owned(), counters(*ms)));
        TenantLoads { tenants: tenants.collect() }
    }

    #[test]
    fn rates_survive_restarts_and_missing_nodes() {
        let mut directory = Directory::default();
        for id in ["idle", "quiet", "loud", "restarted"] {
            directory.tenants.insert(TenantRecord { id: id.to_owned(), ..TenantRecord::default() });
        }
        let sample = |nodes: [Option<TenantLoads>; 3], router| LoadSample {
            nodes: (1..).map(NodeId).zip(nodes).collect(),
            router,
        };
        let first = loads(&[("idle", 9_000), ("quiet", 5_000)]);
        let before = sample([Some(first), Some(loads(&[("restarted", 700)])), None], loads(&[]));
        let first = loads(&[("idle", 9_000), ("quiet", 5_010), ("loud", 1_000)]);
        let (second, third) = (loads(&[("restarted", 40)]), loads(&[("quiet", 8_000)]));
        let after = sample([Some(first), Some(second), Some(third)], loads(&[("loud", 200)]));
        let response = rates(&directory, &before, &after, Duration::from_secs(2));
        let work: Vec<_> =
            response.tenants.iter().map(|t| (&*t.tenant_id, t.work_ms_per_s)).collect();
        assert_eq!(work, [("loud", 600.0), ("restarted", 20.0), ("quiet", 5.0)]);
        assert_eq!(response.nodes_missing, [3]);
    }
}
