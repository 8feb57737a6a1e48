//! Nodes: the first ones, new ones that join, and those that return without their data.
//!
//! A replica id is never reused: one counter for each node numbers both its incarnations and the
//! replicas that move to it.

use std::collections::HashSet;

use ranch_proto::api_key::KeyHash;
use ranch_proto::directory::Directory;
use ranch_proto::ids::{NodeId, ReplicaId};
use ranch_proto::schema::meta_refusal::{Code, Node, Taken};
use ranch_proto::schema::{
    Bootstrap, ClusterRecord, JoinNode, JoinToken, KeyRecord, NodeRecord, Role, ShardRecord,
    record::Entity,
};

use super::cluster_version::{formats, gap};
use super::{Plan, Refusal, leaving, put, shard_moves};

const CLUSTER_ID_BYTES: usize = 16;
const SALT_BYTES: usize = 32;
const NONCE_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// Creates the cluster. All other commands need it.
pub(super) fn bootstrap(
    directory: &Directory,
    mut bootstrap: Bootstrap,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if directory.cluster.is_some() {
        return Err(Refusal::exists(Code::Bootstrapped(())));
    }
    let cluster = bootstrap.cluster.take();
    let cluster = cluster.ok_or_else(|| Refusal::invalid(Code::NoCluster(())))?;
    check_cluster(&cluster)?;
    for node in &mut bootstrap.nodes {
        node.incarnation = node.incarnation.max(1);
    }
    check_nodes(&bootstrap.nodes)?;
    check_shards(&bootstrap.shards, &bootstrap.nodes)?;
    check_admin_keys(&bootstrap.keys)?;
    for key in &mut bootstrap.keys {
        key.created_ms = stamp_ms;
    }
    let answer = put(Entity::Cluster(cluster));
    let mut records = vec![answer.clone()];
    records.extend(bootstrap.nodes.into_iter().map(Entity::Node).map(put));
    records.extend(bootstrap.shards.into_iter().map(Entity::Shard).map(put));
    records.extend(bootstrap.keys.into_iter().map(Entity::Key).map(put));
    Ok(Plan { records, answer: Some(answer) })
}

fn check_cluster(cluster: &ClusterRecord) -> Result<(), Refusal> {
    if cluster.cluster_id.len() != CLUSTER_ID_BYTES || cluster.key_salt.len() != SALT_BYTES {
        return Err(Refusal::invalid(Code::BadCluster(())));
    }
    Ok(())
}

fn check_nodes(nodes: &[NodeRecord]) -> Result<(), Refusal> {
    if nodes.is_empty() {
        return Err(Refusal::invalid(Code::NoNodes(())));
    }
    for (at, node) in nodes.iter().enumerate() {
        check_node(node, nodes[..at].iter())?;
        if nodes[..at].iter().any(|other| other.id == node.id) {
            return Err(Refusal::invalid(Code::DuplicateNodeId(node.id)));
        }
    }
    Ok(())
}

/// Validates a node's record, and checks it for conflicts with other nodes.
fn check_node<'a>(
    node: &NodeRecord,
    mut others: impl Iterator<Item = &'a NodeRecord>,
) -> Result<(), Refusal> {
    if node.id == 0 || node.name.is_empty() || node.addr.is_empty() {
        return Err(Refusal::invalid(Code::IncompleteNode(())));
    }
    let same = |other: &&NodeRecord| other.name == node.name || other.addr == node.addr;
    let Some(other) = others.find(same) else { return Ok(()) };
    let taken = |value: &str| Taken { node: node.id, value: value.to_owned(), holder: other.id };
    let code = if other.name == node.name {
        Code::NameTaken(taken(&node.name))
    } else {
        Code::AddressTaken(taken(&node.addr))
    };
    Err(Refusal::invalid(code))
}

fn check_shards(shards: &[ShardRecord], nodes: &[NodeRecord]) -> Result<(), Refusal> {
    if shards.is_empty() {
        return Err(Refusal::invalid(Code::NoShards(())));
    }
    let replicas: HashSet<u64> =
        nodes.iter().map(|node| ReplicaId::new(NodeId(node.id), node.incarnation).0).collect();
    let mut ids = HashSet::new();
    for shard in shards {
        let id = shard.id;
        if id == 0 || !ids.insert(id) {
            return Err(Refusal::invalid(Code::BadShardId(id)));
        }
        let mut seen = HashSet::new();
        let is_valid = |replica: &u64| replicas.contains(replica) && seen.insert(*replica);
        if shard.replicas.is_empty() || !shard.replicas.iter().all(is_valid) {
            return Err(Refusal::invalid(Code::BadShardReplicas(id)));
        }
    }
    Ok(())
}

fn check_admin_keys(keys: &[KeyRecord]) -> Result<(), Refusal> {
    let is_admin_key = |key: &KeyRecord| {
        key.hash.len() == HASH_BYTES && key.role() == Role::Admin && key.tenant.is_empty()
    };
    if keys.iter().all(is_admin_key) {
        return Ok(());
    }
    Err(Refusal::invalid(Code::BadAdminKeys(())))
}

/// Adds a node, or updates its record when it starts. The nonce of its data directory distinguishes
/// a restart from a return without data. The latter begins a new incarnation: the votes and entries
/// of the old replicas are lost, so those replicas must never vote again.
pub(super) fn join(directory: &Directory, join: JoinNode, stamp_ms: u64) -> Result<Plan, Refusal> {
    let mut requested = join.node.ok_or_else(|| Refusal::invalid(Code::JoinWithoutNode(())))?;
    if requested.boot_nonce.len() != NONCE_BYTES {
        return Err(Refusal::invalid(Code::BadNonce(())));
    }
    check_version(directory, &requested)?;
    (requested.readmitted, requested.key_generation) = Default::default();
    let used = by_token(directory, &mut requested, &join.token, stamp_ms)?;
    if let Some(removed) = directory.removed_nodes.get(&NodeId(requested.id)) {
        let node = Node { id: removed.id, name: removed.name.clone(), addr: String::new() };
        return Err(Refusal::exists(Code::NodeHasLeft(node)));
    }
    check_machine_key(directory, &requested)?;
    let known = directory.nodes.get(&NodeId(requested.id));
    let exchanges = known.is_some() && directory.exchanges_addresses();
    let others = directory.nodes.values().filter(|node| node.id != requested.id && !exchanges);
    let replaced = directory
        .nodes
        .get(&NodeId(join.replaces))
        .filter(|_| used.is_some() && !requested.machine_key.is_empty());
    // A removal may be waiting for this very machine. Their keys tell the two nodes apart.
    let may_reuse = directory.reuses_addresses() && !requested.machine_key.is_empty();
    let yields = |other: &NodeRecord| may_reuse && other.leaving && other.name != requested.name;
    check_node(&requested, others.filter(|other| Some(*other) != replaced && !yields(other)))?;
    let Some(known) = known else {
        let answer = put(Entity::Node(NodeRecord { incarnation: 1, ..requested }));
        let token = used.map(Entity::Token).map(put);
        let leaving =
            replaced.into_iter().flat_map(|old| leaving::replace(directory, old, stamp_ms));
        let records = token.into_iter().chain(leaving).chain([answer.clone()]).collect();
        return Ok(Plan { records, answer: Some(answer) });
    };
    // Bootstrap lists nodes that have not started yet. They have no nonce, so any nonce is
    // accepted.
    let has_its_data = known.boot_nonce == requested.boot_nonce || known.boot_nonce.is_empty();
    let has_new_key = known.readmitted && known.machine_key != requested.machine_key;
    // The node decides its address and version; everything else in its record stays.
    let mut node = NodeRecord {
        incarnation: known.incarnation,
        draining: known.draining,
        leaving: known.leaving,
        lost: known.lost,
        highest_number: known.highest_number,
        data_loss: known.data_loss.clone(),
        returned_ms: known.returned_ms,
        readmitted: known.readmitted && !has_new_key,
        key_generation: known.key_generation + u32::from(has_new_key),
        ..requested.clone()
    };
    if !has_its_data {
        check_absent(known, &node)?;
        (node.data_loss, node.returned_ms) = (requested.data_loss, stamp_ms);
        node.incarnation = shard_moves::next_number(&mut node);
        // A node without moved replicas needs no counter besides its incarnation.
        if known.highest_number == 0 {
            node.highest_number = 0;
        }
    }
    let mut plan = Plan { records: Vec::new(), answer: Some(put(Entity::Node(node.clone()))) };
    if node == *known {
        return Ok(plan);
    }
    if !has_its_data {
        let new = ReplicaId::new(NodeId(node.id), node.incarnation);
        plan.records.extend(replace_replicas(directory, new));
    }
    if exchanges {
        plan.records.extend(exchange_with_others(directory, known, &node));
    }
    plan.records.push(put(Entity::Node(node)));
    Ok(plan)
}

/// Checks the token of a node that has not joined yet. The node keeps its id, or gets a new one if
/// it has none. Returns the token's updated record.
fn by_token(
    directory: &Directory,
    requested: &mut NodeRecord,
    token: &[u8],
    stamp_ms: u64,
) -> Result<Option<JoinToken>, Refusal> {
    if token.is_empty() {
        return Ok(None);
    }
    let chosen = requested.id != 0;
    // Every machine that was ever a member knows the nonces, so they prove nothing alone.
    let known = directory.nodes.values().find(|node| {
        node.boot_nonce == requested.boot_nonce && node.machine_key == requested.machine_key
    });
    if let Some(known) = known.filter(|known| !chosen || known.id == requested.id) {
        // The node repeats its request. It has joined already, so the token does not matter.
        requested.id = known.id;
        return Ok(None);
    }
    let used = use_token(directory, token, stamp_ms)?;
    // Only a member that has checked the join secret sends both an id and a machine key.
    let may_register = |known: &NodeRecord| {
        directory.readmits_nodes()
            && !requested.machine_key.is_empty()
            && (known.readmitted || known.machine_key.is_empty())
    };
    let holder = directory.nodes.get(&NodeId(requested.id)).filter(|known| !may_register(known));
    if !chosen {
        requested.id = next_id(directory)?;
    } else if let Some(known) = holder {
        return Err(Refusal::exists(Code::TokenForTakenId(details(known))));
    }
    Ok(Some(used))
}

/// A machine key belongs to one node forever.
fn check_machine_key(directory: &Directory, requested: &NodeRecord) -> Result<(), Refusal> {
    match directory.owner_of_machine_key(&requested.machine_key) {
        Some(owner) if owner.0 != requested.id => {
            Err(Refusal::invalid(Code::MachineKeyOfNode(owner.0)))
        }
        _ => Ok(()),
    }
}

/// An id that no node has had.
fn next_id(directory: &Directory) -> Result<u32, Refusal> {
    let ids = directory.nodes.keys().chain(directory.removed_nodes.keys());
    let highest = ids.map(|id| id.0).max().unwrap_or(0);
    highest.checked_add(1).ok_or_else(|| Refusal::invalid(Code::NoNodeIdLeft(())))
}

/// Refuses binaries that do not support the current cluster version.
fn check_version(directory: &Directory, requested: &NodeRecord) -> Result<(), Refusal> {
    let version = directory.version();
    if formats(requested).contains(version) {
        return Ok(());
    }
    Err(Refusal::invalid(Code::BinaryLacksVersion(gap(requested, version))))
}

/// Counts a use of a token, if the token is valid.
fn use_token(directory: &Directory, hash: &[u8], stamp_ms: u64) -> Result<JoinToken, Refusal> {
    // Hashes are compared in constant time.
    let hash = KeyHash::from_slice(hash);
    let mut tokens = directory.tokens.values();
    let known = tokens.find(|known| hash.is_some() && KeyHash::from_slice(&known.hash) == hash);
    let known = known.ok_or_else(|| Refusal::not_found(Code::UnknownToken(())))?;
    if known.expires_ms <= stamp_ms {
        return Err(Refusal::not_found(Code::ExpiredToken(())));
    }
    // Tokens from versions that did not count uses have no limit.
    if known.uses > 0 && known.used >= known.uses {
        return Err(Refusal::not_found(Code::UsedUpToken(())));
    }
    Ok(JoinToken { used: known.used + 1, ..known.clone() })
}

/// Checks that a node that returns without its data is the previous owner of its id: the name or
/// the address must match. Otherwise, it is another machine with an id that is taken.
fn check_absent(known: &NodeRecord, requested: &NodeRecord) -> Result<(), Refusal> {
    if known.name == requested.name || known.addr == requested.addr {
        return Ok(());
    }
    Err(Refusal::exists(Code::NodeIdTaken(details(known))))
}

fn details(node: &NodeRecord) -> Node {
    Node { id: node.id, name: node.name.clone(), addr: node.addr.clone() }
}

/// Nodes that have the new name or address of `node` get its old name or address instead. So names
/// and addresses are unique at all times, and two nodes can exchange them. A node that ends up with
/// a wrong name or address corrects its record when it starts.
fn exchange_with_others<'a>(
    directory: &'a Directory,
    known: &'a NodeRecord,
    node: &'a NodeRecord,
) -> impl Iterator<Item = ranch_proto::schema::Record> + 'a {
    let others = directory.nodes.values().filter(|other| other.id != node.id);
    others.filter_map(|other| {
        let mut changed = other.clone();
        if other.name == node.name {
            changed.name.clone_from(&known.name);
        }
        if other.addr == node.addr {
            changed.addr.clone_from(&known.addr);
        }
        (changed != *other).then(|| put(Entity::Node(changed)))
    })
}

/// The records of the shards with a replica on the node of `new`, in which `new` replaces that
/// replica. `new` goes to the end of the list, because the first replica initializes a shard, and a
/// replica without data should be the last choice.
fn replace_replicas(
    directory: &Directory,
    new: ReplicaId,
) -> impl Iterator<Item = ranch_proto::schema::Record> + '_ {
    let is_old = move |replica: u64| ReplicaId(replica).node() == new.node();
    directory.shards.values().filter_map(move |shard| {
        let mut changed = shard.clone();
        changed.replicas.retain(|&replica| !is_old(replica));
        if changed.replicas.len() < shard.replicas.len() {
            changed.replicas.push(new.0);
        }
        if is_old(changed.adding) {
            changed.adding = new.0;
        }
        if is_old(changed.removing) {
            changed.removing = new.0;
        }
        (changed != *shard).then(|| put(Entity::Shard(changed)))
    })
}
