//! Plans for shards of different sizes, for full disks, and for another number of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ranch_placement::{ShardPlacement, ShardRing, TenantSize, replan, separate_tenants, settle};
use ranch_proto::schema::{Loads, NodeCapacity, ShardLoad};
use ranch_proto::{GroupId, NodeId};

use crate::replan::{Nodes, initial_placement};

const GIB: u64 = 1 << 30;

fn cluster(nodes: u32, shards: u32) -> (Nodes, Vec<ShardPlacement>) {
    let nodes = crate::replan::nodes(1..=nodes, 3);
    let placed = initial_placement(&nodes, shards, 3);
    (nodes, placed)
}

fn plan(nodes: &Nodes, now: &[ShardPlacement], count: usize, loads: &Loads) -> Vec<ShardPlacement> {
    now.iter().map(|(id, _)| *id).zip(replan(nodes, now, count, loads)).collect()
}

fn of_sizes(sizes: impl IntoIterator<Item = u64>) -> Loads {
    let shards = (1..).zip(sizes).map(|(shard, bytes)| ShardLoad { shard, bytes, work_us: 0 });
    Loads { shards: shards.collect(), ..Loads::default() }
}

fn bytes_by_node(placed: &[ShardPlacement], loads: &Loads) -> BTreeMap<NodeId, u64> {
    let mut bytes = BTreeMap::new();
    for (shard, nodes) in placed {
        for node in nodes {
            *bytes.entry(*node).or_default() += loads.of_shard(*shard).bytes;
        }
    }
    bytes
}

/// Prints the figures of docs/how-to/growth.md.
#[test]
fn a_million_tenants_of_zipf_sizes_fill_500_nodes_evenly() {
    let (nodes, before) = cluster(500, 1_024);
    let ring = ShardRing::new((1..=1_024).map(GroupId));
    let shard_of = |rank: u32| ring.shard_for_new_tenant(&format!("tenant-{rank}")).0 as usize - 1;
    let shards: Vec<usize> = (1..=1_000_000).map(shard_of).collect();
    for exponent in [0.5, 0.7, 1.0] {
        let mut sizes = vec![0; 1_024];
        for (rank, &shard) in (1_u32..).zip(&shards) {
            let bytes = 1e12 / f64::from(rank).powf(exponent);
            sizes[shard] += (bytes as i64).unsigned_abs();
        }
        let (largest, mean) = (*sizes.iter().max().unwrap(), 3 * sizes.iter().sum::<u64>() / 500);
        let (loads, began) = (of_sizes(sizes), Instant::now());
        let after = plan(&nodes, &before, 3, &loads);
        let seconds = began.elapsed().as_secs_f64();
        let fullest = bytes_by_node(&after, &loads).into_values().max().unwrap();
        let ratio = |bytes: u64| bytes as f64 / mean as f64;
        println!(
            "exponent {exponent}: plan in {seconds:.3} s; fullest node {:.2} and largest shard \
             {:.2} times the mean node",
            ratio(fullest),
            ratio(largest)
        );
        assert!(fullest <= mean.max(largest) / 5 * 6);
        assert!(plan(&nodes, &after, 3, &loads) == after, "the plan is not stable");
    }
}

#[test]
fn more_and_fewer_replicas_keep_their_nodes_and_use_all_zones() {
    let ((nodes, three), loads) = (cluster(6, 12), Loads::default());
    let five = plan(&nodes, &three, 5, &loads);
    let back = plan(&nodes, &five, 3, &loads);
    for (count, placed) in [(5, &five), (3, &back)] {
        for (_, on) in placed {
            let zones: BTreeSet<u32> = on.iter().map(|node| node.0 % 3).collect();
            assert_eq!((on.len(), zones.len()), (count, 3), "{placed:?}");
        }
    }
    let keeps = |((_, few), (_, many)): (&ShardPlacement, &ShardPlacement)| {
        few.iter().all(|node| many.contains(node))
    };
    assert!(back.iter().zip(&five).all(keeps), "{five:?} {back:?}");
}

#[test]
fn replicas_leave_a_node_whose_disk_is_too_small() {
    let (nodes, before) = cluster(6, 12);
    let capacity = NodeCapacity { node: 1, bytes: 3 * GIB };
    let loads = Loads { nodes: vec![capacity], ..of_sizes([GIB; 12]) };
    let after = plan(&nodes, &before, 3, &loads);
    assert_eq!(bytes_by_node(&after, &loads)[&NodeId(1)], 2 * GIB);
    assert_eq!(plan(&nodes, &after, 3, &loads), after);
}

#[test]
fn fluctuating_measurements_change_no_record() {
    let recorded = of_sizes([10 * GIB, GIB]);
    for percent in [92, 108, 95, 105] {
        let measured = of_sizes([GIB / 10 * percent, GIB / 100 * percent]);
        assert_eq!(settle(&recorded, &measured), recorded);
    }
    assert_ne!(settle(&recorded, &of_sizes([12 * GIB, GIB])), recorded);
}

#[test]
fn two_large_tenants_on_one_shard_are_separated_once() {
    let tenant = |id: &str, shard| {
        let (id, shard) = (id.to_owned(), GroupId(shard));
        TenantSize { id, shard, bytes: 10 * GIB, work_us: 0, is_movable: true }
    };
    let separate = |sizes: [u64; 4], tenants: &[TenantSize]| {
        separate_tenants(&of_sizes(sizes.map(|size| size * GIB)).shards, tenants, |_| u64::MAX)
    };
    let proposed = separate([20, 1, 15, 20], &[tenant("a", 1), tenant("b", 1)]);
    assert!(proposed.is_empty(), "no shard is overloaded: {proposed:?}");
    let proposed = separate([22, 1, 10, 10], &[tenant("a", 1), tenant("b", 1)]);
    assert_eq!(proposed.iter().map(|one| one.to).collect::<Vec<_>>(), [GroupId(2)]);
    assert!(separate([12, 11, 10, 10], &[tenant("a", 2), tenant("b", 1)]).is_empty());
}
