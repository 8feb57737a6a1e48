//! Recovery from the loss of a majority: removes the lost nodes, and marks the shards that restart.

use std::collections::BTreeMap;

use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, NodeId, ReplicaId};
use ranch_proto::schema::{
    ClusterRecord, GroupRecovery, NodeRecord, Record, Recover, RemovedNode, ShardRecord,
    ShardRestart, record::Entity,
};
use ranch_proto::versions::Feature;

use super::{Plan, Refusal, put, shard_moves};

/// Replica numbers that each survivor skips, because lost entries may have given them out.
const NUMBERS_SKIPPED: u32 = 10_000;

pub(super) fn recover(
    directory: &Directory,
    recover: Recover,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if recover.epoch != directory.epoch {
        return Err(Refusal::exists("the directory has changed since the recovery was planned"));
    }
    let cluster = directory.cluster.clone().unwrap_or_default();
    let version = cluster.version.max(Feature::Recovery.since());
    let mut records = vec![put(Entity::Cluster(ClusterRecord { version, ..cluster }))];
    let mut survivors = BTreeMap::new();
    for (id, node) in &directory.nodes {
        if recover.lost.contains(&node.id) {
            let name = node.name.clone();
            let removed = RemovedNode { id: node.id, name, removed_ms: stamp_ms, lost: true };
            records.push(Record { entity: Some(Entity::Node(node.clone())), removed: true });
            records.push(put(Entity::RemovedNode(removed)));
        } else {
            let highest_number = node.highest_number.max(node.incarnation) + NUMBERS_SKIPPED;
            survivors.insert(*id, NodeRecord { highest_number, ..node.clone() });
        }
    }
    let restart = ShardRestart { term: recover.term, epoch: recover.epoch };
    for group in recover.shards {
        records.push(put(Entity::Shard(recover_shard(directory, group, restart, &mut survivors)?)));
    }
    records.extend(survivors.into_values().map(Entity::Node).map(put));
    Ok(Plan { records, answer: None })
}

/// The record of a shard with its surviving replicas, and without a move or goal.
fn recover_shard(
    directory: &Directory,
    group: GroupRecovery,
    restart: ShardRestart,
    survivors: &mut BTreeMap<NodeId, NodeRecord>,
) -> Result<ShardRecord, Refusal> {
    let id = group.group;
    let known = directory.shards.get(&GroupId(id));
    let known = known.ok_or_else(|| Refusal::not_found(format!("there is no shard {id}")))?;
    let mut replicas = group.replicas;
    if let Some(node) = survivors.get_mut(&NodeId(group.new_replica_on)) {
        replicas.push(ReplicaId::new(NodeId(node.id), shard_moves::next_number(node)).0);
    }
    let survives = |replica: &u64| survivors.contains_key(&ReplicaId(*replica).node());
    if replicas.is_empty() || !replicas.iter().all(survives) {
        return Err(Refusal::invalid(format!("shard {id} needs replicas on surviving nodes")));
    }
    let goal = Vec::new();
    let shard = ShardRecord { replicas, goal, adding: 0, removing: 0, move_ms: 0, ..known.clone() };
    if group.restarts {
        return Ok(ShardRecord { initialized: false, restart: Some(restart), ..shard });
    }
    Ok(shard)
}
