//! Changes of the numbers of shards and replicas, and of the inputs for their placement.

use std::collections::BTreeSet;

use ranch_proto::directory::Directory;
use ranch_proto::ids::NodeId;
use ranch_proto::schema::meta_refusal::{Code, TooFewNodes};
use ranch_proto::schema::{
    ChangeCluster, ClusterRecord, Growth, HomeZones, Loads, NewShard, ShardRecord, record::Entity,
};

use super::{Plan, Refusal, put};

/// Adds shards and changes settings. The leader of the meta group then moves tenants and replicas.
pub(super) fn change_cluster(
    directory: &Directory,
    change: &ChangeCluster,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let mut cluster = directory.cluster.clone().unwrap_or_default();
    let mut records = Vec::new();
    let before = directory.shards.len() as u32;
    let shards = change.shards.unwrap_or(before);
    if shards < before {
        return Err(Refusal::exists(Code::FewerShardsThan(before)));
    }
    if let Some(replicas) = change.replicas.filter(|replicas| *replicas != cluster.replicas) {
        let nodes = directory.nodes_for_replicas();
        if replicas == 0 || nodes < replicas as usize {
            let details = TooFewNodes { replicas, nodes: nodes as u32 };
            return Err(Refusal::exists(Code::TooFewNodes(details)));
        }
        cluster.replicas = replicas;
    }
    for id in (before..shards).map(|last| last + 1) {
        let new = change.new_shards.iter().find(|new| new.id == id);
        let record = new.and_then(|new| new_shard(directory, new));
        let changed = || Refusal::exists(Code::LayoutChanged(()));
        records.push(put(Entity::Shard(record.ok_or_else(changed)?)));
        cluster.growth.get_or_insert(Growth {
            from_shards: before,
            started_ms: stamp_ms,
            moved: 0,
            automatic: change.sizing.as_ref().is_some_and(|sizing| sizing.grown_ms > 0),
        });
    }
    cluster.balance_tenants = change.balance_tenants.unwrap_or(cluster.balance_tenants);
    cluster.auto_shards = change.auto_shards.or(cluster.auto_shards);
    cluster.forbids_child_keys = change.forbids_child_keys.unwrap_or(cluster.forbids_child_keys);
    cluster.sizing = change.sizing.clone().or(cluster.sizing);
    cluster.replace_dead_after_s = change.replace_dead_after_s.or(cluster.replace_dead_after_s);
    if let Some(pause_s) = change.pause_healing_s {
        let until_ms = stamp_ms.saturating_add(pause_s.saturating_mul(1_000));
        cluster.healing_paused_until_ms = if pause_s == 0 { 0 } else { until_ms };
    }
    let is_changed = Some(&cluster) != directory.cluster.as_ref();
    let answer = put(Entity::Cluster(cluster));
    records.extend(is_changed.then(|| answer.clone()));
    Ok(Plan { records, answer: Some(answer) })
}

/// The record of an added shard; `None` unless its nodes are distinct and remain in the cluster.
fn new_shard(directory: &Directory, new: &NewShard) -> Option<ShardRecord> {
    let replica = |id: &u32| {
        directory.nodes.get(&NodeId(*id)).filter(|node| !node.leaving)?;
        directory.replica_on(NodeId(*id)).map(|replica| replica.0)
    };
    let replicas: Vec<u64> = new.nodes.iter().map(replica).collect::<Option<_>>()?;
    let distinct = replicas.iter().collect::<BTreeSet<_>>().len();
    let is_valid = distinct > 0 && distinct == replicas.len();
    is_valid.then(|| ShardRecord { id: new.id, replicas, ..ShardRecord::default() })
}

/// Ends the growth, unless further shards have been added meanwhile.
pub(super) fn finish(directory: &Directory, shards: u32) -> Plan {
    match &directory.cluster {
        Some(cluster) if cluster.growth.is_some() && directory.shards.len() == shards as usize => {
            Plan::single(put(Entity::Cluster(ClusterRecord { growth: None, ..cluster.clone() })))
        }
        _ => Plan::default(),
    }
}

/// Records measured loads. The home zones stay, because they may have changed meanwhile.
pub(super) fn set_loads(directory: &Directory, loads: Loads) -> Plan {
    let home_zones = directory.home_zones().to_vec();
    Plan::single(put(Entity::Loads(Loads { home_zones, ..loads })))
}

pub(super) fn set_home_zones(directory: &Directory, homes: HomeZones) -> Plan {
    let loads = directory.loads.clone().unwrap_or_default();
    Plan::single(put(Entity::Loads(Loads { home_zones: homes.shards, ..loads })))
}
