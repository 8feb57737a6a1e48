//! The versions that nodes and routers support, and why the cluster is not at the newest one.

use std::collections::BTreeSet;

use ranch_api::admin::{Check, Cluster, Node, Router, Versions};
use ranch_proto::schema::{NodeRecord, NodeStatusReply};
use ranch_proto::versions::{SERVED_MIN, SupportedVersions};
use ranch_proto::{Directory, NodeId};
use ranch_router::toolkit::date;

use super::{StatusReplies, listed};

/// Identifies one run of a node's process.
pub(super) fn boot_id(reply: &NodeStatusReply) -> String {
    format!("{:016x}", reply.boot)
}

/// The routers that follow any of the nodes.
pub(super) fn routers(replies: &StatusReplies) -> Vec<Router> {
    let mut routers: Vec<_> = replies.values().flatten().flat_map(|reply| &reply.routers).collect();
    routers.sort_by_key(|router| (&router.host, router.process.as_ref().map(|one| one.boot)));
    // A router that has just switched to another node may still be listed by the previous one.
    routers.dedup_by(|a, b| a.process.is_some() && a == b);
    routers.into_iter().map(Router::from).collect()
}

/// The [ids](ranch_router::RouterIdentity::id) of the routers that can send notifications.
pub(super) fn router_ids(replies: &StatusReplies) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    for reply in replies.values().flatten() {
        ids.extend(reply.can_notify.then_some(u64::from(reply.node)));
        let processes = reply.routers.iter().filter_map(|router| router.process.as_ref());
        ids.extend(processes.map(|process| process.boot));
    }
    ids
}

/// The cluster versions that a node supports, or last supported.
pub(super) fn formats(record: &NodeRecord, reply: Option<&NodeStatusReply>) -> Versions {
    match reply {
        Some(reply) => SupportedVersions::from_wire(reply.versions.as_ref()).formats.into(),
        None => Versions { min: record.format_min.max(1), max: record.format_max.max(1) },
    }
}

/// The protocols that a node speaks.
pub(super) fn protocols(reply: Option<&NodeStatusReply>) -> Option<Versions> {
    Some(SupportedVersions::from_wire(reply?.versions.as_ref()).protocols.into())
}

/// What a cluster waits for whose version is not served.
fn pending_upgrade(at: u32, nodes: &[Node]) -> String {
    let is_absent = |node: &&Node| node.pid.is_none() || node.formats.max < SERVED_MIN;
    let absent: Vec<&str> = nodes.iter().filter(is_absent).map(|node| node.name.as_str()).collect();
    let reason = if absent.is_empty() {
        "all nodes support it, so `ranch upgrade --finish` can raise it".to_owned()
    } else {
        format!("it waits for {}", listed(&absent))
    };
    format!("the ranch is at cluster version {at}, and is served from {SERVED_MIN} on: {reason}")
}

/// When the cluster version rises. The meta group's leader decides that.
fn time_of_rise(replies: &StatusReplies, cluster: &Cluster) -> String {
    let leader = cluster.meta.as_ref().and_then(|meta| meta.leader);
    let reply = leader.and_then(|id| replies.get(&NodeId(id))?.as_ref());
    match reply.map_or(0, |reply| reply.version_held_until_ms) {
        u64::MAX => "only on request, because `ranch upgrade --hold` or [cluster] hold_version \
                     holds it"
            .to_owned(),
        _ if cluster.next_version.is_none() => "a day after the last node is upgraded".to_owned(),
        end_ms if end_ms > date::now_ms() => format!("at {}", date::rfc3339(end_ms)),
        _ => "once all nodes are up".to_owned(),
    }
}

/// Adds the cluster version to `cluster`, a note if some or all nodes support a newer one, and a
/// warning if one of the `fixes` needs that.
pub(super) fn describe(
    directory: &Directory,
    replies: &StatusReplies,
    fixes: &[(u32, &str)],
    cluster: &mut Cluster,
) {
    let at = directory.version();
    cluster.cluster_version = at;
    if directory.awaits_upgrade() {
        cluster.report(Check::UPGRADE_PENDING, pending_upgrade(at, &cluster.nodes));
    }
    let all = cluster.nodes.iter().map(|node| node.formats.max).min().unwrap_or(at);
    let any = cluster.nodes.iter().map(|node| node.formats.max).max().unwrap_or(at);
    cluster.next_version = (all > at).then_some(all);
    for router in &cluster.routers {
        let (host, build) = (&router.host, router.build());
        if all > at && !router.supports(all) {
            cluster.next_version = None;
            cluster.notes.push(format!(
                "the ranch stays at cluster version {at} until the router at {host} (version \
                 {build}) supports {all}, too: upgrade it, or stop it"
            ));
        } else if !router.supports(at) {
            cluster.notes.push(format!(
                "the router at {host} (version {build}) does not support cluster version {at}, so \
                 some of its requests may fail: upgrade it"
            ));
        }
    }
    if directory.awaits_upgrade() {
        return;
    }
    let when = time_of_rise(replies, cluster);
    let waiting = fixes.iter().filter(|(since, _)| at < *since);
    let waiting: Vec<&str> = waiting.map(|(_, text)| *text).collect();
    if directory.cluster.is_some() && !waiting.is_empty() {
        let message = format!(
            "these fixes take effect only when the cluster version rises, which happens {when}: {}",
            waiting.join("; ")
        );
        cluster.report(Check::FIXES_WAITING, message);
    }
    if cluster.next_version.is_some() {
        cluster.notes.push(format!(
            "the ranch is at cluster version {at} and all nodes support {all}: it is raised \
             {when}. `ranch upgrade --finish` raises it now. Until then, every node can return to \
             the previous version"
        ));
    } else if all <= at && any > at {
        let behind = cluster.nodes.iter().filter(|node| node.formats.max < any);
        let behind: Vec<&str> = behind.map(|node| node.name.as_str()).collect();
        cluster.notes.push(format!(
            "the ranch stays at cluster version {at} until {} supports {any}, too",
            behind.join(", ")
        ));
    }
}
