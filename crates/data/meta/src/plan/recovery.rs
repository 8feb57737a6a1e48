//! Recovery from the loss of a majority: removes the lost nodes, marks the shards that restart, and
//! corrects the directory by the tenants that the shards have.

use std::collections::BTreeMap;

use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, NodeId, ReplicaId};
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{
    ClusterRecord, FoundTenant, GroupRecovery, Loss, NodeRecord, Reconcile, Reconciliation, Record,
    Recover, RemovedNode, ShardRecord, ShardRestart, TenantMove, TenantRecord, record::Entity,
    tenant_move::Phase,
};

use super::{
    Plan, Refusal, grants, keys, leaving, losses, put, shard_moves, tenant_moves, tenants,
};

/// Replica numbers that each survivor skips, because lost entries may have given them out.
const NUMBERS_SKIPPED: u32 = 10_000;

pub(super) fn recover(
    directory: &Directory,
    recover: Recover,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if recover.epoch != directory.epoch {
        return Err(Refusal::exists(Code::RecoveryOutdated(())));
    }
    let cluster = directory.cluster.clone().unwrap_or_default();
    let version = cluster.version.max(recover.cluster_version());
    let first = Reconciliation { epoch: directory.epoch, restarted: Vec::new() };
    let mut pending = directory.reconciliation().cloned().unwrap_or(first);
    pending.restarted.extend(recover.shards.iter().filter(|it| it.restarts).map(|it| it.group));
    let reconciliation = Some(pending);
    let cluster = ClusterRecord { version, reconciliation, ..cluster };
    let mut records = vec![put(Entity::Cluster(cluster))];
    // Without machine keys, a survivor need not have its own admin key.
    let keeps_access = directory.keys_of("").any(|key| {
        let is_lost = !key.nodes.is_empty() && key.nodes.iter().all(|it| recover.lost.contains(it));
        !is_lost && key.is_valid_at(stamp_ms)
    });
    if directory.nodes.values().any(|node| !node.machine_key.is_empty())
        || (keeps_access && directory.records_ended_access())
    {
        records.extend(leaving::revoke_tokens(directory).records);
        records.extend(keys::revoke_of_machines(directory, &recover.lost));
    }
    let mut survivors = BTreeMap::new();
    for (id, node) in &directory.nodes {
        if recover.lost.contains(&node.id) {
            let (id, name, planned_ms) = (node.id, node.name.clone(), recover.planned_ms);
            let removed = RemovedNode {
                id,
                name,
                removed_ms: stamp_ms,
                lost: true,
                planned_ms,
                machine_key: node.machine_key.clone(),
            };
            records.push(Record { entity: Some(Entity::Node(node.clone())), removed: true });
            records.push(put(Entity::RemovedNode(removed)));
        } else {
            let highest_number = node.highest_number.max(node.incarnation) + NUMBERS_SKIPPED;
            survivors.insert(*id, NodeRecord { highest_number, ..node.clone() });
        }
    }
    records.extend(losses::mark_shards(directory, &recover.shards, stamp_ms));
    // Lost entries may have ended a grant or used up its refresh token.
    records
        .extend(directory.tenants.keys().flat_map(|id| grants::removals(directory, id, |_| true)));
    let restart = ShardRestart { term: recover.term };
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
    let known = known.ok_or_else(|| Refusal::not_found(Code::NoShard(id)))?;
    let mut replicas = group.replicas;
    if let Some(node) = survivors.get_mut(&NodeId(group.new_replica_on)) {
        replicas.push(ReplicaId::new(NodeId(node.id), shard_moves::next_number(node)).0);
    }
    let survives = |replica: &u64| survivors.contains_key(&ReplicaId(*replica).node());
    if replicas.is_empty() || !replicas.iter().all(survives) {
        return Err(Refusal::invalid(Code::ShardWithoutSurvivors(id)));
    }
    let goal = Vec::new();
    let shard = ShardRecord { replicas, goal, adding: 0, removing: 0, move_ms: 0, ..known.clone() };
    if group.restarts {
        return Ok(ShardRecord { initialized: false, restart: Some(restart), ..shard });
    }
    Ok(shard)
}

/// Refuses to create or move a tenant while shards may have rows that the directory does not know.
pub(super) fn check_reconciled(directory: &Directory) -> Result<(), Refusal> {
    let refusal = || Refusal::exists(Code::Reconciling(()));
    directory.reconciliation().map_or(Ok(()), |_| Err(refusal()))
}

pub(super) fn reconcile(
    directory: &Directory,
    request: &Reconcile,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if request.planned_for.as_ref() != directory.reconciliation() {
        return Err(Refusal::exists(Code::ReconciliationOutdated(())));
    }
    if request.tenants.is_empty() && request.emptied.is_empty() && request.incomplete.is_empty() {
        return Ok(Plan { records: finish(directory), answer: None });
    }
    let corrected = request.tenants.iter().flat_map(|found| correct(directory, found, stamp_ms));
    let mut records: Vec<Record> = corrected.collect();
    for (ids, empty) in [(&request.emptied, true), (&request.incomplete, false)] {
        let loss = Loss { recovered_ms: stamp_ms, since_ms: 0, empty };
        let tenants = ids.iter().filter_map(|id| directory.tenants.get(id));
        records.extend(tenants.map(|tenant| put(Entity::Tenant(losses::marked(tenant, loss)))));
    }
    Ok(Plan { records, answer: None })
}

/// The records by which the directory follows the rows of a tenant.
fn correct(directory: &Directory, found: &FoundTenant, stamp_ms: u64) -> Vec<Record> {
    let known = directory.tenants.get(&found.id);
    if found.shard == 0 {
        // A shard has purged the tenant that the directory knows.
        let purged = known.map(|it| TenantRecord { enabled: false, purging: true, ..it.clone() });
        return purged.map(Entity::Tenant).map(put).into_iter().collect();
    }
    let (shard, arrived) = (found.shard, directory.epoch + 1);
    let has_restarted = directory.reconciliation().is_some_and(|it| it.restarted.contains(&shard));
    let record = |mut tenant: TenantRecord| {
        if has_restarted && directory.marks_losses() {
            tenant = losses::marked(&tenant, Loss { recovered_ms: stamp_ms, ..Loss::default() });
        }
        put(Entity::Tenant(tenant))
    };
    if let Some(known) = known.filter(|known| known.generation == found.generation) {
        let moved = TenantRecord { shard, arrived, moved_ms: stamp_ms, ..known.clone() };
        return vec![record(moved)];
    }
    // Keys of an earlier tenant with this id must not open the rows.
    let mut records = tenants::key_removals(directory, &found.id);
    records.push(record(TenantRecord {
        id: found.id.clone(),
        generation: found.generation,
        shard,
        arrived,
        created_ms: stamp_ms,
        unclaimed: true,
        ..TenantRecord::default()
    }));
    records
}

/// Ends the reconciliation. The shards have undone all attempts, so moves begin again or end.
fn finish(directory: &Directory) -> Vec<Record> {
    let cluster = directory.cluster.clone().unwrap_or_default();
    let mut records = vec![put(Entity::Cluster(ClusterRecord { reconciliation: None, ..cluster }))];
    records.extend(directory.tenant_moves.values().map(|known| {
        let is_at_source = directory.tenants.get(&known.tenant).is_some_and(|it| {
            (it.shard, it.generation, it.purging) == (known.from, known.generation, false)
        });
        if !is_at_source || known.cancelled {
            return tenant_moves::removal(known);
        }
        let phase = Phase::Waiting.into();
        put(Entity::TenantMove(TenantMove { phase, attempt: 0, ..known.clone() }))
    }));
    records
}
