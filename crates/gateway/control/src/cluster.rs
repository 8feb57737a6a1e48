//! The status of the whole cluster, from the status of every node, with the findings of all
//! [checks](Check).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ranch_api::admin::{Check, Cluster, Node, RoundTrip, Shard, split_build_name};
use ranch_api::operations::TenantOperation;
use ranch_proto::schema::{DiskStatus, GroupStatus, NodeRecord, NodeStatusReply};
use ranch_proto::versions::FIXES;
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId, ShardError, hex};
use ranch_router::toolkit::{App, date, range_report};

/// Nodes that do not respond in this time count as down. It is longer for distant nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum entries that a replica may lack without being a problem.
const LAG_MAX: u64 = 1_000;
/// Maximum shards, nodes or tenants that one finding names.
const LISTED_MAX: usize = 10;

/// Requests the status of all nodes concurrently. Also returns the ids of their routers.
async fn gather(app: &App) -> (Cluster, BTreeSet<u64>) {
    let (mut replies, mut distrust) = (StatusReplies::new(), Distrust::new());
    for (node, reply) in ask_nodes(app).await {
        if let Err(ShardError::Invalid { detail }) = &reply {
            distrust.insert(node, detail.clone());
        }
        replies.insert(node, reply.ok());
    }
    (summarize(&app.directory().read(), &replies, &distrust), versions::router_ids(&replies))
}

/// The status of each node; `None` for a node that does not respond.
pub async fn node_statuses(app: &App) -> Vec<(NodeId, Option<NodeStatusReply>)> {
    ask_nodes(app).await.into_iter().map(|(node, reply)| (node, reply.ok())).collect()
}

async fn ask_nodes(app: &App) -> Vec<(NodeId, Result<NodeStatusReply, ShardError>)> {
    let nodes: Vec<NodeId> = app.directory().read().nodes.keys().copied().collect();
    let ask = |node| async move { (node, app.try_node_status(node, NODE_TIMEOUT).await) };
    join_all(nodes.into_iter().map(ask)).await
}

type StatusReplies = BTreeMap<NodeId, Option<NodeStatusReply>>;
/// The nodes that a certificate keeps this router from asking, with the reason. They may be
/// serving, because links that are open outlive a certificate.
type Distrust = BTreeMap<NodeId, String>;

fn summarize(directory: &Directory, replies: &StatusReplies, distrust: &Distrust) -> Cluster {
    let now_ms = date::now_ms();
    let mut cluster = Cluster {
        name: directory.cluster.as_ref().map(|cluster| cluster.name.clone()),
        revoked_certificates: directory
            .revoked_certificates
            .keys()
            .map(|id| hex::encode(id))
            .collect(),
        routers: versions::routers(replies),
        backup: Some(backup::last(directory, now_ms)),
        ..Cluster::default()
    };
    for (id, record) in &directory.nodes {
        let reply = replies.get(id).and_then(Option::as_ref);
        let (version, commit) = split_build_name(reply.map_or(&record.version, |a| &a.version));
        cluster.nodes.push(Node {
            id: id.0,
            name: record.name.clone(),
            addr: record.addr.clone(),
            pid: reply.map(|reply| reply.pid),
            state: state(reply, distrust.contains_key(id)).to_owned(),
            duty: moves::duty(directory, record).to_owned(),
            revoked: directory.is_revoked_machine(&record.machine_key),
            version,
            commit,
            boot_id: reply.map(versions::boot_id),
            settings: reply.iter().flat_map(|reply| reply.settings.clone()).collect(),
            formats: versions::formats(record, reply),
            protocols: versions::protocols(reply),
            round_trips: reply.iter().flat_map(|it| &it.round_trips).map(RoundTrip::from).collect(),
        });
        check_node(record, reply, distrust.get(id), &mut cluster);
        cluster.notes.extend(data_loss_note(record));
    }
    let meta = shard(directory, replies, GroupId::META, &mut cluster);
    cluster.meta = directory.cluster.is_some().then_some(meta);
    for group in directory.shards.keys() {
        if tenant_moves::is_starting(directory, *group, now_ms, &mut cluster) {
            continue;
        }
        let shard = shard(directory, replies, *group, &mut cluster);
        cluster.shards.push(shard);
    }
    cluster.moves = moves::summarize(directory, replies);
    tenant_moves::describe(directory, replies, now_ms, &mut cluster);
    cluster.operations = operations(replies);
    clocks::check(directory, replies, &mut cluster);
    links::check(directory, replies, &mut cluster);
    majority::check(directory, replies, now_ms, &mut cluster);
    redundancy::check(directory, replies, &mut cluster);
    cluster.healing = healing::summarize(directory, replies, &cluster);
    healing::check(directory, &mut cluster);
    tolerance::describe(directory, replies, &mut cluster);
    routers::check(directory, replies, &mut cluster);
    home_zones::check(directory, &mut cluster);
    recovery::check(directory, replies, &mut cluster);
    backup::check(directory, now_ms, &mut cluster);
    precautions::check(directory, now_ms, &mut cluster);
    scopes::check(directory, now_ms, &mut cluster);
    settings::check(replies, &mut cluster);
    timeouts::check(&mut cluster);
    maintenance::check(&mut cluster);
    thefts::check(directory, &mut cluster);
    versions::describe(directory, replies, FIXES, &mut cluster);
    cluster.notes.extend(shard_count::note(directory, replies, now_ms));
    cluster.notes.extend(settings::notes(directory, &cluster.nodes));
    cluster
}

/// The running operations on many scrolls, by tenant.
fn operations(replies: &StatusReplies) -> Vec<TenantOperation> {
    // A deposed leader may still report an operation.
    let mut by_id = BTreeMap::new();
    for reported in replies.values().flatten().flat_map(|reply| &reply.operations) {
        if let Some(Ok(operation)) = reported.progress.clone().map(range_report::operation) {
            by_id.insert((reported.tenant.clone(), operation.id.clone()), operation);
        }
    }
    by_id
        .into_iter()
        .map(|((tenant, _), operation)| TenantOperation { tenant, operation })
        .collect()
}

fn check_node(
    record: &NodeRecord,
    reply: Option<&NodeStatusReply>,
    distrust: Option<&String>,
    cluster: &mut Cluster,
) {
    let node = node_subject(record.id, &record.name);
    if let Some(reason) = distrust {
        let message = format!("this router cannot ask {node} for its state: {reason}");
        return cluster.report_about(Check::CERTIFICATE, &node, message);
    }
    let Some(reply) = reply else {
        return cluster.report_about(Check::NODE_DOWN, &node, format!("{node} does not answer"));
    };
    for what in &reply.waiting_for {
        cluster.report_about(
            Check::NODE_CONFLICT,
            &node,
            format!("{node} serves, but waits for {what}"),
        );
    }
    if let Some(DiskStatus { free_bytes, reserve_bytes, full }) = reply.disk {
        let (free, reserve) = (free_bytes >> 20, reserve_bytes >> 20);
        let users = reply.disk_users.iter();
        let users: Vec<_> =
            users.map(|it| format!("{} ({} MiB)", it.tenant, it.bytes >> 20)).collect();
        let mut space = format!("{free} MiB are free and {reserve} MiB are reserved");
        if !users.is_empty() {
            space = format!("{space}; its largest tenants are {}", users.join(", "));
        }
        if full {
            let effect = "it rejects writes until more space is free";
            let message = format!("the disk of {node} is full: {space}; {effect}");
            cluster.report_about(Check::DISK_FULL, &node, message);
        } else if free_bytes / 2 < reserve_bytes
            || reply.disk_users.iter().any(|it| it.is_near_limit)
        {
            cluster.report_about(
                Check::DISK_LOW,
                &node,
                format!("the disk of {node} is nearly full: {space}"),
            );
        }
    }
    if reply.disk_wait_s > 0 {
        let time = roughly(Duration::from_secs(reply.disk_wait_s));
        let message = format!("the disk of {node} hangs: a write has been unfinished for {time}");
        cluster.report_about(Check::DISK_HUNG, &node, message);
    }
    for user in reply.disk_users.iter().filter(|it| it.is_refused) {
        let (tenant, size) = (format!("tenant {}", user.tenant), user.bytes >> 20);
        let message = format!(
            "{node} rejects writes of {tenant}, which uses {size} MiB; the rest of the disk space \
             is kept for smaller tenants"
        );
        cluster.report_about(Check::DISK_SHARE_USED, &tenant, message);
    }
    if !reply.embedding_problem.is_empty() {
        let message = format!("{node} cannot embed passages of {}", reply.embedding_problem);
        cluster.report(Check::EMBEDDINGS, message);
    }
    if let Some(overflow) = &reply.search_overflow {
        for tenant in &overflow.tenants {
            let message = format!(
                "the search index of tenant {tenant} does not fit on {node}, where [storage] \
                 search_index_mb is {}; each search reads all of its scrolls",
                overflow.limit_mb
            );
            cluster.report(Check::SEARCH_INDEX_FULL, message);
        }
    }
    for what in &reply.tls_problems {
        cluster.report_about(Check::CERTIFICATE, &node, format!("{node}: {what}"));
    }
}

/// A node as the subject of its findings.
pub fn node_subject(id: u32, name: &str) -> String {
    format!("node {id} ({name})")
}

fn report_on_node(cluster: &mut Cluster, check: Check, id: u32, message: String) {
    let node = cluster.nodes.iter().find(|node| node.id == id);
    let subject = node.map_or_default(|node| node_subject(id, &node.name));
    cluster.report_about(check, &subject, message);
}

/// A note about a node that has lost its data and returned.
fn data_loss_note(node: &NodeRecord) -> Option<String> {
    if node.returned_ms == 0 {
        return None;
    }
    let how = node.data_loss.trim_end();
    let how = if how.is_empty() { "it had lost its data" } else { how };
    Some(format!(
        "node {} ({}) came back as incarnation {} at {}, because {how}",
        node.id,
        node.name,
        node.incarnation,
        date::rfc3339(node.returned_ms),
    ))
}

/// The first few of `items`, for a message.
fn listed(items: &[impl ToString]) -> String {
    let first: Vec<_> = items.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    match items.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A duration in one unit, for a message.
fn roughly(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{} s", seconds.max(1)),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The status of each replica of a group whose node has replied.
fn statuses_of(
    replies: &StatusReplies,
    id: GroupId,
) -> impl Iterator<Item = (NodeId, &GroupStatus)> {
    replies.iter().filter_map(move |(node, reply)| {
        let groups = &reply.as_ref()?.groups;
        Some((*node, groups.iter().find(|group| group.group == id.0)?))
    })
}

/// The status of a group according to its nodes. Also adds the leader's counts and any problems to
/// `cluster`.
fn shard(
    directory: &Directory,
    replies: &StatusReplies,
    id: GroupId,
    cluster: &mut Cluster,
) -> Shard {
    let statuses = || statuses_of(replies, id);
    let term = statuses().map(|(_, status)| status.term).max().unwrap_or(0);
    // A former leader that does not know its successor has a lower term.
    let leading = statuses().filter(|(_, status)| status.state == "leader");
    let last_leader = leading.max_by_key(|(_, status)| status.term);
    // A leader that no majority follows can neither write nor read.
    let leader = last_leader.filter(|(_, status)| !status.lost_majority);
    let replicas = directory.nodes_of(id);
    let record = directory.shards.get(&id);
    let adding = record.map_or(0, |shard| shard.adding);
    let lag = leader.and_then(|(_, status)| lag_of(status, adding));
    let name = verified::name(id);
    let catching_up = leader
        .map_or_default(|(_, status)| catch_up::check(&name, status, adding, replies, cluster));
    match (leader, last_leader, lag) {
        (None, Some((node, _)), _) => cluster.report(
            Check::NO_LEADER,
            format!(
                "{name} is not served: node {node} leads it, but cannot reach a majority of its \
             replicas"
            ),
        ),
        // The leader may be a node that cannot be asked, which is reported instead.
        (None, None, _) if replicas.iter().any(|node| cluster.is_unknown(node.0)) => {}
        (None, None, _) => cluster.report(Check::NO_LEADER, format!("{name} has no leader")),
        (_, _, Some(lag)) if lag > LAG_MAX && catching_up.is_empty() => {
            let message = format!("a replica of {name} is {lag} entries behind");
            let node = leader.and_then(|(_, status)| slowest(status, adding)).map_or(0, |it| it.0);
            // A node that is down has a finding of its own, with another remedy.
            if !cluster.nodes.iter().any(|it| it.id == node && it.state == "down") {
                report_on_node(cluster, Check::REPLICA_BEHIND, node, message);
            }
        }
        _ => {}
    }
    let voters: Vec<ReplicaId> =
        leader.map_or_default(|(_, status)| status.voters.iter().copied().map(ReplicaId).collect());
    let learners = leader.iter().flat_map(|(_, status)| &status.learners).copied();
    let members: Vec<_> = voters.iter().copied().chain(learners.map(ReplicaId)).collect();
    let all = statuses().map(|(_, status)| status);
    if let Some(message) = verified::problem(&name, &members, all) {
        cluster.report(Check::REPLICAS_DIFFER, message);
    }
    if let Some(message) = verified::overdue(id, replies, date::now_ms()) {
        cluster.report(Check::VERIFY_OVERDUE, message);
    }
    // A replica that a move adds is not a problem.
    for replica in record.iter().flat_map(|shard| &shard.replicas).copied().map(ReplicaId) {
        let node = replica.node();
        // A node that has lost its data answers before the leader knows of the loss.
        let is_missing = matches!(replies.get(&node), Some(Some(_)))
            && !statuses().any(|(_, status)| status.replica == replica.0);
        let is_reported = catching_up.iter().any(|it| it.node == node.0);
        if leader.is_some() && !is_reported && (is_missing || !voters.contains(&replica)) {
            let message = format!("node {node}'s replica of {name} is catching up");
            report_on_node(cluster, Check::REPLICA_BEHIND, node.0, message);
        }
    }
    let backlog: Vec<_> = statuses().filter_map(backlog::of_replica).collect();
    let in_place = backlog.iter().filter(|backlog| backlog.node != ReplicaId(adding).node().0);
    for (node, message) in in_place.filter_map(|it| Some((it.node, backlog::problem(&name, it)?))) {
        report_on_node(cluster, Check::REPLICA_LATE, node, message);
    }
    if let Some((_, status)) = leader
        && id != GroupId::META
    {
        cluster.scrolls += status.scrolls;
        cluster.last_write_ms = cluster.last_write_ms.max(status.last_write_ms);
    }
    Shard {
        id: id.0,
        leader: leader.map(|(node, _)| node.0),
        replicas: replicas.iter().map(|node| node.0).collect(),
        voters: voters.iter().map(ToString::to_string).collect(),
        moving: record.and_then(|shard| moves::moving(shard, leader.map(|(_, status)| status))),
        term,
        lag,
        backlog,
        catching_up,
    }
}

/// The state of a node. A node that has just started is `starting`: it serves requests, but cannot
/// vote yet, so no other node should be stopped.
fn state(reply: Option<&NodeStatusReply>, is_distrusted: bool) -> &'static str {
    match reply {
        None if is_distrusted => "unknown",
        None => "down",
        Some(reply) if reply.starting => "starting",
        Some(_) => "up",
    }
}

/// The node whose replica determines [`lag_of`].
fn slowest(leader: &GroupStatus, adding: u64) -> Option<NodeId> {
    let matched = |id: u64| leader.progress.iter().find(|of| of.replica == id).map(|of| of.matched);
    let members = leader.voters.iter().chain(&leader.learners).copied();
    let others = members.filter(|id| *id != leader.replica && *id != adding);
    others.min_by_key(|id| matched(*id)).map(|id| ReplicaId(id).node())
}

/// Entries that the leader's slowest replica lacks, except the replica that is being added.
fn lag_of(leader: &GroupStatus, adding: u64) -> Option<u64> {
    let others = leader.progress.iter();
    let others = others.filter(|of| of.replica != leader.replica && of.replica != adding);
    let lags = others.map(|progress| leader.last_index.saturating_sub(progress.matched));
    let members = leader.voters.iter().chain(&leader.learners);
    // A replica without any progress lacks everything.
    let silent = members
        .filter(|member| **member != leader.replica && **member != adding)
        .any(|member| !leader.progress.iter().any(|progress| progress.replica == *member));
    let all = silent.then_some(leader.last_index);
    lags.chain(all).max().or(Some(0))
}

mod backlog;
pub mod backup;
pub(crate) mod catch_up;
mod clocks;
pub mod handover;
mod healing;
mod home_zones;
mod links;
mod maintenance;
mod majority;
pub mod monitor;
mod moves;
mod precautions;
mod recovery;
mod redundancy;
mod routers;
mod scopes;
mod settings;
mod shard_count;
pub mod shared_query;
pub mod tenant_moves;
pub(crate) mod thefts;
mod timeouts;
mod tolerance;
mod verified;
mod versions;
mod voters;

#[cfg(test)]
mod tests;
