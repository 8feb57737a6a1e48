//! Changes of the members of groups: removed nodes and added shards.

use ranch_node::NodeError;
use ranch_placement::ShardRing;
use ranch_proto::schema::{
    ChangeCluster, NewShard, Request, Vote, VoteRequest, meta_command::Action, reply, request::Body,
};
use ranch_proto::{Directory, GroupId, ReplicaId};

use crate::ranch::{NODES, others_than, request, simulate, wait_until};
use crate::tenant::Tenant;

#[test]
fn a_node_stops_voting_in_the_meta_group_before_it_is_removed() {
    simulate(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        let leaving = others_than(leader)[0];
        let change = ChangeCluster { replicas: Some(2), ..ChangeCluster::default() };
        ranch.propose(Action::ChangeCluster(change)).await;
        ranch.wait_for_directory(leader, "fewer replicas", |it| it.nodes_needed() == 2).await;
        // Each configuration lasts long enough for the test to see it.
        ranch.set_fsync_ms(100);
        ranch.propose(Action::RemoveNode(leaving.0)).await;
        let is_removed = |it: &Directory| it.removed_nodes.contains_key(&leaving);
        ranch.wait_for_directory(leader, "the removal", is_removed).await;
        let voters = ranch.status(leader, GroupId::META).await.voters;
        let voters: Vec<_> = voters.into_iter().map(|id| ReplicaId(id).node()).collect();
        assert_eq!(voters, others_than(leaving));
        wait_until("the node exits", async || !ranch.running().contains(&leaving)).await;
        let reason = NodeError::Removed { id: leaving }.to_string();
        assert_eq!(ranch.cluster.take_exits(), [(leaving.into(), reason)]);
        ranch.add_record("later", None).await;
    });
}

/// The first replica of shard 4 fails before it does anything, and that of shard 5 after it has won
/// the votes of the others.
#[test]
fn added_shards_start_without_their_first_replica() {
    simulate(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        let first = others_than(leader)[0];
        let others = others_than(first);
        ranch.kill(first);
        let nodes = vec![first.0, others[0].0, others[1].0];
        let new_shards = [4, 5].map(|id| NewShard { id, nodes: nodes.clone() }).to_vec();
        let change = ChangeCluster { shards: Some(5), new_shards, ..ChangeCluster::default() };
        ranch.propose(Action::ChangeCluster(change)).await;
        for node in others {
            let (from, target) = (ReplicaId::new(first, 1).0, ReplicaId::new(node, 1).0);
            let vote = Some(Vote { term: 1, replica: from, committed: false });
            let body = Body::Vote(VoteRequest { vote, ..VoteRequest::default() });
            let request = Request { from, target, ..request(GroupId(5), body) };
            let grants = async || {
                let reply = ranch.ask(node, request.clone()).await;
                matches!(reply, Ok(reply::Body::Vote(reply)) if reply.granted)
            };
            wait_until("the node votes", grants).await;
        }
        let has_grown = |it: &Directory| {
            it.shards.values().filter(|shard| shard.initialized).count() == 5
                && it.cluster.as_ref().unwrap().growth.is_none()
        };
        ranch.wait_for_directory(leader, "the added shards", has_grown).await;
        ranch.start(first).await;
        ranch.wait_for_directory(first, "the added shards", has_grown).await;
        ranch.wait_until_converged().await;
    });
}

/// Hundreds of added shards take seconds to start.
#[test]
fn a_new_tenant_does_not_wait_for_an_added_shard() {
    const ADDED: GroupId = GroupId(4);

    simulate(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        ranch.cluster.lose_requests(|_, _, request| request.group == ADDED.0);
        ranch.add_shards(ADDED.0).await;
        let ring = ShardRing::new((1..=ADDED.0).map(GroupId));
        let mut ids = (0..1_000).map(|number| format!("will-{number}"));
        let id = ids.find(|id| ring.shard_for_new_tenant(id) == ADDED).unwrap();
        ranch.add_record(&id, None).await;
        let tenant = Tenant { group: GroupId(ranch.directory(leader).tenants[&id].shard), id };
        ranch.call(tenant.append("first;")).await;
        ranch.cluster.heal();
        let has_moved =
            |it: &Directory| it.tenant_moves.is_empty() && it.tenants[&tenant.id].shard == ADDED.0;
        ranch.wait_for_directory(leader, "the move", has_moved).await;
        assert_eq!(ranch.read(&Tenant { group: ADDED, ..tenant }).await, "first;");
    });
}

#[test]
fn the_first_of_many_added_shards_start_before_the_last_ones_are_open() {
    const SHARDS: u32 = 200;

    simulate(async |ranch| {
        ranch.add_shards(SHARDS).await;
        let started = |it: &Directory| it.shards.values().filter(|it| it.initialized).count();
        ranch.wait_for_directory(NODES[0], "an added shard", |it| started(it) > 3).await;
        let open = ranch.node_status(NODES[0]).await.groups.len();
        assert!(open < SHARDS as usize, "all replicas were opened at once");
        ranch.wait_for_directory(NODES[0], "all shards", |it| started(it) == SHARDS as usize).await;
    });
}
