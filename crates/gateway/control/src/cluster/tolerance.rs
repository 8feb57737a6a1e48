//! How many more nodes, and which zones, may fail before a shard or the meta group stops.

use std::collections::BTreeSet;

use ranch_api::admin::{Check, Cluster, Tolerance};
use ranch_platform::plural::counted;
use ranch_proto::{Directory, GroupId, NodeId};

use super::majority::GONE_AFTER_MS;
use super::voters::Voters;
use super::{LISTED_MAX, StatusReplies};

/// The fewest zones in which a cluster can survive the failure of any one.
const ZONES_MIN: usize = 3;

/// Needs the nodes, the groups and the healing of `cluster`.
pub(super) fn describe(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    if directory.cluster.is_none() || cluster.nodes.iter().any(|node| node.state == "unknown") {
        return;
    }
    let zone_of = |node: &NodeId| directory.nodes.get(node).map_or("", |it| it.zone.as_str());
    let zones: BTreeSet<_> =
        directory.nodes.keys().map(zone_of).filter(|it| !it.is_empty()).collect();
    // `intact` is what `nodes` would be if all voters worked.
    let (mut nodes, mut intact, mut critical) = (usize::MAX, usize::MAX, BTreeSet::new());
    let groups = || cluster.meta.iter().chain(&cluster.shards);
    for group in groups() {
        let voters = Voters::of(directory, replies, GroupId(group.id));
        let mut working = voters.nodes.clone();
        // A voter may answer this router, but not its leader. In an idle group, it does not lag.
        let leader = group.leader.and_then(|id| replies.get(&NodeId(id))?.as_ref());
        working.retain(|node| {
            let silence_ms = leader.and_then(|it| it.silence_ms.get(&node.0));
            silence_ms.is_none_or(|ms| *ms < GONE_AFTER_MS)
                && works(&voters, replies, *node)
                && group.catching_up.iter().all(|it| it.node != node.0)
        });
        let minority = voters.count().saturating_sub(1) / 2;
        let spare = minority.checked_sub(voters.nodes.len() - working.len());
        (nodes, intact) = (nodes.min(spare.unwrap_or(0)), intact.min(minority));
        for zone in &zones {
            if spare < Some(working.iter().filter(|node| zone_of(node) == *zone).count()) {
                critical.insert(*zone);
            }
        }
    }
    let tolerance = Tolerance {
        nodes: nodes as u32,
        zones: zones.difference(&critical).map(|zone| (*zone).to_owned()).collect(),
        critical_zones: critical.iter().map(|zone| (*zone).to_owned()).collect(),
    };
    let mut losses = Vec::new();
    if nodes < intact {
        losses.push(counted(nodes + 1, "more node"));
    }
    // While all nodes run, a critical zone is a matter of the layout, which has its own check.
    let has_failure = cluster.nodes.iter().any(|node| node.state == "down");
    if has_failure && zones.len() >= ZONES_MIN && !critical.is_empty() {
        losses.push(format!("the zone {}", tolerance.critical_zones.join(" or ")));
    }
    // A group that has already stopped is a problem.
    if !losses.is_empty() && groups().all(|group| group.leader.is_some()) {
        let losses = losses.join(" or of ");
        let message = format!("the failure of {losses} can now stop a shard or the meta group");
        // A notification has only this message.
        let steps = cluster.healing.iter().flat_map(|it| &it.nodes).filter(|it| it.replicas > 0);
        let message =
            steps.take(LISTED_MAX).fold(message, |all, it| format!("{all}; {}", it.message));
        cluster.report(Check::TOLERANCE_LOST, message);
    }
    cluster.tolerance = Some(tolerance);
}

/// Whether a node's voter could acknowledge writes. A starting one can do so in a moment.
fn works(voters: &Voters<'_>, replies: &StatusReplies, node: NodeId) -> bool {
    let Some(Some(reply)) = replies.get(&node) else { return false };
    !reply.disk.is_some_and(|disk| disk.full)
        && reply.disk_wait_s == 0
        && voters.replica_on(reply).is_some_and(|replica| !replica.quarantined)
}
