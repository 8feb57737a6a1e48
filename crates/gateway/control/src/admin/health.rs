//! Health checks for load balancers, clients and people. They need no key and count against no
//! limit, so they must be cheap. They reveal nothing about tenants, except to a key's owner.

use std::collections::HashSet;
use std::iter::repeat_with;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::DATE;
use http::{HeaderValue, StatusCode};
use ranch_api::admin::{Backlog, Check, Cluster, Finding, Node, Severity};
use ranch_proto::GroupId;
use ranch_router::toolkit::auth::Identity;
use ranch_router::toolkit::describe::{
    Description, FLAG, Parameter, Reply, STRING, json, query, schema,
};
use ranch_router::toolkit::params::{self, Query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, App, date};
use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::monitor::Monitor;
use crate::cluster::node_subject;
use crate::tenants_file::TenantsFile;

/// Random characters that make a response fill a packet, even after compression.
const PADDING_CHARS: usize = 2_400;

#[derive(Serialize, ToSchema)]
struct Summary {
    #[schema(schema_with = statuses)]
    status: &'static str,
    shards: usize,
    shards_with_leader: usize,
    nodes: usize,
    nodes_up: usize,
    scrolls: u64,
    #[schema(required)]
    last_write: Option<String>,
    version: &'static str,
    /// The replicas that have a backlog.
    backlog: Vec<ReplicaBacklog>,
    /// The checks that fail. Only `admin/cluster` has their messages, which may name tenants.
    checks: Vec<FailedCheck>,
    /// Why this router accepts no key; absent if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct FailedCheck {
    code: &'static str,
    severity: Severity,
    remedy: &'static str,
}

#[derive(Serialize, ToSchema)]
struct ReplicaBacklog {
    /// 0 is the meta group.
    shard: u32,
    #[serde(flatten)]
    backlog: Backlog,
}

#[derive(Serialize, ToSchema)]
struct State {
    #[schema(schema_with = statuses)]
    status: &'static str,
    /// Why this router accepts no key; absent if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Serving {
    #[schema(schema_with = statuses)]
    status: &'static str,
    /// Present if the request has padding.
    #[serde(skip_serializing_if = "Option::is_none")]
    padding: Option<String>,
}

/// Whether this process is running.
pub fn live(query: Option<&str>) -> Result<Response, ApiError> {
    // The flag has no effect here, but a malformed one is an error.
    must_be_settled(query)?;
    let mut response = response::json(StatusCode::OK, &State { status: "ok", reason: None });
    // Clients learn the cluster's time here. Other responses show this machine's clock.
    if let Ok(now) = HeaderValue::try_from(date::http(date::now_ms())) {
        response.headers_mut().insert(DATE, now);
    }
    Ok(response)
}

/// Whether the key's tenant can be served, or else any tenant. `identity` is present for a request
/// with a key.
pub async fn serving(
    app: &App,
    monitor: &Monitor,
    identity: Option<Result<Identity, ApiError>>,
    query: Option<&str>,
) -> Response {
    // Only Ranch's own clients ask for padding, and they fail over without a notice.
    let is_padded = params::is_given(query, "padding");
    if !is_padded {
        *monitor.balancer_asked.lock() = Some(tokio::time::Instant::now());
    }
    let is_serving = !monitor.is_stopping.load(Relaxed)
        && is_serving(app, monitor, identity, query).await
        && !is_starting(app);
    let status = if is_serving { "serving" } else { "not serving" };
    let padding =
        is_padded.then(|| repeat_with(fastrand::alphanumeric).take(PADDING_CHARS).collect());
    response::json(status_code(is_serving), &Serving { status, padding })
}

/// Whether every shard can be written to.
pub async fn ready(
    app: &App,
    monitor: &Monitor,
    query: Option<&str>,
) -> Result<Response, ApiError> {
    let (mut ready, cluster) = readiness(app, monitor, must_be_settled(query)?).await;
    if params::is_given(query, "pod") && Query::parse(query)?.flag("pod")? {
        let was_ready = monitor.pod_was_ready.fetch_or(ready, Relaxed);
        let is_own = |node: &&Node| u64::from(node.id) == app.options.identity.id;
        let is_serving = !is_starting(app) && serves_a_tenant(app, &cluster);
        ready |= is_serving && ready_pods(&cluster, was_ready).iter().any(is_own);
        ready &= !cluster.nodes.iter().filter(is_own).any(|own| has_broken_link(&cluster, own));
    }
    let status = if ready { "ready" } else { "not ready" };
    let reason = app.directory().read().outdated.clone();
    Ok(response::json(status_code(ready), &State { status, reason }))
}

pub async fn summary(
    app: &App,
    monitor: &Monitor,
    query: Option<&str>,
) -> Result<Response, ApiError> {
    let (ready, cluster) = readiness(app, monitor, must_be_settled(query)?).await;
    let summary = Summary {
        status: cluster.status(),
        shards: cluster.shards.len(),
        shards_with_leader: cluster.shards.iter().filter(|shard| shard.leader.is_some()).count(),
        nodes: cluster.nodes.len(),
        nodes_up: cluster.nodes.iter().filter(|node| node.pid.is_some()).count(),
        scrolls: cluster.scrolls,
        last_write: (cluster.last_write_ms > 0).then(|| date::rfc3339(cluster.last_write_ms)),
        version: env!("CARGO_PKG_VERSION"),
        backlog: backlogs(&cluster),
        checks: failed_checks(&cluster),
        reason: app.directory().read().outdated.clone(),
    };
    Ok(response::json(status_code(ready), &summary))
}

/// Whether the cluster is ready, and the status that says so.
async fn readiness(app: &App, monitor: &Monitor, must_be_settled: bool) -> (bool, Arc<Cluster>) {
    // Read before the status, which then has the errors of the file.
    let lacks_tenants = monitor.tenants_file.as_ref().is_some_and(TenantsFile::is_pending);
    let cluster = monitor.recent_cluster(app).await;
    let ready = cluster.is_ready()
        && !is_starting(app)
        && !lacks_tenants
        && (!must_be_settled || is_settled(&cluster));
    (ready, cluster)
}

fn must_be_settled(query: Option<&str>) -> Result<bool, ApiError> {
    Ok(params::is_given(query, "settled") && Query::parse(query)?.flag("settled")?)
}

/// 200, or 503 if clients should wait.
fn status_code(is_healthy: bool) -> StatusCode {
    if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn is_starting(app: &App) -> bool {
    !app.directory().read().is_served()
        || app.options.startup_file.as_ref().is_some_and(|file| file.exists())
}

/// Whether this router reaches the group that answers the requests of a key.
async fn is_serving(
    app: &App,
    monitor: &Monitor,
    identity: Option<Result<Identity, ApiError>>,
    query: Option<&str>,
) -> bool {
    let group = match identity {
        Some(Ok(Identity::Tenant(caller))) => caller.shard.shard,
        Some(Ok(Identity::Admin)) => named_shard(app, query).unwrap_or(GroupId::META),
        // This router cannot tell whether the key is valid.
        Some(Err(ApiError::Forward(_))) => return false,
        // Any working router can refuse a key, so its client should still leave a silent one.
        _ => return serves_a_tenant(app, &*monitor.recent_cluster(app).await),
    };
    monitor.serves(app, group).await
}

/// The shard of the tenant for which an administrator acts.
fn named_shard(app: &App, query: Option<&str>) -> Option<GroupId> {
    Some(GroupId(app.tenant(Query::parse(query).ok()?.get("tenant")?).ok()?.shard))
}

/// Whether all nodes are up and have caught up, so that one of them may stop.
fn is_settled(cluster: &Cluster) -> bool {
    cluster.nodes.iter().all(|node| node.state == "up") && obstacles(cluster).next().is_none()
}

/// The findings that forbid stopping a node. A certificate that expires soon does not count,
/// because Kubernetes could not drain a machine for weeks.
fn obstacles(cluster: &Cluster) -> impl Iterator<Item = &Finding> {
    cluster.checks.iter().filter(|it| it.blocks_upgrade && it.code != Check::CERTIFICATE.code)
}

/// The nodes whose pods stay ready in an unsettled cluster: those that are not at fault. The others
/// use up the disruption budget. If no single node is at fault, all are. A restarted pod waits for
/// a settled cluster, which halts a rollout. One pod always keeps the service reachable: the one
/// that a rollout reaches last.
fn ready_pods(cluster: &Cluster, was_ready: bool) -> Vec<&Node> {
    let mut up: Vec<_> = cluster.nodes.iter().filter(|node| node.state == "up").collect();
    up.sort_by_key(|node| ordinal(node));
    let mut sound = up.clone();
    sound.retain(|node| {
        obstacles(cluster).all(|it| it.subject != node_subject(node.id, &node.name))
    });
    let has_culprits = (1..cluster.nodes.len()).contains(&sound.len());
    let mut ready = if has_culprits { sound } else { up };
    if !(has_culprits && was_ready) {
        ready.truncate(1);
    }
    ready
}

/// Orders nodes like the pods of a stateful set.
fn ordinal(node: &Node) -> (usize, &str) {
    (node.name.len(), &node.name)
}

/// Whether a node lacks its link to an earlier one that a third node reaches. Each end would blame
/// the other, and so allow the third pod's eviction. The later end takes the blame instead.
fn has_broken_link(cluster: &Cluster, own: &Node) -> bool {
    let reaches = |from: &Node, to: &Node| from.round_trips.iter().any(|it| it.node == to.id);
    let mut earlier = cluster.nodes.iter().filter(|node| ordinal(node) < ordinal(own));
    earlier.any(|other| {
        let is_linked =
            |it: &Node| reaches(it, other) && (other.state != "up" || reaches(other, it));
        !is_linked(own) && cluster.nodes.iter().any(is_linked)
    })
}

fn failed_checks(cluster: &Cluster) -> Vec<FailedCheck> {
    let fails = |check: &&Check| cluster.checks.iter().any(|it| it.code == check.code);
    let describe = |&Check { code, severity, remedy, .. }| FailedCheck { code, severity, remedy };
    Check::ALL.iter().filter(fails).map(describe).collect()
}

/// Whether this router reaches the leader of some tenant's shard; without tenants, of any shard.
fn serves_a_tenant(app: &App, cluster: &Cluster) -> bool {
    let led = cluster.shards.iter().filter(|shard| shard.leader.is_some());
    let led: HashSet<u32> = led.map(|shard| shard.id).collect();
    let directory = app.directory().read();
    let mut tenants = directory.tenants.values().filter(|tenant| tenant.enabled).peekable();
    !led.is_empty() && (tenants.peek().is_none() || tenants.any(|it| led.contains(&it.shard)))
}

fn backlogs(cluster: &Cluster) -> Vec<ReplicaBacklog> {
    let all = cluster.meta.iter().chain(&cluster.shards).flat_map(|shard| {
        shard.backlog.iter().map(|&backlog| ReplicaBacklog { shard: shard.id, backlog })
    });
    all.filter(|replica| replica.backlog.entries > 0).collect()
}

fn statuses() -> utoipa::openapi::Object {
    schema::one_of(&["ok", "degraded", "down", "ready", "not ready", "serving", "not serving"])
}

const SETTLED: Parameter =
    query("settled", FLAG, "Also require that all nodes are up and have caught up.");
const POD: Parameter = query("pod", FLAG, "For an embedded router: excuse other nodes' faults.");
const TENANT: Parameter = query("tenant", STRING, "With an admin key: the tenant to ask about.");
const PADDING: Parameter =
    query("padding", STRING, "Any text. The response is then larger than a packet, too.");
const HEALTHY: Reply = json::<State>(200, "Healthy.");
const NOT_READY: Reply = json::<State>(503, "Not ready.");

pub const SUMMARY: Description = Description::new(
    "Health of the cluster",
    &[],
    &[json::<Summary>(200, "Healthy."), json::<Summary>(503, "Not ready.")],
);

pub const LIVE: Description = Description::new("Whether this process is running", &[], &[HEALTHY]);

pub const READY: Description = Description::new(
    "Whether every shard can be written to",
    &[SETTLED, POD],
    &[HEALTHY, NOT_READY],
);

pub const SERVING: Description = Description::new(
    "Whether this router can serve the key's tenant, or else any tenant",
    &[TENANT, PADDING],
    &[json::<Serving>(200, "Healthy."), json::<Serving>(503, "Not ready.")],
);

#[cfg(test)]
mod tests {
    use ranch_api::admin::RoundTrip;

    use super::*;

    #[test]
    fn an_unsettled_cluster_has_ready_and_unready_pods() {
        let ready = |full: &[u32], was_ready| {
            let name = |id| format!("ranch-{id}");
            let node = |id| Node { id, name: name(id), state: "up".to_owned(), ..Node::default() };
            let mut cluster = Cluster { nodes: [10, 9, 8].map(node).into(), ..Cluster::default() };
            for &id in full {
                cluster.report_about(Check::DISK_FULL, &node_subject(id, &name(id)), String::new());
            }
            ready_pods(&cluster, was_ready).iter().map(|node| node.id).collect::<Vec<_>>()
        };
        assert_eq!(ready(&[8], true), [9, 10]);
        assert_eq!(ready(&[8], false), [9], "a restarted pod waits");
        assert_eq!(ready(&[8, 9, 10], true), [8]);
        assert_eq!(ready(&[], true), [8]);
    }

    #[test]
    fn the_later_end_of_a_broken_link_is_to_blame() {
        let blamed = |peers: [&[u32]; 3]| {
            let trip = |&node: &u32| RoundTrip { node, min_us: 1, high_us: 1 };
            let nodes = (1..=3).zip(peers).map(|(id, peers)| Node {
                id,
                name: format!("ranch-{id}"),
                state: if peers.is_empty() { "down" } else { "up" }.to_owned(),
                round_trips: peers.iter().map(trip).collect(),
                ..Node::default()
            });
            let cluster = Cluster { nodes: nodes.collect(), ..Cluster::default() };
            let blamed = cluster.nodes.iter().filter(|it| has_broken_link(&cluster, it));
            blamed.map(|it| it.id).collect::<Vec<_>>()
        };
        assert_eq!(blamed([&[], &[3], &[1, 2]]), [2]);
        assert_eq!(blamed([&[3], &[1, 3], &[1, 2]]), [2], "only one direction is broken");
        assert!(blamed([&[], &[3], &[2]]).is_empty(), "the first node is dead");
        assert!(blamed([&[], &[1, 3], &[1, 2]]).is_empty(), "it is slow");
    }
}
