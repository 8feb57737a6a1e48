//! Added shards turn added nodes into capacity, and none are added without a gain.

use ranch_placement::{ShardPlanner, ShardRing, available_nodes, goals, replan};
use ranch_proto::schema::{Loads, NodeCapacity, NodeRecord, TenantRecord};
use ranch_proto::{GroupId, NodeId};

use crate::home_zones::{cluster, place};

const GIB: u64 = 1 << 30;

/// A cluster that has grown from three nodes and shards. `seed` varies the tenants' ids.
fn grown_to(nodes: u32, sizes: &[u64], seed: u32) -> ShardPlanner {
    let mut directory = cluster(&[""; 3], 3);
    for id in 4..=nodes {
        directory.nodes.insert(NodeId(id), NodeRecord { id, ..NodeRecord::default() });
    }
    place(&mut directory);
    let ring = ShardRing::new(directory.shards.keys().copied());
    let ids = (0..sizes.len()).map(|number| format!("t{seed}-{number}"));
    for id in ids.clone() {
        let shard = ring.shard_for_new_tenant(&id).0;
        directory.tenants.insert(TenantRecord { id, shard, ..TenantRecord::default() });
    }
    ShardPlanner {
        directory,
        loads: Loads::default(),
        tenant_bytes: ids.zip(sizes.iter().copied()).collect(),
        target_bytes: 64 * GIB,
        shards_max: 1_024,
        has_new_nodes: nodes > 3,
    }
}

/// All data against the data on the fullest node, after the plan.
fn capacity(planner: &ShardPlanner) -> f64 {
    let (plan, nodes) = (planner.plan().unwrap(), available_nodes(&planner.directory));
    let mut shards = goals(&planner.directory);
    for new in plan.new_shards {
        shards.push((GroupId(new.id), new.nodes.into_iter().map(NodeId).collect()));
    }
    let mut bytes = vec![0; nodes.len() + 1];
    for (load, hosts) in plan.loads.shards.iter().zip(replan(&nodes, &shards, 3, &plan.loads)) {
        for host in hosts {
            bytes[host.0 as usize] += load.bytes;
        }
    }
    planner.tenant_bytes.values().sum::<u64>() as f64 / *bytes.iter().max().unwrap() as f64
}

#[test]
fn each_node_adds_capacity_whatever_the_tenants_are_called() {
    for (nodes, size, least) in [(4, GIB, 1.25), (4, 1 << 20, 1.2), (5, GIB, 1.55)] {
        for seed in 0..6 {
            let gain = capacity(&grown_to(nodes, &[size; 100], seed));
            assert!(gain >= least, "{gain} for {nodes} nodes, {size} bytes and seed {seed}");
        }
    }
}

#[test]
fn large_shards_are_divided_unless_one_tenant_fills_them() {
    let added = |sizes: &[u64]| grown_to(3, sizes, 0).plan().map(|plan| plan.new_shards.len());
    assert_eq!(added(&[GIB; 100]), None);
    assert_eq!(added(&[2 * GIB; 100]), Some(3));
    assert_eq!(added(&[20 * GIB; 100]), Some(29));
    assert_eq!(added(&[4_000 * GIB, GIB]), None);
}

#[test]
fn a_full_node_gets_no_new_shard() {
    let on_full_disks = |nodes| {
        let mut planner = grown_to(nodes, &[2 * GIB; 100], 0);
        planner.loads.nodes =
            (1..=nodes).map(|node| NodeCapacity { node, bytes: 200 * GIB }).collect();
        planner
    };
    assert!(on_full_disks(3).plan().is_none());
    let planner = on_full_disks(4);
    let has_all =
        |node: &u32| goals(&planner.directory).iter().all(|it| it.1.contains(&NodeId(*node)));
    assert!(!planner.plan().unwrap().new_shards.iter().flat_map(|it| &it.nodes).any(has_all));
    assert!(capacity(&planner) > 1.15);
}
