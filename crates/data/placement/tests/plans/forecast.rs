//! A change is refused exactly if it adds data to a node that is then over 80 % full.

use ranch_placement::{LayoutChange, available_nodes, forecast, goals, place_replicas, replan};
use ranch_proto::schema::{
    ClusterRecord, Loads, NewShard, NodeCapacity, NodeRecord, ShardLoad, ShardRecord,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId};

const MIB: u64 = 1 << 20;

/// Nodes with twenty shards of 10 MiB, and three replicas of each.
struct Cluster {
    directory: Directory,
    space: Loads,
}

impl Cluster {
    fn new(nodes: u32, disk_mib: u64) -> Self {
        let (mut directory, mut space) = (Directory::default(), Loads::default());
        directory.cluster = Some(ClusterRecord { replicas: 3, ..ClusterRecord::default() });
        for id in 1..=nodes {
            let node = NodeRecord { id, name: format!("node{id}"), ..NodeRecord::default() };
            directory.nodes.insert(NodeId(id), node);
            space.nodes.push(NodeCapacity { node: id, bytes: disk_mib * MIB });
        }
        let placed = place_replicas(&available_nodes(&directory), 20, 3);
        for (id, nodes) in (1..).zip(placed) {
            let replicas = nodes.iter().map(|node| ReplicaId::new(*node, 1).0).collect();
            let shard = ShardRecord { id, replicas, ..ShardRecord::default() };
            directory.shards.insert(GroupId(id), shard);
            space.shards.push(ShardLoad { shard: id, bytes: 10 * MIB, work_us: 0 });
        }
        Self { directory, space }
    }

    fn objection(&self, change: &LayoutChange) -> Option<String> {
        forecast(&self.directory, &self.space, change).objection(&self.directory)
    }

    /// Stores the goals of all shards, but moves nothing.
    fn store_plan(&mut self) {
        let (nodes, shards) = (available_nodes(&self.directory), goals(&self.directory));
        let planned = replan(&nodes, &shards, 3, &Loads::default());
        for (shard, nodes) in self.directory.shards.values_mut().zip(planned) {
            shard.goal = nodes.iter().map(|node| node.0).collect();
        }
    }
}

fn without(nodes: &[u32]) -> LayoutChange {
    let removed_nodes = nodes.iter().copied().map(NodeId).collect();
    LayoutChange { removed_nodes, ..LayoutChange::default() }
}

#[test]
fn removals_in_a_row_count_the_unfinished_ones() {
    for is_plan_stored in [false, true] {
        // Six nodes have 100 MiB each, and three would have 200.
        let mut cluster = Cluster::new(6, 240);
        assert!(cluster.objection(&without(&[4, 5, 6])).is_some());
        assert_eq!(cluster.objection(&without(&[4])), None);
        for node in [6, 5] {
            assert_eq!(cluster.objection(&without(&[node])), None);
            cluster.directory.nodes.get_mut(&NodeId(node)).unwrap().leaving = true;
            if is_plan_stored {
                cluster.store_plan();
            }
        }
        let objection = cluster.objection(&without(&[4])).expect("the disks were filled");
        assert!(objection.contains("node1 has too little disk space"), "{objection}");
        assert!(objection.contains("to 200 MiB, but its margin begins at 191 MiB"), "{objection}");
        cluster.directory.nodes.get_mut(&NodeId(4)).unwrap().leaving = true;
        assert_eq!(cluster.objection(&without(&[4])), None, "a repetition");
    }
}

#[test]
fn more_replicas_and_shards_need_space_but_fewer_replicas_do_not() {
    let replicas = |count| LayoutChange { replicas: Some(count), ..LayoutChange::default() };
    assert_eq!(Cluster::new(5, 260).objection(&replicas(5)), None);
    let objection = Cluster::new(5, 240).objection(&replicas(5)).unwrap();
    assert!(objection.contains("from 120 to 200 MiB") && objection.contains("in all, 5 nodes"));
    assert_eq!(Cluster::new(5, 10).objection(&replicas(1)), None);

    let new_shards: Vec<_> = (21..=40).map(|id| NewShard { id, nodes: vec![1, 2, 3] }).collect();
    let doubling = LayoutChange { new_shards, ..LayoutChange::default() };
    assert_eq!(Cluster::new(3, 400).objection(&doubling), None);
    assert!(Cluster::new(3, 350).objection(&doubling).is_some());
}

#[test]
fn only_the_nodes_that_get_a_tenant_need_space_for_it() {
    let mut cluster = Cluster::new(6, 200);
    let (to, hosts) = (GroupId(1), cluster.directory.nodes_of(GroupId(1)));
    let moving = |mib| LayoutChange { moved_tenants: vec![(to, mib * MIB)], ..without(&[]) };
    for node in cluster.space.nodes.iter_mut().filter(|it| !hosts.contains(&NodeId(it.node))) {
        node.bytes = 0;
    }
    assert_eq!(cluster.objection(&moving(59)), None);
    assert!(cluster.objection(&moving(61)).is_some());
    // Nodes that do not answer count with their recorded capacities.
    cluster.directory.loads = Some(cluster.space.clone());
    cluster.space.nodes.clear();
    assert!(cluster.objection(&moving(61)).is_some());
}
