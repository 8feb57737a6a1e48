//! Moves of shards between nodes: the goal of each shard, and one move at a time towards it.
//!
//! A move in the directory is an intent. While it lasts, the shard's record has both the replica to
//! add and the one to remove. Neither is given up before the shard's leader has reported its actual
//! members.

use std::collections::BTreeSet;

use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, NodeId, ReplicaId};
use ranch_proto::schema::meta_refusal::{Code, ShardOnNode, ShardReplica};
use ranch_proto::schema::{
    EndMove, NodeRecord, PlanShards, ShardRecord, StartMove, record::Entity,
};

use super::{Plan, Refusal, put};

/// Sets the target nodes of shards.
pub(super) fn plan_shards(directory: &Directory, plan: &PlanShards) -> Result<Plan, Refusal> {
    let mut records = Vec::new();
    for goal in &plan.shards {
        let shard = find_shard(directory, goal.shard)?;
        let distinct: BTreeSet<u32> = goal.nodes.iter().copied().collect();
        if goal.nodes.is_empty() || distinct.len() != goal.nodes.len() {
            return Err(Refusal::invalid(Code::BadShardGoal(goal.shard)));
        }
        for id in &goal.nodes {
            let node = directory.nodes.get(&NodeId(*id));
            let stays = shard.replicas.iter().any(|replica| ReplicaId(*replica).node().0 == *id);
            if !node.is_some_and(|node| stays || !node.leaving) {
                return Err(Refusal::exists(Code::GoalOnAbsentNode(*id)));
            }
        }
        let planned = finish_goal(ShardRecord { goal: goal.nodes.clone(), ..shard.clone() });
        if planned != *shard {
            records.push(put(Entity::Shard(planned)));
        }
    }
    Ok(Plan { records, answer: None })
}

/// Begins a move.
pub(super) fn start_move(
    directory: &Directory,
    request: &StartMove,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let shard = find_shard(directory, request.shard)?;
    let id = shard.id;
    if !shard.initialized || shard.adding != 0 || shard.removing != 0 {
        return Err(Refusal::exists(Code::ShardBusy(id)));
    }
    if request.remove != 0 && !shard.replicas.contains(&request.remove) {
        let replica = ShardReplica { shard: id, replica: request.remove };
        return Err(Refusal::exists(Code::NoReplica(replica)));
    }
    if request.add == 0 && (request.remove == 0 || shard.replicas.len() == 1) {
        return Err(Refusal::invalid(Code::LastReplicaOfShard(id)));
    }
    let mut moved = ShardRecord { removing: request.remove, move_ms: stamp_ms, ..shard.clone() };
    let mut records = Vec::new();
    if request.add != 0 {
        let node = directory.nodes.get(&NodeId(request.add)).filter(|node| !node.leaving);
        let missing = || Refusal::exists(Code::MoveToAbsentNode(request.add));
        let mut node = node.ok_or_else(missing)?.clone();
        if directory.replica_of(GroupId(id), NodeId(request.add)).is_some() {
            let place = ShardOnNode { shard: id, node: request.add };
            return Err(Refusal::exists(Code::AlreadyOnNode(place)));
        }
        moved.adding = ReplicaId::new(NodeId(node.id), next_number(&mut node)).0;
        records.push(put(Entity::Node(node)));
    }
    let answer = put(Entity::Shard(moved));
    records.push(answer.clone());
    Ok(Plan { records, answer: Some(answer) })
}

/// A replica number that no incarnation and no replica of the node has had.
pub(super) fn next_number(node: &mut NodeRecord) -> u32 {
    node.highest_number = node.highest_number.max(node.incarnation) + 1;
    node.highest_number
}

/// Ends a move: either the shard has the intended members, or the move was given up.
pub(super) fn end_move(directory: &Directory, end: &EndMove) -> Result<Plan, Refusal> {
    let shard = find_shard(directory, end.shard)?;
    if (shard.adding, shard.removing) != (end.adding, end.removing) || shard.move_ms == 0 {
        // The move has already ended, or another one has begun.
        return Ok(Plan::unchanged(Entity::Shard(shard.clone())));
    }
    let mut moved = ShardRecord { adding: 0, removing: 0, move_ms: 0, ..shard.clone() };
    if !end.aborted {
        moved.replicas.retain(|replica| *replica != end.removing);
        moved.replicas.extend(Some(end.adding).filter(|id| *id != 0));
    }
    Ok(Plan::single(put(Entity::Shard(finish_goal(moved)))))
}

/// Sorts a shard's replicas by its goal, and removes a goal that is reached.
fn finish_goal(mut shard: ShardRecord) -> ShardRecord {
    if shard.goal.is_empty() {
        return shard;
    }
    let place = |replica: &u64| {
        let node = ReplicaId(*replica).node().0;
        shard.goal.iter().position(|id| *id == node).unwrap_or(usize::MAX)
    };
    // Keep the order until the shard is initialized, because its first replica initializes the
    // group.
    if shard.initialized {
        shard.replicas.sort_by_key(place);
    }
    let reached = shard.replicas.len() == shard.goal.len()
        && shard.replicas.iter().all(|replica| place(replica) != usize::MAX);
    if reached && shard.move_ms == 0 && shard.initialized {
        shard.goal.clear();
    }
    shard
}

fn find_shard(directory: &Directory, shard: u32) -> Result<&ShardRecord, Refusal> {
    let found = directory.shards.get(&GroupId(shard));
    found.ok_or_else(|| Refusal::not_found(Code::NoShard(shard)))
}
