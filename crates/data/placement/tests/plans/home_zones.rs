//! Tenants reach shards that are led from their home zones, and each moves at most once for that.

use proptest::collection::vec;
use proptest::prelude::*;
use ranch_placement::{
    ShardRing, available_nodes, goals, plan_home_zones, replan, shards_away_from, tenants_to_grow,
    tenants_to_move_home,
};
use ranch_proto::schema::{
    ClusterRecord, Growth, Loads, MoveReason, NodeRecord, ShardRecord, TenantRecord,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId};

/// The first stands for no zone.
const ZONES: [&str; 6] = ["", "a", "b", "c", "d", "e"];

pub fn cluster(zones: &[&str], shards: u32) -> Directory {
    let mut directory = Directory::default();
    directory.cluster = Some(ClusterRecord::default());
    for (id, zone) in (1..).zip(zones) {
        let node = NodeRecord { id, zone: (*zone).to_owned(), ..NodeRecord::default() };
        directory.nodes.insert(NodeId(id), node);
    }
    add_shards(&mut directory, shards);
    directory
}

fn add_shards(directory: &mut Directory, count: u32) {
    let from_shards = directory.shards.len() as u32;
    for id in from_shards + 1..=from_shards + count {
        directory.shards.insert(GroupId(id), ShardRecord { id, ..ShardRecord::default() });
    }
    let growth = (from_shards > 0).then(|| Growth { from_shards, ..Growth::default() });
    directory.cluster.as_mut().unwrap().growth = growth;
    place(directory);
}

/// Adds tenants wherever the ring puts them, as if they had got their zones later.
fn add_tenants<'a>(directory: &mut Directory, zones: impl IntoIterator<Item = &'a str>) {
    let ring = ShardRing::new(directory.shards.keys().copied());
    for zone in zones {
        let id = format!("tenant-{}", directory.tenants.len());
        let (shard, home_zone) = (ring.shard_for_new_tenant(&id).0, zone.to_owned());
        let tenant = TenantRecord { id, shard, home_zone, ..TenantRecord::default() };
        directory.tenants.insert(tenant);
    }
}

/// Carries out the plan for replicas and leaders.
pub fn place(directory: &mut Directory) {
    let loads = directory.loads.clone().unwrap_or_default();
    let planned = replan(&available_nodes(directory), &goals(directory), 3, &loads);
    for (shard, nodes) in directory.shards.values_mut().zip(planned) {
        shard.replicas = nodes.into_iter().map(|node| ReplicaId::new(node, 1).0).collect();
    }
}

/// Runs each plan once, checks that nothing is left to do, and returns the number of moves.
fn settle(directory: &mut Directory) -> usize {
    let home_zones = plan_home_zones(directory);
    directory.loads = Some(Loads { home_zones, ..Loads::default() });
    place(directory);
    let moves = [tenants_to_move_home(directory), tenants_to_grow(directory)].concat();
    let moves: Vec<_> = moves.into_iter().map(|(tenant, to)| (tenant.id.clone(), to)).collect();
    for (id, to) in &moves {
        directory.tenants.update(id, |tenant| tenant.shard = to.0);
        assert_eq!(plan_home_zones(directory), directory.home_zones());
    }
    assert_eq!(plan_home_zones(directory), directory.home_zones());
    assert_eq!([tenants_to_move_home(directory), tenants_to_grow(directory)].concat(), []);
    directory.cluster.as_mut().unwrap().growth = None;
    let placed = goals(directory);
    place(directory);
    assert_eq!(goals(directory), placed);
    moves.len()
}

fn is_led_from_home(directory: &Directory, tenant: &TenantRecord) -> bool {
    let leader = directory.shards[&GroupId(tenant.shard)].nodes()[0];
    directory.is_at_home(tenant) && directory.is_in_zone(leader, &tenant.home_zone)
}

fn shards_of(directory: &Directory, zone: &str) -> usize {
    directory.home_zones().iter().filter(|home| home.zone == zone).count()
}

#[test]
fn the_shard_of_a_single_tenant_comes_to_its_zone() {
    let mut directory = cluster(&["a", "b", "c"], 12);
    add_tenants(&mut directory, ["", "", "b"]);
    assert_eq!(settle(&mut directory), 0);
    assert!(is_led_from_home(&directory, &directory.tenants["tenant-2"]));
    assert_eq!(shards_away_from(&directory, "b").len(), 11);
    assert_eq!(shards_away_from(&directory, "a"), [GroupId(directory.tenants["tenant-2"].shard)]);

    directory.tenants.update("tenant-2", |tenant| tenant.home_zone.clear());
    assert_eq!((settle(&mut directory), directory.home_zones().len()), (0, 0));
}

#[test]
fn zones_share_the_shards_and_get_added_ones() {
    let mut directory = cluster(&["a", "b", "c"], 12);
    add_tenants(&mut directory, ["a"; 40]);
    assert_eq!((settle(&mut directory), shards_of(&directory, "a")), (0, 12));
    add_tenants(&mut directory, ["b"; 40]);
    settle(&mut directory);
    assert_eq!(["a", "b"].map(|zone| shards_of(&directory, zone)), [7, 5]);
    add_shards(&mut directory, 12);
    settle(&mut directory);
    assert_eq!(["a", "b"].map(|zone| shards_of(&directory, zone)), [12, 12]);
    assert!(directory.tenants.values().filter(|tenant| tenant.shard > 12).count() > 20);
}

#[test]
fn a_zone_keeps_its_shards_until_its_lost_node_is_removed() {
    let mut directory = cluster(&["a", "b", "c"], 3);
    add_tenants(&mut directory, ["a", "b", "c"]);
    settle(&mut directory);
    directory.nodes.get_mut(&NodeId(3)).unwrap().lost = true;
    assert_eq!(plan_home_zones(&directory), directory.home_zones());
    directory.nodes.get_mut(&NodeId(3)).unwrap().leaving = true;
    assert_eq!(plan_home_zones(&directory).len(), 2);
}

#[test]
fn a_tenant_that_an_administrator_has_placed_stays() {
    let mut directory = cluster(&["a", "b", "c"], 3);
    add_tenants(&mut directory, ["a", "b", "c"]);
    settle(&mut directory);
    let away = directory.tenants["tenant-1"].shard;
    directory.tenants.update("tenant-0", |tenant| {
        (tenant.shard, tenant.placed_by) = (away, MoveReason::Manual.into());
    });
    assert_eq!(settle(&mut directory), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn one_pass_brings_all_tenants_home(
        nodes in vec(0..ZONES.len(), 1..8),
        shards in 1..8_u32,
        changes in vec((vec(0..ZONES.len(), 0..12), 0..3_u32), 1..4),
    ) {
        let mut directory = cluster(&nodes.iter().map(|at| ZONES[*at]).collect::<Vec<_>>(), shards);
        for (tenants, added_shards) in changes {
            add_tenants(&mut directory, tenants.into_iter().map(|at| ZONES[at]));
            add_shards(&mut directory, added_shards);
            settle(&mut directory);
            let zones = directory.zones();
            let owners = zones.iter().filter(|zone| shards_of(&directory, zone) > 0).count();
            for tenant in directory.tenants.values() {
                let zone = tenant.home_zone.as_str();
                let lacks_shard = shards_of(&directory, zone) == 0;
                let is_excused =
                    !zones.contains(zone) || (lacks_shard && owners == directory.shards.len());
                prop_assert!(is_excused || is_led_from_home(&directory, tenant), "{tenant:?}");
            }
        }
    }
}
