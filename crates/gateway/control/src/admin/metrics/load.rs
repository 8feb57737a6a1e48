//! Metrics of the work, waiting time and rejections of tenants, for each node and for this router.
//! Only the tenants with the highest recent load have metrics of their own, regardless of how much
//! they store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ranch_proto::schema::{LoadCounters, MetricFamily, TenantLoads};
use ranch_router::toolkit::Page;
use ranch_router::toolkit::tenant_loads::LoadSample;

use super::tenants::OTHER;

/// Adds the metrics of at most `limit` tenants, and the sum of the others.
pub fn add_to(page: &mut Page, sample: &LoadSample, limit: usize) {
    let loudest = loudest(sample, limit);
    for (node, loads) in &sample.nodes {
        let Some(loads) = loads else { continue };
        page.add_of_node(&node.to_string(), families("ranch_tenant", loads, &loudest).into());
    }
    for family in families("ranch_router_tenant", &sample.router, &loudest) {
        page.add(family);
    }
}

fn loudest(sample: &LoadSample, limit: usize) -> BTreeSet<&str> {
    let mut sums: BTreeMap<&str, LoadCounters> = BTreeMap::new();
    let processes = sample.nodes.values().flatten().chain([&sample.router]);
    for (tenant, counters) in processes.flat_map(|loads| &loads.tenants) {
        sums.entry(tenant).or_default().add(counters);
    }
    let mut ranked: Vec<_> = sums.into_iter().collect();
    ranked.sort_by_key(|(_, counters)| Reverse(counters.loudness()));
    ranked.into_iter().take(limit).map(|(tenant, _)| tenant).collect()
}

fn families(prefix: &str, loads: &TenantLoads, loudest: &BTreeSet<&str>) -> [MetricFamily; 3] {
    let mut rows = BTreeMap::from([(OTHER, LoadCounters::default())]);
    for (tenant, counters) in &loads.tenants {
        rows.entry(loudest.get(tenant.as_str()).copied().unwrap_or(OTHER))
            .or_default()
            .add(counters);
    }
    let family = |name: &str, help: &str, value: fn(&LoadCounters) -> f64| {
        let mut family = MetricFamily::counter(&format!("{prefix}_{name}"), help);
        for (tenant, counters) in &rows {
            family.push(&[("tenant", tenant)], value(counters));
        }
        family
    };
    [
        family("work_seconds_total", "Work for the requests of a tenant.", |counters| {
            counters.work_ns as f64 / 1e9
        }),
        family("wait_seconds_total", "Time that a tenant's requests waited.", |counters| {
            counters.wait_ns as f64 / 1e9
        }),
        family("rejections_total", "Requests beyond the share of a tenant.", |counters| {
            counters.rejections as f64
        }),
    ]
}
