//! Chooses the meta group's voters. All other nodes are its learners.

use std::collections::BTreeSet;

use ranch_proto::schema::NodeRecord;
use ranch_proto::{Directory, NodeId, ReplicaId};

use super::shard_moves::empty_nodes;

/// Number of voters below which a lost node keeps its vote.
const VOTERS_MIN: usize = 3;
/// Maximum number of voters.
const VOTERS_MAX: usize = 5;

/// The replicas that should vote, given those that are `voting` now.
///
/// They are spread over the zones. The group has fewer than five voters if only that lets it
/// survive the failure of each zone, but never fewer than a shard has replicas. An even number is
/// allowed, so that both nodes of a cluster of two hold the data.
pub fn meta_voters(
    directory: &Directory,
    voting: &BTreeSet<u64>,
    is_connected: impl Fn(NodeId) -> bool,
) -> BTreeSet<u64> {
    let replica = |node: &NodeRecord| ReplicaId::new(NodeId(node.id), node.incarnation).0;
    let has_vote = |node: &NodeRecord| voting.contains(&replica(node));
    let is_up = |node: &NodeRecord| is_connected(NodeId(node.id));
    // A lost node that is back takes a free vote immediately. Only its replicas wait.
    let is_dead = |node: &NodeRecord| node.lost && !is_up(node);
    // These nodes exit as soon as they have no vote.
    let departing: BTreeSet<u32> = empty_nodes(directory).collect();
    let nodes = || directory.nodes.values();
    // A learner that is down cannot catch up, so it would block the removal of a voter.
    let is_urgent =
        nodes().any(|node| has_vote(node) && (node.lost || departing.contains(&node.id)));
    let may_vote = |node: &&NodeRecord| {
        let may_begin = is_up(node) || !(node.lost || is_urgent);
        !departing.contains(&node.id) && (has_vote(node) || may_begin)
    };
    let mut remaining: Vec<&NodeRecord> = nodes().filter(may_vote).collect();
    if remaining.is_empty() {
        remaining.extend(nodes().filter(|node| has_vote(node)));
    }
    let replicas = directory.cluster.as_ref().map_or(0, |cluster| cluster.replicas as usize);
    let least = replicas.clamp(VOTERS_MIN, VOTERS_MAX);
    let mut ranked: Vec<&NodeRecord> = Vec::new();
    while ranked.len() < VOTERS_MAX {
        let rank = |it: &&NodeRecord| {
            let duty = (is_dead(it), it.lost, it.leaving);
            (duty, in_zone_of(it, &ranked), !has_vote(it), !is_up(it), it.id)
        };
        let best = remaining.iter().copied().min_by_key(rank);
        let Some(next) = best.filter(|node| !is_dead(node) || ranked.len() < least) else { break };
        remaining.retain(|node| node.id != next.id);
        ranked.push(next);
    }
    let is_good = |size: &usize| {
        let voters = &ranked[..*size];
        // A smaller group must not begin with a failure.
        let is_safe = *size >= voting.len().min(ranked.len()) || voters.iter().all(|it| is_up(it));
        is_safe && voters.iter().all(|node| in_zone_of(node, voters) * 2 < *size)
    };
    let size = (least..=ranked.len()).rev().find(is_good).unwrap_or(ranked.len());
    ranked.into_iter().take(size).map(replica).collect()
}

fn in_zone_of(node: &NodeRecord, voters: &[&NodeRecord]) -> usize {
    voters.iter().filter(|other| other.zone == node.zone).count()
}
