//! Decides how shards move between nodes: stores their goals (target nodes), starts the next moves
//! within the limits, and removes nodes from the directory that no group needs any more.
//!
//! Each iteration derives all of this from the directory, and the decisions take effect through the
//! meta group. So the next leader continues wherever the last one stopped.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use ranch_placement::{ShardPlacement, available_nodes, goals, replan};
use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    EndMove, MarkNodeLost, NodeRecord, PlanShards, ShardGoal, ShardRecord, StartMove,
    meta_command::Action,
};
use ranch_proto::{GroupId, NodeId, ReplicaId};

#[derive(Clone, Copy, Debug)]
pub(crate) struct MoveLimits {
    /// Replicas of each shard, if there are enough nodes.
    pub(crate) replicas: usize,
    /// Maximum concurrent moves.
    pub(crate) concurrent_max: usize,
    /// Time after which the replicas of a disconnected node are replaced. `None` is never.
    pub(crate) replace_after: Option<Duration>,
}

/// Since when nodes have been disconnected from the leader of the meta group. A new leader starts
/// from zero.
#[derive(Default)]
pub(super) struct Absences {
    since: HashMap<NodeId, Instant>,
}

/// State that the leader of the meta group has in addition to the directory.
pub(super) struct ClusterView<'a> {
    pub(super) limits: MoveLimits,
    /// The connected nodes, including this one.
    pub(super) connected: &'a HashSet<NodeId>,
    /// The voters of the meta group. `None` while its members change.
    pub(super) meta_voters: Option<&'a BTreeSet<u64>>,
}

impl Absences {
    /// Returns the commands that mark nodes as lost, or clear this mark.
    pub(super) fn update(&mut self, directory: &Directory, view: &ClusterView<'_>) -> Vec<Action> {
        let mut changes = Vec::new();
        self.since.retain(|node, _| !view.connected.contains(node));
        for (id, node) in &directory.nodes {
            if view.connected.contains(id) {
                if node.lost {
                    changes.push(Action::MarkNodeLost(MarkNodeLost { id: id.0, lost: false }));
                }
                continue;
            }
            let since = *self.since.entry(*id).or_insert_with(Instant::now);
            let is_long = view.limits.replace_after.is_some_and(|after| since.elapsed() >= after);
            if is_long && !node.lost {
                changes.push(Action::MarkNodeLost(MarkNodeLost { id: id.0, lost: true }));
            }
        }
        changes
    }
}

/// The commands to propose now, in order.
pub(super) fn next_commands(directory: &Directory, view: &ClusterView<'_>) -> Vec<Action> {
    // Added shards that cannot start must not delay the repair of the others.
    let is_growing = directory.cluster.as_ref().is_some_and(|cluster| cluster.growth.is_some());
    if !is_growing && directory.shards.values().any(|shard| !shard.initialized) {
        return Vec::new();
    }
    let goals = plan(directory, view.limits.replicas);
    if !goals.is_empty() {
        // Moves begin in a later round, after the goals are stored.
        return vec![Action::PlanShards(PlanShards { shards: goals })];
    }
    let mut commands = obsolete_moves(directory);
    if commands.is_empty() {
        commands = next_moves(directory, view);
    }
    // A removed node exits, so the meta group must not need its vote. If this node is leaving
    // itself, the next leader removes it.
    let may_vote = |id: &u32| {
        view.meta_voters.is_none_or(|voters| voters.iter().any(|it| ReplicaId(*it).node().0 == *id))
    };
    let empty = empty_nodes(directory).filter(|id| !may_vote(id));
    commands.extend(empty.map(Action::ForgetNode));
    commands
}

/// Whether a node gets replicas: it neither leaves nor is lost.
fn can_have_replicas(node: &NodeRecord) -> bool {
    !node.leaving && !node.lost
}

/// Why a node cannot be removed while others are lost: the remaining nodes would be too few for all
/// replicas. The meta group checks all other conditions.
pub(crate) fn why_not_remove(directory: &Directory, id: u32) -> Option<String> {
    let stays = |node: &&NodeRecord| node.id != id;
    let is_lost = |node: &&NodeRecord| node.lost && !node.leaving;
    let others = || directory.nodes.values().filter(stays);
    let known = directory.nodes.get(&NodeId(id)).filter(|node| !node.leaving)?;
    let (stay, needed) =
        (others().filter(|node| can_have_replicas(node)).count(), directory.nodes_needed());
    let lost: Vec<_> = others().filter(is_lost).map(|node| node.name.as_str()).collect();
    (stay < needed && !lost.is_empty()).then(|| {
        let (name, lost) = (&known.name, lost.join(", "));
        format!(
            "without node {id} ({name}) and {lost}, which is down and being replaced, there would \
             be {stay} nodes for {needed} replicas of each shard: bring that node back or add a \
             machine first, then remove this one"
        )
    })
}

/// The shards whose goals change.
fn plan(directory: &Directory, replicas: usize) -> Vec<ShardGoal> {
    let is_shrinking_to_one =
        directory.nodes.len() == 2 && directory.nodes.values().any(|it| it.leaving);
    let replicas = if is_shrinking_to_one { 1 } else { replicas };
    let (shards, loads) = (goals(directory), directory.loads.clone().unwrap_or_default());
    let planned = replan(&available_nodes(directory), &shards, replicas.max(1), &loads);
    let planned = planned.into_iter().zip(&shards).map(|(mut nodes, shard)| {
        // With too few nodes, the plan keeps unavailable ones. But the meta group rejects a goal
        // with a leaving node that never got its replica.
        let current = directory.shards.get(&shard.0).map(ShardRecord::nodes).unwrap_or_default();
        let is_leaving = |id: &NodeId| directory.nodes.get(id).is_some_and(|node| node.leaving);
        nodes.retain(|id| current.contains(id) || !is_leaving(id));
        (nodes, shard)
    });
    let changed = planned.filter(|(nodes, (_, before))| nodes != before && !nodes.is_empty());
    let goal = |(nodes, (id, _)): (Vec<NodeId>, &ShardPlacement)| {
        let nodes = nodes.into_iter().map(|node| node.0).collect();
        ShardGoal { shard: id.0, nodes }
    };
    changed.map(goal).collect()
}

/// Ends moves to nodes that are no longer in the goal of their shard.
fn obsolete_moves(directory: &Directory) -> Vec<Action> {
    let off_goal = |shard: &&ShardRecord| {
        shard.adding != 0 && !shard.goal_nodes().contains(&ReplicaId(shard.adding).node())
    };
    let aborted = |shard: &ShardRecord| EndMove {
        shard: shard.id,
        adding: shard.adding,
        removing: shard.removing,
        aborted: true,
    };
    directory.shards.values().filter(off_goal).map(aborted).map(Action::EndMove).collect()
}

/// The next moves, up to the limit. A move to a disconnected node does not count towards the limit,
/// so that a node that dies during a move does not block the others.
fn next_moves(directory: &Directory, view: &ClusterView<'_>) -> Vec<Action> {
    let is_running = |shard: &&ShardRecord| {
        let target = ReplicaId(if shard.adding == 0 { shard.removing } else { shard.adding });
        shard.move_ms != 0 && view.connected.contains(&target.node())
    };
    let running = directory.shards.values().filter(is_running).count();
    let mut moves: Vec<_> =
        directory.shards.iter().filter_map(|(id, s)| next_move(*id, s, view)).collect();
    // Shards with too few replicas first.
    moves.sort_by_key(|next| (next.remove != 0, next.shard));
    let free = view.limits.concurrent_max.saturating_sub(running);
    moves.into_iter().take(free).map(Action::StartMove).collect()
}

/// The next move of a shard towards its goal, if it can start one.
fn next_move(id: GroupId, shard: &ShardRecord, view: &ClusterView<'_>) -> Option<StartMove> {
    if shard.goal.is_empty() || shard.move_ms != 0 || !shard.initialized {
        return None;
    }
    let here = shard.nodes();
    let missing: Vec<_> =
        shard.goal.iter().map(|id| NodeId(*id)).filter(|node| !here.contains(node)).collect();
    let surplus = shard
        .replicas
        .iter()
        .copied()
        .find(|replica| !shard.goal.contains(&ReplicaId(*replica).node().0));
    // Nothing is removed while replicas are missing.
    let remove = surplus.filter(|_| shard.replicas.len() >= shard.goal.len()).unwrap_or(0);
    match missing.iter().find(|node| view.connected.contains(node)) {
        Some(node) => Some(StartMove { shard: id.0, add: node.0, remove }),
        None if missing.is_empty() && remove != 0 => {
            // The remaining replicas must be able to commit the change.
            let remaining = here.iter().filter(|node| **node != ReplicaId(remove).node());
            let connected = remaining.filter(|node| view.connected.contains(node)).count();
            (2 * connected >= here.len()).then_some(StartMove { shard: id.0, add: 0, remove })
        }
        None => None,
    }
}

/// The leaving nodes that have no replicas left.
pub(super) fn empty_nodes(directory: &Directory) -> impl Iterator<Item = u32> + '_ {
    let leaving = directory.nodes.values().filter(|node| node.leaving).map(|node| node.id);
    leaving.filter(|id| {
        let node = NodeId(*id);
        !directory.shards.values().any(|shard| {
            let moving = [shard.adding, shard.removing].map(|id| ReplicaId(id).node());
            shard.nodes().contains(&node) || moving.contains(&node) || shard.goal.contains(id)
        })
    })
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{Record, record};

    use super::*;

    #[test]
    fn refuses_to_remove_a_node_if_too_few_remain() {
        let mut directory = Directory::default();
        let mut put = |id: u32, lost| {
            let node = NodeRecord { id, name: format!("node{id}"), lost, ..Default::default() };
            directory.apply(Record { entity: Some(record::Entity::Node(node)), removed: false });
            let replicas = (1..=3).map(|id| ReplicaId::new(NodeId(id), 1).0).collect();
            let shard = ShardRecord { id: 1, replicas, initialized: true, ..Default::default() };
            directory.apply(Record { entity: Some(record::Entity::Shard(shard)), removed: false });
            directory.clone()
        };
        for id in 1..=3 {
            put(id, false);
        }
        assert_eq!(why_not_remove(&put(4, false), 1), None, "three remain");
        let lost = put(4, true);
        let refused = why_not_remove(&lost, 1).unwrap();
        assert!(
            refused.starts_with("without node 1 (node1) and node4, which is down"),
            "{refused}"
        );
        assert!(
            refused.contains("2 nodes for 3 replicas") && refused.contains("add a machine"),
            "{refused}"
        );
        assert_eq!(why_not_remove(&lost, 4), None, "it has no replicas");
        assert_eq!(why_not_remove(&lost, 9), None, "no such node");
        assert_eq!(why_not_remove(&put(5, false), 1), None, "three remain");
    }
}
