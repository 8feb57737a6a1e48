//! Nodes that are drained, removed or lost, and tokens with which new nodes join.

use ranch_proto::directory::Directory;
use ranch_proto::hex;
use ranch_proto::ids::{NodeId, ReplicaId};
use ranch_proto::schema::meta_refusal::{Code, NodeNeeded, ShardOnNode};
use ranch_proto::schema::{
    DrainNode, JoinToken, MarkNodeLost, NodeRecord, Record, RemovedNode, Revocation, ShardRecord,
    record::Entity,
};

use super::{Plan, Refusal, keys, put};

const HASH_BYTES: usize = 32;
/// Maximum valid tokens.
const TOKENS_MAX: usize = 100;

/// Drains a node of its leaderships, or lets it lead again. The latter also cancels its removal.
pub(super) fn drain(directory: &Directory, drain: DrainNode) -> Result<Plan, Refusal> {
    let node = find_node(directory, drain.id)?;
    let leaving = node.leaving && drain.draining;
    Ok(update(node, NodeRecord { draining: drain.draining, leaving, ..node.clone() }))
}

/// Begins to remove a node from the cluster.
pub(super) fn remove(directory: &Directory, id: u32) -> Result<Plan, Refusal> {
    let node = find_node(directory, id)?;
    if node.leaving {
        return Ok(update(node, node.clone()));
    }
    let stay = directory.nodes.values().filter(|node| !node.leaving && node.id != id).count();
    // Two nodes are less available than one, so the operator may go back.
    let is_pair = directory.nodes.len() == 2 && directory.has_machine_keys();
    let needed = if is_pair { 1 } else { directory.nodes_needed() };
    if stay < needed {
        let (name, remaining, needed) = (node.name.clone(), stay as u32, needed as u32);
        return Err(Refusal::exists(Code::NodeNeeded(NodeNeeded { id, name, remaining, needed })));
    }
    Ok(update(node, NodeRecord { leaving: true, ..node.clone() }))
}

/// Begins to remove a dead node whose place another machine takes. Its access ends immediately,
/// because moving its shards can take hours.
pub(super) fn replace(directory: &Directory, old: &NodeRecord, stamp_ms: u64) -> Vec<Record> {
    let name = format!("{}-old{}", old.name, old.id);
    let mut records = revoke_keys(directory, old, stamp_ms);
    records.push(put(Entity::Node(NodeRecord { name, leaving: true, ..old.clone() })));
    records
}

/// Ends a dead node's access, and lets a machine with another key take its id.
pub(super) fn readmit(directory: &Directory, id: u32, stamp_ms: u64) -> Result<Plan, Refusal> {
    let node = find_node(directory, id)?;
    if node.machine_key.is_empty() || node.leaving {
        let code = if node.leaving { Code::ReadmittedNodeLeaving } else { Code::NoMachineKey };
        return Err(Refusal::exists(code(node.name.clone())));
    }
    let answer = put(Entity::Node(NodeRecord { readmitted: true, ..node.clone() }));
    let mut records = revoke_keys(directory, node, stamp_ms);
    records.push(answer.clone());
    Ok(Plan { records, answer: Some(answer) })
}

/// Revokes a machine's key and its own admin keys.
fn revoke_keys(directory: &Directory, old: &NodeRecord, stamp_ms: u64) -> Vec<Record> {
    let mut records = keys::revoke_of_machines(directory, &[old.id]);
    let revocation =
        |id: Vec<u8>| Revocation { id: id.into(), revoked_ms: stamp_ms, ..<_>::default() };
    records.extend(
        hex::decode(&old.machine_key).map(revocation).map(Entity::RevokedCertificate).map(put),
    );
    records
}

/// Removes the record of a leaving node, once no shard has a replica on it or plans to add one.
pub(super) fn forget(directory: &Directory, id: u32, stamp_ms: u64) -> Result<Plan, Refusal> {
    if directory.removed_nodes.contains_key(&NodeId(id)) {
        return Ok(Plan::default());
    }
    let node = find_node(directory, id)?;
    if !node.leaving {
        return Err(Refusal::exists(Code::NodeNotLeaving(id)));
    }
    if let Some(shard) = directory.shards.values().find(|shard| is_on(shard, NodeId(id))) {
        return Err(Refusal::exists(Code::NodeHasShard(ShardOnNode { shard: shard.id, node: id })));
    }
    let (name, machine_key) = (node.name.clone(), node.machine_key.clone());
    let removed =
        RemovedNode { id, name, machine_key, removed_ms: stamp_ms, ..RemovedNode::default() };
    let record = Record { entity: Some(Entity::Node(node.clone())), removed: true };
    let answer = put(Entity::RemovedNode(removed));
    let mut records = vec![record, answer.clone()];
    if !node.machine_key.is_empty() {
        // The machine may know a token, and new machines would trust it if their token names it.
        records.extend(revoke_tokens(directory).records);
    }
    records.extend(keys::without_holder(directory, id, stamp_ms));
    Ok(Plan { records, answer: Some(answer) })
}

/// Whether a shard has a replica on a node, or plans to add one.
fn is_on(shard: &ShardRecord, node: NodeId) -> bool {
    let replicas = shard.replicas.iter().chain([&shard.adding, &shard.removing]);
    let nodes = replicas.map(|replica| ReplicaId(*replica).node());
    nodes.chain(shard.goal.iter().copied().map(NodeId)).any(|on| on == node)
}

/// Records that a node has been unreachable for too long, or that it is back.
pub(super) fn mark_lost(directory: &Directory, request: MarkNodeLost) -> Result<Plan, Refusal> {
    let node = find_node(directory, request.id)?;
    Ok(update(node, NodeRecord { lost: request.lost, ..node.clone() }))
}

/// Adds a token with which nodes can join, and removes expired ones.
pub(super) fn add_token(
    directory: &Directory,
    token: JoinToken,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if token.hash.len() != HASH_BYTES || token.expires_ms <= stamp_ms {
        return Err(Refusal::invalid(Code::BadToken(())));
    }
    let (expired, live): (Vec<_>, Vec<_>) =
        directory.tokens.values().partition(|known| known.expires_ms <= stamp_ms);
    if live.len() >= TOKENS_MAX {
        return Err(Refusal::exists(Code::TokensMax(TOKENS_MAX as u32)));
    }
    let old = expired.into_iter().cloned().map(Entity::Token);
    let mut records: Vec<_> =
        old.map(|entity| Record { entity: Some(entity), removed: true }).collect();
    let answer = put(Entity::Token(JoinToken { created_ms: stamp_ms, ..token }));
    records.push(answer.clone());
    Ok(Plan { records, answer: Some(answer) })
}

pub(super) fn revoke_tokens(directory: &Directory) -> Plan {
    let tokens = directory.tokens.values().cloned().map(Entity::Token);
    let records = tokens.map(|entity| Record { entity: Some(entity), removed: true });
    Plan { records: records.collect(), answer: None }
}

fn find_node(directory: &Directory, id: u32) -> Result<&NodeRecord, Refusal> {
    let node = directory.nodes.get(&NodeId(id));
    node.ok_or_else(|| Refusal::not_found(Code::NoNode(id)))
}

fn update(node: &NodeRecord, updated: NodeRecord) -> Plan {
    if *node == updated {
        return Plan::unchanged(Entity::Node(updated));
    }
    Plan::single(put(Entity::Node(updated)))
}
