//! R28: healing in generated histories, and in cases that have gone wrong in other systems.

mod world;

use std::collections::BTreeSet;

use ranch_placement::{meta_voters, why_not_remove};
use ranch_proto::NodeId;
use ranch_proto::schema::node_healing::Step;

use self::world::{SHARD_BYTES, World, is_majority, nodes_of};

/// Deaths, returns, partitions, joins, pauses and elections, after which some nodes stay dead.
fn run_history(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let zones = rng.choice(["-", "ab", "abc", "abcd"]).unwrap();
    let zone = |rng: &mut fastrand::Rng| char::from(zones.as_bytes()[rng.usize(..zones.len())]);
    let mut world = World::new(&(0..rng.u32(3..=8)).map(|_| zone(&mut rng)).collect::<String>());
    let has_small_disks = seed.is_multiple_of(4);
    for _ in 0..12 {
        let count = world.directory.nodes.len() as u32;
        match rng.u32(..10) {
            0..=2 => world.dead.extend([rng.u32(1..=count)]),
            3 | 4 => world.dead.retain(|_| rng.bool()),
            5 => world.cut_off = (1..=count).filter(|_| rng.u32(..3) == 0).collect(),
            6 => world.cut_off.clear(),
            7 => world.join(zone(&mut rng), if has_small_disks { rng.u64(1..6) } else { 100 }),
            8 => world.cluster().healing_paused_until_ms = world.now_ms + rng.u64(..1_800_000),
            _ => world.leader = rng.usize(..5),
        }
        world.run(rng.u64(..20));
    }
    // Healing needs a majority in each group, and three machines with space.
    world.cut_off.clear();
    for group in world.shards().into_iter().chain([nodes_of(&world.voters)]) {
        if !is_majority(&world.live(), &group) {
            world.dead.retain(|node| !group.contains(node));
        }
    }
    if has_small_disks || world.live().len() < 3 {
        zones.chars().cycle().take(4).for_each(|zone| world.join(zone, 100));
    }
    let is_at_rest = (0..30).any(|_| {
        let before = (world.is_healed(), world.started_moves, world.voters.clone());
        world.run(10);
        world.is_healed() && before == (true, world.started_moves, world.voters.clone())
    });
    assert!(is_at_rest, "{:?} are dead: {:?}", world.dead, world.shards());
}

#[test]
fn a_thousand_histories_do_no_harm_and_end_healed() {
    for seed in 0..1_000 {
        assert!(std::panic::catch_unwind(|| run_history(seed)).is_ok(), "seed {seed}");
    }
}

/// Consul's cleanup of dead servers shrank the quorum along with the cluster.
#[test]
fn consul_dead_voters_leave_but_three_remain() {
    let mut world = World::new("------");
    for (node, voters) in [(1, 2..=6), (2, 3..=6), (3, 4..=6), (4, 4..=6)] {
        world.dead.insert(node);
        world.run(30);
        assert_eq!(nodes_of(&world.voters), voters.collect::<BTreeSet<u32>>());
    }
    assert_eq!(world.step(3), Some((Step::Replaced, None)));
    assert!(why_not_remove(&world.directory, 5).unwrap().contains("1 nodes for 3 replicas"));
    assert_eq!(why_not_remove(&world.directory, 9), None, "no such node");
}

/// Cockroach's allocator removed a dead replica before it had added another.
#[test]
fn cockroachdb_a_dead_replica_stays_until_a_machine_joins() {
    let mut world = World::new("---");
    world.dead.insert(3);
    for minutes in [1, 60] {
        world.run(minutes);
        assert_eq!((world.step(3), world.replicas_on(3)), (Some((Step::NoMachine, None)), 8));
    }
    world.join('-', 100);
    world.run(10);
    assert!(world.is_healed());
}

/// In Cockroach, a range without a quorum can occupy the queue that repairs the others.
#[test]
fn cockroachdb_shards_without_a_majority_block_no_others() {
    let mut world = World::new("---------");
    let stuck = world.shards().into_iter().find(|it| it.last() > Some(&5)).unwrap();
    world.dead.extend(stuck.iter().rev().take(2));
    world.run(30);
    let dead = |nodes: &BTreeSet<u32>| nodes.intersection(&world.dead).count();
    assert!(world.started_moves > 0 && world.shards().iter().all(|nodes| dead(nodes) != 1));
    assert_eq!(world.step(*stuck.last().unwrap()), Some((Step::NoMajority, None)));
}

#[test]
fn shards_that_a_cut_off_node_leads_block_no_others() {
    let mut world = World::new("----");
    let on_node = (1_u32..).zip(world.shards()).filter(|(_, nodes)| nodes.contains(&4));
    world.led_elsewhere = on_node.map(|(id, _)| id).take(2).collect();
    world.cut_off.insert(4);
    world.run(30);
    assert_eq!(world.replicas_on(4), 2);
    world.led_elsewhere.clear();
    world.run(5);
    assert_eq!(world.replicas_on(4), 0);
}

/// Elasticsearch overshot its disk limits, because it ignored the copies that it had just planned.
#[test]
fn elasticsearch_planned_copies_count_towards_a_disk() {
    let mut world = World::new("---");
    world.dead.insert(3);
    world.run(20);
    world.join('-', 6);
    world.run(20);
    assert_eq!((world.replicas_on(4), world.step(3)), (4, Some((Step::NoSpace, None))));
    world.space.nodes[3].bytes = 11 * SHARD_BYTES;
    world.run(10);
    assert!(world.is_healed());
}

#[test]
fn the_removal_of_a_lost_node_ends_on_a_disk_that_healing_would_spare() {
    let mut world = World::new("---");
    world.dead.insert(3);
    world.run(20);
    world.join('-', 9);
    world.run(20);
    assert_eq!((world.replicas_on(4), world.step(3)), (7, Some((Step::NoSpace, None))));
    world.directory.nodes.get_mut(&NodeId(3)).unwrap().leaving = true;
    world.run(10);
    assert_eq!((world.replicas_on(3), world.replicas_on(4)), (0, 8));
}

/// Elasticsearch computed its delay from two readings of the time of day.
#[test]
fn elasticsearch_neither_the_clock_nor_a_new_leader_changes_the_delay() {
    let mut world = World::new("----");
    world.dead.insert(4);
    world.run(5);
    assert_eq!(world.step(4), Some((Step::Delay, Some(6))));
    (world.leader, world.now_ms) = (1, world.now_ms + 365 * 86_400_000);
    world.run(1);
    assert_eq!(world.step(4), Some((Step::Delay, Some(5))));
}

/// Ceph needs a limit so that it does not copy a whole rack during a power cut.
#[test]
fn ceph_a_failed_zone_is_replaced_late_and_gets_its_replicas_back() {
    let mut world = World::new("aabbcc");
    world.dead.extend([5, 6]);
    world.run(61);
    assert_eq!((world.step(5), world.started_moves), (Some((Step::ManyAway, Some(60))), 0));
    world.run(80);
    assert!(world.is_healed());
    world.dead.clear();
    world.run(30);
    assert!(world.is_healed());
}

#[test]
fn a_zone_that_returns_node_by_node_is_not_replaced() {
    let mut world = World::new("aaabbbccc");
    world.dead.extend([7, 8, 9]);
    world.run(30);
    for node in [7, 8] {
        world.dead.remove(&node);
        world.run(7);
        assert_eq!((world.step(9), world.started_moves), (Some((Step::Delay, Some(4))), 0));
    }
    world.run(20);
    assert_eq!(world.step(9), Some((Step::Replaced, None)));
}

/// Ceph's `noout` lasts until someone remembers to unset it.
#[test]
fn ceph_a_pause_ends_by_itself_and_off_does_not() {
    let mut world = World::new("----");
    world.cluster().healing_paused_until_ms = world.now_ms + 3_600_000;
    world.dead.insert(4);
    world.run(40);
    assert_eq!(world.step(4), Some((Step::Paused, Some(20))));
    world.cluster().replace_dead_after_s = Some(0);
    world.run(200);
    assert_eq!((world.step(4), world.started_moves), (Some((Step::Off, None)), 0));
    world.cluster().replace_dead_after_s = Some(60);
    world.run(10);
    assert!(world.is_healed());
}

#[test]
fn a_drain_does_not_postpone_a_replacement() {
    let mut world = World::new("----");
    world.directory.nodes.get_mut(&NodeId(4)).unwrap().draining = true;
    world.dead.insert(4);
    world.run(40);
    assert_eq!(world.step(4), Some((Step::Replaced, None)));
}

#[test]
fn no_replica_begins_to_leave_a_node_that_has_returned() {
    let mut world = World::new("aabc");
    world.dead.insert(4);
    world.run(13);
    let started = world.started_moves;
    world.dead.clear();
    world.run(8);
    assert_eq!((started, world.started_moves, world.replicas_on(4)), (2, 2, 6));
    world.run(30);
    assert!(world.is_healed());
}

#[test]
fn a_returned_node_keeps_the_replicas_that_it_still_has() {
    let mut world = World::new("----");
    world.dead.insert(4);
    world.run(12);
    assert_eq!(world.step(4), Some((Step::Moving, None)));
    world.dead.clear();
    world.run(30);
    assert_eq!((world.is_healed(), world.started_moves), (true, 0));
}

#[test]
fn replicas_do_not_follow_a_node_that_comes_and_goes() {
    for (away, back, moves) in [(9, 1, 0), (20, 9, 6), (20, 19, 18)] {
        let mut world = World::new("----");
        for _ in 0..10 {
            world.dead.insert(4);
            world.run(away);
            world.dead.clear();
            world.run(back);
        }
        assert_eq!(world.started_moves, moves, "away for {away} and back for {back} minutes");
        world.run(40);
        assert!(world.is_healed() && world.replicas_on(4) == 6);
    }
}

/// Otherwise, two further failures would stop the meta group, although three of five nodes run.
#[test]
fn a_returned_node_votes_before_it_gets_replicas() {
    let mut world = World::new("-----");
    world.dead.insert(1);
    world.run(30);
    world.dead.clear();
    world.run(2);
    assert_eq!((world.voters.len(), world.replicas_on(1)), (5, 0));
}

#[test]
fn no_zone_holds_half_of_the_votes_if_that_is_avoidable() {
    for (zones, count) in [("aaabc", 3), ("aabc", 3), ("aaaabbc", 5), ("aaabb", 5), ("----", 4)] {
        let world = World::new(zones);
        assert!(world.is_healed() && world.voters.len() == count, "{zones}: {:?}", world.voters);
    }
}

#[test]
fn a_leaving_node_votes_only_while_it_is_needed() {
    let mut world = World::new("-------");
    let voters = |world: &World| {
        nodes_of(&meta_voters(&world.directory, &world.voters, |node| node != NodeId(6)))
    };
    world.directory.nodes.get_mut(&NodeId(1)).unwrap().leaving = true;
    assert_eq!(voters(&world), [2, 3, 4, 5, 7].into());
    world.directory.nodes.remove(&NodeId(7));
    world.directory.shards.clear();
    assert_eq!(voters(&world), [2, 3, 4, 5].into(), "a learner that is down does not block it");
    world.directory.nodes.retain(|id, _| *id == NodeId(1));
    assert_eq!(voters(&world), [1].into());
}
