//! `metrics`: the metrics of the whole cluster for Prometheus, from any router. Metrics of tenants
//! come from the leaders of their shards, all other metrics from each node and from this router.

mod load;
pub(super) mod tenants;

use http::header::HeaderValue;
use ranch_api::admin::{Check, Cluster, Healing, Tolerance};
use ranch_proto::schema::{GroupStatus, MetricFamily};
use ranch_router::toolkit::describe::{Description, STRING, reply};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{Call, Page, date, tenant_loads};

use crate::cluster::monitor::Monitor;
use crate::cluster::{backup, node_statuses};

const CONTENT_TYPE: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

pub async fn respond(call: &Call<'_>, monitor: &Monitor) -> Response {
    let (families, loads, nodes) = futures_util::join!(
        tenants::families(call.app),
        tenant_loads::sample(call.app),
        node_statuses(call.app)
    );
    let mut page = Page::default();
    for family in families {
        page.add(family);
    }
    load::add_to(&mut page, &loads, call.app.options.metrics_max_tenants as usize);
    let mut up =
        MetricFamily::gauge("ranch_up", "1 for a node that answers, 0 for one that does not.");
    for (node, status) in &nodes {
        let value = if status.is_some() { 1.0 } else { 0.0 };
        up.push(&[("node", &node.to_string())], value);
    }
    page.add(up);
    let mut names = MetricFamily::gauge("ranch_node_info", "1, with the name of a node.");
    for (id, node) in &call.app.directory().read().nodes {
        names.push(&[("node", &id.to_string()), ("name", &node.name)], 1.0);
    }
    page.add(names);
    let help = "1 while every shard can be written to, as /health/ready says; 0 otherwise.";
    let cluster = monitor.recent_cluster(call.app).await;
    let ready = cluster.is_ready();
    page.add(MetricFamily::gauge("ranch_ready", help).with(&[], f64::from(u8::from(ready))));
    page.add(findings(&cluster));
    cluster.tolerance.iter().flat_map(tolerance).for_each(|family| page.add(family));
    cluster.healing.iter().flat_map(healing).for_each(|family| page.add(family));
    for (node, status) in nodes {
        let Some(status) = status else { continue };
        let node = node.to_string();
        page.add_of_node(&node, groups(&status.groups));
        page.add_of_node(&node, status.metrics);
    }
    for family in call.app.metrics.families() {
        page.add(family);
    }
    let last = backup::last(&call.app.directory().read(), date::now_ms());
    for family in backup::metrics(&last) {
        page.add(family);
    }
    for certificates in &call.app.options.certificates {
        certificates.0.metrics().into_iter().for_each(|family| page.add(family));
    }
    let help = "Times the tenants file could not be applied.";
    let mut errors = MetricFamily::counter("ranch_tenants_file_errors_total", help);
    errors.push(&[], monitor.tenants_file.as_ref().map_or(0.0, |file| file.errors() as f64));
    page.add(errors);
    response::of(CONTENT_TYPE, bytes::Bytes::from(page.render()))
}

/// The number of findings of every check. The remedy is a label, so that alerts can show it.
fn findings(cluster: &Cluster) -> MetricFamily {
    let help = "Findings of a check, as `ranch status` lists them; 0 if the check passes.";
    let mut family = MetricFamily::gauge("ranch_check_findings", help);
    for Check { code, severity, remedy, .. } in Check::ALL {
        let count = cluster.checks.iter().filter(|it| it.code == *code).count();
        let labels = [("code", *code), ("level", severity.name()), ("remedy", *remedy)];
        family.push(&labels, count as f64);
    }
    family
}

fn tolerance(Tolerance { nodes, zones, critical_zones }: &Tolerance) -> [MetricFamily; 2] {
    let help = "1 if every group would survive the failure of a zone; 0 otherwise.";
    let mut by_zone = MetricFamily::gauge("ranch_zone_may_fail", help);
    for (zones, value) in [(zones, 1.0), (critical_zones, 0.0)] {
        for zone in zones {
            by_zone.push(&[("zone", zone.as_str())], value);
        }
    }
    let help = "Further nodes that may fail while every group keeps its majority.";
    let total = MetricFamily::gauge("ranch_tolerated_node_failures", help);
    [total.with(&[], f64::from(*nodes)), by_zone]
}

fn healing(status: &Healing) -> [MetricFamily; 3] {
    let help = "1 for what the cluster does about an absent node, or waits for.";
    let mut steps = MetricFamily::gauge("ranch_healing_step", help);
    let help = "Time until the replacement of an absent node starts.";
    let mut starts = MetricFamily::gauge("ranch_healing_starts_in_seconds", help);
    for it in &status.nodes {
        let node = it.node.to_string();
        steps.push(&[("node", node.as_str()), ("step", it.step.as_str())], 1.0);
        if let Some(seconds) = it.replace_in_s {
            starts.push(&[("node", node.as_str())], seconds as f64);
        }
    }
    let paused = MetricFamily::gauge("ranch_healing_paused_seconds", "The rest of a pause.");
    [steps, starts, paused.with(&[], status.paused_s as f64)]
}

/// A Raft gauge: its name, its help text, and its value in the status of a group.
type Gauge = (&'static str, &'static str, fn(&GroupStatus) -> f64);

const GAUGES: [Gauge; 8] = [
    ("ranch_raft_term", "The term of a replica.", |group| group.term as f64),
    ("ranch_raft_is_leader", "1 for the replica that leads its group and is followed.", |group| {
        f64::from(u8::from(group.state == "leader" && !group.lost_majority))
    }),
    ("ranch_raft_last_index", "The last log entry of a replica.", |group| group.last_index as f64),
    ("ranch_raft_applied_index", "The last entry applied by a replica.", |group| {
        group.applied as f64
    }),
    ("ranch_raft_durable_index", "The last entry whose effects a replica has on disk.", |group| {
        group.durable_applied as f64
    }),
    ("ranch_raft_lag_entries", "Log entries that a replica has not applied yet.", |group| {
        group.last_index.saturating_sub(group.applied) as f64
    }),
    ("ranch_shard_history_bytes", "Earlier versions of scrolls in a replica.", |group| {
        group.history_bytes as f64
    }),
    (
        "ranch_shard_unfreed_parts",
        "Parts of deleted contents that are still to be freed.",
        |group| group.unfreed_parts as f64,
    ),
];

/// Raft metrics of the replicas on one node.
fn groups(groups: &[GroupStatus]) -> Vec<MetricFamily> {
    let mut all: Vec<MetricFamily> = Vec::new();
    for (name, help, value) in GAUGES {
        let mut family = MetricFamily::gauge(name, help);
        for group in groups {
            family.push(&[("group", &group.group.to_string())], value(group));
        }
        all.push(family);
    }
    let help = "Lag of the slowest follower in entries, as its leader reports.";
    let mut behind = MetricFamily::gauge("ranch_raft_follower_lag_entries", help);
    let help = "Time since a majority last acknowledged a leader.";
    let mut acked = MetricFamily::gauge("ranch_raft_quorum_ack_age_seconds", help);
    let help = "Leader changes that a replica has seen since its process started.";
    let mut elections = MetricFamily::counter("ranch_raft_elections_total", help);
    let help = "Committed entries that a replica has not applied yet.";
    let mut backlog = MetricFamily::gauge("ranch_raft_backlog_entries", help);
    let help = "For how long a replica has been applying entries late; 0 if it keeps up.";
    let mut late = MetricFamily::gauge("ranch_raft_apply_late_seconds", help);
    for group in groups {
        let label = group.group.to_string();
        if let Some(entries) = group.backlog {
            backlog.push(&[("group", &label)], entries as f64);
            late.push(&[("group", &label)], group.late_ms as f64 / 1e3);
        }
        elections.push(&[("group", &label)], group.elections as f64);
        if let Some(ms) = group.acked_ms_ago {
            acked.push(&[("group", &label)], ms as f64 / 1e3);
        }
        let lags = group.progress.iter().map(|p| group.last_index.saturating_sub(p.matched));
        if let (true, Some(lag)) = (group.state == "leader", lags.max()) {
            behind.push(&[("group", &label)], lag as f64);
        }
    }
    all.extend([behind, acked, elections, backlog, late]);
    all
}

pub const SHOW: Description = Description::new(
    "Counters and gauges for Prometheus",
    &[],
    &[reply(200, &[("text/plain", STRING)], "Prometheus text.")],
);
