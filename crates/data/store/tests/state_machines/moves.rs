//! The state machine of the meta group: nodes that join and leave, and moves of shards.

use prost::Message as _;
use ranch_proto::ids::{GroupId, NodeId};
use ranch_proto::schema::{
    ChangeCluster, DrainNode, EndMove, JoinToken, MarkNodeLost, MetaStatus, NodeRecord, PlanShards,
    RaiseVersion, Record, RemovedNode, ShardGoal, ShardRecord, StartMove, meta_command::Action,
    record::Entity as Is,
};

use crate::meta_support::*;

/// A cluster of four nodes with four initialized shards on the first three.
fn four_nodes() -> Meta {
    let mut meta = Meta::bootstrapped();
    for shard in 1..=4 {
        meta.run(Action::ShardInitialized(shard));
    }
    meta.run(join(node(4, 4)));
    meta
}

fn plan(shard: u32, nodes: &[u32]) -> Action {
    let goal = ShardGoal { shard, nodes: nodes.to_vec() };
    Action::PlanShards(PlanShards { shards: vec![goal] })
}

fn start(shard: u32, add: u32, remove: u64) -> Action {
    Action::StartMove(StartMove { shard, add, remove })
}

fn shard(meta: &Meta, id: u32) -> ShardRecord {
    meta.directory().shards[&GroupId(id)].clone()
}

fn done(shard: &ShardRecord, aborted: bool) -> Action {
    let (adding, removing) = (shard.adding, shard.removing);
    Action::EndMove(EndMove { shard: shard.id, adding, removing, aborted })
}

#[test]
fn a_move_adds_a_replica_and_then_removes_one() {
    let mut meta = four_nodes();
    meta.accepted(plan(1, &[4, 1, 3]));
    assert_eq!(shard(&meta, 1).goal, [4, 1, 3]);
    meta.accepted(start(1, 4, replica(2, 1)));
    let moving = shard(&meta, 1);
    assert_eq!((moving.adding, moving.removing), (replica(4, 2), replica(2, 1)));
    assert_eq!(moving.replicas.len(), 3, "no replica is removed before the move ends");
    assert!(moving.move_ms > 0);
    let directory = meta.directory();
    assert_eq!(
        directory.nodes_of(GroupId(1)).len(),
        4,
        "requests may go to all four during the move"
    );
    assert_eq!(directory.nodes[&NodeId(4)].highest_number, 2);
    assert_eq!(meta.refused(start(1, 4, 0)).0, MetaStatus::MetaExists, "one move at a time");
    meta.run(done(&moving, false));
    let moved = shard(&meta, 1);
    assert_eq!(
        moved.replicas,
        [replica(4, 2), replica(1, 1), replica(3, 1)],
        "replicas are in the order of the goal"
    );
    assert_eq!((moved.adding, moved.removing, moved.move_ms), (0, 0, 0));
    assert!(moved.goal.is_empty(), "the goal is reached");
    let before = meta.directory().epoch;
    meta.run(done(&moving, false));
    assert_eq!(meta.directory().epoch, before, "ending a move twice has no effect");
}

#[test]
fn replica_numbers_are_never_reused() {
    let mut meta = four_nodes();
    let mut seen = Vec::new();
    for _ in 0..3 {
        meta.run(plan(1, &[4, 1, 3]));
        meta.run(start(1, 4, replica(2, 1)));
        let moving = shard(&meta, 1);
        assert!(!seen.contains(&moving.adding), "{seen:?}");
        seen.push(moving.adding);
        meta.run(done(&moving, true));
        assert_eq!(shard(&meta, 1).replicas.len(), 3);
        assert!(!shard(&meta, 1).replicas.contains(&moving.adding), "the move was given up");
    }
    // A later incarnation of the node does not reuse these replica numbers either.
    let reborn = meta.run(join(NodeRecord { incarnation: 0, ..node(4, 44) }));
    assert_eq!(node_record_of(&reborn).incarnation, 5);
}

#[test]
fn a_node_that_loses_its_data_during_a_move_gets_a_new_replica_number() {
    let mut meta = four_nodes();
    meta.run(plan(1, &[4, 1, 3]));
    meta.run(start(1, 4, replica(2, 1)));
    meta.run(join(node(4, 44)));
    meta.run(join(node(2, 22)));
    meta.run(join(node(2, 23)));
    let moving = shard(&meta, 1);
    assert_eq!((moving.adding, moving.removing), (replica(4, 3), replica(2, 2)));
    assert_eq!(moving.replicas, [replica(1, 1), replica(3, 1), replica(2, 2)]);
}

#[test]
fn invalid_moves_are_refused() {
    let mut meta = four_nodes();
    assert_eq!(meta.refused(plan(9, &[1])).0, MetaStatus::MetaNotFound);
    assert_eq!(meta.refused(plan(1, &[])).0, MetaStatus::MetaInvalid);
    assert_eq!(meta.refused(plan(1, &[1, 1, 2])).0, MetaStatus::MetaInvalid);
    assert_eq!(meta.refused(plan(1, &[1, 2, 9])).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(start(1, 0, 0)).0, MetaStatus::MetaInvalid);
    assert_eq!(meta.refused(start(1, 3, 0)).0, MetaStatus::MetaExists, "it is there already");
    assert_eq!(meta.refused(start(1, 9, 0)).0, MetaStatus::MetaExists);
    assert_eq!(meta.refused(start(1, 4, replica(4, 1))).0, MetaStatus::MetaExists);
    let mut fresh = Meta::bootstrapped();
    assert_eq!(fresh.refused(start(1, 0, replica(2, 1))).0, MetaStatus::MetaExists, "no group yet");
}

#[test]
fn a_node_leaves_only_without_replicas_and_if_enough_nodes_stay() {
    let mut meta = four_nodes();
    let mut three = Meta::bootstrapped();
    let (status, reason) = three.refused(Action::RemoveNode(2));
    assert_eq!(status, MetaStatus::MetaExists);
    assert!(
        reason.contains("2 nodes for 3 copies") && reason.contains("add a machine"),
        "{reason}"
    );
    assert_eq!(meta.refused(Action::RemoveNode(9)).0, MetaStatus::MetaNotFound);
    assert_eq!(meta.refused(Action::ForgetNode(2)).0, MetaStatus::MetaExists, "not leaving");
    assert!(node_record_of(&meta.run(Action::RemoveNode(2))).leaving);
    assert!(meta.directory().is_draining(NodeId(2)));
    assert_eq!(meta.refused(Action::RemoveNode(3)).0, MetaStatus::MetaExists, "one is leaving");
    assert!(meta.refused(Action::ForgetNode(2)).1.contains("still on node 2"));
    assert_eq!(meta.refused(start(1, 2, 0)).0, MetaStatus::MetaExists);
    for id in 1..=4 {
        meta.run(plan(id, &[1, 3, 4]));
        meta.run(start(id, 4, replica(2, 1)));
        let moving = shard(&meta, id);
        meta.run(done(&moving, false));
    }
    meta.accepted(Action::ForgetNode(2));
    let directory = meta.directory();
    assert!(!directory.nodes.contains_key(&NodeId(2)));
    assert_eq!(directory.removed_nodes[&NodeId(2)].name, "node2");
    assert_eq!(
        meta.run(Action::ForgetNode(2)).status(),
        MetaStatus::MetaOk,
        "removing a node twice has no effect"
    );
    let (_, reason) = meta.refused(join(node(2, 2)));
    assert!(reason.contains("has left this ranch") && reason.contains("a new id"), "{reason}");
    // The removed nodes survive a restart.
    meta.store().flush().unwrap();
    meta.reopen();
    assert_eq!(meta.directory().removed_nodes, directory.removed_nodes);
}

#[test]
fn undraining_cancels_a_removal_and_lost_nodes_are_marked() {
    let mut meta = four_nodes();
    meta.run(Action::RemoveNode(2));
    let undrained = meta.run(Action::DrainNode(DrainNode { id: 2, draining: false }));
    assert!(!node_record_of(&undrained).leaving && !node_record_of(&undrained).draining);
    assert!(
        node_record_of(&meta.run(Action::MarkNodeLost(MarkNodeLost { id: 3, lost: true }))).lost
    );
    // A node that restarts does not change these marks.
    meta.run(Action::DrainNode(DrainNode { id: 3, draining: true }));
    let restarted = meta.run(join(NodeRecord { version: "9".into(), ..node(3, 3) }));
    assert!(node_record_of(&restarted).lost && node_record_of(&restarted).draining);
    assert!(
        !node_record_of(&meta.run(Action::MarkNodeLost(MarkNodeLost { id: 3, lost: false }))).lost
    );
}

#[test]
fn the_delay_and_the_pause_of_healing_need_version_10_and_change_separately() {
    for (version, delay_s, pause_min) in [(9, None, 0), (10, Some(0), 1)] {
        let mut meta = Meta::at_version(version, bootstrap());
        let mut change = |replace_dead_after_s, pause_healing_s| {
            let change = ChangeCluster { replace_dead_after_s, pause_healing_s, ..<_>::default() };
            meta.accepted(Action::ChangeCluster(change));
            let cluster = meta.directory().cluster.unwrap();
            (cluster.replace_dead_after_s, cluster.healing_paused_until_ms / 60_000)
        };
        assert_eq!(change(None, Some(60)), (None, pause_min));
        assert_eq!(change(Some(0), None), (delay_s, pause_min));
        assert_eq!(change(None, Some(0)), (delay_s, 0));
    }
}

#[test]
fn nodes_without_an_id_join_by_token_and_get_one() {
    let mut meta = four_nodes();
    let by_token = |node, token| join_with(token, NodeRecord { id: 0, ..node });
    let (_, reason) = meta.refused(by_token(node(7, 7), 9));
    assert!(reason.contains("not one of this ranch") && reason.contains("ranch node token"));
    assert_eq!(meta.refused(Action::AddToken(join_token(9, 1))).0, MetaStatus::MetaInvalid);
    meta.accepted(Action::AddToken(join_token(9, u64::MAX)));
    let joined = meta.run(by_token(node(7, 7), 9));
    assert_eq!((node_record_of(&joined).id, node_record_of(&joined).incarnation), (5, 1));
    let again = meta.run(by_token(node(7, 7), 9));
    assert_eq!(node_record_of(&again).id, 5, "a node that repeats its request keeps its id");
    let neighbour = NodeRecord { addr: "127.0.0.1:3".into(), ..node(8, 8) };
    assert!(
        meta.refused(by_token(neighbour, 9)).1.contains("the address 127.0.0.1:3: node 3 has it")
    );
    let other = NodeRecord { name: "other".into(), addr: "x:1".into(), ..node(3, 33) };
    let (_, reason) = meta.refused(join(other));
    assert!(reason.contains("id 3 is taken by node node3"), "{reason}");
    let newer = NodeRecord { format_min: 2, format_max: 3, version: "9.9".into(), ..node(6, 6) };
    let (_, reason) = meta.refused(join(newer));
    assert!(reason.contains("at cluster version 1") && reason.contains("9.9"), "{reason}");
}

#[test]
fn a_token_admits_a_limited_number_of_nodes() {
    let mut meta = four_nodes();
    let token = JoinToken { uses: 1, ..join_token(9, u64::MAX) };
    meta.run(Action::AddToken(token));
    let join = |nonce: u8| join_with(9, NodeRecord { id: 0, ..node(nonce.into(), nonce) });
    assert_eq!(node_record_of(&meta.run(join(7))).id, 5);
    assert_eq!(meta.directory().tokens.values().map(|token| token.used).sum::<u32>(), 1);
    let (_, reason) = meta.refused(join(8));
    assert!(reason.contains("as many machines as it may"), "{reason}");
    assert_eq!(
        node_record_of(&meta.run(join(7))).id,
        5,
        "a node that has joined may repeat its request"
    );
}

#[test]
fn a_machine_key_belongs_to_one_node_forever() {
    let with_key = |number: u8, key: &str| {
        let node =
            NodeRecord { id: 0, machine_key: key.into(), ..current(node(number.into(), number)) };
        join_with(9, node)
    };
    let token = || Action::AddToken(JoinToken { uses: 1, ..join_token(9, u64::MAX) });
    let mut old = at_version(6);
    old.run(token());
    assert_eq!(node_record_of(&old.run(with_key(7, "a"))).machine_key, "");

    let mut meta = at_version(7);
    meta.run(token());
    for _ in 0..2 {
        assert_eq!(node_record_of(&meta.run(with_key(7, "a"))).id, 5);
    }
    assert!(meta.refused(with_key(7, "b")).1.contains("as many machines"), "a copied nonce");
    meta.run(Action::RemoveNode(5));
    meta.run(Action::ForgetNode(5));
    assert!(meta.directory().tokens.is_empty());
    meta.run(token());
    assert!(meta.refused(with_key(8, "a")).1.contains("has the key of node 5"));
}

#[test]
fn a_new_machine_may_have_the_address_of_a_leaving_node() {
    let newest = |node| NodeRecord { format_max: 8, ..current(node) };
    let join_at = |id| {
        let (addr, machine_key) = (node(id, 0).addr, "a".into());
        join_with(9, NodeRecord { id: 0, addr, machine_key, ..newest(node(7, 7)) })
    };
    let mut meta = at_version(7);
    meta.run(Action::AddToken(join_token(9, u64::MAX)));
    meta.run(Action::RemoveNode(4));
    assert!(meta.refused(join_at(4)).1.contains("node 4 has it"), "as in the previous release");
    for id in 1..=4 {
        meta.run(join(newest(node(u32::from(id), id))));
    }
    meta.run(Action::RaiseVersion(RaiseVersion { to: 8 }));
    assert!(meta.refused(join_at(3)).1.contains("node 3 has it"));
    assert_eq!(node_record_of(&meta.run(join_at(4))).id, 5);
}

/// A cluster of four nodes at version `at`, all of which support the latest version.
fn at_version(at: u32) -> Meta {
    let mut meta = four_nodes();
    for id in 1..=4 {
        meta.run(join(current(node(u32::from(id), id))));
    }
    meta.run(Action::RaiseVersion(RaiseVersion { to: at }));
    assert_eq!(meta.directory().version(), at);
    meta
}

fn current(node: NodeRecord) -> NodeRecord {
    NodeRecord { format_min: 1, format_max: 7, ..node }
}

#[test]
fn nodes_exchange_names_and_addresses() {
    let as_other = |id: u32, other: u32| {
        let NodeRecord { name, addr, .. } = node(other, 0);
        join(current(NodeRecord { name, addr, ..node(id, id as u8) }))
    };
    let places = |meta: &Meta| -> Vec<(String, String)> {
        let directory = meta.directory();
        directory.nodes.values().map(|node| (node.name.clone(), node.addr.clone())).collect()
    };
    let of = |ids: [u32; 4]| ids.map(|id| (format!("node{id}"), format!("127.0.0.1:{id}")));
    // The previous cluster version refuses this.
    let (_, reason) = at_version(2).refused(as_other(1, 2));
    assert!(reason.contains("node 2 has it"), "{reason}");

    // Three nodes rotate their names and addresses, one after the other. No two nodes ever have the
    // same name or address.
    let mut meta = at_version(3);
    let others = meta.directory().nodes[&NodeId(2)].clone();
    for (id, other, then) in [(1, 2, [2, 1, 3, 4]), (2, 3, [2, 3, 1, 4]), (3, 1, [2, 3, 1, 4])] {
        let answer = meta.run(as_other(id, other));
        assert_eq!(node_record_of(&answer).name, format!("node{other}"));
        assert_eq!(places(&meta), of(then), "after node {id}");
    }
    let second = meta.directory().nodes[&NodeId(2)].clone();
    assert_eq!(
        NodeRecord { name: others.name.clone(), addr: others.addr.clone(), ..second },
        others
    );

    // A new node has no old name or address to exchange.
    let (_, reason) = meta.refused(as_other(5, 4));
    assert!(reason.contains("node 4 has it"), "{reason}");
}

/// With TLS a machine's certificate has its id before it joins.
#[test]
fn a_token_admits_only_unused_ids() {
    let join_with_token = |node, token| join_with(token, current(node));
    let token = || JoinToken { uses: 2, ..join_token(9, u64::MAX) };
    // As in the previous version, the token is ignored if the node has an id.
    let mut old = four_nodes();
    assert_eq!(node_record_of(&old.run(join_with_token(node(9, 9), 7))).id, 9);

    let mut meta = at_version(2);
    meta.run(Action::AddToken(token()));
    let used = |meta: &Meta| meta.directory().tokens.values().map(|token| token.used).sum::<u32>();
    let (_, reason) = meta.refused(join_with_token(node(9, 9), 7));
    assert!(reason.contains("not one of this ranch"), "{reason}");
    assert_eq!(node_record_of(&meta.run(join_with_token(node(9, 9), 9))).id, 9);
    assert_eq!(
        node_record_of(&meta.run(join_with_token(node(9, 9), 7))).id,
        9,
        "a node that has joined may repeat its request"
    );
    assert_eq!(used(&meta), 1);
    // Refused: the id of another node, even one that lost its data; a second id for the same
    // machine; the id of a removed node.
    let same_name = NodeRecord { boot_nonce: vec![33; 16].into(), ..node(3, 3) };
    for requested in [same_name, NodeRecord { id: 3, ..node(8, 8) }] {
        let (status, reason) = meta.refused(join_with_token(requested, 9));
        assert_eq!(status, MetaStatus::MetaExists);
        assert!(reason.contains("id 3 is taken by node node3 at 127.0.0.1:3"), "{reason}");
    }
    let twice = NodeRecord { id: 10, ..node(9, 9) };
    assert!(meta.refused(join_with_token(twice, 9)).1.contains("node 9 has it"));
    meta.run(Action::RemoveNode(9));
    meta.run(Action::ForgetNode(9));
    let (_, reason) = meta.refused(join_with_token(node(9, 9), 9));
    assert!(reason.contains("has left this ranch") && reason.contains("new id"), "{reason}");
    assert_eq!(used(&meta), 1, "a refused join does not use the token");
    assert_eq!(node_record_of(&meta.run(join_with_token(node(u32::MAX, 8), 9))).id, u32::MAX);
    meta.run(Action::AddToken(JoinToken { hash: vec![5; 32].into(), ..token() }));
    let (_, reason) = meta.refused(join_with_token(NodeRecord { id: 0, ..node(7, 7) }, 5));
    assert!(reason.contains("the highest id"), "{reason}");
}

#[test]
fn tokens_expire() {
    let mut meta = four_nodes();
    // The stamp of an entry is 1000 plus its index.
    meta.run(Action::AddToken(join_token(1, 1_020)));
    while meta.next < 30 {
        meta.run(Action::ShardInitialized(1));
    }
    let late = join_with(1, NodeRecord { id: 0, ..node(7, 7) });
    assert!(meta.refused(late).1.contains("expired"));
    meta.run(Action::AddToken(join_token(2, u64::MAX)));
    assert_eq!(meta.directory().tokens.len(), 1, "expired tokens are removed");
}

/// Records without the fields of moves still decode, and the encoding with them is stable.
#[test]
fn records_match_the_golden_bytes() {
    let old = [0x08, 2, 0x12, 6, 0x81, 0x80, 0x80, 0x80, 0x10, 0x02, 0x18, 1];
    let shard = ShardRecord::decode(&old[..]).unwrap();
    let expected = ShardRecord {
        id: 2,
        replicas: vec![replica(1, 1), 2],
        initialized: true,
        ..ShardRecord::default()
    };
    assert_eq!(shard, expected);
    assert_eq!(expected.encode_to_vec(), old);
    let moving = ShardRecord { goal: vec![3, 1], adding: 5, removing: 6, move_ms: 7, ..shard };
    let new = [&old[..], &[0x22, 2, 3, 1, 0x28, 5, 0x30, 6, 0x38, 7]].concat();
    assert_eq!(moving.encode_to_vec(), new);
    let node = NodeRecord {
        id: 9,
        draining: true,
        leaving: true,
        lost: true,
        highest_number: 4,
        format_min: 1,
        format_max: 2,
        ..NodeRecord::default()
    };
    let bytes = [0x08, 9, 0x40, 1, 0x48, 1, 0x50, 1, 0x58, 4, 0x60, 1, 0x68, 2];
    assert_eq!(node.encode_to_vec(), bytes);
    let gone = Record {
        entity: Some(Is::RemovedNode(RemovedNode {
            planned_ms: 0,
            machine_key: String::new(),
            id: 4,
            name: "n".into(),
            removed_ms: 3,
            lost: false,
        })),
        removed: false,
    };
    assert_eq!(gone.encode_to_vec(), [0x32, 7, 0x08, 4, 0x12, 1, b'n', 0x18, 3]);
    let token =
        JoinToken { hash: vec![1].into(), created_ms: 2, expires_ms: 3, ..JoinToken::default() };
    let old = Record { entity: Some(Is::Token(token.clone())), removed: false };
    assert_eq!(old.encode_to_vec(), [0x3a, 7, 0x0a, 1, 1, 0x10, 2, 0x18, 3]);
    let counted = JoinToken { uses: 5, used: 4, ..token };
    let tail = [0x80, 5, 5, 0x88, 5, 4];
    assert_eq!(counted.encode_to_vec(), [&[0x0a, 1, 1, 0x10, 2, 0x18, 3][..], &tail].concat());
}
