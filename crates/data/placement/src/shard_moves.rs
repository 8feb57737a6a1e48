//! Decides how shards move between nodes: stores their goals (target nodes), starts the next moves
//! within the limits, and removes nodes from the directory that no group needs any more.
//!
//! Each iteration derives all of this from the directory, and the decisions take effect through the
//! meta group. So the next leader continues wherever the last one stopped.

use ranch_proto::directory::Directory;
use ranch_proto::schema::{
    EndMove, Loads, NodeCapacity, NodeRecord, PlanShards, ShardGoal, ShardRecord, StartMove,
    meta_command::Action,
};
use ranch_proto::{GroupId, NodeId, ReplicaId};

use super::replan::replan_within;
use super::{LayoutChange, LeaderView, Presences, ShardPlacement, available_nodes, forecast};

/// The commands that lead to the result of [`plan`], in order. With `is_held`, no lost node's
/// replica begins to move.
pub(super) fn next_commands(
    directory: &Directory,
    view: &LeaderView<'_>,
    planned: &[Vec<NodeId>],
    is_held: bool,
) -> Vec<Action> {
    // Added shards that cannot start must not delay the repair of the others.
    let is_growing = directory.cluster.as_ref().is_some_and(|cluster| cluster.growth.is_some());
    if !is_growing && directory.shards.values().any(|shard| !shard.initialized) {
        return Vec::new();
    }
    let changed = directory.shards.values().zip(planned);
    let changed =
        changed.filter(|(shard, nodes)| !nodes.is_empty() && shard.goal_nodes() != **nodes);
    let goal = |(shard, nodes): (&ShardRecord, &Vec<NodeId>)| ShardGoal {
        shard: shard.id,
        nodes: nodes.iter().map(|node| node.0).collect(),
    };
    let goals: Vec<_> = changed.map(goal).collect();
    if !goals.is_empty() {
        // Moves begin in a later round, after the goals are stored.
        return vec![Action::PlanShards(PlanShards { shards: goals })];
    }
    let mut commands = obsolete_moves(directory);
    if commands.is_empty() {
        commands = next_moves(directory, view, is_held);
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
pub fn why_not_remove(directory: &Directory, id: u32) -> Option<String> {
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

/// The nodes on which each shard should be, in the directory's order.
///
/// While a node is lost, new replicas go only to connected nodes with measured space. A replica
/// for which there is no such node stays where it is. A lost node that the operator removes does
/// not count: a [`forecast`] has preceded its removal, which must end even if the disks get fuller.
pub(super) fn plan(
    directory: &Directory,
    view: &LeaderView<'_>,
    replicas: usize,
) -> Vec<Vec<NodeId>> {
    let is_shrinking_to_one =
        directory.nodes.len() == 2 && directory.nodes.values().any(|it| it.leaving);
    let replicas = if is_shrinking_to_one { 1 } else { replicas.max(1) };
    let is_connected = |node: &NodeId| view.presences.is_connected(*node);
    let is_available = |node: &NodeId| directory.nodes.get(node).is_some_and(can_have_replicas);
    let is_healing = directory.nodes.values().any(|node| node.lost && !node.leaving);
    let expected = is_healing.then(|| forecast(directory, view.space, &LayoutChange::default()));
    let measured = |node: NodeId| view.space.capacity(node).and(expected.as_ref()?.0.get(&node));
    let start = |(id, shard): (&GroupId, &ShardRecord)| {
        let (mut here, mut nodes) = (shard.nodes(), shard.goal_nodes());
        let is_stuck = |node: &NodeId| {
            let is_copying = ReplicaId(shard.adding).node() == *node;
            measured(*node).is_some_and(|it| it.after >= it.capacity)
                || !(is_copying || is_connected(node))
        };
        // If a target cannot take its replica, the plan starts again from an existing replica.
        nodes.retain(|it| here.contains(it) || (is_available(it) && !(is_healing && is_stuck(it))));
        here.retain(|node| !nodes.contains(node));
        here.sort_by_key(|node| !is_available(node));
        here.truncate(replicas.saturating_sub(nodes.len()));
        nodes.extend(here);
        // A shard that shrinks gives up its absent replicas first.
        while nodes.len() > replicas
            && let Some(absent) = nodes.iter().position(|node| !is_connected(node))
        {
            nodes.remove(absent);
        }
        (*id, nodes)
    };
    let shards: Vec<ShardPlacement> = directory.shards.iter().map(start).collect();
    let room = is_healing.then(|| {
        let nodes =
            view.space.nodes.iter().filter(|it| it.bytes > 0 && is_connected(&NodeId(it.node)));
        let left = |it: &NodeCapacity| {
            Some(NodeCapacity { node: it.node, bytes: measured(NodeId(it.node))?.room()? })
        };
        Loads { nodes: nodes.filter_map(left).collect(), ..view.space.clone() }
    });
    let loads = directory.loads.clone().unwrap_or_default();
    replan_within(&available_nodes(directory), &shards, replicas, &loads, room.as_ref())
}

/// Whether enough of a shard's replicas are connected to change its members.
pub(super) fn has_majority(shard: &ShardRecord, presences: &Presences) -> bool {
    let connected = shard.nodes().into_iter().filter(|node| presences.is_connected(*node));
    connected.count() * 2 > shard.replicas.len()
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

/// The next moves, up to the limit. Only moves that can end count towards the limit, so that a dead
/// target or a shard without a majority or a connected leader does not block the others.
fn next_moves(directory: &Directory, view: &LeaderView<'_>, is_held: bool) -> Vec<Action> {
    let is_connected = |replica: u64| view.presences.is_connected(ReplicaId(replica).node());
    // An absent node may be cut off only from this one. If it leads a shard, it learns of no move.
    let can_move = |shard: &&ShardRecord| {
        let is_complete = shard.replicas.iter().all(|it| is_connected(*it));
        has_majority(shard, view.presences)
            && (is_complete || view.led.contains(&GroupId(shard.id)))
    };
    let shards = || directory.shards.values().filter(can_move);
    let is_running = |shard: &&ShardRecord| {
        let target = if shard.adding == 0 { shard.removing } else { shard.adding };
        shard.move_ms != 0 && is_connected(target)
    };
    let running = shards().filter(is_running).count();
    let heals = |next: &StartMove| {
        let from = directory.nodes.get(&ReplicaId(next.remove).node());
        next.add != 0 && from.is_some_and(|node| node.lost && !node.leaving)
    };
    let moves = shards().filter_map(|shard| next_move(shard, view.presences));
    // A replica works again when its node returns, and its move might give up a zone.
    let waits = |next: &StartMove| heals(next) && (is_held || is_connected(next.remove));
    let mut moves: Vec<_> = moves.filter(|next| !waits(next)).collect();
    // Shards with too few working replicas first.
    moves.sort_by_key(|next| (is_connected(next.remove), next.shard));
    let free = view.settings.concurrent_max.saturating_sub(running);
    moves.into_iter().take(free).map(Action::StartMove).collect()
}

/// The next move of a shard towards its goal, if it can start one.
fn next_move(shard: &ShardRecord, presences: &Presences) -> Option<StartMove> {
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
        .filter(|replica| !shard.goal.contains(&ReplicaId(*replica).node().0))
        .min_by_key(|replica| presences.is_connected(ReplicaId(*replica).node()));
    // Nothing is removed while replicas are missing.
    let remove = surplus.filter(|_| shard.replicas.len() >= shard.goal.len()).unwrap_or(0);
    match missing.iter().find(|node| presences.is_connected(**node)) {
        Some(node) => Some(StartMove { shard: shard.id, add: node.0, remove }),
        None if missing.is_empty() && remove != 0 => {
            // The remaining replicas must be able to commit the change.
            let remaining = here.iter().filter(|node| **node != ReplicaId(remove).node());
            let connected = remaining.filter(|node| presences.is_connected(**node)).count();
            (2 * connected >= here.len()).then_some(StartMove { shard: shard.id, add: 0, remove })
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
