//! `admin/overview`: the summary that the admin console polls. Unlike `admin/cluster` and
//! `metrics`, its cost does not depend on the number of tenants.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use http::StatusCode;
use ranch_api::admin::Cluster;
use ranch_proto::schema::{Metric, MetricFamily, NodeStatusReply};
use ranch_router::toolkit::Call;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::monitor::Monitor;
use crate::cluster::node_statuses;

/// Lets clients distinguish the counters of several routers behind one address, and detect a
/// restart.
static ROUTER_ID: LazyLock<u32> = LazyLock::new(|| fastrand::u32(..));

#[derive(Serialize, ToSchema)]
struct Overview<'a> {
    status: &'static str,
    cluster: &'a Cluster,
    tenants: usize,
    /// By node id, for the nodes that respond.
    resources: BTreeMap<u32, Resources>,
    certificates: Vec<Certificate>,
    requests: Requests,
}

#[derive(Serialize, ToSchema)]
struct Resources {
    #[schema(required)]
    disk_free_bytes: Option<u64>,
    #[schema(required)]
    disk_reserve_bytes: Option<u64>,
    data_bytes: f64,
    memory_bytes: f64,
    cpu_s: f64,
    uptime_s: f64,
}

#[derive(Serialize, ToSchema)]
struct Certificate {
    /// `None` for a certificate of this router.
    #[schema(required)]
    node: Option<u32>,
    kind: String,
    expires_in_s: f64,
}

/// The requests of tenants to this router since its start.
#[derive(Debug, Default, PartialEq, Serialize, ToSchema)]
struct Requests {
    router: u32,
    uptime_s: f64,
    total: u64,
    client_errors: u64,
    server_errors: u64,
    /// Upper bounds of the buckets of `counts`, which has one more bucket.
    bounds_s: Vec<f64>,
    /// Excludes long polls, which wait on purpose.
    counts: Vec<u64>,
}

pub async fn respond(call: &Call<'_>, monitor: &Monitor) -> Response {
    let app = call.app;
    let (cluster, nodes) = futures_util::join!(monitor.recent_cluster(app), node_statuses(app));
    let of_router: Vec<_> =
        app.options.certificates.iter().flat_map(|all| all.0.metrics()).collect();
    let mut overview = Overview {
        status: cluster.status(),
        cluster: &cluster,
        tenants: app.directory().read().tenants.len(),
        resources: BTreeMap::new(),
        certificates: certificates(None, &of_router).collect(),
        requests: Requests { router: *ROUTER_ID, ..requests(&app.metrics.families()) },
    };
    for (node, status) in &nodes {
        let Some(status) = status else { continue };
        overview.resources.insert(node.0, resources(status));
        overview.certificates.extend(certificates(Some(node.0), &status.metrics));
    }
    response::json(StatusCode::OK, &overview)
}

fn series<'a>(
    families: &'a [MetricFamily],
    name: &'static str,
) -> impl Iterator<Item = &'a Metric> {
    families.iter().filter(move |family| family.name == name).flat_map(|family| &family.metrics)
}

fn sum(families: &[MetricFamily], name: &'static str) -> f64 {
    series(families, name).fold(0.0, |sum, metric| sum + metric.value)
}

fn label<'a>(metric: &'a Metric, name: &str) -> &'a str {
    let pair = metric.labels.as_chunks::<2>().0.iter().find(|pair| pair[0] == name);
    pair.map_or("", |pair| &pair[1])
}

fn resources(status: &NodeStatusReply) -> Resources {
    let value = |name| sum(&status.metrics, name);
    Resources {
        disk_free_bytes: status.disk.as_ref().map(|disk| disk.free_bytes),
        disk_reserve_bytes: status.disk.as_ref().map(|disk| disk.reserve_bytes),
        data_bytes: value("ranch_rocksdb_sst_bytes") + value("ranch_rocksdb_blob_bytes"),
        memory_bytes: value("ranch_process_resident_bytes"),
        cpu_s: value("ranch_process_cpu_seconds_total"),
        uptime_s: value("ranch_uptime_seconds"),
    }
}

fn certificates(node: Option<u32>, families: &[MetricFamily]) -> impl Iterator<Item = Certificate> {
    series(families, "ranch_tls_certificate_expiry_seconds").map(move |metric| Certificate {
        node,
        kind: label(metric, "certificate").to_owned(),
        expires_in_s: metric.value,
    })
}

fn requests(families: &[MetricFamily]) -> Requests {
    let uptime_s = sum(families, "ranch_router_uptime_seconds");
    let mut requests = Requests { uptime_s, ..Requests::default() };
    for metric in series(families, "ranch_http_request_seconds") {
        let endpoint = label(metric, "endpoint");
        if matches!(endpoint, "admin" | "health" | "metrics") {
            continue;
        }
        let count: u64 = metric.counts.iter().sum();
        requests.total += count;
        match label(metric, "status") {
            "4xx" => requests.client_errors += count,
            "5xx" => requests.server_errors += count,
            _ => {}
        }
        if endpoint != "watch" {
            requests.bounds_s.clone_from(&metric.bounds);
            requests.counts.resize(metric.counts.len(), 0);
            for (sum, count) in requests.counts.iter_mut().zip(&metric.counts) {
                *sum += count;
            }
        }
    }
    requests
}

pub const SHOW: Description = Description::new(
    "Status, resources of nodes, certificates and counters of requests, for the console",
    &[],
    &[json::<Overview<'_>>(200, "The current state.")],
);
